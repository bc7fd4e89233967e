//! Keeps a task's files from the regions that its project's policy has excluded since its submission.
//!
//! Only the origin knows the policy. It reports the excluded custodians to the others in the survey of the repair loop.

use crate::negotiation::TaskReadModel;
use crate::places::Policy;
use crate::service::{TaskError, TaskService};
use consensus_core::custody::CustodyRecord;
use cpi::ids::{MemberId, TaskId};
use node_api::access::Owner;
use node_membership::known::KnownMembers;

/// Whether `member` may no longer fetch the files of a task from `me`. An open task keeps its places, because only a
/// cascade ends it.
pub fn is_excluded(tasks: &TaskReadModel, members: &KnownMembers, me: MemberId, member: MemberId, id: TaskId) -> bool {
    let Ok(Some(task)) = tasks.task(id) else { return false };
    if !task.custody.closed || member == task.custody.origin {
        return false;
    }

    // An unreadable row forbids.
    if task.custody.origin == me {
        let project = Owner::parse(&task.record.principal).project;
        let policy = Policy::of(tasks.records().records(), members, project);
        !policy.is_ok_and(|policy| policy.allows_storage(member) && !policy.is_on_hold(member))
    } else {
        !tasks.records().excluded(id).is_ok_and(|excluded| excluded.is_none_or(|all| !all.contains(&member)))
    }
}

impl TaskService {
    /// At a task's origin: its custodians that may get no automatic copies. `None` if there have never been any.
    pub(crate) fn excluded_custodians(&self, custody: &CustodyRecord) -> Result<Option<Vec<MemberId>>, TaskError> {
        let me = self.parts.mesh.me();
        if custody.origin != me || custody.seats().all(|member| member == me) {
            return Ok(None);
        }

        let records = self.read_model().records();
        let Some(task) = records.task(custody.task)? else { return Ok(None) };
        let project = Owner::parse(&task.principal).project;
        let policy = Policy::of(records.records(), &self.parts.members, project).map_err(TaskError::Refused)?;

        let excluded: Vec<_> = custody.seats().filter(|it| *it != me && !policy.allows_custodian(*it)).collect();
        let has_had_any = !excluded.is_empty() || records.excluded(custody.task)?.is_some();
        Ok(has_had_any.then_some(excluded))
    }
}
