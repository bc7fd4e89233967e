//! Gives a task one run from its previous checkpoint, if a resumed run fails before it makes progress.
//!
//! The holder's node knows the checkpoints, and records a [`Fallback`] when a run restores one that has a predecessor.
//! New work cancels it. If the run's failure would end the task, the fallback is chosen instead, and the custodians
//! then direct the task's runs to the predecessor until one of them has saved.

use super::Origin;
use super::task::{Bound, Task};
use crate::negotiation::continuation::DEFAULT_RETRY_AFTER_MS;
use crate::negotiation::event::{Actor, EventKind};
use crate::negotiation::message::Attempt;
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::outcome::RunOutcome;
use consensus_base::time::{Now, Timestamp};
use cpi::ids::{ContentDigest, Fence, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use serde::{Deserialize, Serialize};

/// The exit code with which a program requests another run from its latest checkpoint.
const RETRY_EXIT_CODE: i32 = 75;

/// A checkpoint that a task can go back to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierCheckpoint {
    /// The run that saved it.
    pub fence: Fence,
    /// Its number.
    pub sequence: u64,
    /// The region of that run.
    pub provider: MemberId,
    /// Its artifact.
    pub digest: ContentDigest,
    /// Its length as an archive.
    pub size_bytes: u64,
    /// When the run wrote it.
    pub at: Timestamp,
}

/// What a task does if a resumed run fails before it makes progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fallback {
    /// The resumed run.
    pub run: Fence,
    /// The number of the checkpoint that it restored.
    pub sequence: u64,
    /// The time of that checkpoint, which later saves of logs alone share.
    pub at: Timestamp,
    /// The checkpoint to go back to. A stored fallback without one is never used: a job that has saved does not start over.
    pub previous: Option<EarlierCheckpoint>,
    /// The run's failure, once the task has fallen back.
    pub failure: Option<Reason>,
}

impl Task {
    /// The fallback that is still open to the run under `fence`.
    fn open_fallback(&self, fence: Fence) -> Option<Fallback> {
        let is_open = |fallback: &Fallback| fallback.previous.is_some() && fallback.failure.is_none();
        self.custody.facts.fallback.clone().filter(|fallback| fallback.run == fence && is_open(fallback))
    }

    /// The failure because of which the task has fallen back, until its next run is bound.
    pub(super) fn failure_before_fallback(&self) -> Option<Reason> {
        let is_pending = self.custody.facts.fallback_after_runs == Some(self.custody.runs);
        self.custody.facts.fallback.clone().filter(|_| is_pending)?.failure
    }

    /// Cancels the fallback of a run whose checkpoint of time `at` has new work. Returns whether it did.
    pub(super) fn note_progress(&mut self, fence: Fence, at: Timestamp) -> bool {
        let has_progressed = self.open_fallback(fence).is_some_and(|fallback| fallback.at != at);
        if has_progressed {
            self.custody.facts_mut().fallback = None;
        }
        has_progressed
    }

    /// Whether the checkpoint that a run restored may be the cause of its failure.
    pub(super) fn may_fall_back(&self, bound: &Bound, outcome: &RunOutcome) -> bool {
        let is_crash = |reason: &Reason| matches!(reason.code, ReasonCode::ExitNonzero | ReasonCode::KilledBySignal);

        // A run that has lasted longer has evidently loaded its checkpoint.
        outcome.wall_ms < DEFAULT_RETRY_AFTER_MS
            && outcome.reason.as_ref().is_some_and(is_crash)
            && outcome.exit_code != Some(RETRY_EXIT_CODE)
            && self.retry.max_attempts > 1
            && !self.is_stopping()
            && self.open_fallback(bound.fence).is_some()
    }

    /// Chooses the fallback of the run under `fence`, and records that in the history. The caller persists the task.
    pub(super) fn fall_back(&mut self, now: Now, me: MemberId, fence: Fence, failure: Reason) {
        let Some(mut fallback) = self.open_fallback(fence) else { return };
        let Some(previous) = fallback.previous else { return };
        fallback.failure = Some(failure);

        let detail = format!(
            "the run failed before it saved anything, so checkpoint {} may be incomplete; it is kept, and the task is \
             tried once from checkpoint {}",
            fallback.sequence, previous.sequence
        );

        self.custody.facts_mut().fallback = Some(fallback);
        self.record_event(now, Actor::Origin(me), EventKind::Collected, self.state, None, None, None, detail);
        self.custody.facts_mut().fallback_after_runs = Some(self.custody.runs);
    }
}

impl Origin {
    /// Ends a task with its own failure, if it has fallen back and lacks the money for that run.
    pub(super) fn end_unpaid_fallback(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        if let Some(failure) = self.tasks.get(&id).and_then(|task| task.failure_before_fallback()) {
            self.end_without_run(now, id, failure, out);
        }
    }

    fn note_fallback(&mut self, run: Attempt, fallback: Fallback, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&run.task) else { return };
        let is_bound = task.bound().is_some_and(|bound| bound.fence == run.fence);

        // A task falls back only once.
        if is_bound && task.custody.facts.chosen_fallback().is_none() {
            task.custody.facts_mut().fallback = Some(fallback);
            out.persist(task.take_records());
        }
    }
}

impl Negotiator {
    /// Records with a held task what it does if `run` fails before it makes progress. Drain the actions afterwards.
    pub fn note_fallback(&mut self, now: Now, run: Attempt, fallback: Fallback) {
        self.origin.note_fallback(run, fallback, &mut self.out);
        self.settle(now);
    }
}
