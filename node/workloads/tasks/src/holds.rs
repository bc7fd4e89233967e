//! What waits after a restore, because it may have been cancelled or restricted since the backup.
//!
//! | hold | placed if | effect |
//! |---|---|---|
//! | of a task or an array | neither a custodian nor the escrow has confirmed its row | It starts no new run. |
//! | of a project | the escrow is missing or withdrawn | Nothing new of it goes to another region, and its services start no replica. |
//!
//! Runs in progress go on. `node-backup` places the holds before any feature starts, and an administrator releases those
//! of a project together. Any other user can release their own tasks.
//!
//! The providers return their receipts, which show what has run since the backup. Such a task is cancelled at the release,
//! and such an element fails, because it would otherwise be charged twice. Its user can retry it.

use crate::records::{TaskRecords, TaskRecordsError};
use crate::service::{TaskError, TaskService};
use consensus_core::negotiation::{Negotiator, TaskState};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_api::access::Owner;
use node_api::backups::{ProjectHoldView, ReleasedHolds};
use node_api::problem::ApiError;
use node_api::tasks::ReasonView;
use node_storage::{Table, restore, tables};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const PROJECT_HOLDS: Table<String, ProjectHold> = Table::versioned::<1>(tables::RESTORE_HOLDS).under(b"p");
const TASK_HOLDS: Table<TaskId, TaskHold> = Table::versioned::<1>(tables::RESTORE_HOLDS).under(b"t");

/// The hold of a project.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectHold {
    /// This region, which is the only place that the project may use.
    pub home: MemberId,
    /// The time of the restore, in Unix ms. What users have decided since is current.
    pub since_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct TaskHold {
    project: String,
    /// Who has submitted the task.
    #[serde(default)]
    user: String,
    since_ms: u64,
}

fn release_command(project: &str) -> String {
    format!("causeway restore --release {project}")
}

/// Explains to a user why something of `project` waits or is refused.
pub fn explanation(project: &str) -> String {
    format!(
        "this region was restored from a backup, and may have lost later cancellations and restrictions in project \
         {project}; an administrator confirms the project with `{}`",
        release_command(project)
    )
}

/// Why a task has failed that was run after the backup, and that no record has.
pub(crate) fn lost_in_restore() -> Reason {
    let detail = "it ran after the backup from which this region was restored, and its result is lost";
    Reason::new(ReasonCode::RunLost, detail)
}

/// The hold of `project`, if it has one.
pub fn of_project(records: &Records, project: &str) -> Result<Option<ProjectHold>, StoreError> {
    PROJECT_HOLDS.get(records, project)
}

/// The explanation of the hold of a task or an array, if it has one.
pub(crate) fn of_task(records: &Records, id: TaskId) -> Result<Option<String>, StoreError> {
    Ok(TASK_HOLDS.get(records, &id)?.map(|hold| explanation(&hold.project)))
}

/// Ends the hold of an array that a user has retried.
pub(crate) async fn release_task(records: &Records, id: TaskId) -> Result<(), StoreError> {
    if TASK_HOLDS.contains(records, &id)? { TASK_HOLDS.remove(records, &id).await } else { Ok(()) }
}

/// Pauses the held tasks. Call it before the negotiator restores them. Blocking.
pub(crate) fn pause_tasks(records: &Records, machine: &mut Negotiator) -> Result<(), StoreError> {
    for row in TASK_HOLDS.rows(records) {
        let (id, hold) = row?;
        machine.pause_task(id, explanation(&hold.project));
    }
    Ok(())
}

/// Holds `projects`. One that an earlier restore has held keeps that hold. Blocking.
pub fn hold_projects(records: &Records, projects: &[String], hold: ProjectHold) -> Result<(), StoreError> {
    let mut batch = RecordBatch::default();
    for project in projects {
        if !PROJECT_HOLDS.contains(records, project)? {
            PROJECT_HOLDS.put(&mut batch, project, &hold);
        }
    }
    records.commit_blocking(batch)
}

/// Holds the open tasks and arrays from before `since_ms` that have no other custodian, unless they are current. No feature
/// may be running. Blocking.
pub fn hold_tasks(
    tasks: &TaskRecords,
    me: MemberId,
    since_ms: u64,
    is_current: &dyn Fn(Unreplicated) -> bool,
) -> Result<(), TaskRecordsError> {
    let records = tasks.records();
    let ordinary = tasks.open_without_custodians(me)?.into_iter();
    let ordinary = ordinary.map(|task| (Unreplicated::Task(task.task), task.principal, task.submitted));
    let deferred = crate::deferred::open_rows(records)?.into_iter();
    let deferred = deferred.map(|row| (Unreplicated::Deferred(row.id), row.principal, row.submitted));

    let mut batch = RecordBatch::default();
    for (task, principal, submitted) in ordinary.chain(deferred) {
        let (Unreplicated::Task(id) | Unreplicated::Deferred(id)) = task;
        if submitted.0 <= since_ms && !is_current(task) && !TASK_HOLDS.contains(records, &id)? {
            let Owner { user, project } = Owner::parse(&principal);
            TASK_HOLDS.put(&mut batch, &id, &TaskHold { project: project.to_owned(), user: user.to_owned(), since_ms });
        }
    }
    Ok(records.commit_blocking(batch)?)
}

/// Work that only its origin and the escrow know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unreplicated {
    /// A task without another custodian.
    Task(TaskId),
    /// An array, or a task that waits for others.
    Deferred(TaskId),
}

/// Removes the holds of the restore at `since_ms`, because its escrow has returned late. No feature may be running.
/// Blocking.
pub fn lift(records: &Records, since_ms: u64) -> Result<(), StoreError> {
    let mut batch = RecordBatch::default();
    for row in PROJECT_HOLDS.rows(records) {
        let (project, hold) = row?;
        if hold.since_ms == since_ms {
            PROJECT_HOLDS.delete(&mut batch, &project);
        }
    }

    for row in TASK_HOLDS.rows(records) {
        let (id, hold) = row?;
        if hold.since_ms == since_ms {
            TASK_HOLDS.delete(&mut batch, &id);
        }
    }
    records.commit_blocking(batch)
}

fn unreadable(error: impl Into<TaskRecordsError>) -> ApiError {
    TaskError::Records(error.into()).into()
}

impl TaskService {
    /// Names the release as the next step of a task or an array that waits for it.
    pub(crate) fn with_hold_advice(&self, id: TaskId, mut reason: ReasonView) -> ReasonView {
        if [ReasonCode::Queued, ReasonCode::WaitingForTasks].iter().any(|code| reason.code == code.code())
            && let Ok(Some(hold)) = TASK_HOLDS.get(self.store_of_records(), &id)
        {
            reason.sentence = "The task is held since its region was restored from a backup.".to_owned();
            reason.next_step =
                format!("If it is still wanted, run `{}`. Otherwise cancel it.", release_command(&hold.project));
        }
        reason
    }

    /// Whether the receipts show that a run of `id` has ended between the last backup and its restore. Blocking.
    pub(crate) fn has_run_since_backup(&self, id: TaskId) -> Result<bool, ApiError> {
        let Some(last) = restore::last(self.store_of_records()).map_err(unreadable)? else { return Ok(false) };

        let end = self.parts.negotiation.billed_end(id)?;
        Ok(end.is_some_and(|end| (last.backup_at_ms..=last.restored_at_ms).contains(&end.0)))
    }

    /// Whether a held task waits for a run that it may no longer need. Blocking.
    fn would_run_again(&self, id: TaskId) -> Result<bool, ApiError> {
        let state = self.read_model().state(id).map_err(unreadable)?;
        Ok(matches!(state, Some(TaskState::Pending | TaskState::Placing)) && self.has_run_since_backup(id)?)
    }

    /// The holds of each project, without its services. Blocking.
    pub(crate) fn holds(&self) -> Result<Vec<ProjectHoldView>, ApiError> {
        let records = self.store_of_records();
        let mut views: BTreeMap<String, ProjectHoldView> = BTreeMap::new();
        for project in PROJECT_HOLDS.rows(records).keys() {
            views.entry(project.map_err(unreadable)?).or_default().is_confined = true;
        }

        for row in TASK_HOLDS.rows(records) {
            let (id, hold) = row.map_err(unreadable)?;
            let state = self.deferred().state(id).or(self.read_model().state(id).map_err(unreadable)?);
            if state.is_some_and(|state| !state.is_ended()) {
                let view = views.entry(hold.project).or_default();
                view.tasks.push(id.to_string());
                view.already_run.extend(self.would_run_again(id)?.then(|| id.to_string()));
            }
        }

        let named =
            |(project, view): (String, _)| ProjectHoldView { command: release_command(&project), project, ..view };
        Ok(views.into_iter().map(named).collect())
    }

    /// Ends the holds of `project` and of its tasks, at the request of `principal`. Unless that `is_administrator`, it ends
    /// only those of their own tasks. Returns `None` if there were none. Durable on return.
    pub(crate) async fn release_project(
        &self,
        project: &str,
        principal: &str,
        is_administrator: bool,
    ) -> Result<Option<ReleasedHolds>, ApiError> {
        let records = self.store_of_records();
        let was_confined = PROJECT_HOLDS.contains(records, project).map_err(unreadable)?;

        let mut batch = RecordBatch::default();
        let mut tasks = Vec::new();
        let mut released = ReleasedHolds { is_partial: was_confined && !is_administrator, cancelled: Vec::new() };
        if is_administrator {
            PROJECT_HOLDS.delete(&mut batch, project);
        }
        for row in TASK_HOLDS.rows(records) {
            let (id, hold) = row.map_err(unreadable)?;
            if hold.project != project {
                continue;
            }

            if is_administrator || hold.user == principal {
                TASK_HOLDS.delete(&mut batch, &id);
                tasks.push(id);
            } else {
                released.is_partial = true;
            }
        }
        if tasks.is_empty() && !(was_confined && is_administrator) {
            return Ok(None);
        }

        for id in &tasks {
            if self.would_run_again(*id)? {
                self.parts.negotiation.cancel(*id, principal.to_owned()).await.map_err(TaskError::from)?;
                released.cancelled.push(id.to_string());
            }
        }

        // Unpause first. If the request is dropped in between, the rows remain, and it can be repeated.
        let unpause =
            move |machine: &mut Negotiator, now| tasks.into_iter().for_each(|id| machine.unpause_task(now, id));
        self.spending().update(unpause).await.map_err(TaskError::from)?;
        records.commit(batch).await.map_err(unreadable)?;

        self.read_model().repairs().request_all();
        Ok(Some(released))
    }
}

node_storage::stored_tables!(json: PROJECT_HOLDS, TASK_HOLDS);
