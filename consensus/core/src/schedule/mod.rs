//! Decides when the elements of an array become tasks: after its dependencies, and within its concurrency limit. A single
//! task with dependencies is an array of one element.
//!
//! Sans-IO. After each input, call [`Schedule::poll_action`] until it returns `None`. The driver derives an element's task
//! id from its position and round. After a crash it can therefore look up which tasks exist, so no element is created
//! twice, and the [`Snapshot`] need not be written for each element. It must be written after `cancel`, `retry` and the
//! end of a withdrawn element, before any action that follows them.

#[cfg(test)]
mod tests;

use crate::negotiation::TaskState;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of elements that are being submitted at once.
const CREATING_MAX: usize = 32;

/// One element.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Element {
    /// How often it was retried.
    pub round: u8,
    /// Whether the task of this round was created.
    pub is_created: bool,
    /// The state of that task. Without one: pending, or the way in which the array ended.
    pub state: TaskState,
}

/// The durable part of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Maximum number of elements in progress.
    pub concurrency: u32,
    /// The dependencies that have not succeeded yet.
    pub after: BTreeSet<TaskId>,
    /// Whether [`Action::Prepare`] is done.
    pub is_prepared: bool,
    /// Why no more elements are created.
    pub stopped: Option<Reason>,
    /// The elements, by position.
    pub elements: Vec<Element>,
}

/// Work for the driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Take the inputs from the dependencies, which have all succeeded. Answer with [`Schedule::prepared`].
    Prepare,
    /// Submit the element at this position. Answer with [`Schedule::created`].
    Create(u32),
    /// Cancel the task of the element at this position.
    Cancel(u32),
    /// Merge the outputs of the elements, which have all succeeded. Answer with [`Schedule::merged`].
    Merge,
}

/// Where a schedule is with [`Action::Merge`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Merging {
    /// It has succeeded, or is not needed.
    Done,
    Due,
    InFlight,
}

/// Why an action failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// It is repeated after [`Schedule::resume`].
    Temporary(Reason),
    /// All elements that are not tasks yet fail.
    Permanent(Reason),
}

/// The progress of one array.
#[derive(Debug, Clone)]
pub struct Schedule {
    snapshot: Snapshot,
    /// No element before this position waits for its creation.
    next: usize,
    creating: BTreeSet<u32>,
    /// Elements whose task has not ended.
    live: BTreeSet<u32>,
    to_cancel: BTreeSet<u32>,
    is_preparing: bool,
    merging: Merging,
    /// The latest temporary failure, until an action succeeds.
    obstacle: Option<Reason>,
    is_paused: bool,
    /// Why no element may start for now.
    suspension: Option<Reason>,
    /// Queued elements whose task is being cancelled because of a suspension. Each then gets another round.
    withdrawn: BTreeSet<u32>,
    counts: BTreeMap<TaskState, u32>,
    /// Once this many elements have failed, no more are started.
    failures_max: u32,
    /// After [`Schedule::compact`], the elements as runs of equal ones, each with its last position.
    runs: Vec<(u32, Element)>,
}

impl Schedule {
    /// A schedule of `len` elements.
    pub fn new(len: usize, concurrency: u32, after: BTreeSet<TaskId>) -> Self {
        let elements = vec![Element { round: 0, is_created: false, state: TaskState::Pending }; len];
        let is_prepared = after.is_empty();
        Self::restore(Snapshot { concurrency, after, is_prepared, stopped: None, elements }, |_, _| None)
    }

    /// Continues from a snapshot. `find` returns the state of the task with a position and round, if that exists.
    pub fn restore(mut snapshot: Snapshot, mut find: impl FnMut(u32, u8) -> Option<TaskState>) -> Self {
        let (mut live, mut counts) = (BTreeSet::new(), BTreeMap::new());
        for (position, element) in (0..).zip(&mut snapshot.elements) {
            if !element.state.is_ended() {
                let found = find(position, element.round);
                (element.is_created, element.state) = (found.is_some(), found.unwrap_or(TaskState::Pending));
                live.extend(found.filter(|state| !state.is_ended()).map(|_| position));
            }
            *counts.entry(element.state).or_default() += 1;
        }
        let mut schedule = Self {
            snapshot,
            next: 0,
            creating: BTreeSet::new(),
            live,
            to_cancel: BTreeSet::new(),
            is_preparing: false,
            merging: Merging::Done,
            obstacle: None,
            is_paused: false,
            suspension: None,
            withdrawn: BTreeSet::new(),
            counts,
            failures_max: u32::MAX,
            runs: Vec::new(),
        };
        schedule.apply_stop();
        schedule
    }

    /// Makes a new schedule begin with [`Action::Prepare`], even if it has no dependencies.
    pub fn require_preparation(&mut self) {
        self.snapshot.is_prepared = false;
    }

    /// Lets the array succeed only after [`Action::Merge`]. This is not part of the snapshot, so the action may be
    /// repeated after a crash.
    pub fn require_merge(&mut self) {
        self.merging = Merging::Due;
    }

    /// Whether every element has succeeded, and only [`Action::Merge`] is left.
    pub fn awaits_merge(&self) -> bool {
        self.merging != Merging::Done && self.count(TaskState::Succeeded) == self.total()
    }

    /// The result of [`Action::Merge`].
    pub fn merged(&mut self, result: Result<(), Failure>) {
        self.merging = if result.is_ok() { Merging::Done } else { Merging::Due };
        self.settle(result.err());
    }

    /// The state to persist.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Frees the memory of the elements while nothing happens to them: before the dependencies have ended, and after the
    /// end. [`Self::snapshot`] then has no elements, so a caller of this reads [`Self::elements`] instead.
    pub fn compact(&mut self) {
        if !self.runs.is_empty() || (self.snapshot.after.is_empty() && !self.state().is_ended()) {
            return;
        }
        for (position, element) in (0..).zip(std::mem::take(&mut self.snapshot.elements)) {
            self.runs.pop_if(|(_, last)| *last == element);
            self.runs.push((position, element));
        }
    }

    fn expand(&mut self) {
        for (last, element) in std::mem::take(&mut self.runs) {
            self.snapshot.elements.resize(last as usize + 1, element);
        }
    }

    /// The number of elements.
    pub fn total(&self) -> u32 {
        self.counts.values().sum()
    }

    /// The element at `position`, which must be less than [`Self::total`].
    pub fn element(&self, position: u32) -> Element {
        let compacted = || self.runs[self.runs.partition_point(|(last, _)| *last < position)].1;
        self.snapshot.elements.get(position as usize).copied().unwrap_or_else(compacted)
    }

    /// The elements, by position.
    pub fn elements(&self) -> impl Iterator<Item = Element> {
        (0..self.total()).map(|position| self.element(position))
    }

    /// Once `max` elements have failed, cancels those that are not placed yet. The others run to their end. The limit is
    /// not part of the snapshot.
    pub fn limit_failures(&mut self, max: u32) {
        self.failures_max = max;
        self.apply_failure_limit();
    }

    /// Whether the limit on failures is reached.
    pub fn has_too_many_failures(&self) -> bool {
        self.count(TaskState::Failed) >= self.failures_max
    }

    fn apply_failure_limit(&mut self) {
        if self.has_too_many_failures() {
            self.end_waiting(TaskState::Cancelled);
            self.to_cancel.extend(self.queued());
        }
    }

    /// The positions of the elements whose task is not placed yet.
    fn queued(&self) -> Vec<u32> {
        let is_queued = |at: &u32| matches!(self.element(*at).state, TaskState::Pending | TaskState::Placing);
        self.live().filter(is_queued).collect()
    }

    /// Starts no element until this is called with `None`. Queued elements are withdrawn, and the others run to their
    /// end. A suspension is not part of the snapshot, so repeat the call periodically.
    pub fn suspend(&mut self, reason: Option<Reason>) {
        self.suspension = reason;
        if self.is_suspended() {
            let queued = self.queued();
            self.withdrawn.extend(&queued);
            self.to_cancel.extend(queued);
        }
    }

    /// Whether it is suspended.
    pub fn is_suspended(&self) -> bool {
        self.suspension.is_some()
    }

    /// Whether the task of this element is being cancelled because of a suspension.
    pub fn is_withdrawn(&self, position: u32) -> bool {
        self.withdrawn.contains(&position)
    }

    /// Ends the elements that wait, because the array's budget is used up. Does nothing while an element is placed,
    /// whose run may yet turn out to be free.
    pub fn stop_unpaid(&mut self, detail: &str) {
        if self.ended() < self.total() && self.queued().len() == self.live.len() {
            self.stop(Reason::new(ReasonCode::BudgetExceeded, detail));
        }
    }

    /// Whether [`Self::stop_unpaid`] has stopped it.
    pub fn is_unpaid(&self) -> bool {
        self.snapshot.stopped.as_ref().is_some_and(|reason| reason.code == ReasonCode::BudgetExceeded)
    }

    /// The number of elements that are in progress, or are being created ahead of the one at `position`.
    pub fn ahead_of(&self, position: u32) -> usize {
        self.live.len() + self.creating.range(..position).count()
    }

    /// The positions of the elements whose task has not ended.
    pub fn live(&self) -> impl Iterator<Item = u32> {
        self.live.iter().copied()
    }

    /// The number of elements in `state`.
    pub fn count(&self, state: TaskState) -> u32 {
        self.counts.get(&state).copied().unwrap_or(0)
    }

    /// The number of elements that have ended.
    pub fn ended(&self) -> u32 {
        self.counts.iter().filter(|(state, _)| state.is_ended()).map(|(_, count)| count).sum()
    }

    /// Whether cancellation was requested.
    pub fn is_cancelled(&self) -> bool {
        self.snapshot.stopped.as_ref().is_some_and(|reason| reason.code == ReasonCode::Cancelled)
    }

    /// The suspension or the temporary failure that keeps elements from being created.
    pub fn obstacle(&self) -> Option<&Reason> {
        let has_waiting = self.count(TaskState::Pending) + self.count(TaskState::Placing) > 0;
        let suspension = self.suspension.as_ref().filter(|_| has_waiting);
        suspension.or(self.obstacle.as_ref()).filter(|_| self.snapshot.stopped.is_none())
    }

    /// The state of the whole array. It is running from the start of its first element to the end of its last.
    pub fn state(&self) -> TaskState {
        let len = self.total();
        if self.ended() < len {
            let waiting = self.count(TaskState::Pending) + self.count(TaskState::Placing);
            let has_begun =
                self.ended() + waiting < len || self.count(TaskState::Succeeded) + self.count(TaskState::Failed) > 0;
            if has_begun { TaskState::Running } else { TaskState::Pending }
        } else if self.awaits_merge() {
            self.stopped_state().filter(|_| self.merging == Merging::Due).unwrap_or(TaskState::Finishing)
        } else if self.count(TaskState::Succeeded) == len {
            TaskState::Succeeded
        } else if self.is_cancelled() || self.count(TaskState::Cancelled) == len {
            TaskState::Cancelled
        } else {
            TaskState::Failed
        }
    }

    /// A dependency has ended. `failure` says how, unless it succeeded.
    pub fn dependency_ended(&mut self, task: TaskId, failure: Option<String>) {
        match failure {
            None => {
                self.snapshot.after.remove(&task);
            }
            Some(detail) if self.snapshot.after.contains(&task) => {
                self.stop(Reason::new(ReasonCode::DependencyFailed, detail));
            }
            Some(_) => {}
        }
    }

    /// The result of [`Action::Prepare`].
    pub fn prepared(&mut self, result: Result<(), Failure>) {
        self.is_preparing = false;
        self.snapshot.is_prepared |= result.is_ok();
        self.settle(result.err());
    }

    /// The result of [`Action::Create`], with the task's current state.
    pub fn created(&mut self, position: u32, result: Result<TaskState, Failure>) {
        if !self.creating.remove(&position) {
            return;
        }
        if let Ok(state) = result {
            self.snapshot.elements[position as usize].is_created = true;
            self.live.insert(position);
            if self.is_cancelled() {
                self.to_cancel.insert(position);
            }
            self.observe(position, state);
        } else {
            self.next = self.next.min(position as usize);
            if let Some(state) = self.stopped_state() {
                self.set(position, state);
            }
        }
        self.settle(result.err());
    }

    /// The task of an element's current round has this state.
    pub fn observe(&mut self, position: u32, state: TaskState) {
        if self.live.contains(&position) {
            self.set(position, state);
            if state.is_ended() {
                self.live.remove(&position);
                self.to_cancel.remove(&position);
                if self.withdrawn.remove(&position) && state == TaskState::Cancelled {
                    self.put_back(position);
                }
            }
            if state == TaskState::Failed && self.count(state) == self.failures_max {
                self.apply_failure_limit();
            }
        }
    }

    /// Lets a withdrawn element wait for its creation again.
    fn put_back(&mut self, position: u32) {
        if self.snapshot.stopped.is_some() || self.has_too_many_failures() {
            return;
        }
        let element = &mut self.snapshot.elements[position as usize];
        let Some(round) = element.round.checked_add(1) else { return };

        element.round = round;
        element.is_created = false;
        self.set(position, TaskState::Pending);
        self.next = self.next.min(position as usize);
    }

    /// Repeats what failed temporarily, and cancellations that have not taken effect. Call it periodically.
    pub fn resume(&mut self) {
        self.is_paused = false;
        self.apply_failure_limit();
        self.to_cancel.extend(&self.withdrawn);
        if self.is_unpaid() {
            self.to_cancel.extend(self.queued());
        }
        if self.is_cancelled() {
            self.to_cancel.clone_from(&self.live);
        }
    }

    /// Cancels all elements that have not ended.
    pub fn cancel(&mut self) {
        if !self.state().is_ended() {
            self.snapshot.stopped = Some(ReasonCode::Cancelled.into());
            self.apply_stop();
        }
    }

    /// Gives the failed and cancelled elements another round, and returns their number. A merge that has failed
    /// counts as one. Does nothing while a cancellation is in progress.
    pub fn retry(&mut self) -> u32 {
        if self.is_cancelled() && !self.state().is_ended() {
            return 0;
        }
        self.expand();
        let mut retried = u32::from(self.awaits_merge() && self.state().is_ended());
        for position in 0..self.snapshot.elements.len() {
            let element = &mut self.snapshot.elements[position];
            let round = element.round.checked_add(element.is_created.into());
            if let (TaskState::Failed | TaskState::Cancelled, Some(round)) = (element.state, round) {
                (element.round, element.is_created) = (round, false);
                self.set(position as u32, TaskState::Pending);
                retried += 1;
            }
        }
        if retried > 0 {
            self.to_cancel.clear();
            (self.snapshot.stopped, self.obstacle, self.is_paused, self.next) = (None, None, false, 0);
        }
        retried
    }

    /// Returns the next action, or `None` if there is none.
    #[must_use]
    pub fn poll_action(&mut self) -> Option<Action> {
        if let Some(position) = self.to_cancel.pop_first() {
            return Some(Action::Cancel(position));
        }
        if self.awaits_merge() {
            if self.merging == Merging::InFlight || self.is_paused || self.snapshot.stopped.is_some() {
                return None;
            }
            self.merging = Merging::InFlight;
            return Some(Action::Merge);
        }

        let Snapshot { after, stopped, .. } = &self.snapshot;
        if stopped.is_some()
            || self.is_paused
            || self.is_suspended()
            || !after.is_empty()
            || self.has_too_many_failures()
            || self.state().is_ended()
        {
            return None;
        }
        self.expand();
        let Snapshot { concurrency, is_prepared, elements, .. } = &self.snapshot;
        if !is_prepared {
            return (!std::mem::replace(&mut self.is_preparing, true)).then_some(Action::Prepare);
        }
        // After a failure, probe with one element.
        let at_once = if self.obstacle.is_some() { 1 } else { CREATING_MAX };
        if self.creating.len() >= at_once || self.creating.len() + self.live.len() >= *concurrency as usize {
            return None;
        }
        while let Some(element) = elements.get(self.next) {
            let position = self.next as u32;
            self.next += 1;
            if !element.is_created && !element.state.is_ended() && self.creating.insert(position) {
                return Some(Action::Create(position));
            }
        }
        None
    }

    fn settle(&mut self, failure: Option<Failure>) {
        match failure {
            None if self.is_paused => {}
            None => self.obstacle = None,
            Some(Failure::Temporary(reason)) => (self.obstacle, self.is_paused) = (Some(reason), true),
            Some(Failure::Permanent(reason)) => self.stop(reason),
        }
    }

    fn stop(&mut self, reason: Reason) {
        if self.snapshot.stopped.is_none() {
            self.snapshot.stopped = Some(reason);
            self.apply_stop();
        }
    }

    /// The state in which the elements end that will not become tasks.
    fn stopped_state(&self) -> Option<TaskState> {
        let state = if self.is_cancelled() { TaskState::Cancelled } else { TaskState::Failed };
        self.snapshot.stopped.as_ref().map(|_| state)
    }

    /// If the schedule is stopped, ends the elements that wait for their creation.
    fn apply_stop(&mut self) {
        let Some(state) = self.stopped_state() else { return };
        self.end_waiting(state);
        self.resume();
    }

    fn end_waiting(&mut self, state: TaskState) {
        self.expand();
        for position in 0..self.snapshot.elements.len() as u32 {
            let element = self.snapshot.elements[position as usize];
            if !element.is_created && !element.state.is_ended() && !self.creating.contains(&position) {
                self.set(position, state);
            }
        }
    }

    fn set(&mut self, position: u32, state: TaskState) {
        let before = std::mem::replace(&mut self.snapshot.elements[position as usize].state, state);
        *self.counts.entry(before).or_default() -= 1;
        *self.counts.entry(state).or_default() += 1;
    }
}
