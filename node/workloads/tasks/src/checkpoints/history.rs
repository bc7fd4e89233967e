//! The checkpoints that a custodian keeps besides the latest, and the choice among them.

use super::{TaskCheckpoints, blocking};
use consensus_base::time::Timestamp;
use cpi::ids::{ContentDigest, TaskId};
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

/// What the last two runs that have saved began with, newest first. These are kept in addition, because a program that
/// has ignored its checkpoint saves less work than that has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunStarts([Option<ContentDigest>; 2]);

impl RunStarts {
    fn add(&mut self, start: Checkpoint) {
        let [newest, _] = self.0;
        if newest != Some(start.digest) {
            self.0 = [Some(start.digest), newest];
        }
    }

    fn contains(&self, checkpoint: &Checkpoint) -> bool {
        self.0.contains(&Some(checkpoint.digest))
    }
}

impl CheckpointHistory {
    fn add_start(&mut self, start: Checkpoint) {
        if self.earlier.iter().all(|one| one.digest != start.digest) {
            self.earlier.insert(0, start);
        }
    }

    /// Adds `replaced` to the earlier checkpoints, and returns those to delete. The newest `earlier_max` stay, and so do
    /// the starts and the one of time `rejected_at`.
    fn retire(
        &mut self,
        replaced: Checkpoint,
        latest: Checkpoint,
        earlier_max: usize,
        starts: RunStarts,
        rejected_at: Option<Timestamp>,
    ) -> Vec<Checkpoint> {
        let earlier = &mut self.earlier;
        earlier.retain(|one| one.digest != latest.digest && one.digest != replaced.digest);

        // Equal times mean that only logs differ, which must not push an earlier state out.
        let has_twin = earlier.iter().chain([&latest]).any(|one| one.at == replaced.at);
        let mut deleted = Vec::new();
        if has_twin && !starts.contains(&replaced) {
            deleted.push(replaced);
        } else {
            earlier.insert(0, replaced);
        }
        if replaced.at == latest.at {
            return deleted;
        }

        // The checkpoint that the task went back from stays, since the failure may have had another cause.
        let stays = |one: &Checkpoint| starts.contains(one) || Some(one.at) == rejected_at;
        let beyond = earlier.split_off(earlier_max.min(earlier.len()));
        let (staying, oldest): (Vec<_>, Vec<_>) = beyond.into_iter().partition(stays);
        earlier.extend(staying);
        deleted.extend(oldest);
        deleted
    }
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

    /// Keeps the checkpoint that a run began with from being replaced by its saves. The caller holds the lock of the records.
    pub(super) async fn note_start(&self, task: TaskId, start: Checkpoint) -> Result<(), String> {
        self.change_copies(task, |state| state.starts.add(start)).await.map_err(|error| error.to_string())?;
        self.change_history(task, |history| history.add_start(start)).await
    }

    /// Adds `replaced` to the earlier checkpoints, and deletes the oldest. The caller holds the lock of the records.
    pub(super) async fn retire(&self, task: TaskId, replaced: Checkpoint, latest: Checkpoint) -> Result<(), String> {
        let is_origin = !self.peers.negotiation.read_model().is_kept(task);
        let earlier_max = if is_origin { EARLIER_AT_ORIGIN } else { EARLIER_ELSEWHERE };
        let rejected_at = self.chosen_fallback(task)?.map(|fallback| fallback.at);
        let starts = self.records().copy_state(task).map_err(|error| error.to_string())?.starts;
        let add = |history: &mut CheckpointHistory| history.retire(replaced, latest, earlier_max, starts, rejected_at);
        let oldest = self.change_history(task, add).await?;
        let earlier = self.history(task)?.earlier;

        let store = self.fetcher.store().clone();
        blocking(move || {
            // A stored pin may also have the second name of a checkpoint.
            let names = |checkpoint: &Checkpoint| {
                let archive = store.known_archive(&checkpoint.digest).map(|archive| archive.digest);
                let archive = archive.filter(|archive| ![checkpoint.digest, latest.digest].contains(archive));
                archive.into_iter().chain([checkpoint.digest])
            };
            for start in earlier.iter().filter(|one| starts.contains(one)) {
                names(start).try_for_each(|digest| store.mark_last_resort(PinOwner::Task(task), &digest))?;
            }
            names(&replaced).try_for_each(|digest| store.mark_expendable(PinOwner::Task(task), &digest))?;
            oldest.iter().flat_map(names).try_for_each(|digest| store.release(PinOwner::Task(task), &digest))
        })
        .await
    }

    /// The checkpoints whose archives are at this node, newest first.
    pub(crate) fn kept(&self, task: TaskId) -> Result<Vec<Checkpoint>, String> {
        let store = self.fetcher.store();
        let stored = self.record(task)?.stored;
        let mut earlier = self.history(task)?.earlier;
        earlier.retain(|one| stored.is_none_or(|stored| stored.digest != one.digest));

        let all = stored.into_iter().chain(earlier);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoints::resume::BEFORE_ANY_RUN;
    use cpi::ids::MemberId;

    fn save(number: u8, at: u64) -> Checkpoint {
        Checkpoint {
            fence: BEFORE_ANY_RUN,
            sequence: number.into(),
            provider: MemberId(1),
            digest: ContentDigest([number; 32]),
            size_bytes: 1,
            at: Timestamp(at),
        }
    }

    /// A run begins with the first of `saves`, and writes the others. Returns the numbers of the earlier checkpoints.
    fn run(history: &mut CheckpointHistory, starts: &mut RunStarts, saves: &[(u8, u64)]) -> Vec<u64> {
        let saves: Vec<_> = saves.iter().map(|(number, at)| save(*number, *at)).collect();
        starts.add(saves[0]);
        history.add_start(saves[0]);

        for pair in saves.windows(2) {
            let deleted = history.retire(pair[0], pair[1], EARLIER_AT_ORIGIN, *starts, None);
            assert!(!deleted.contains(&saves[0]));
        }
        history.earlier.iter().map(|one| one.sequence).collect()
    }

    #[test]
    fn the_starts_of_the_last_two_runs_outlast_their_saves() {
        let mut history = CheckpointHistory::default();
        let mut starts = RunStarts::default();
        assert_eq!(run(&mut history, &mut starts, &[(1, 1), (2, 2), (3, 3), (4, 4), (5, 5)]), [4, 3, 1]);
        assert_eq!(run(&mut history, &mut starts, &[(5, 5), (6, 6), (7, 7), (8, 8)]), [7, 6, 5, 1]);
        assert_eq!(run(&mut history, &mut starts, &[(8, 8), (9, 9)]), [8, 7, 5]);
    }

    #[test]
    fn saves_of_logs_alone_push_nothing_out() {
        let mut history = CheckpointHistory { earlier: vec![save(2, 2), save(1, 1)], ..CheckpointHistory::default() };
        assert_eq!(run(&mut history, &mut RunStarts::default(), &[(3, 3), (4, 3), (5, 3), (6, 6)]), [3, 2]);
    }
}
