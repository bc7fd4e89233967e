//! Records in a task's history what its run reports about checkpoints, and about what it waits for.
//!
//! The events have kinds that release 0.1.0 can read.

use super::Origin;
use crate::negotiation::event::{Actor, EventKind, TaskEvent};
use crate::negotiation::message::Attempt;
use crate::negotiation::outbox::Outbox;
use crate::time::Now;
use cpi::ids::MemberId;
use cpi::reason::Reason;
use serde::{Deserialize, Serialize};

/// A line for a task's history, from its run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunNote {
    /// A checkpoint was saved or restored, or could not be.
    Checkpoint(String),
    /// The run cannot start yet. The task shows the reason until it starts.
    Waiting(Reason),
}

impl TaskEvent {
    /// Whether this records a [`RunNote::Checkpoint`]. The collection of results has no detail.
    pub fn is_checkpoint(&self) -> bool {
        self.kind == EventKind::Collected && !self.detail.is_empty()
    }
}

impl Origin {
    /// Records a note, if it is from the bound run.
    pub(crate) fn run_note(&mut self, now: Now, from: MemberId, attempt: Attempt, note: RunNote, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&attempt.task).filter(|task| task.is_bound_to(from, &attempt)) else {
            return;
        };
        let (kind, reason, detail) = match note {
            RunNote::Checkpoint(detail) => (EventKind::Collected, None, detail),
            RunNote::Waiting(why) => (EventKind::Waiting, Some(Reason::new(why.code, why.detail)), String::new()),
        };
        let state = task.state;
        task.record_event(now, Actor::Provider(from), kind, state, reason, Some(from), None, detail);
        out.persist(task.take_records());
    }
}
