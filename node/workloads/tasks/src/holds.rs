//! What waits after a restore, because it may have been cancelled or restricted since the backup.
//!
//! | hold | placed if | effect |
//! |---|---|---|
//! | of a task or an array | neither a custodian nor the escrow has confirmed its row | It starts no new run. |
//! | of a project | the escrow is missing or withdrawn | Nothing new of it goes to another region, and its services start no replica. |
//!
//! Runs in progress go on. `node-backup` places the holds before any feature starts, and an administrator releases those
//! of a project together.

use crate::records::{TaskRecords, TaskRecordsError};
use crate::service::{TaskError, TaskService};
use consensus_core::negotiation::Negotiator;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{MemberId, TaskId};
use node_api::access::Owner;
use node_api::backups::ProjectHoldView;
use node_storage::{Table, tables};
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
            let project = Owner::parse(&principal).project.to_owned();
            TASK_HOLDS.put(&mut batch, &id, &TaskHold { project, since_ms });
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

impl TaskService {
    /// The holds of each project, without its services. Blocking.
    pub(crate) fn holds(&self) -> Result<Vec<ProjectHoldView>, TaskRecordsError> {
        let records = self.store_of_records();
        let mut views: BTreeMap<String, ProjectHoldView> = BTreeMap::new();
        for project in PROJECT_HOLDS.rows(records).keys() {
            views.entry(project?).or_default().is_confined = true;
        }

        for row in TASK_HOLDS.rows(records) {
            let (id, hold) = row?;
            let state = self.deferred().state(id).or(self.read_model().state(id)?);
            if state.is_some_and(|state| !state.is_ended()) {
                views.entry(hold.project).or_default().tasks.push(id.to_string());
            }
        }

        let named =
            |(project, view): (String, _)| ProjectHoldView { command: release_command(&project), project, ..view };
        Ok(views.into_iter().map(named).collect())
    }

    /// Ends the holds of `project` and of its tasks. Returns whether there were any. Durable on return.
    pub(crate) async fn release_project(&self, project: &str) -> Result<bool, TaskError> {
        let records = self.store_of_records();
        let was_confined = PROJECT_HOLDS.contains(records, project).map_err(TaskRecordsError::from)?;

        let mut batch = RecordBatch::default();
        let mut tasks = Vec::new();
        PROJECT_HOLDS.delete(&mut batch, project);
        for row in TASK_HOLDS.rows(records) {
            let (id, hold) = row.map_err(TaskRecordsError::from)?;
            if hold.project == project {
                TASK_HOLDS.delete(&mut batch, &id);
                tasks.push(id);
            }
        }
        if !was_confined && tasks.is_empty() {
            return Ok(false);
        }

        // Unpause first. If the request is dropped in between, the rows remain, and it can be repeated.
        let unpause =
            move |machine: &mut Negotiator, now| tasks.into_iter().for_each(|id| machine.unpause_task(now, id));
        self.spending().update(unpause).await?;
        records.commit(batch).await.map_err(TaskRecordsError::from)?;

        self.read_model().repairs().request_all();
        Ok(true)
    }
}

node_storage::stored_tables!(json: PROJECT_HOLDS, TASK_HOLDS);
