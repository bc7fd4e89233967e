//! Shows on a running task that its provider has reported a stall.

use super::TaskService;
use crate::negotiation::TaskEntry;
use consensus_core::negotiation::TaskState;
use node_api::tasks::ReasonView;

impl TaskService {
    /// The reason of a task whose current run has stopped logging and saving.
    pub(super) fn stall_reason(&self, task: &TaskEntry) -> Option<ReasonView> {
        let binding = task.custody.binding.as_ref().filter(|_| task.summary.state == TaskState::Running)?;
        let detail = task.custody.facts.stall_warning(binding.fence)?.to_owned();
        Some(ReasonView {
            code: "stalled".to_owned(),
            detail,
            sentence: "The program may be hung, and is still charged.".to_owned(),
            next_step: "See `task logs` and `task top`. With a checkpoint or `stall_timeout`, such a run is restarted."
                .to_owned(),
            fault: "submitter".to_owned(),
            retryable: false,
        })
    }
}
