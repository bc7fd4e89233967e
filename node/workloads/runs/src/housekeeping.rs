//! The executor's housekeeping: polls runs whose events may have been lost, and cleans up released and orphaned runs.

use crate::executor::RunExecutor;
use crate::job::{Done, Phase};
use adapter_contract::contract::{Adapter, RunKey, RunState, RunStatus};
use node_artifacts::PinOwner;
use node_storage::gate::{self, Action};
use node_telemetry::spawn::{spawn_blocking, spawn_task};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time after startup at which runs of an earlier process that were not reattached are cancelled and removed.
const UNCLAIMED_KEPT: Duration = Duration::from_secs(600);
/// Initial and maximum interval for polling a cancelled run.
const CANCEL_POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));
/// A run still alive this long after cancellation is left to the platform's operator. It exceeds any grace period.
const ENDING_MAX: Duration = Duration::from_secs(2 * 3600);
/// Running runs that one round polls, on average.
const POLLS_PER_ROUND_MAX: usize = 1_000;

/// The turn follows from the end of the task's id, so it does not shift as other runs come and go.
fn is_turn_of(key: &RunKey, round: usize, runs: usize) -> bool {
    let [.., high, low] = key.task.0;
    (usize::from(u16::from_be_bytes([high, low])) + round).is_multiple_of(runs.div_ceil(POLLS_PER_ROUND_MAX))
}

impl RunExecutor {
    /// Like [`Self::forget`], but tries every backend because the run's backend is unknown.
    pub(super) fn forget_everywhere(&mut self, key: RunKey) {
        let adapters = self.backends.all().into_iter().map(|(_, adapter)| adapter).collect();
        self.forget(key, adapters);
    }

    /// Removes the run from its backend and unpins its files.
    pub(super) fn forget(&mut self, key: RunKey, adapters: Vec<Arc<dyn Adapter>>) {
        self.table.remove(&key);
        let (store, grace_ms) = (self.fetcher.store().clone(), self.cancel_grace_ms);
        let sources = self.backends.folder_sources();
        spawn_task(async move {
            let mut ending = Vec::new();
            for adapter in adapters {
                match adapter.status(key).await {
                    // Call `remove` for an unknown run too: a submission that never started can leave a record.
                    Ok(None | Some(RunStatus { state: RunState::Ended(_), .. })) => {}
                    Ok(Some(_)) => {
                        ending.push(spawn_task(end_and_remove(Arc::clone(&adapter), key, grace_ms)));
                        continue;
                    }
                    Err(_) => {}
                }
                if let Err(error) = adapter.remove(key).await {
                    // The run may have been reported failed or ended during a platform outage, and still be running and
                    // incurring cost.
                    tracing::warn!(task_id = %key.task, fence = %key.fence, %error, "failed to remove run from its backend; will retry");
                    ending.push(spawn_task(end_and_remove(Arc::clone(&adapter), key, grace_ms)));
                }
            }
            let unpinned = spawn_blocking(move || store.unpin(PinOwner::Run(key))).await;
            if let Ok(Err(error)) = unpinned {
                tracing::warn!(task_id = %key.task, fence = %key.fence, %error, "failed to unpin the files of an ended run");
            }
            futures::future::join_all(ending).await;
            for source in sources {
                source.release(key).await;
            }
        });
    }

    /// Removes the decrypted inputs of a run that has consumed them or will never start.
    pub(super) fn clear_inputs(&self, key: RunKey) {
        if self.jobs.get(&key).is_none_or(|job| {
            job.spec.inputs.is_empty() && job.spec.job.checkpoint.is_none() && job.spec.job.folders.is_empty()
        }) {
            return;
        }
        let store = self.fetcher.store().clone();
        spawn_blocking(move || {
            if let Err(error) = store.clear_inputs(key) {
                tracing::warn!(task_id = %key.task, fence = %key.fence, %error, "failed to remove decrypted inputs; they stay until the run is released");
            }
        });
    }

    /// Polls runs whose events may have been lost, and resends cancellations that have not taken effect.
    /// In a periodic `round`, a large number of running ones take turns.
    pub(super) fn poll_runs(&self, round: Option<usize>) {
        let has_turn = |key: &RunKey| round.is_none_or(|round| is_turn_of(key, round, self.jobs.len()));
        for (key, job) in &self.jobs {
            match job.phase {
                Phase::Running if !job.cancel && !has_turn(key) => continue,
                Phase::Running | Phase::Frozen => self.find(*key),
                // Our submit is in flight and will report its own result.
                Phase::Starting if job.start => self.find_if_there(*key),
                // A reattached run whose backend has not responded yet. If the backend does not know it, it is lost.
                Phase::Starting => self.find(*key),
                _ => continue,
            }
            if job.cancel {
                self.cancel_run(*key);
            }
        }
    }

    /// Like [`Self::find`], but ignores an unknown run because its submit may still be in flight.
    fn find_if_there(&self, key: RunKey) {
        let Some(job) = self.jobs.get(&key) else { return };
        let (adapter, done) = (Arc::clone(&job.adapter), self.done.clone());
        spawn_task(async move {
            if let Ok(Some(status)) = adapter.status(key).await {
                let _ = done.send(Done::Found(key, Ok(Some(status.state))));
            }
        });
    }

    /// Cancels and removes orphaned runs in all backends. Runs once, `UNCLAIMED_KEPT` after startup.
    pub(super) fn sweep(&mut self) {
        if self.swept || self.begun.elapsed() < UNCLAIMED_KEPT || !gate::allows(Action::RemoveOrphans) {
            return;
        }
        self.swept = true;
        // One task per backend, so a slow or unavailable one does not delay the others.
        for (name, adapter) in self.backends.all() {
            let (table, backends) = (self.table.clone(), self.backends.clone());
            spawn_task(async move {
                let runs = loop {
                    match adapter.list().await {
                        Ok(runs) => break runs,
                        // An unavailable backend may still have orphans, so retry.
                        Err(_) if backends.get(&name).is_some() => tokio::time::sleep(CANCEL_POLL_INTERVAL.1).await,
                        Err(_) => return,
                    }
                };
                // Check the table after listing: a run enters the table before it is submitted to its backend.
                for run in runs.into_iter().filter(|run| table.get(&run.key).is_none()) {
                    if table.spared.contains(&run.key.fence.epoch.member) {
                        continue;
                    }
                    tracing::info!(task_id = %run.key.task, fence = %run.key.fence, "removing orphaned run");
                    if matches!(run.state, RunState::Ended(_)) {
                        let _ = adapter.remove(run.key).await;
                    } else {
                        spawn_task(end_and_remove(Arc::clone(&adapter), run.key, 0));
                    }
                }
            });
        }
        // Unpin the inputs of runs that an earlier process did not finish releasing.
        let (table, store) = (self.table.clone(), self.fetcher.store().clone());
        spawn_blocking(move || {
            let unclaimed = store.staged_runs().into_iter().filter(|key| table.get(key).is_none());
            if let Err(error) = unclaimed.map(PinOwner::Run).try_for_each(|owner| store.unpin(owner)) {
                tracing::warn!(%error, "failed to unpin the inputs of orphaned runs");
            }
        });
    }
}

/// Cancels a run that the executor no longer tracks, and removes it from its backend once it has ended.
async fn end_and_remove(adapter: Arc<dyn Adapter>, key: RunKey, grace_ms: u64) {
    let (begun, mut wait) = (Instant::now(), CANCEL_POLL_INTERVAL.0);
    while begun.elapsed() < ENDING_MAX {
        // Backend errors are retried.
        let done = match adapter.status(key).await {
            Ok(None | Some(RunStatus { state: RunState::Ended(_), .. })) => adapter.remove(key).await.is_ok(),
            Ok(Some(_)) => {
                let _ = adapter.cancel(key, grace_ms).await;
                false
            }
            Err(_) => false,
        };
        if done {
            return;
        }
        tokio::time::sleep(wait).await;
        wait = (wait * 2).min(CANCEL_POLL_INTERVAL.1);
    }
    tracing::warn!(task_id = %key.task, fence = %key.fence, "gave up removing run; check whether it is still in its backend");
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::{Epoch, Fence, MemberId, TaskId};

    #[test]
    fn many_runs_are_polled_in_turns_and_few_in_every_round() {
        let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
        let keys: Vec<_> = (0..10_000_u128).map(|id| RunKey { task: TaskId(id.to_be_bytes()), fence }).collect();
        assert_eq!(keys.iter().filter(|key| is_turn_of(key, 7, keys.len())).count(), POLLS_PER_ROUND_MAX);
        assert!(keys.iter().all(|key| (0..10).any(|round| is_turn_of(key, round, keys.len()))));
        assert!(keys.iter().all(|key| is_turn_of(key, 7, POLLS_PER_ROUND_MAX)));
    }
}
