//! Records in a task's history what its run reports about checkpoints and stalls, and about what it waits for.

use super::Origin;
use crate::negotiation::event::{Actor, DETAIL_CHARS_MAX, EventKind, TaskEvent};
use crate::negotiation::facts::EventFacts;
use crate::negotiation::message::Attempt;
use crate::negotiation::outbox::Outbox;
use consensus_base::time::Now;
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
    /// Shows or withdraws the warning that the bound run has stalled. A repeated one is shown once. Keeps the timeout
    /// that was learned from the run for the task's later ones.
    pub(crate) fn warn_of_stall(
        &mut self,
        now: Now,
        from: MemberId,
        run: Attempt,
        warning: Option<String>,
        timeout_ms: u64,
        out: &mut Outbox,
    ) {
        let Some(task) = self.tasks.get_mut(&run.task).filter(|task| task.is_bound_to(from, &run)) else { return };
        if timeout_ms > task.custody.facts.history.stall_timeout_ms {
            task.change_history(|history| history.stall_timeout_ms = timeout_ms);
            out.persist(task.take_records());
        }

        let is_shown = task.custody.facts.stall_warning(run.fence).is_some();
        if is_shown == warning.is_some() {
            return;
        }

        let stalled = warning.as_ref().map(|text| (run.fence, text.chars().take(DETAIL_CHARS_MAX).collect::<String>()));
        let detail = warning.unwrap_or_else(|| "the run is logging or saving again".to_owned());
        let state = task.state;
        task.custody.facts_mut().stalled_run = stalled;
        task.record_event(now, Actor::Provider(from), EventKind::Waiting, state, None, Some(from), None, detail);
        task.describe_event(EventFacts { is_about_stall: true, ..EventFacts::default() });
        out.persist(task.take_records());
    }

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
