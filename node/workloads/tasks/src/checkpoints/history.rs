//! The checkpoints that a custodian keeps besides the latest, and the choice among them.

use super::{TaskCheckpoints, blocking};
use cpi::ids::TaskId;
use node_api::problem::{ApiError, Code};
use node_artifacts::PinOwner;
use node_runs::custodians::Checkpoint;
use serde::{Deserialize, Serialize};

/// Checkpoints kept besides the latest at the origin, where users choose among them, and at another custodian.
const EARLIER_AT_ORIGIN: usize = 2;
const EARLIER_ELSEWHERE: usize = 1;
/// Shorter text is a checkpoint's number.
const DIGEST_PREFIX_CHARS_MIN: usize = 8;

/// What one node knows of a task's checkpoints beyond the replicated record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CheckpointHistory {
    /// Newest first. The store deletes their archives when it needs the space.
    pub earlier: Vec<Checkpoint>,
    /// The run's last failure to store or copy a checkpoint, until one is saved.
    pub failure: Option<String>,
    /// The task that `retry` made of this one.
    pub retried_as: Option<TaskId>,
}

impl TaskCheckpoints {
    pub(crate) fn history(&self, task: TaskId) -> Result<CheckpointHistory, String> {
        self.records().checkpoint_history(task).map_err(|error| error.to_string())
    }

    /// The caller holds the lock of the records.
    pub(super) async fn change_history<T>(
        &self,
        task: TaskId,
        change: impl FnOnce(&mut CheckpointHistory) -> T,
    ) -> Result<T, String> {
        let before = self.history(task)?;
        let mut history = before.clone();
        let result = change(&mut history);
        if history != before {
            self.records().put_checkpoint_history(task, &history).await.map_err(|error| error.to_string())?;
        }
        Ok(result)
    }

    pub(crate) async fn record_retry(&self, task: TaskId, retry: TaskId) -> Result<(), String> {
        let _lock = self.records_lock.lock().await;
        self.change_history(task, |history| history.retried_as = Some(retry)).await
    }

    /// Adds `replaced` to the earlier checkpoints, and deletes the oldest. The caller holds the lock of the records.
    pub(super) async fn retire(&self, task: TaskId, replaced: Checkpoint, latest: Checkpoint) -> Result<(), String> {
        let is_origin = !self.peers.negotiation.read_model().is_kept(task);
        let earlier_max = if is_origin { EARLIER_AT_ORIGIN } else { EARLIER_ELSEWHERE };
        let rejected_at = self.chosen_fallback(task)?.map(|fallback| fallback.at);
        let add = |CheckpointHistory { earlier, .. }: &mut CheckpointHistory| {
            earlier.retain(|one| one.digest != latest.digest && one.digest != replaced.digest);
            // Only logs have changed, which must not push an earlier state out.
            if replaced.at == latest.at {
                return vec![replaced];
            }
            earlier.insert(0, replaced);

            // The checkpoint that the task went back from stays, since the failure may have had another cause.
            let beyond = earlier.split_off(earlier_max.min(earlier.len()));
            let (rejected, oldest): (Vec<_>, Vec<_>) = beyond.into_iter().partition(|one| Some(one.at) == rejected_at);
            earlier.extend(rejected);
            oldest
        };
        let (oldest, store) = (self.change_history(task, add).await?, self.fetcher.store().clone());
        blocking(move || {
            // A stored pin may also have the second name of a checkpoint.
            let names = |checkpoint: &Checkpoint| {
                let archive = store.known_archive(&checkpoint.digest).map(|archive| archive.digest);
                let archive = archive.filter(|archive| ![checkpoint.digest, latest.digest].contains(archive));
                archive.into_iter().chain([checkpoint.digest])
            };
            names(&replaced).try_for_each(|digest| store.mark_expendable(PinOwner::Task(task), &digest))?;
            oldest.iter().flat_map(names).try_for_each(|digest| store.release(PinOwner::Task(task), &digest))
        })
        .await
    }

    /// The checkpoints whose archives are at this node, newest first.
    pub(crate) fn kept(&self, task: TaskId) -> Result<Vec<Checkpoint>, String> {
        let store = self.fetcher.store();
        let all = self.record(task)?.stored.into_iter().chain(self.history(task)?.earlier);
        Ok(all.filter(|one| store.is_pinned_by(PinOwner::Task(task), &one.digest) && store.has(&one.digest)).collect())
    }

    /// Whether `selector` is the checkpoint's number, or begins one of its digests.
    pub(super) fn is_selected(&self, checkpoint: Checkpoint, selector: &str) -> bool {
        let hex = selector.strip_prefix("sha256:").unwrap_or(selector);
        let archive = self.fetcher.store().known_archive(&checkpoint.digest);
        let mut names = archive.map(|archive| archive.digest).into_iter().chain([checkpoint.digest]);
        selector.parse() == Ok(checkpoint.sequence)
            || (hex.len() >= DIGEST_PREFIX_CHARS_MIN && names.any(|name| name.hex().starts_with(hex)))
    }
}

pub(super) fn not_kept(task: TaskId, selector: &str) -> ApiError {
    ApiError::new(
        Code::NotFound,
        format!("task {task} keeps no checkpoint with the number or digest {:?}", format!("{selector:.80}")),
    )
    .hint(format!("List them with `causeway task checkpoint {task} --list`."))
}
