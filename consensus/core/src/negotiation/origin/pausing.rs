//! Keeps single tasks from being placed. A run that is bound goes on, and the task can still be cancelled.

use super::task::Phase;
use super::{Due, Origin};
use crate::negotiation::forecast::HOUR_MS;
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::outbox::Outbox;
use consensus_base::time::Now;
use cpi::ids::TaskId;

impl Origin {
    /// Returns whether the task is paused, and so waits.
    pub(super) fn defer_if_paused(&mut self, now: Now, id: TaskId, out: &mut Outbox) -> bool {
        let Some(detail) = self.paused.get(&id).cloned() else { return false };
        self.defer(now, id, detail, HOUR_MS, out);
        true
    }
}

impl Negotiator {
    /// Starts no round for `task`, which shows `detail` meanwhile. This is not stored: call it before [`Self::restore`].
    pub fn pause_task(&mut self, task: TaskId, detail: String) {
        self.origin.paused.insert(task, detail);
    }

    /// Ends the pause of `task`, if it has one.
    pub fn unpause_task(&mut self, now: Now, task: TaskId) {
        let origin = &mut self.origin;
        let was_paused = origin.paused.remove(&task).is_some();

        if let Some(waiting) = origin.tasks.get_mut(&task).filter(|it| was_paused && matches!(it.phase, Phase::Waiting))
        {
            // Another obstacle may have the same code, and must replace this one's text.
            waiting.shown = None;
            origin.timers.arm_by(Due::Task(task), now.mono);
        }
    }
}
