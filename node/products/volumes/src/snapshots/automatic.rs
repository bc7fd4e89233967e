//! The snapshots of a volume whose owner has set no schedule: one when a task has ended or its workspace has stopped, and
//! one a day while tasks run.
//!
//! The quote is for one snapshot of a full volume a day. So after each snapshot, the next waits for the share of a day
//! that this one has used of the quote.
//!
//! Only a task can change a volume, so one that no task has named since its last snapshot is not read again. If it was
//! read and has the same files, the new snapshot is dropped. A snapshot is stored once at first, and gets its second copy
//! only after that comparison.
//!
//! These snapshots give way to whatever a user asks for. They are no part of a volume's `activity` or `problem`.

use super::rotation::Taken;
use super::{Key, Operation, Row, Snapshots, VOLUME_SNAPSHOTS, documents};
use crate::failed;
use crate::owned::Owned;
use cpi::ids::TaskId;
use node_alerts::Fault;
use node_api::backups::RESTORED_PROJECT;
use node_api::datasets::DatasetView;
use node_api::problem::ApiError;
use node_api::spending::CostEstimate;
use node_api::time::now_ms;
use node_api::volume_snapshots::SnapshotPrice;
use node_api::volumes::VolumeState;
use node_tasks::places::{VolumeUse, volume_use};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub(super) const EVERY_MS: u64 = 86_400_000;
pub(super) const KEPT: u32 = 2;
/// The least time between the beginnings of two snapshots, and the same while other tasks still have the volume.
const GAP_MS_MIN: u64 = 20_000;
const GAP_IN_USE_MS_MIN: u64 = 600_000;
/// The gap is at least this many times what a snapshot took, which bounds the load on the volume's disk.
const GAP_PER_DURATION: u64 = 4;
/// The most tasks of one volume whose ends are awaited. Each snapshot adds those that were left out.
const WATCHED_MAX: usize = 16;
/// The pause after an interruption or a first failure. It doubles with each further failure.
const RETRY_MS_MIN: u64 = 60_000;
const RETRY_MS_MAX: u64 = 6 * 3_600_000;
/// The owner is alerted after this many failures in a row, which outlast a reboot.
const FAILURES_REPORTED: u32 = 4;
/// The wait for a cancelled task to end.
const END_POLLS: u32 = 100;
const END_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The state of a volume's automatic snapshots.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Automatic {
    /// The prices that its owner was shown. Without them, only what is free is done.
    pub quote: Option<SnapshotPrice>,
    /// The snapshots that are deleted without being asked, oldest first. Some may be of an earlier volume of this name.
    pub taken: Vec<Taken>,
    pub saved: Option<Saved>,
    /// When the last successful one began.
    pub taken_ms: u64,
    /// How long after that the end of a task may cause the next.
    pub gap_ms: u64,
    /// The volume's last task when it was last checked.
    pub seen_task: Option<TaskId>,
    /// Its tasks that were open then.
    pub watched: Vec<TaskId>,
    /// Whether one of those has ended since the last successful snapshot began.
    pub has_ended_task: bool,
    /// When the volume was first found to be in use after that.
    pub changed_ms: Option<u64>,
    /// The workspace's task whose end it followed.
    pub stop: Option<TaskId>,
    /// Whether the backend has turned out not to stream this volume.
    pub needs_task: bool,
    pub failures: u32,
    pub retry_ms: u64,
    pub problem: Option<String>,
}

/// A moment at which no task had the volume, and its files were those of a snapshot.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Saved {
    /// `None` for a new, empty volume.
    pub version: Option<u32>,
    /// The last task that had named the volume.
    pub last_task: Option<TaskId>,
    pub at_ms: u64,
}

/// What was known of the volume when an automatic snapshot began.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Coverage {
    last_task: Option<TaskId>,
    is_in_use: bool,
    stop: Option<TaskId>,
}

impl Automatic {
    /// Whether a snapshot has the volume's present files.
    pub fn is_saved(&self, usage: &VolumeUse) -> bool {
        self.saved.as_ref().is_some_and(|saved| saved.last_task == usage.last_task)
    }

    /// Has the next snapshot taken as soon as the volume is unused.
    pub fn make_due(&mut self) {
        self.saved = None;
        self.taken_ms = 0;
        self.retry_ms = 0;
        self.failures = 0;
        self.problem = None;
    }

    fn watch(&mut self, tasks: impl IntoIterator<Item = TaskId>) {
        for task in tasks {
            if self.watched.len() < WATCHED_MAX && !self.watched.contains(&task) {
                self.watched.push(task);
            }
        }
    }

    fn is_due(&self) -> bool {
        let is_in_use = !self.watched.is_empty();
        if self.has_ended_task {
            let least_ms = if is_in_use { GAP_IN_USE_MS_MIN } else { 0 };
            return now_ms() >= self.taken_ms + self.gap_ms.max(least_ms);
        }

        // A task that has only just begun has written nothing yet.
        let in_use_since_ms = self.changed_ms.filter(|_| is_in_use).unwrap_or(0);
        now_ms() >= self.taken_ms.max(in_use_since_ms) + EVERY_MS
    }

    pub fn note_failure(&mut self, problem: String) {
        self.retry_ms = now_ms() + (RETRY_MS_MIN << self.failures.min(16)).min(RETRY_MS_MAX);
        self.failures = self.failures.saturating_add(1);
        self.problem = Some(problem);
    }
}

/// The time from the beginning of a snapshot to that of the next. It took `took_ms`, and stored `bytes` of a volume of
/// `size_bytes`.
fn gap_ms(quote: &SnapshotPrice, took_ms: u64, bytes: u64, size_bytes: u64) -> u64 {
    let share_of_day = |costs: &[CostEstimate], used: u64, quoted: u64| {
        if costs.iter().all(|cost| cost.amount_micro() == 0) {
            return 0;
        }
        (u128::from(EVERY_MS) * u128::from(used.min(quoted)) / u128::from(quoted.max(1))) as u64
    };

    let egress_ms = share_of_day(&quote.later_egress, bytes, size_bytes);
    let task_ms = share_of_day(&quote.task, took_ms, 1000 * documents::max_runtime_s(size_bytes));
    egress_ms.max(task_ms).max(GAP_PER_DURATION * took_ms).clamp(GAP_MS_MIN, EVERY_MS)
}

/// Whether a volume was neither lost nor unreachable when its region last responded.
pub(super) fn is_readable(owned: &Owned) -> bool {
    owned.status.state == VolumeState::Ready && owned.status.problem.is_none()
}

/// The digest under which a snapshot is stored. A view may show another as `digest`.
fn content_of(snapshot: &DatasetView) -> Option<&String> {
    snapshot.listed_digest.as_ref().or(snapshot.digest.as_ref())
}

impl Snapshots {
    /// Begins an automatic snapshot if one is due. Unless a workspace has stopped, it takes one of the `free_slots`.
    pub(super) async fn begin_if_due(
        &self,
        key: &Key,
        row: &mut Row,
        free_slots: &AtomicUsize,
    ) -> Result<(), ApiError> {
        let usage = volume_use(self.records(), row.volume)?;
        // The restrictions of a volume that a restore has adopted are unknown.
        if row.automatic.is_saved(&usage) || now_ms() < row.automatic.retry_ms || key.0 == RESTORED_PROJECT {
            return Ok(());
        }
        let Some(owned) =
            self.volumes.find(&key.0, &key.1)?.filter(|owned| is_readable(owned) && self.is_connected(key))
        else {
            return Ok(());
        };

        // A task is named here before it is stored, so its state is first read in the next round.
        let is_new = row.automatic.seen_task != usage.last_task;
        if self.follow_tasks(&mut row.automatic, &usage).await? || is_new {
            self.store(key, row).await?;
        }
        if is_new {
            return Ok(());
        }

        let stop = self.last_stop(&usage).await?;
        if stop.is_none() || stop == row.automatic.stop {
            let take_slot = || free_slots.try_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(1));
            if !row.automatic.is_due() || take_slot().is_err() {
                return Ok(());
            }
        }

        match self.check_quote(key, row, &owned).await {
            Ok(()) => {
                row.automatic.watch(self.ports.users(&key.0, &key.1).await?);
                let is_in_use = !row.automatic.watched.is_empty();
                let coverage = Coverage { last_task: usage.last_task, is_in_use, stop };
                let operation = Operation { automatic: Some(coverage), ..Operation::begin(&owned.created_by) };

                row.automatic.taken.extend(operation.export.map(Taken::new));
                row.operation = Some(operation);
            }
            Err(refusal) => row.automatic.note_failure(refusal.detail),
        }
        self.store(key, row).await
    }

    /// Notes which of the watched tasks have ended, and watches the volume's last one. Returns whether the row has changed.
    async fn follow_tasks(&self, automatic: &mut Automatic, usage: &VolumeUse) -> Result<bool, ApiError> {
        let mut open = Vec::new();
        for &task in &automatic.watched {
            if self.ports.is_open(task).await? {
                open.push(task);
            }
        }

        let has_ended = open.len() < automatic.watched.len();
        let has_begun = !open.is_empty() && automatic.changed_ms.is_none();
        automatic.has_ended_task |= has_ended;
        automatic.watched = open;
        if has_begun {
            automatic.changed_ms = Some(now_ms());
        }

        if automatic.seen_task != usage.last_task {
            automatic.seen_task = usage.last_task;
            automatic.watch(usage.last_task);
        }
        Ok(has_ended || has_begun)
    }

    /// Whether the region that keeps a volume can be called.
    pub(super) fn is_connected(&self, key: &Key) -> bool {
        let mesh = &self.volumes.parts.mesh;
        self.owned(key).is_ok_and(|owned| owned.member == mesh.me() || mesh.is_connected(owned.member))
    }

    /// The last start of the volume's workspace that has ended.
    async fn last_stop(&self, usage: &VolumeUse) -> Result<Option<TaskId>, ApiError> {
        for &task in usage.starts.iter().rev() {
            if !self.ports.is_open(task).await? {
                return Ok(Some(task));
            }
        }
        Ok(None)
    }

    /// Keeps the snapshot `written` unless it repeats the previous one, and has it copied. The caller stores the row.
    pub(super) async fn finish_automatic(
        &self,
        key: &Key,
        row: &mut Row,
        operation: &Operation,
        coverage: &Coverage,
        written: &DatasetView,
    ) -> Result<(), ApiError> {
        let own = self.own_snapshots(key)?;
        let previous = own.iter().rfind(|other| other.version < written.version);

        let mut kept = written;
        if let Some(previous) = previous.filter(|it| content_of(it).is_some() && content_of(it) == content_of(written))
            && self.ports.delete_version(&key.0, &written.reference).await.is_ok()
        {
            row.automatic.taken.retain(|taken| !taken.has_written(written));
            kept = previous;
        }

        let size_bytes = self.owned(key)?.status.size_bytes;
        let new_bytes = if kept.version == written.version { written.size_bytes.unwrap_or(size_bytes) } else { 0 };
        let took_ms = now_ms().saturating_sub(operation.began_ms);

        let automatic = &mut row.automatic;
        if row.settings.copies != Some(1) && automatic.taken.iter().any(|taken| taken.has_written(kept)) {
            self.ports.replicate(&key.0, &kept.reference, &automatic.quote.clone().unwrap_or_default()).await?;
        }

        let saved = Saved { version: Some(kept.version), last_task: coverage.last_task, at_ms: now_ms() };
        automatic.saved = (!coverage.is_in_use).then_some(saved);
        automatic.taken_ms = operation.began_ms;
        automatic.gap_ms = gap_ms(&automatic.quote.clone().unwrap_or_default(), took_ms, new_bytes, size_bytes);
        automatic.has_ended_task = false;
        automatic.changed_ms = None;
        automatic.stop = coverage.stop;
        automatic.needs_task &= operation.export.is_none();
        automatic.failures = 0;
        automatic.problem = None;

        self.prune(key, row).await
    }

    /// Takes another snapshot if the last is gone, or if a restore may have forgotten tasks. The caller stores the row.
    pub(super) fn verify_saved(&self, key: &Key, row: &mut Row, restored_at_ms: u64) -> Result<(), ApiError> {
        let Some(saved) = &row.automatic.saved else { return Ok(()) };
        let exists = match saved.version {
            Some(version) => self.own_snapshots(key)?.iter().any(|snapshot| snapshot.version == version),
            None => true,
        };

        if !exists || saved.at_ms < restored_at_ms {
            row.automatic.saved = None;
        }
        Ok(())
    }

    /// Ends an automatic snapshot that is in progress, and returns its cancelled task. The caller holds the turn.
    pub(super) async fn preempt(&self, key: &Key, row: &mut Row) -> Result<Option<TaskId>, ApiError> {
        let Some(operation) = row.operation.take_if(|operation| operation.automatic.is_some()) else { return Ok(None) };
        row.automatic.retry_ms = now_ms() + RETRY_MS_MIN;

        if let Some(task) = operation.task
            && let Err(error) = self.ports.cancel(task).await
        {
            tracing::warn!(task_id = %task, error = error.detail, "failed to cancel an automatic snapshot");
        }
        self.store(key, row).await?;
        Ok(operation.task)
    }

    /// Waits a short time for a cancelled task to release its volume.
    pub(super) async fn await_end(&self, task: Option<TaskId>) -> Result<(), ApiError> {
        let Some(task) = task else { return Ok(()) };
        for _ in 0..END_POLLS {
            if !self.ports.is_open(task).await? {
                break;
            }
            tokio::time::sleep(END_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Cancels the task of an automatic snapshot, if the volume has one, and returns it.
    pub async fn cancel_automatic_task(&self, project: &str, name: &str) -> Result<Option<TaskId>, ApiError> {
        let key = (project.to_owned(), name.to_owned());
        let stored = VOLUME_SNAPSHOTS.get(self.records(), &key).map_err(failed)?;
        if !stored.and_then(|row| row.operation).is_some_and(|it| it.automatic.is_some() && it.export.is_none()) {
            return Ok(None);
        }

        let _turn = self.turn(&key).await;
        let mut row = self.row(&key)?;
        self.preempt(&key, &mut row).await
    }

    /// Like [`Self::cancel_automatic_task`], and waits until a removal no longer finds that task.
    pub async fn make_way(&self, project: &str, name: &str) -> Result<(), ApiError> {
        let task = self.cancel_automatic_task(project, name).await?;
        self.await_end(task).await
    }

    pub(super) fn automatic_fault(&self, (project, name): &Key, row: &Row) -> Option<Fault> {
        let is_slow = row.operation.as_ref().is_some_and(|it| now_ms().saturating_sub(it.began_ms) > EVERY_MS);
        let why = match row.automatic.problem.as_deref().filter(|_| row.automatic.failures >= FAILURES_REPORTED) {
            Some(problem) => problem,
            None => is_slow.then_some("it is still in progress")?,
        };
        let owned = self.volumes.find(project, name).ok()?.filter(|owned| owned.id == row.volume)?;

        let summary = format!("volume {name} has changes that no snapshot has: {why:.400}");
        let next_step = format!("See `causeway volume snapshots {name}`.");
        let fault = Fault::new(&format!("{project}/{name}"), summary, &next_step, Vec::new());
        Some(fault.owned_by(project, Some(&owned.created_by)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_delays_the_next_by_its_share_of_the_days_quote() {
        let cost = vec![CostEstimate::hourly("CNY", 1_000)];
        let free = SnapshotPrice::default();
        let egress = SnapshotPrice { later_egress: cost.clone(), ..free.clone() };
        let task = SnapshotPrice { task: cost, ..free.clone() };

        assert_eq!(gap_ms(&free, 1_000, 100, 100), GAP_MS_MIN);
        assert_eq!(gap_ms(&free, 60_000, 100, 100), 240_000);
        assert_eq!([0, 25, 200].map(|bytes| gap_ms(&egress, 1_000, bytes, 100)), [GAP_MS_MIN, EVERY_MS / 4, EVERY_MS]);
        assert_eq!(gap_ms(&task, 36_000, 0, 100), EVERY_MS / 100);
    }
}
