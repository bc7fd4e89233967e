//! Which other regions have something of this origin's ended tasks, and its removal from there.
//!
//! ```text
//! custody records, stays --> holdings --a policy's cascade--> stored removals --`sender`--> `receiver` at each region
//!                                          `result delete` --^
//! ```
//!
//! A removal is stored before it is sent, and repeated until its region confirms it. `exclusion` keeps repair from
//! sending files back.

mod exclusion;
mod receiver;
mod reencryption;
mod sender;

pub use exclusion::is_excluded;

use super::TaskService;
use crate::copies::Subject;
use crate::negotiation::{TaskEntry, TaskReadModel};
use crate::records::TaskRecordsError;
use crate::records::holdings::{CLEARED, MARKS, REMOVALS, Removal};
use cpi::ids::{MemberId, TaskId};
use node_api::access::Owner;
use node_api::problem::ApiError;
use node_api::time::now_ms;
use node_artifacts::Deletion;
use node_dependencies::{Dependencies, Holding, Kind, Presence, unreadable};
use node_storage::restore;
use node_telemetry::background;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const PERIOD: Duration = Duration::from_secs(2);
/// Work that reads many rows is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Keeps the results that users kept after the backup from which this node was restored. Blocking.
pub(super) fn apply_keeps(tasks: &TaskReadModel, now_ms: u64) -> Result<(), TaskRecordsError> {
    let elements_of = |id| tasks.deferred().read(id, |array| array.ended_tasks()).unwrap_or_default();
    for task in tasks.records().apply_marks(now_ms, elements_of)? {
        // The check renews the copies in other regions.
        tasks.repairs().request(Subject::Task(task));
    }
    Ok(())
}

/// The regions that have run a task or been its custodians, without its origin.
pub(super) fn regions_of(tasks: &TaskReadModel, task: &TaskEntry) -> Result<BTreeSet<MemberId>, TaskRecordsError> {
    let mut members: BTreeSet<MemberId> = task.custody.seats().collect();
    members.extend(task.custody.binding.as_ref().map(|binding| binding.provider));
    members.extend(task.ended_runs().iter().map(|run| run.provider));
    members.extend(tasks.records().stays(task.record.task)?.iter().map(|stay| stay.member));
    members.remove(&task.custody.origin);
    Ok(members)
}

/// The holdings of the ended tasks of `project`. Blocking.
pub(super) fn read(tasks: &TaskReadModel, me: MemberId, project: &str) -> Result<Vec<Holding>, TaskRecordsError> {
    let records = tasks.records().records();
    let mut holdings = Vec::new();

    // A confirmation moves a region from this table to `CLEARED`, so this one is read first.
    let mut removing = BTreeSet::new();
    for row in REMOVALS.rows(records) {
        let ((member, id), removal) = row?;
        if removal.project == project {
            // A deletion without a purge leaves the task's record, which a policy has yet to remove.
            let is_removing = removal.is_purge || tasks.task(id)?.is_none();
            let presence = if is_removing { Presence::Removing } else { Presence::Stored };
            holdings.push(Holding::new(Kind::Task.in_project(project, id), member, presence));
            removing.insert((member, id));
        }
    }

    for id in tasks.ids_before(|state| state.is_ended(), None, usize::MAX) {
        let Some(task) = tasks.task(id)? else { continue };
        if task.custody.origin != me || Owner::parse(&task.record.principal).project != project {
            continue;
        }

        let cleared = CLEARED.get(records, &id)?.unwrap_or_default();
        for member in regions_of(tasks, &task)? {
            if !cleared.contains(&member) && !removing.contains(&(member, id)) {
                holdings.push(Holding::new(Kind::Task.in_project(project, id), member, Presence::Stored));
            }
        }
    }
    Ok(holdings)
}

async fn pause_after(began: Instant) {
    background::pause(PERIOD).await;
    let more = (began.elapsed().saturating_sub(PERIOD) * PAUSE_FACTOR).min(PAUSE_MAX);
    if more > PERIOD {
        tokio::time::sleep(more).await;
    }
}

impl TaskService {
    /// Serves and sends removals, continues the cascades of policies, and applies the marks that a restore has returned.
    pub fn keep_holdings(self: &Arc<Self>, record: Arc<Dependencies>, stop: &CancellationToken) {
        self.serve_removals();

        let this = Arc::clone(self);
        let watch = REMOVALS.watch(self.store_of_records());
        let removals = async move {
            loop {
                if let Err(error) = this.send_removals().await {
                    tracing::warn!(%error, "failed to remove tasks' files from other regions; will retry");
                }
                tokio::select! {
                    () = background::pause(PERIOD) => {}
                    () = watch.changed() => {}
                }
            }
        };
        background::spawn("task_removals", stop.clone().run_until_cancelled_owned(removals));

        let this = Arc::clone(self);
        let cascades = async move {
            loop {
                let began = Instant::now();
                if let Err(error) = this.continue_cascades(&record).await {
                    tracing::warn!(error = error.detail, "failed to apply a project's policy; will retry");
                }
                pause_after(began).await;
            }
        };
        background::spawn("policy_cascades", stop.clone().run_until_cancelled_owned(cascades));

        let replacements = Arc::clone(self).replace_readable_copies();
        background::spawn_finite("readable_copies", stop.clone().run_until_cancelled_owned(replacements));

        let marks = Arc::clone(self).restore_marks();
        background::spawn_finite("restore_marks", stop.clone().run_until_cancelled_owned(marks));
    }

    /// Orders the removal of an ended task from a region that its project's policy excludes.
    pub(super) async fn withdraw_task(&self, holding: &Holding) -> Result<(), ApiError> {
        let id: TaskId = holding.id.name.parse().map_err(unreadable)?;
        let key = (holding.member, id);
        let earlier = REMOVALS.get(self.store_of_records(), &key).map_err(unreadable)?;

        let removal = Removal {
            project: holding.id.project.clone().unwrap_or_default(),
            is_for_policy: true,
            is_purge: true,
            deleted: earlier.map(|earlier| earlier.deleted).unwrap_or_default(),
            since_ms: now_ms(),
        };
        REMOVALS.store(self.store_of_records(), &key, &removal).await.map_err(unreadable)
    }

    /// After a restore, repeats what users did to results since the backup. A task that is newer than the backup may
    /// return late, so it waits for those.
    async fn restore_marks(self: Arc<Self>) {
        if !matches!(restore::last(self.store_of_records()), Ok(Some(_))) {
            return;
        }

        let marked = MARKS.rows(self.store_of_records()).flatten();
        let mut waiting: Vec<TaskId> = marked.map(|(id, _)| id).collect();
        let mut pause = PERIOD;
        while !waiting.is_empty() {
            let this = Arc::clone(&self);
            let round = move || {
                if let Err(error) = apply_keeps(this.read_model(), now_ms()) {
                    tracing::warn!(%error, "failed to keep the results that the escrow names; will retry");
                }
                waiting.retain(|id| this.restore_mark(*id).is_err());
                waiting
            };
            waiting = spawn_blocking(round).await.unwrap_or_default();

            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Fails while the task is unknown or has not ended. Blocking.
    fn restore_mark(&self, id: TaskId) -> Result<(), ApiError> {
        let Some(mark) = MARKS.get(self.store_of_records(), &id).map_err(unreadable)? else { return Ok(()) };
        let task = self.get(id)?;
        let Some(options) = mark.deletion else {
            // The results of a task that has just returned are fetched from other regions.
            self.read_model().repairs().request(Subject::Task(id));
            return Ok(());
        };

        let tasks = self.deferred().read(id, |array| array.ended_tasks()).unwrap_or_else(|| vec![id]);
        if task.ended_at.is_some() && tasks.iter().all(|task| self.parts.store.is_deleted(*task)) {
            // The backup may be from between a deletion and a purge.
            if options.is_purge {
                crate::table::metrics::erase(self.read_model().records(), &tasks).map_err(unreadable)?;
            }
            return Ok(());
        }

        let deletion = Deletion { with_inputs: options.with_inputs, ..Default::default() };
        self.delete_results(&task, id, deletion, options.is_purge).map(drop)
    }
}
