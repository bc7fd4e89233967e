//! Fetches the copies that their homes order here.
//!
//! An order with other content than the stored copy turns a readable copy into an encrypted one, or the reverse. The
//! stored one stays until its replacement is complete.

use crate::protocol::{Access, CopyStatus, Keep};
use crate::rows::{COPIES, StoredCopy};
use crate::{Datasets, failed, id_of};
use adapter_contract::sync::lock;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_artifacts::Progress;
use node_telemetry::background;
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;

const LABEL_CHARS_MAX: usize = 100;
const NOTE_BYTES_MAX: usize = 1600;

/// A copy on its way here.
pub(crate) struct Fetching {
    copy: StoredCopy,
    /// Whether the stored row is still that of the copy which this one replaces.
    is_replacement: bool,
    progress: Progress,
    result: OnceLock<Result<(), Reason>>,
    cancel: CancellationToken,
}

fn refusal(why: impl Into<String>) -> Reason {
    Reason::new(ReasonCode::NotPermitted, why)
}

impl Datasets {
    /// Starts fetching a copy, or returns how far that is.
    pub(crate) async fn keep(self: &Arc<Self>, home: MemberId, keep: Keep) -> Result<CopyStatus, Reason> {
        let Keep { id, label, project, access, encryption, hour_micro_max } = keep;
        let _lock = self.copies_lock.lock().await;

        let running = lock(&self.fetching).get(&(home, id)).cloned();
        match running {
            Some(running) if running.copy.content == access.content => {
                if let Some(status) = self.conclude(home, id, &running).await? {
                    return Ok(status);
                }
            }
            _ => self.stop_fetching(home, id).await?,
        }

        let label = label.chars().filter(|c| !c.is_control()).take(LABEL_CHARS_MAX).collect();
        let new =
            StoredCopy { encryption, ..StoredCopy::new(access.content, label, project.filter(|_| home == self.me)) };
        if new.encryption.as_ref().is_some_and(|encryption| encryption.note.len() > NOTE_BYTES_MAX) {
            return Ok(CopyStatus::Failed("its note is too long".into()));
        }

        match self.copy(home, id)? {
            Some(copy) if copy.content == access.content => {
                if copy.is_complete && self.complete(home, id, copy.clone()).await? {
                    return Ok(CopyStatus::Complete);
                }
                self.start_fetching(home, id, copy, access, false);
            }
            Some(stored) => match self.replacement_of(home, stored, new) {
                Ok(copy) => self.start_fetching(home, id, copy, access, true),
                Err(reason) => return Ok(CopyStatus::Failed(reason.detail)),
            },
            None => match self.accept_copy(home, new, hour_micro_max).await {
                Ok(copy) => {
                    COPIES.store(self.records(), &(home, id), &copy).await.map_err(failed)?;
                    self.start_fetching(home, id, copy, access, false);
                }
                Err(reason) => return Ok(CopyStatus::Failed(reason.detail)),
            },
        }
        Ok(CopyStatus::Fetching(0))
    }

    async fn serves(&self, home: MemberId) -> Result<bool, Reason> {
        let known = self.parts.members.load().get(&home).filter(|it| it.active).map(|it| it.place.region.clone());
        let Some(region) = known.filter(|_| home != self.me) else { return Ok(home == self.me) };
        self.parts.negotiation.inspect(move |machine| machine.provider().serves_region(&region)).await.map_err(failed)
    }

    /// Returns a new copy with its price, unless this region refuses it.
    async fn accept_copy(
        &self,
        home: MemberId,
        mut copy: StoredCopy,
        hour_micro_max: Option<u64>,
    ) -> Result<StoredCopy, Reason> {
        if !self.serves(home).await? {
            return Err(refusal(format!("{} does not serve {}", self.region(self.me), self.region(home))));
        }

        self.check_guest_room(home, copy.content.size_bytes)?;
        copy.whole_rent = self.price_guest_copy(home, copy.priced_bytes(), hour_micro_max).await?;
        Ok(copy)
    }

    /// Gives `new` the price of `stored`, which must cover it.
    fn replacement_of(&self, home: MemberId, stored: StoredCopy, new: StoredCopy) -> Result<StoredCopy, Reason> {
        if home == self.me || new.priced_bytes() > stored.priced_bytes() {
            return Err(refusal("its content differs"));
        }
        self.check_guest_room(home, new.content.size_bytes.saturating_sub(stored.content.size_bytes))?;

        // Each attempt gets the same pin, and so resumes the previous one.
        let pin = id_of(&format!("dataset replacement {} {}", stored.pin, new.content.digest));
        let StoredCopy { whole_rent, sharing, has_other_copy, .. } = stored;
        Ok(StoredCopy { pin, whole_rent, sharing, has_other_copy, ..new })
    }

    fn start_fetching(
        self: &Arc<Self>,
        home: MemberId,
        id: TaskId,
        copy: StoredCopy,
        access: Access,
        is_replacement: bool,
    ) {
        let cancel = self.parts.stop.child_token();
        let progress = self.store().progress(copy.pin);
        let fetching =
            Arc::new(Fetching { copy, is_replacement, progress, result: OnceLock::new(), cancel: cancel.clone() });
        lock(&self.fetching).insert((home, id), Arc::clone(&fetching));

        let this = Arc::clone(self);
        let fetch = async move {
            let result = this.fetch(home, &access, fetching.copy.pin, &fetching.progress, None).await;
            let _ = fetching.result.set(result);
        };
        background::spawn_finite("dataset_copy", cancel.run_until_cancelled_owned(fetch));
    }

    /// Ends a fetch, if there is one. What a replacement has fetched stays as a cached copy. The caller holds the lock.
    pub(crate) async fn stop_fetching(&self, home: MemberId, id: TaskId) -> Result<(), Reason> {
        let Some(running) = lock(&self.fetching).remove(&(home, id)) else { return Ok(()) };
        running.cancel.cancel();

        if running.is_replacement {
            self.with_store(move |store| store.unpin_lasting(running.copy.pin).map_err(failed)).await?;
        }
        Ok(())
    }

    /// The status of a fetch. `None` once it has succeeded, and is recorded. The caller holds the lock.
    async fn conclude(&self, home: MemberId, id: TaskId, running: &Fetching) -> Result<Option<CopyStatus>, Reason> {
        let status = match (running.result.get().cloned(), self.copy(home, id)?) {
            (None, _) => return Ok(Some(CopyStatus::Fetching(running.progress.view().done_bytes))),
            (Some(Err(reason)), _) => Some(match reason.code {
                ReasonCode::PeerUnreachable | ReasonCode::WaitingForInputs => CopyStatus::Waiting(reason.detail),
                _ => CopyStatus::Failed(reason.detail),
            }),
            (Some(Ok(())), None) => None,
            (Some(Ok(())), Some(stored)) if self.record_arrival(home, id, stored.clone(), running).await? => None,
            (Some(Ok(())), Some(_)) => Some(CopyStatus::Failed("a part does not match the dataset's manifest".into())),
        };

        self.stop_fetching(home, id).await?;
        Ok(status)
    }

    /// Returns false if the fetched copy is not whole.
    async fn record_arrival(
        &self,
        home: MemberId,
        id: TaskId,
        stored: StoredCopy,
        running: &Fetching,
    ) -> Result<bool, Reason> {
        self.forget_shares(home, &stored);
        if !running.is_replacement {
            return self.complete(home, id, stored).await;
        }

        self.close_meter((home, id), true).await?;
        if !self.complete(home, id, running.copy.clone()).await? {
            return Ok(false);
        }

        // Its pin is now that of the stored copy.
        lock(&self.fetching).remove(&(home, id));
        self.delete_files(home, id, stored, true).await.map(|()| true)
    }
}
