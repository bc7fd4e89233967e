//! Invariant: every event for a task that waits, is declined or ends unsuccessfully has a reason.

use super::{Fact, Invariant};
use consensus_core::negotiation::{Actor, EventKind, Record, TaskState};

/// Checks each task event as it is written.
pub struct ReasonsGiven;

impl Invariant for ReasonsGiven {
    fn name(&self) -> &'static str {
        "reasons_given"
    }

    fn observe(&mut self, _: u64, fact: &Fact<'_>) -> Result<(), String> {
        let Fact::Told { record: Record::Event(event), .. } = fact else { return Ok(()) };
        let unhappy = matches!(event.state, TaskState::Failed | TaskState::Cancelled);
        let asks = match event.kind {
            // An activity report has only a text.
            EventKind::Waiting if matches!(event.actor, Actor::Provider(_)) => event.detail.is_empty(),
            EventKind::Waiting | EventKind::Declined | EventKind::TimedOut | EventKind::AttemptEnded => true,
            EventKind::Ended => unhappy,
            _ => false,
        };
        if asks && event.reason.is_none() {
            return Err(format!("{} is {} by {:?} without a reason", event.task, event.state.as_str(), event.kind));
        }
        Ok(())
    }
}
