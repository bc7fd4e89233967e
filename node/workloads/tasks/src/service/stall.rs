//! Shows on a running task that its provider has reported a stall.

use super::TaskService;
use crate::negotiation::TaskEntry;
use consensus_core::extension::tags;
use consensus_core::negotiation::{TaskEvent, TaskState};
use node_api::tasks::ReasonView;

impl TaskService {
    /// The reason of a task whose current run has stopped logging and saving.
    pub(super) fn stall_reason(&self, task: &TaskEntry) -> Option<ReasonView> {
        let binding = task.custody.binding.as_ref().filter(|_| task.summary.state == TaskState::Running)?;
        let extensions = self.read_model().records().task_extensions(task.record.task).ok()?;
        let (_, detail) = extensions.get(tags::STALLED_RUN)?.filter(|(fence, _)| *fence == binding.fence)?;
        Some(ReasonView {
            code: "stalled".to_owned(),
            detail,
            sentence: "The program may be hung, and is still charged.".to_owned(),
            next_step: "See `task logs` and `task top`. With `stall_timeout`, such a run is restarted.".to_owned(),
            fault: "submitter".to_owned(),
            retryable: false,
        })
    }

    pub(super) fn is_about_stall(&self, event: &TaskEvent) -> bool {
        self.read_model().records().event_extensions(event).is_ok_and(|found| found.get(tags::STALLED_RUN).is_some())
    }
}
