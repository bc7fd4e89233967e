//! The state machine that tracks all open operations of a node.

use super::record::{Observation, ObservedState, OperationPhase, OperationRecord, Verb};
use consensus_base::time::{Monotonic, Now};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Number of released resources to remember, so that one that reappears is released again.
const RELEASED_KEPT: usize = 10_000;
/// Number of observations without a change after which the call is repeated.
const POLLS_BEFORE_RETRY: u32 = 3;
/// A release that takes longer than this is reported, in ms.
const RELEASE_OVERDUE_MS: u64 = 900_000;

/// Identifies a call or status query. Only the response to an operation's newest request is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct QuestionId(pub u64);

/// Timeouts and limits for operations.
#[derive(Debug, Clone)]
pub struct OperationConfig {
    /// Initial delay before a status query or a repeated call, in ms. Doubles each time.
    pub wait_ms_min: u64,
    /// Maximum delay, in ms.
    pub wait_ms_max: u64,
    /// Timeout for a call or query, in ms. Must exceed the time within which a call can still take effect.
    pub lost_ms: u64,
    /// Time after which an unfinished operation fails, in ms. A release never fails.
    pub limit_ms: u64,
    /// Maximum number of open operations.
    pub open_max: usize,
}

impl Default for OperationConfig {
    fn default() -> Self {
        Self { wait_ms_min: 500, wait_ms_max: 30_000, lost_ms: 60_000, limit_ms: 3_600_000, open_max: 10_000 }
    }
}

/// An input to the state machine.
#[derive(Debug, Clone)]
pub enum Input {
    /// A new operation; `phase`, `calls`, `sight`, `begun`, `ended` and `revision` are set by the machine.
    Begin(Box<OperationRecord>),
    /// The newest record of this operation and revision is on disk.
    Persisted(TaskId, u32),
    /// The result of a call: the resource's current state, or `(retryable, reason)`.
    Called(TaskId, QuestionId, Result<Observation, (bool, Reason)>),
    /// The result of a status query; `None` if no resource has the tag.
    Looked(TaskId, QuestionId, Result<Option<Observation>, (bool, Reason)>),
    /// The platform sent a change notification for this resource.
    Hint(TaskId),
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Write the record to disk, then report `Input::Persisted`.
    Persist(Box<OperationRecord>),
    /// Send the operation to the backend, then report `Input::Called`.
    Call(Box<OperationRecord>, QuestionId),
    /// Query the backend for the resource's state, then report `Input::Looked`.
    Look(Box<OperationRecord>, QuestionId),
    /// Notify watchers and webhooks. The record is already on disk.
    Tell(Box<OperationRecord>),
    /// Reject a new operation.
    Refuse(TaskId, Reason),
}

/// An open release that needs the operator, because its platform refuses it or it is overdue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StuckRelease {
    /// The machine's tag.
    pub resource: TaskId,
    /// The name of the backend's adapter.
    pub adapter: String,
    /// The platform's latest error, unless it has accepted a call since.
    pub refusal: Option<Reason>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Waiting for an earlier operation on the same resource, or not yet on disk.
    Queued,
    Calling(QuestionId),
    Polling(QuestionId),
    /// Backing off until the timer triggers a call or a status query.
    Resting {
        call: bool,
    },
    /// The final record is being written.
    Ending,
}

struct Op {
    record: OperationRecord,
    step: Step,
    on_disk: bool,
    wait_ms: u64,
    polls: u32,
    until: Monotonic,
    /// From when a release is reported as stuck.
    overdue_at: Monotonic,
    refusal: Option<Reason>,
    /// Restored after a restart, so check the effect of an earlier call first.
    restored: bool,
}

/// Sans-IO state machine for all open operations of a node.
pub struct Operations {
    config: OperationConfig,
    ops: BTreeMap<TaskId, Op>,
    /// Open operations per resource, oldest first.
    queues: BTreeMap<TaskId, VecDeque<TaskId>>,
    /// The completed release of each remembered resource. `released_order` lists them oldest first.
    released: BTreeMap<TaskId, OperationRecord>,
    released_order: VecDeque<TaskId>,
    due: BTreeSet<(Monotonic, TaskId)>,
    out: VecDeque<Action>,
    last_request_id: u64,
    /// The adapter whose machines are prepared by people.
    manual: Option<String>,
}

impl Operations {
    /// Creates an empty state machine. `seed` makes request ids differ from those of an earlier process.
    pub fn new(config: OperationConfig, seed: u64) -> Self {
        Self {
            config,
            ops: BTreeMap::new(),
            queues: BTreeMap::new(),
            released: BTreeMap::new(),
            released_order: VecDeque::new(),
            due: BTreeSet::new(),
            out: VecDeque::new(),
            last_request_id: seed,
            manual: None,
        }
    }

    /// Names the adapter whose machines are prepared on work orders. Those have their own deadlines, so its operations
    /// never time out, and a release cancels a pending provisioning instead of waiting for it.
    pub fn set_manual(&mut self, adapter: &str) {
        self.manual = Some(adapter.to_owned());
    }

    /// Resumes the operations that an earlier process left on disk. `records` must be sorted by id.
    pub fn restore(&mut self, now: Now, records: Vec<OperationRecord>) {
        for record in records {
            if record.phase.is_over() {
                if record.verb == Verb::Release && record.phase == OperationPhase::Done {
                    self.remember_released(record);
                }
                continue;
            }
            self.queues.entry(record.resource).or_default().push_back(record.id);
            let age_ms = now.wall.0.saturating_sub(record.begun.0);
            let overdue_at = now.mono.plus_ms(RELEASE_OVERDUE_MS.saturating_sub(age_ms));
            let op = Op { overdue_at, ..self.op(now, record, true) };
            self.ops.insert(op.record.id, op);
        }
        let heads: Vec<TaskId> = self.queues.values().filter_map(|queue| queue.front().copied()).collect();
        for head in heads {
            self.advance(now, head);
        }
    }

    fn op(&self, now: Now, record: OperationRecord, restored: bool) -> Op {
        Op {
            record,
            step: Step::Queued,
            on_disk: restored,
            wait_ms: self.config.wait_ms_min,
            polls: 0,
            until: now.mono.plus_ms(self.config.limit_ms),
            overdue_at: now.mono.plus_ms(RELEASE_OVERDUE_MS),
            refusal: None,
            restored,
        }
    }

    /// The unfinished operations.
    pub fn open(&self) -> impl Iterator<Item = &OperationRecord> {
        self.ops.values().map(|op| &op.record)
    }

    /// The open releases that their platforms refuse, or that are overdue.
    pub fn stuck_releases(&self, now: Now) -> Vec<StuckRelease> {
        let releases = self.ops.values().filter(|op| op.record.verb == Verb::Release && op.step != Step::Ending);
        let stuck = releases.filter(|op| op.refusal.is_some() || op.overdue_at <= now.mono);

        let describe = |op: &Op| StuckRelease {
            resource: op.record.resource,
            adapter: op.record.adapter.clone(),
            refusal: op.refusal.clone(),
        };
        stuck.map(describe).collect()
    }

    /// Returns the next action for the driver.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.out.pop_front()
    }

    /// When to call `handle_timeout` next.
    pub fn poll_timeout(&self) -> Option<Monotonic> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Applies one input. Afterwards, drain `poll_action` and re-arm `poll_timeout`.
    pub fn handle(&mut self, now: Now, input: Input) {
        match input {
            Input::Begin(record) => self.begin(now, *record),
            Input::Persisted(id, revision) => self.persisted(now, id, revision),
            Input::Called(id, request_id, response) => {
                let Some(op) = self.ops.get_mut(&id).filter(|op| op.step == Step::Calling(request_id)) else { return };
                match response {
                    Ok(observation) if completes_resize(op.record.verb, &observation) => {
                        op.record.sight = Some(observation);
                        self.end(now, id, OperationPhase::Done);
                    }
                    Ok(observation) => {
                        if op.record.verb == Verb::Release {
                            op.refusal = None;
                        }
                        self.judge(now, id, Some(observation));
                    }
                    Err((false, reason)) if op.record.verb == Verb::Release && reason.code == ReasonCode::RunLost => {
                        self.end(now, id, OperationPhase::Done);
                    }
                    Err((_, reason)) if op.record.verb == Verb::Release => self.repeat_release(now, id, reason),
                    Err((false, reason)) => self.end(now, id, OperationPhase::Failed(reason)),
                    // Fail immediately: the caller can try elsewhere, and an `Unreserve` must not queue behind retries.
                    Err((true, reason))
                        if op.record.verb == Verb::Reserve && reason.code == ReasonCode::NoCapacityNow =>
                    {
                        self.end(now, id, OperationPhase::Failed(reason));
                    }
                    Err((true, reason)) => {
                        op.refusal = Some(reason);
                        // The call may have taken effect despite the error.
                        let call = op.record.verb != Verb::Provision;
                        self.rest(now, id, call);
                    }
                }
            }
            Input::Looked(id, request_id, response) => {
                let Some(op) = self.ops.get_mut(&id).filter(|op| op.step == Step::Polling(request_id)) else { return };
                match response {
                    Ok(observation) => self.judge(now, id, observation),
                    Err((_, reason)) if op.record.verb == Verb::Release => self.repeat_release(now, id, reason),
                    Err((false, reason)) => self.end(now, id, OperationPhase::Failed(reason)),
                    Err((true, reason)) => {
                        op.refusal = Some(reason);
                        self.rest(now, id, false);
                    }
                }
            }
            Input::Hint(resource) => self.hint(now, resource),
        }
    }

    /// Fires the timers that are due. Afterwards, drain `poll_action` and re-arm `poll_timeout`.
    pub fn handle_timeout(&mut self, now: Now) {
        while let Some(&(at, id)) = self.due.first().filter(|(at, _)| *at <= now.mono) {
            self.due.remove(&(at, id));
            let Some(op) = self.ops.get(&id) else { continue };
            match op.step {
                Step::Resting { call: true } => self.call(now, id),
                // After a timeout, check the resource's state before repeating the call.
                Step::Resting { call: false } | Step::Calling(_) | Step::Polling(_) => self.poll_status(now, id),
                Step::Queued | Step::Ending => {}
            }
        }
    }

    fn begin(&mut self, now: Now, mut record: OperationRecord) {
        let refuse = |why: &str| Action::Refuse(record.id, Reason::new(ReasonCode::Busy, why));
        if self.ops.contains_key(&record.id) {
            return;
        }
        if self.ops.len() >= self.config.open_max {
            let refusal = refuse("the node has reached its limit of open operations");
            self.out.push_back(refusal);
            return;
        }
        let behind = self.queues.get(&record.resource).is_some_and(|queue| !queue.is_empty());
        record.phase = if behind { OperationPhase::Waiting } else { OperationPhase::Working };
        (record.calls, record.sight, record.begun, record.ended, record.revision) = (0, None, now.wall, None, 1);
        self.queues.entry(record.resource).or_default().push_back(record.id);
        self.out.push_back(Action::Persist(Box::new(record.clone())));
        let op = self.op(now, record, false);
        self.ops.insert(op.record.id, op);
    }

    fn persisted(&mut self, now: Now, id: TaskId, revision: u32) {
        let Some(op) = self.ops.get_mut(&id).filter(|op| op.record.revision == revision) else { return };
        self.out.push_back(Action::Tell(Box::new(op.record.clone())));
        match op.step {
            Step::Queued => {
                op.on_disk = true;
                if self.queues.get(&op.record.resource).and_then(VecDeque::front) == Some(&id) {
                    self.advance(now, id);
                } else if self.manual.as_ref() == Some(&op.record.adapter) {
                    let resource = op.record.resource;
                    self.hint(now, resource);
                }
            }
            Step::Ending => self.over(id),
            Step::Calling(_) | Step::Polling(_) | Step::Resting { .. } => {}
        }
    }

    /// Starts the first operation in a resource's queue, once it is on disk.
    fn advance(&mut self, now: Now, id: TaskId) {
        let Some(op) = self.ops.get_mut(&id).filter(|op| op.on_disk && op.step == Step::Queued) else { return };
        op.record.phase = OperationPhase::Working;
        op.until = now.mono.plus_ms(self.config.limit_ms);
        if op.restored && op.record.verb == Verb::Provision {
            self.poll_status(now, id);
        } else {
            self.call(now, id);
        }
    }

    fn next_request_id(&mut self) -> QuestionId {
        self.last_request_id = self.last_request_id.wrapping_add(1);
        QuestionId(self.last_request_id)
    }

    fn call(&mut self, now: Now, id: TaskId) {
        if self.is_too_late(now, id) {
            return;
        }
        let request_id = self.next_request_id();
        let Some(op) = self.ops.get_mut(&id) else { return };
        (op.step, op.polls) = (Step::Calling(request_id), 0);
        op.record.calls = op.record.calls.saturating_add(1);
        self.out.push_back(Action::Call(Box::new(op.record.clone()), request_id));
        self.arm(id, now.mono.plus_ms(self.config.lost_ms));
    }

    fn poll_status(&mut self, now: Now, id: TaskId) {
        if self.ops.get(&id).is_some_and(|op| op.record.verb.is_of_capacity()) {
            return self.call(now, id);
        }
        if self.is_too_late(now, id) {
            return;
        }
        let request_id = self.next_request_id();
        let Some(op) = self.ops.get_mut(&id) else { return };
        op.step = Step::Polling(request_id);
        self.out.push_back(Action::Look(Box::new(op.record.clone()), request_id));
        self.arm(id, now.mono.plus_ms(self.config.lost_ms));
    }

    fn rest(&mut self, now: Now, id: TaskId, call: bool) {
        let Some(op) = self.ops.get_mut(&id) else { return };
        op.step = Step::Resting { call };
        let at = now.mono.plus_ms(op.wait_ms);
        op.wait_ms = (op.wait_ms * 2).min(self.config.wait_ms_max);
        self.arm(id, at);
    }

    /// A release cannot fail. Whatever the error, the platform may still have the machine, so the call is repeated.
    fn repeat_release(&mut self, now: Now, id: TaskId, refusal: Reason) {
        let Some(op) = self.ops.get_mut(&id) else { return };
        op.refusal = Some(refusal);
        self.rest(now, id, true);
    }

    fn arm(&mut self, id: TaskId, at: Monotonic) {
        self.due.retain(|(_, other)| *other != id);
        self.due.insert((at, id));
    }

    /// Fails the operation if its time limit has passed. Releases never time out.
    fn is_too_late(&mut self, now: Now, id: TaskId) -> bool {
        let Some(op) = self.ops.get(&id) else { return true };
        if op.record.verb == Verb::Release || now.mono < op.until || self.manual.as_ref() == Some(&op.record.adapter) {
            return false;
        }
        let silent = || Reason::new(ReasonCode::AdapterDown, "the platform did not confirm the operation in time");
        let reason = op.refusal.clone().unwrap_or_else(silent);
        self.end(now, id, OperationPhase::Failed(reason));
        true
    }

    /// Compares the observed state with the desired one, then finishes the operation or schedules a retry.
    fn judge(&mut self, now: Now, id: TaskId, observation: Option<Observation>) {
        let Some(op) = self.ops.get_mut(&id) else { return };
        let verb = op.record.verb;
        let resource = op.record.resource;
        let Some(observation) = observation else {
            let is_sold_out = op.refusal.as_ref().is_some_and(|reason| reason.code == ReasonCode::NoCapacityNow);
            let lost = || Reason::new(ReasonCode::RunLost, "no machine has this tag");
            return match verb {
                Verb::Release => self.end(now, id, OperationPhase::Done),
                Verb::Provision if is_sold_out && self.has_queued_release(resource) => self.cancel(now, id),
                Verb::Provision => self.call(now, id),
                _ => self.end(now, id, OperationPhase::Failed(lost())),
            };
        };
        op.record.sight = Some(observation.clone());
        let gone = || Reason::new(ReasonCode::RunLost, "the machine was deleted");
        let reached = match (verb, &observation.state) {
            (Verb::Release | Verb::Unreserve, ObservedState::Released) => true,
            (Verb::Release, ObservedState::Failed(_)) | (_, ObservedState::Pending) => false,
            (_, ObservedState::Released) => return self.end(now, id, OperationPhase::Failed(gone())),
            (_, ObservedState::Failed(reason)) => {
                let reason = reason.clone();
                return self.end(now, id, OperationPhase::Failed(reason));
            }
            (Verb::Provision | Verb::Reserve, ObservedState::Ready | ObservedState::Stopped) => true,
            (Verb::Start | Verb::Restart, state) => *state == ObservedState::Ready,
            (Verb::Stop, state) => *state == ObservedState::Stopped,
            (Verb::Modify(need), _) => observation.has == need,
            (Verb::Release | Verb::Unreserve, _) => false,
        };
        if reached {
            return self.end(now, id, OperationPhase::Done);
        }
        op.polls += 1;
        let is_manual = self.manual.as_ref() == Some(&op.record.adapter);
        // A call without effect was lost or undone.
        let call = op.polls >= POLLS_BEFORE_RETRY && observation.state != ObservedState::Pending;
        if is_manual && verb == Verb::Provision && self.has_queued_release(resource) {
            return self.cancel(now, id);
        }
        self.rest(now, id, call);
    }

    fn has_queued_release(&self, resource: TaskId) -> bool {
        let mut queued = self.queues.get(&resource).into_iter().flatten().filter_map(|id| self.ops.get(id));
        queued.any(|op| op.on_disk && op.record.verb == Verb::Release)
    }

    /// Ends a provisioning that a release need not wait for.
    fn cancel(&mut self, now: Now, id: TaskId) {
        let reason = Reason::new(ReasonCode::Cancelled, "the machine was released before it was ready");
        self.end(now, id, OperationPhase::Failed(reason));
    }

    fn end(&mut self, now: Now, id: TaskId, phase: OperationPhase) {
        let Some(op) = self.ops.get_mut(&id) else { return };
        op.step = Step::Ending;
        op.record.phase = phase;
        op.record.ended = Some(now.wall);
        op.record.revision = op.record.revision.saturating_add(1);
        self.out.push_back(Action::Persist(Box::new(op.record.clone())));
        self.due.retain(|(_, other)| *other != id);
    }

    /// Removes an operation whose final record is on disk, and starts the next one on its resource.
    fn over(&mut self, id: TaskId) {
        let Some(op) = self.ops.remove(&id) else { return };
        let resource = op.record.resource;
        let next = self.queues.get_mut(&resource).and_then(|queue| {
            queue.retain(|other| *other != id);
            queue.front().copied()
        });
        if op.record.verb == Verb::Release && op.record.phase == OperationPhase::Done {
            self.remember_released(op.record);
        }
        match next {
            Some(next) => self.work(next),
            None => drop(self.queues.remove(&resource)),
        }
    }

    /// Marks the next operation as working. It is persisted before watchers are notified; its call needs no further
    /// write.
    fn work(&mut self, id: TaskId) {
        let Some(op) = self.ops.get_mut(&id) else { return };
        op.record.phase = OperationPhase::Working;
        op.record.revision = op.record.revision.saturating_add(1);
        op.on_disk = false;
        self.out.push_back(Action::Persist(Box::new(op.record.clone())));
    }

    fn remember_released(&mut self, record: OperationRecord) {
        let resource = record.resource;
        if self.released.insert(resource, record).is_none() {
            self.released_order.push_back(resource);
        }
        if self.released_order.len() > RELEASED_KEPT
            && let Some(oldest) = self.released_order.pop_front()
        {
            self.released.remove(&oldest);
        }
    }

    fn hint(&mut self, now: Now, resource: TaskId) {
        let head = self.queues.get(&resource).and_then(VecDeque::front).copied();
        if let Some(id) = head {
            // Do not interrupt the wait for a repeated call: frequent hints would postpone the call forever.
            if self.ops.get(&id).is_some_and(|op| op.step == (Step::Resting { call: false })) {
                self.poll_status(now, id);
            }
            return;
        }
        // A hint for a released resource: if it has reappeared, release it again.
        if let Some(mut record) = self.released.remove(&resource) {
            self.released_order.retain(|other| *other != resource);
            record.phase = OperationPhase::Working;
            record.ended = None;
            self.queues.entry(resource).or_default().push_back(record.id);
            let op = self.op(now, record, true);
            let id = op.record.id;
            self.ops.insert(id, op);
            self.poll_status(now, id);
        }
    }
}

/// Whether the response to a call shows a finished resize. Platforms round sizes up, so the size in the response is the
/// target. A status query cannot show this, because a machine that has yet to shrink is also large enough; the call is
/// repeated instead.
fn completes_resize(verb: Verb, response: &Observation) -> bool {
    matches!(response.state, ObservedState::Ready | ObservedState::Stopped)
        && matches!(verb, Verb::Modify(need) if response.has.fits(&need))
}
