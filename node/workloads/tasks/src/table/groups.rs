//! The array, service or workspace that a task is a part of, and the ids of services and workspaces.
//!
//! A name can be used again, so costs are added up by id. Billing asks for a task's group when the task first runs, and
//! stores it.

use crate::negotiation::{TaskEntry, TaskReadModel};
use consensus_core::admission::TaskKind;
use cpi::ids::{ContentDigest, TaskId};
use node_api::access::Owner;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};

/// The one field that is needed of the rows of those features, which are built on this one.
#[derive(Serialize, Deserialize)]
struct Created {
    created_at: String,
}

/// By project and name.
type CreatedTable = Table<(String, String), Created>;

const SERVICES: CreatedTable = Table::versioned::<1>(tables::SERVICES);
const WORKSPACES: CreatedTable = Table::versioned::<1>(tables::WORKSPACES);

/// What a task is a part of. A service or a workspace that no longer exists has no id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskGroup {
    /// The array with this id.
    Array(TaskId),
    /// The service with this name and id.
    Service(String, Option<TaskId>),
    /// The workspace with this name and id.
    Workspace(String, Option<TaskId>),
}

fn unix_ms(time: &str) -> u64 {
    time.parse::<jiff::Timestamp>().map_or(0, |time| time.as_millisecond().unsigned_abs())
}

/// The id of the service or workspace that was created at this time, in RFC 3339. Like a task's, it begins with the time.
pub fn object_id(project: &str, name: &str, created_at: &str) -> TaskId {
    let digest = ContentDigest::of(format!("{project}/{name}").as_bytes());

    let mut id = [0; 16];
    id[..6].copy_from_slice(&unix_ms(created_at).to_be_bytes()[2..]);
    id[6..].copy_from_slice(&digest.0[..10]);
    TaskId(id)
}

/// The stored array of which `id` is an element, in any round. Blocking.
pub fn array_of(tasks: &TaskReadModel, id: TaskId) -> Option<TaskId> {
    tasks.deferred().read_parent(id, |task, _| task.array.is_some().then_some(task.row.id))?
}

/// The id of the object that has this name now, unless `task` belongs to an earlier one.
fn current_id(tasks: &TaskReadModel, table: CreatedTable, name: &str, task: &TaskEntry) -> Option<TaskId> {
    let project = Owner::parse(&task.record.principal).project;
    let key = (project.to_owned(), name.to_owned());
    let created_at = table.get(tasks.records().records(), &key).ok()??.created_at;

    // Times alone would mislead after the clock was set back.
    let is_earlier = task.summary.state.is_ended() && task.record.submitted.0 < unix_ms(&created_at);
    (!is_earlier).then(|| object_id(project, name, &created_at))
}

impl TaskGroup {
    /// The group of a stored task. Blocking.
    pub fn of(tasks: &TaskReadModel, task: &TaskEntry) -> Option<Self> {
        match &task.record.admission.kind {
            TaskKind::Element { array, .. } => Some(Self::Array(*array)),
            TaskKind::Replica { service, .. } => {
                Some(Self::Service(service.clone(), current_id(tasks, SERVICES, service, task)))
            }
            TaskKind::Workspace { name } => {
                Some(Self::Workspace(name.clone(), current_id(tasks, WORKSPACES, name, task)))
            }
            _ => array_of(tasks, task.record.task).map(Self::Array),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_used_again_gets_a_later_id() {
        let first = object_id("vision", "lab", "2027-01-05T08:00:00.000Z");

        assert!(first < object_id("vision", "lab", "2027-01-05T08:00:00.001Z"));
        assert_ne!(first, object_id("speech", "lab", "2027-01-05T08:00:00.000Z"));
        assert_eq!(first.to_string().parse::<TaskId>().unwrap(), first);
    }
}
