//! The snapshots of a volume whose owner has set no schedule: one a day while it changes, and one when its workspace stops.
//!
//! Only a task can change a volume, so one that no task has named since its last snapshot is not read again. If it was
//! read and has the same files, the new snapshot is dropped. A snapshot is stored once at first, and gets its second copy
//! only after that comparison.
//!
//! These snapshots give way to whatever a user asks for. They are no part of a volume's `activity` or `problem`.

use super::rotation::Taken;
use super::{Key, Operation, Row, Snapshots, VOLUME_SNAPSHOTS};
use crate::failed;
use crate::owned::Owned;
use cpi::ids::TaskId;
use node_alerts::Fault;
use node_api::backups::RESTORED_PROJECT;
use node_api::datasets::DatasetView;
use node_api::problem::ApiError;
use node_api::time::now_ms;
use node_api::volume_snapshots::SnapshotPrice;
use node_api::volumes::VolumeState;
use node_tasks::places::{VolumeUse, volume_use};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub(super) const EVERY_MS: u64 = 86_400_000;
pub(super) const KEPT: u32 = 2;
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

    pub fn note_failure(&mut self, problem: String) {
        self.retry_ms = now_ms() + (RETRY_MS_MIN << self.failures.min(16)).min(RETRY_MS_MAX);
        self.failures = self.failures.saturating_add(1);
        self.problem = Some(problem);
    }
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
    /// Begins an automatic snapshot if one is due. A daily one takes one of the `free_slots`.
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

        let is_running = match usage.last_task {
            Some(task) => self.ports.is_open(task).await?,
            None => false,
        };
        if is_running && row.automatic.changed_ms.is_none() {
            row.automatic.changed_ms = Some(now_ms());
            self.store(key, row).await?;
        }

        let stop = self.last_stop(&usage).await?;
        if stop.is_none() || stop == row.automatic.stop {
            // A task that has only just begun has written nothing yet.
            let in_use_since_ms = row.automatic.changed_ms.filter(|_| is_running).unwrap_or(0);
            let is_due = now_ms() >= row.automatic.taken_ms.max(in_use_since_ms) + EVERY_MS;
            let take_slot = || free_slots.try_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(1));
            if !is_due || take_slot().is_err() {
                return Ok(());
            }
        }

        match self.check_quote(key, row, &owned).await {
            Ok(()) => {
                let is_in_use = is_running || !self.ports.users(&key.0, &key.1).await?.is_empty();
                let coverage = Coverage { last_task: usage.last_task, is_in_use, stop };
                let operation = Operation { automatic: Some(coverage), ..Operation::begin(&owned.created_by) };

                row.automatic.taken.extend(operation.export.map(Taken::new));
                row.operation = Some(operation);
            }
            Err(refusal) => row.automatic.note_failure(refusal.detail),
        }
        self.store(key, row).await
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

        let automatic = &mut row.automatic;
        if row.settings.copies != Some(1) && automatic.taken.iter().any(|taken| taken.has_written(kept)) {
            self.ports.replicate(&key.0, &kept.reference, &automatic.quote.clone().unwrap_or_default()).await?;
        }

        let saved = Saved { version: Some(kept.version), last_task: coverage.last_task, at_ms: now_ms() };
        automatic.saved = (!coverage.is_in_use).then_some(saved);
        automatic.taken_ms = operation.began_ms;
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
