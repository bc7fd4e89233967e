//! The first tier: the checkpoints that a provider keeps in its own store, during a run and after it.
//!
//! They are pinned for the run. They must also outlast it, so that the next run here needs no transfer and a copy can be
//! completed. A provider that is a custodian stores them as such; any other keeps them for the custodians.

use super::protocol::CustodianSet;
use super::{TaskCheckpoints, blocking};
use crate::copies::RepairError;
use crate::records::copies::{RUN_SAVES, RunSaves};
use crate::run_peers::RunStatus;
use adapter_contract::sync::lock;
use consensus_core::negotiation::{Attempt, RunNote};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_artifacts::PinOwner;
use node_mesh::Endpoint;
use node_runs::channel::RunLease;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::watch;

/// From a custodian to a provider. The response is whether it keeps all of the files for that custodian.
pub(super) const SHARE: Endpoint<Share, bool> = Endpoint::new("runs.share_kept").timeout(Duration::from_secs(3));

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Share {
    task: TaskId,
    digests: Vec<ContentDigest>,
    /// A member that may fetch them too from now on.
    reader: MemberId,
}

/// The state that the two drivers of a run share.
pub(super) struct LocalTier<'a> {
    pub service: &'a TaskCheckpoints,
    pub lease: &'a RunLease,
    pub custodians: Mutex<CustodianSet>,
    saves: watch::Sender<RunSaves>,
    /// Held while `saves` and the pins change.
    changing: tokio::sync::Mutex<()>,
}

impl<'a> LocalTier<'a> {
    /// Continues with what the run had stored before this node restarted.
    pub fn open(service: &'a TaskCheckpoints, lease: &'a RunLease) -> Self {
        let stored = RUN_SAVES.get(service.records().records(), &(lease.key.task, lease.key.fence));
        let stored = stored.inspect_err(|error| tracing::warn!(%error, "failed to read a run's checkpoints"));
        let mut saves = stored.ok().flatten().unwrap_or_default();
        saves.newest = saves.newest.filter(|newest| service.fetcher.store().has(&newest.digest));

        Self {
            service,
            lease,
            custodians: Mutex::new(CustodianSet::assumed(lease.readers())),
            saves: watch::Sender::new(saves),
            changing: Default::default(),
        }
    }

    pub fn saves(&self) -> RunSaves {
        *self.saves.borrow()
    }

    pub fn subscribe(&self) -> watch::Receiver<RunSaves> {
        self.saves.subscribe()
    }

    pub fn members(&self) -> Vec<MemberId> {
        lock(&self.custodians).members()
    }

    pub fn is_custodian(&self) -> bool {
        let peers = &self.service.peers;
        peers.task(self.lease.key.task).is_ok_and(|task| task.custody.is_seated(peers.mesh.me()))
    }

    /// Adds a failure to the task's history.
    pub async fn note(&self, text: String) {
        self.service.note(self.lease.key, self.members(), RunNote::Checkpoint(text)).await;
    }

    /// Applies `change`, pins the checkpoints that are named afterwards, and deletes the others. Durable on return.
    pub async fn change(&self, change: impl FnOnce(&mut RunSaves)) -> Result<RunSaves, String> {
        let _changing = self.changing.lock().await;
        let before = self.saves();
        let mut saves = before;
        change(&mut saves);

        // Also without a change, since the custodians may be new.
        self.pin(saves.digests()).await?;
        if saves == before {
            return Ok(saves);
        }

        let Attempt { task, fence } = self.lease.key;
        let written = RUN_SAVES.store(self.service.records().records(), &(task, fence), &saves);
        written.await.map_err(|error| error.to_string())?;
        self.saves.send_replace(saves);

        let mut unused = before.digests();
        if saves.saved != before.saved {
            let earlier = RUN_SAVES.rows(self.service.records().records()).within(&task).flatten();
            unused.extend(earlier.filter(|(key, _)| key.1 < fence).flat_map(|(_, earlier)| earlier.digests()));
        }
        if let Err(error) = self.release(&unused - &saves.digests()).await {
            tracing::warn!(task_id = %task, error, "failed to delete a replaced checkpoint; it will expire");
        }
        Ok(saves)
    }

    async fn pin(&self, digests: BTreeSet<ContentDigest>) -> Result<(), String> {
        let store = self.service.fetcher.store().clone();
        let run = self.lease.key;
        let readers = self.members();
        let is_custodian = self.is_custodian();

        blocking(move || -> io::Result<()> {
            store.pin(PinOwner::Run(run), digests.iter().copied(), readers.iter().copied())?;
            if !is_custodian {
                digests.into_iter().try_for_each(|digest| store.keep_for(&readers, run.task, digest))?;
            }
            Ok(())
        })
        .await
    }

    async fn release(&self, digests: BTreeSet<ContentDigest>) -> Result<(), String> {
        let store = self.service.fetcher.store().clone();
        let run = self.lease.key;
        let origin = self.lease.origin;

        // Anyone can take a lease under another task's id, so only what is kept for this run's origin leaves the task's pin.
        let peers = &self.service.peers;
        let known = peers.task(run.task).ok();
        let is_bound =
            known.is_none_or(|task| RunStatus::of(&task.custody, peers.mesh.me(), run.fence) == RunStatus::Bound);
        let may_release_kept = is_bound && !self.is_custodian();

        blocking(move || -> io::Result<()> {
            for digest in &digests {
                if store.is_pinned_by(PinOwner::Run(run), digest) {
                    store.release(PinOwner::Run(run), digest)?;
                }
                if may_release_kept && store.may_read(origin, run.task, digest) {
                    store.release(PinOwner::Task(run.task), digest)?;
                }
            }
            Ok(())
        })
        .await
    }
}

impl TaskCheckpoints {
    /// Lets the store evict what it keeps of an ended run, unless no other region may have it. Blocking.
    pub(super) fn make_spare(&self, task: TaskId, saves: &RunSaves) -> io::Result<()> {
        if saves.is_only_copy || self.peers.task(task).is_ok() {
            return Ok(());
        }
        saves.digests().iter().try_for_each(|digest| self.fetcher.store().mark_expendable(PinOwner::Task(task), digest))
    }

    /// Does so for runs that were given up, and forgets the runs of which nothing is left. Blocking.
    pub(crate) fn tidy_ended_runs(&self) -> Result<(), RepairError> {
        let records = self.records().records();
        let read_model = self.peers.negotiation.read_model();

        // A later run may have started from an earlier one's checkpoint.
        let mut needed = BTreeSet::new();
        for row in RUN_SAVES.rows(records).descending() {
            let ((task, fence), saves) = row?;
            let digests = saves.digests();
            let is_pinned = |digest| self.fetcher.store().is_pinned_by(PinOwner::Task(task), digest);

            if read_model.is_leased(Attempt { task, fence }) {
                needed.extend(digests.iter().copied());
            } else if !digests.iter().any(is_pinned) {
                drop(RUN_SAVES.remove(records, &(task, fence)));
            } else if saves.is_only_copy {
                needed.extend(digests.iter().copied());
            } else if needed.is_disjoint(&digests) {
                self.make_spare(task, &saves)?;
            }
        }
        Ok(())
    }

    /// Whether `provider` confirms that it keeps these files of a task. If so, `reader` may fetch them.
    pub(crate) async fn is_kept_at(
        &self,
        provider: MemberId,
        task: TaskId,
        digests: Vec<ContentDigest>,
        reader: MemberId,
    ) -> bool {
        let mesh = &self.peers.mesh;
        let read_model = self.peers.negotiation.read_model();
        let digests = digests.into_iter().map(|digest| read_model.name_for(provider, task, digest)).collect();

        mesh.is_connected(provider)
            && matches!(mesh.call(SHARE, provider, &Share { task, digests, reader }).await, Ok(true))
    }

    pub(super) async fn share(self, from: MemberId, share: Share) -> Result<bool, String> {
        let Share { task, digests, reader } = share;
        let store = self.fetcher.store().clone();
        let is_member = self.peers.members.load().contains_key(&reader);

        blocking(move || -> io::Result<bool> {
            for digest in digests.into_iter().map(|name| store.plain_digest(task, name)) {
                if !is_member || !store.is_kept_for(from, task, &digest) {
                    return Ok(false);
                }
                if reader != from {
                    store.keep_for(&[reader], task, digest)?;
                }
            }
            Ok(true)
        })
        .await
    }
}

#[cfg(test)]
golden::calls!(SHARE);
