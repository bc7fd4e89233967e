//! What an outage means for tasks: which ones it affects, and how they show an unreachable provider.

use super::{TaskError, TaskService};
use crate::negotiation::TaskEntry;
use consensus_base::release::Release;
use consensus_core::negotiation::{NOT_UPGRADED, TaskState, read_document};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_api::alerts::AffectedTask;
use node_api::tasks::ReasonView;

impl TaskService {
    pub(super) fn reaches(&self, member: MemberId) -> bool {
        member == self.parts.mesh.me() || self.parts.mesh.is_connected(member)
    }

    /// Whether `member` is connected with a release that exchanges no message about a task with this one.
    fn is_late(&self, member: MemberId) -> bool {
        self.parts.mesh.watch_greeted().borrow().get(&member).is_some_and(|release| *release < Release::BASELINE)
    }

    fn open_tasks(&self) -> impl Iterator<Item = TaskEntry> {
        let (tasks, is_open) = (self.read_model(), |state: TaskState| !state.is_ended());
        tasks.ids_before(is_open, None, tasks.count(is_open)).into_iter().filter_map(move |id| tasks.task(id).ok()?)
    }

    /// Cancels the running tasks that this region has adopted from the `expelled` members. Nobody could pay for them or
    /// fetch their results.
    pub async fn cancel_adopted_from(&self, expelled: &[MemberId]) -> Result<(), TaskError> {
        if expelled.is_empty() {
            return Ok(());
        }
        for custody in self.read_model().running() {
            if expelled.contains(&custody.origin)
                && custody.holder() == self.parts.mesh.me()
                && custody.cancel.is_none()
            {
                self.parts.negotiation.cancel(custody.task, "expulsion".to_owned()).await?;
            }
        }
        Ok(())
    }

    /// This region's tasks that are bound to a provider.
    pub fn bound_tasks(&self) -> Vec<(TaskId, MemberId, TaskState)> {
        self.open_tasks()
            .filter_map(|task| Some((task.record.task, task.custody.binding.as_ref()?.provider, task.summary.state)))
            .collect()
    }

    /// This region's open tasks that can neither be bound nor finish, because most of their custodians are unreachable.
    pub fn tasks_without_quorum(&self) -> impl Iterator<Item = TaskId> {
        self.open_tasks().filter_map(move |task| {
            let lost = task.custody.custodians.iter().filter(|member| !self.reaches(**member)).count();
            (2 * lost > task.custody.custodians.len()).then_some(task.record.task)
        })
    }

    /// Names the first tasks for an alert. Those of other regions have only their ids.
    pub fn affected(&self, ids: impl Iterator<Item = TaskId>) -> Vec<AffectedTask> {
        let name = |id| {
            let task = self.read_model().task(id).ok()?.filter(|task| task.custody.origin == self.parts.mesh.me())?;
            Some(read_document(&task.record.document).ok()?.spec.name)
        };
        ids.take(node_alerts::TASKS_MAX).map(|id| AffectedTask::new(id, name(id))).collect()
    }

    /// The reason of a bound task whose provider is unreachable. It shows before the lease has expired.
    pub(super) fn outage_reason(&self, task: &TaskEntry) -> Option<ReasonView> {
        let provider = task.custody.binding.as_ref().filter(|_| is_bound(task.summary.state))?.provider;
        let reason = match &task.summary.reason {
            Some(reason) if reason.code == ReasonCode::PeerUnreachable => reason.clone(),
            None if !self.reaches(provider) => Reason::new(
                ReasonCode::PeerUnreachable,
                format!("{} is not connected", self.parts.members.region(provider)),
            ),
            // The negotiator records this only for the tasks that this node holds.
            None if self.is_late(provider) => Reason::new(
                ReasonCode::PeerUnreachable,
                format!("{} {NOT_UPGRADED}", self.parts.members.region(provider)),
            ),
            _ => return None,
        };
        let next_step =
            "No action needed. This is the last known state; the run is kept if its region returns in time.";
        Some(ReasonView { next_step: next_step.to_owned(), ..ReasonView::from(&reason) })
    }
}

fn is_bound(state: TaskState) -> bool {
    matches!(state, TaskState::Staging | TaskState::Running | TaskState::Finishing)
}
