//! Encrypts a stored copy at its home's request, and offers the result to the region that is to keep it.
//!
//! Nothing is stored. After a restart the home asks again, and the same key gives the same parts, so the keeper resumes.

use crate::protocol::{Seal, SealStatus, ticket};
use crate::rows::Content;
use crate::transfer::stored_artifacts;
use crate::{Datasets, failed};
use adapter_contract::sync::lock;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::Reason;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use node_artifacts::{SealKey, SealedCopy, reads};
use node_telemetry::background;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Each takes a core.
const SEALINGS_AT_ONCE: usize = 2;
/// A smaller copy does not queue behind those.
const QUEUED_BYTES_MIN: u64 = 256 << 20;
/// How long a request waits before it reports that the encryption continues.
const RESPONSE_WAIT: Duration = Duration::from_secs(1);
/// An offer ends if neither its home nor its keeper has asked for this long.
const IDLE: Duration = Duration::from_secs(3600);

type Outcome = Shared<BoxFuture<'static, Result<Arc<SealedCopy>, Reason>>>;

/// The copies that are being encrypted or offered.
pub(crate) struct Sealings {
    by_ticket: Mutex<BTreeMap<TaskId, Sealing>>,
    cores: Arc<Semaphore>,
}

struct Sealing {
    /// The home and the version's id.
    copy: (MemberId, TaskId),
    key: SealKey,
    outcome: Outcome,
    asked_at: Instant,
    _cancel: DropGuard,
}

impl Default for Sealings {
    fn default() -> Self {
        Self { by_ticket: Mutex::default(), cores: Arc::new(Semaphore::new(SEALINGS_AT_ONCE)) }
    }
}

impl Sealings {
    /// Ends the offer with this ticket, if there is one.
    pub fn end(&self, ticket: TaskId) {
        let ended = lock(&self.by_ticket).remove(&ticket);
        drop(ended);
    }

    /// Ends the offers of a deleted copy, which would keep its chunks.
    pub fn end_all_of(&self, home: MemberId, id: TaskId) {
        lock(&self.by_ticket).retain(|_, sealing| sealing.copy != (home, id));
    }
}

impl Datasets {
    /// Starts encrypting a copy of `home`, or returns how far that is.
    pub(crate) async fn seal(&self, home: MemberId, Seal { grant, key }: Seal) -> Result<SealStatus, Reason> {
        let ticket = ticket(home, grant.id, grant.reader);
        if !self.admit_to_lent(home, &grant).await? {
            return Ok(SealStatus::Gone);
        }

        let guard = self.copies_lock.lock().await;
        let Some(copy) = self.admit_reader(home, &grant).await? else { return Ok(SealStatus::Gone) };
        let Some(digests) = self.with_store(move |store| stored_artifacts(store, copy.content)).await? else {
            self.sealings.end(ticket);
            return Ok(SealStatus::Gone);
        };

        let outcome = {
            let mut sealings = lock(&self.sealings.by_ticket);
            let running = sealings.remove(&ticket).filter(|sealing| sealing.key == key);
            let sealing =
                running.unwrap_or_else(|| self.start_sealing((home, grant.id), key, digests, copy.content.size_bytes));

            let outcome = sealing.outcome.clone();
            sealings.insert(ticket, Sealing { asked_at: Instant::now(), ..sealing });
            outcome
        };
        drop(guard);

        let Ok(sealed) = tokio::time::timeout(RESPONSE_WAIT, outcome).await else { return Ok(SealStatus::Running) };
        let sealed = sealed.inspect_err(|_| self.sealings.end(ticket))?;
        self.store().offer(ticket, &[grant.reader, home], &sealed);

        let folder = sealed.folder();
        Ok(SealStatus::Offered(Content { digest: folder.digest, size_bytes: folder.size_bytes }))
    }

    fn start_sealing(
        &self,
        copy: (MemberId, TaskId),
        key: SealKey,
        digests: Vec<ContentDigest>,
        size_bytes: u64,
    ) -> Sealing {
        let cancel: CancellationToken = self.parts.stop.child_token();
        let guard = cancel.clone().drop_guard();
        let store = self.store().clone();
        let cores = Arc::clone(&self.sealings.cores);
        let own_key = key.clone();

        let (sender, receiver) = oneshot::channel();
        background::spawn_finite("dataset_sealing", async move {
            let _core = if size_bytes >= QUEUED_BYTES_MIN { cores.acquire().await.ok() } else { None };
            let sealed = spawn_blocking(move || store.seal(own_key, &digests, &|| cancel.is_cancelled())).await;
            let sealed = sealed.unwrap_or_else(|error| Err(error.into()));
            let _ = sender.send(sealed.map_err(|error| reads::reason(&reads::classify(&error))));
        });

        let outcome = receiver.map(|sealed| sealed.map_err(failed)?).boxed().shared();
        Sealing { copy, key, outcome, asked_at: Instant::now(), _cancel: guard }
    }

    pub(crate) fn end_idle_sealings(&self) {
        lock(&self.sealings.by_ticket).retain(|ticket, sealing| {
            sealing.asked_at.elapsed() < IDLE || self.store().offer_idle_for(*ticket).is_some_and(|idle| idle < IDLE)
        });
    }
}
