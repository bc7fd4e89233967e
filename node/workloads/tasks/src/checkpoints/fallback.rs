//! Restores the previous checkpoint for a task whose resumed run has failed before it made progress.
//!
//! Each run announces to the custodians which checkpoint it is about to restore. The holder then records the
//! predecessor as a [`Fallback`], and the negotiation decides whether to use it. Once it has, the response to that
//! announcement is a [`Detour`]. The custodians' records do not change, so the newer checkpoint stays the latest until a
//! run has saved new work.

use super::protocol::position;
use super::restore::record_base;
use super::resume::BEFORE_ANY_RUN;
use super::{ResumeSource, TaskCheckpoints, blocking};
use crate::negotiation::TaskEntry;
use crate::records::copies::{RUN_SAVES, RunSaves};
use crate::run_peers::{RunStatus, not_bound};
use consensus_core::negotiation::{Attempt, EarlierCheckpoint, Fallback, RunNote, read_document};
use cpi::ids::{MemberId, TaskId};
use futures::future::join_all;
use node_artifacts::{FetchError, PinOwner, Wanted};
use node_mesh::Endpoint;
use node_runs::channel::RunLease;
use node_runs::custodians::Checkpoint;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// From the bound run to the custodians.
pub(super) const RESUMING: Endpoint<Resuming, Option<Detour>> = Endpoint::new("runs.resuming");
/// Attempts to fetch the previous checkpoint from a custodian that is unreachable, and the pause between them.
const FETCH_TRIES: u32 = 30;
const FETCH_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Resuming {
    run: Attempt,
    /// The latest checkpoint that is available, if any is.
    found: Option<Checkpoint>,
}

/// What a run restores in place of the latest checkpoint.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Detour {
    previous: Checkpoint,
    /// The custodians that store it.
    sources: Vec<MemberId>,
}

fn to_earlier(checkpoint: Checkpoint) -> EarlierCheckpoint {
    let Checkpoint { fence, sequence, provider, digest, size_bytes, at } = checkpoint;
    EarlierCheckpoint { fence, sequence, provider, digest, size_bytes, at }
}

fn from_earlier(earlier: EarlierCheckpoint) -> Checkpoint {
    let EarlierCheckpoint { fence, sequence, provider, digest, size_bytes, at } = earlier;
    Checkpoint { fence, sequence, provider, digest, size_bytes, at }
}

/// Announces that `run` is about to restore `found`.
pub(super) async fn announce(
    service: &TaskCheckpoints,
    run: Attempt,
    custodians: &[MemberId],
    found: Option<Checkpoint>,
) -> Option<Detour> {
    let peers = &service.peers;
    let call = |member: MemberId| async move {
        let request = Resuming { run, found: found.map(|found| service.named_for(member, run.task, found)) };
        peers.mesh.call(RESUMING.timeout(peers.timeout_for(member)), member, &request).await
    };
    let calls: Vec<_> = custodians.iter().copied().map(call).collect();

    let detours = join_all(calls).await.into_iter().filter_map(|response| response.ok().flatten());
    detours.reduce(|mut all, one| {
        all.sources.extend(one.sources);
        all
    })
}

/// Fetches and pins what a run restores in place of `latest`. The error is a line for the task's history.
pub(super) async fn follow(
    service: &TaskCheckpoints,
    lease: &RunLease,
    custodians: &[MemberId],
    latest: Checkpoint,
    detour: Detour,
) -> Result<Checkpoint, String> {
    let run = lease.key;
    let failed = |why: String| format!("failed to go back from {}: {why}", service.describe(&latest));
    let restored = fetch(service, lease, detour.previous, &detour.sources).await.map_err(failed)?;

    let saves = RunSaves { has_fallen_back: true, ..RunSaves::default() };
    let stored = RUN_SAVES.store(service.records().records(), &(run.task, run.fence), &saves).await;
    stored.map_err(|error| failed(error.to_string()))?;
    record_base(service, run, latest.sequence).await;

    let previous = service.describe(&detour.previous);
    let text = format!("restored {previous}, because a run from checkpoint {} failed", latest.sequence);
    service.note(run, custodians.to_vec(), RunNote::Checkpoint(text)).await;
    Ok(restored)
}

async fn fetch(
    service: &TaskCheckpoints,
    lease: &RunLease,
    checkpoint: Checkpoint,
    sources: &[MemberId],
) -> Result<Checkpoint, String> {
    let run = lease.key;
    let wanted = Wanted::new(run.task, checkpoint.digest, checkpoint.size_bytes).also_from(sources.iter().copied());
    let mut why = "no reachable custodian stores the previous checkpoint".to_owned();

    for source in sources {
        for _ in 0..FETCH_TRIES {
            let error = match service.fetcher.fetch_plain(lease.origin, *source, &wanted).await {
                Ok((_, digest)) => {
                    let store = service.fetcher.store().clone();
                    blocking(move || store.pin(PinOwner::Run(run), [digest], [])).await?;
                    return Ok(Checkpoint { digest, ..checkpoint });
                }
                Err(error) => error,
            };

            why = error.to_string();
            if !matches!(error, FetchError::Unreachable { .. }) {
                break;
            }
            tokio::time::sleep(FETCH_PAUSE).await;
        }
    }
    Err(why)
}

impl TaskCheckpoints {
    pub(super) fn chosen_fallback(&self, task: TaskId) -> Result<Option<Fallback>, String> {
        let facts = self.records().task_facts(task).map_err(|error| error.to_string())?;
        Ok(facts.chosen_fallback().cloned())
    }

    /// Serves [`RESUMING`].
    pub(super) async fn resuming(self, from: MemberId, request: Resuming) -> Result<Option<Detour>, String> {
        let Resuming { run, found } = request;
        let task = self.peers.task(run.task)?;
        if RunStatus::of(&task.custody, from, run.fence) != RunStatus::Bound {
            return Err(not_bound());
        }

        self.note_loss(run.task, found).await?;
        let Some(found) = found else { return Ok(None) };

        match self.chosen_fallback(run.task)? {
            Some(Fallback { at, previous: Some(previous), .. }) if at == found.at => {
                return self.detour(&task, from_earlier(previous)).await.map(Some);
            }
            None if task.custody.holder() == self.peers.mesh.me() => self.prepare_fallback(&task, run, found).await?,
            _ => {}
        }
        Ok(None)
    }

    /// Records whether the latest checkpoint is lost, given the best that a run has `found`.
    async fn note_loss(&self, task: TaskId, found: Option<Checkpoint>) -> Result<(), String> {
        let lost = self.record(task)?.latest.filter(|latest| position(*latest) > position(found));
        let changed = self.change_copies(task, |state| {
            state.lost = lost;
            state.restored = lost.and(found);
        });
        changed.await.map(drop).map_err(|error| error.to_string())
    }

    /// Records where the task goes back to if `run` fails with `found`, unless that is not possible.
    async fn prepare_fallback(&self, task: &TaskEntry, run: Attempt, found: Checkpoint) -> Result<(), String> {
        let Ok(spec) = read_document(&task.record.document) else { return Ok(()) };
        let source = ResumeSource::of(&spec);
        if source.is_some_and(|source| source.is_selected) {
            return Ok(());
        }

        // Before a resumed task's first checkpoint come those of its source.
        let source = source.map(|source| source.task);
        let Some(mut previous) = self.predecessor([run.task].into_iter().chain(source), found)? else { return Ok(()) };

        // An adopter that has run the task knows the digest, which its record must not have.
        if let Some(key) = self.peers.negotiation.read_model().key_for(self.peers.mesh.me(), run.task) {
            previous.digest = key.encrypted_name(&previous.digest);
        }
        let previous = Some(to_earlier(previous));

        let fallback = Fallback { run: run.fence, sequence: found.sequence, at: found.at, previous, failure: None };
        let noted = self.peers.negotiation.update(move |machine, now| machine.note_fallback(now, run, fallback));
        noted.await.map_err(|error| error.to_string())
    }

    /// Searches the checkpoints of `tasks`, in that order, for the newest with less work than `found`.
    fn predecessor(
        &self,
        tasks: impl Iterator<Item = TaskId>,
        found: Checkpoint,
    ) -> Result<Option<Checkpoint>, String> {
        let is_earlier = |one: &Checkpoint| one.at != found.at && one.sequence < found.sequence;

        for (index, task) in tasks.enumerate() {
            if let Some(previous) = self.kept(task)?.into_iter().find(is_earlier) {
                let fence = if index == 0 { previous.fence } else { BEFORE_ANY_RUN };
                return Ok(Some(Checkpoint { fence, ..previous }));
            }
        }
        Ok(None)
    }

    async fn detour(&self, task: &TaskEntry, previous: Checkpoint) -> Result<Detour, String> {
        let id = task.record.task;
        let mut detour = Detour { previous, sources: Vec::new() };
        let digest = self.fetcher.store().plain_digest(id, previous.digest);
        let keeps = |task| self.kept(task).is_ok_and(|kept| kept.iter().any(|one| one.digest == digest));

        // Only the origin has checked that the task may read its source's checkpoints.
        let is_origin = !self.peers.negotiation.read_model().is_kept(id);
        let source = read_document(&task.record.document).ok().and_then(|spec| ResumeSource::of(&spec));
        if keeps(id) || (is_origin && source.is_some_and(|source| keeps(source.task))) {
            let store = self.fetcher.store().clone();
            blocking(move || store.pin(PinOwner::Task(id), [digest], [])).await?;
            detour.sources.push(self.peers.mesh.me());

            let _lock = self.records_lock.lock().await;
            self.note_start(id, Checkpoint { digest, ..previous }).await?;
        }
        Ok(detour)
    }
}

#[cfg(test)]
golden::calls!(RESUMING);
