//! Retention of ended tasks: their inputs, outputs and logs expire first, and the task records later.

use super::now_ms;
use crate::negotiation::TaskReadModel;
use crate::negotiation::copies::has_large_results;
use crate::records::TaskRecordsError;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::TaskState;
use cpi::ids::TaskId;
use node_artifacts::{ArtifactStore, PinOwner};
use node_storage::gate::{self, Action};
use node_telemetry::background::Ticks;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const SWEEP_EVERY: Duration = Duration::from_secs(60);
/// Tasks removed with one write.
const REMOVED_AT_ONCE: usize = 256;

/// How long ended tasks are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskRetention {
    /// Retention of inputs, outputs and logs, in milliseconds after the task ends.
    pub results_ms: u64,
    /// Retention of the task and its history, in milliseconds after it ends.
    pub tasks_ms: u64,
    /// Maximum number of ended tasks. Beyond it, the earliest submitted are removed early. It applies separately to
    /// this origin's tasks and to a custodian's copies, so that other regions cannot displace the former.
    pub tasks_max: usize,
    /// Retention of idempotency keys, in milliseconds after first use. A key may outlive its task.
    pub keys_ms: u64,
}

/// Why a sweep was aborted. The next sweep continues the work.
#[derive(Debug, thiserror::Error)]
pub enum SweepError {
    /// The task records could not be read or written.
    #[error(transparent)]
    Records(#[from] TaskRecordsError),
    /// The artifact store failed.
    #[error("failed to remove an artifact pin")]
    Pins(#[from] std::io::Error),
}

/// What a sweep removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Swept {
    /// Tasks whose files were unpinned.
    pub unpinned: usize,
    /// Tasks whose records were removed.
    pub removed: usize,
}

/// Sweeps once a minute until `stop` is cancelled.
pub async fn keep_swept(
    read_model: Arc<TaskReadModel>,
    store: ArtifactStore,
    retention: TaskRetention,
    stop: CancellationToken,
) {
    let mut ticks = Ticks::new(SWEEP_EVERY, &stop);
    while ticks.next().await {
        if stop.run_until_cancelled(gate::wait(Action::ExpireFiles)).await.is_none() {
            return;
        }

        let (read_model, store) = (Arc::clone(&read_model), store.clone());
        match spawn_blocking(move || sweep(&read_model, &store, retention, now_ms())).await {
            Ok(Ok(swept)) if swept == Swept::default() => {}
            Ok(Ok(Swept { unpinned, removed })) => tracing::info!(unpinned, removed, "cleaned up ended tasks"),
            Ok(Err(error)) => tracing::warn!(%error, "failed to clean up ended tasks"),
            Err(error) => tracing::error!(%error, "cleanup of ended tasks panicked or was cancelled"),
        }
    }
}

/// Removes everything that has expired under `retention` at Unix time `now_ms`. Blocking.
///
/// # Errors
/// On [`SweepError`], earlier removals are not undone.
pub fn sweep(
    read_model: &TaskReadModel,
    store: &ArtifactStore,
    retention: TaskRetention,
    now_ms: u64,
) -> Result<Swept, SweepError> {
    let mut swept = Swept::default();
    let results_before = now_ms.saturating_sub(retention.results_ms);
    // The results of an array's elements are kept as long as if they had ended with it.
    let recent = read_model.deferred().needed(results_before);
    super::holdings::apply_keeps(read_model, now_ms)?;
    let kept = read_model.records().kept_by_owners(now_ms)?;
    for id in
        store.tasks_pinned_before(results_before).into_iter().filter(|id| !recent.contains(*id) && !kept.contains(id))
    {
        let over = match read_model.task(id)? {
            // The task was refused after its inputs were pinned, or has been removed.
            None => true,
            Some(task) if task.summary.ended.is_some_and(|at| at.0 <= results_before) => {
                // The table of runs still shows the numbers of an expired output.
                if !read_model.is_kept(id) {
                    crate::table::metrics::of_task(read_model.records(), store, &task);
                }
                true
            }
            Some(_) => false,
        };
        if over {
            store.unpin(PinOwner::Task(id))?;
            swept.unpinned += 1;
        }
    }

    let keys_before = Timestamp(now_ms.saturating_sub(retention.keys_ms));
    read_model.records().forget_keys(keys_before)?;
    read_model.records().forget_gone(now_ms)?;
    let tasks_before = now_ms.saturating_sub(retention.tasks_ms);
    for id in read_model.deferred().forget(read_model.records(), tasks_before, retention.tasks_max, &kept) {
        read_model.records().forget_checkpoints(id);
        read_model.records().forget_notes(id);
        store.unpin(PinOwner::Task(id))?;
        swept.removed += 1;
    }
    let needed = read_model.deferred().needed(u64::MAX);
    let mut excess_own = read_model.count(TaskState::is_ended).saturating_sub(retention.tasks_max);
    let mut excess_copies = read_model.count_ended_copies().saturating_sub(retention.tasks_max);
    let mut after = None;
    loop {
        let ids = read_model.oldest_ended(after, REMOVED_AT_ONCE);
        let Some(last) = ids.last().copied() else { return Ok(swept) };
        let mut over = Vec::new();
        for id in ids.into_iter().filter(|id| !needed.contains(*id) && !kept.contains(id)) {
            let excess = if read_model.is_kept(id) { &mut excess_copies } else { &mut excess_own };
            if *excess == 0 && submitted_ms(id) > tasks_before {
                continue;
            }
            let Some(task) = read_model.task(id)? else { continue };
            let outcome = task.custody.end.as_ref().and_then(|end| end.outcome.as_ref());
            // Without this, a long or large array would lose the outputs of its first elements as soon as it ends.
            if recent.contains(id) && outcome.is_some_and(|run| !run.outputs.is_empty()) && !store.is_deleted(id) {
                continue;
            }
            // A flood of small tasks must not take a long job's results before their owner is warned.
            let is_unexpired = task.summary.ended.is_some_and(|at| at.0 > results_before.max(tasks_before));
            if is_unexpired && has_large_results(&task.custody) && !store.is_deleted(id) {
                continue;
            }
            // Expiry follows the end time, so a long-running task may stay while a later one is removed.
            let old = task.summary.ended.is_some_and(|at| at.0 <= tasks_before);
            // Keep unclosed tasks: other members may still consider them open and ask about them.
            if task.custody.closed && (old || *excess > 0) {
                *excess = excess.saturating_sub(1);
                over.push(task);
            }
        }
        for task in &over {
            // Unpin first, so a crash in between cannot leave pinned files without a task.
            store.unpin(PinOwner::Task(task.record.task))?;
        }
        if !over.is_empty() {
            read_model.forget(&over, keys_before)?;
            swept.removed += over.len();
        }
        if excess_own + excess_copies == 0 && submitted_ms(last) > tasks_before {
            return Ok(swept);
        }
        after = Some(last);
    }
}

/// Extracts the submission time from a task id.
fn submitted_ms(id: TaskId) -> u64 {
    let mut time = [0; 8];
    time[2..].copy_from_slice(&id.0[..6]);
    u64::from_be_bytes(time)
}
