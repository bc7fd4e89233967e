//! One array or waiting task: its stored row, the ids of its elements, and its history.

use crate::negotiation::TaskReadModel;
use crate::service::list::ALL as STATES;
use crate::service::now_ms;
use bytes::Bytes;
use consensus_core::codec::{self, CodecError, FRAME_BYTES_MAX};
use consensus_core::negotiation::{Actor, EventKind, TaskEvent, TaskState, read_document};
use consensus_core::schedule::{Schedule, Snapshot};
use consensus_core::time::Timestamp;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::TaskArray;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
/// The concurrency limit of an array that states none.
const CONCURRENCY_DEFAULT: u32 = 100;
/// Events kept. Only retries add more than a dozen.
const EVENTS_MAX: usize = 1000;

/// The stored fields of a deferred task, apart from its schedule.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Row {
    pub id: TaskId,
    pub origin: MemberId,
    pub principal: String,
    pub name: String,
    /// The document as JSON text. It names other tasks by their ids.
    pub document: Bytes,
    /// The document with the outputs of other tasks as plain inputs, once they exist.
    pub prepared: Option<Bytes>,
    /// All dependencies.
    pub after: Vec<TaskId>,
    pub submitted: Timestamp,
    pub started: Option<Timestamp>,
    pub ended: Option<Timestamp>,
    /// Why it ended without success.
    pub failure: Option<Reason>,
    /// Who requested the latest cancellation.
    pub cancelled_by: Option<String>,
    pub events: Vec<TaskEvent>,
}

/// An array, or a single task that waits for others.
#[derive(Debug)]
pub(crate) struct DeferredTask {
    pub row: Row,
    pub schedule: Schedule,
    /// The document's `array`.
    pub array: Option<TaskArray>,
    /// The index of each element, ascending. Empty for a single task.
    pub indices: Vec<u32>,
    /// How many tenths of the elements had ended at the latest event.
    tenths: u32,
}

/// The id of an element's task. A single task keeps its id, and those of an array follow the array's.
fn element_id(id: TaskId, len: usize, position: u32, round: u8) -> TaskId {
    let offset = if len == 0 { 0 } else { 1 + u128::from(round) * len as u128 + u128::from(position) };
    TaskId((u128::from_be_bytes(id.0) + offset).to_be_bytes())
}

fn indices_of(array: Option<&TaskArray>) -> Vec<u32> {
    array.and_then(|array| array.indices().ok()).unwrap_or_default()
}

impl DeferredTask {
    /// A new submission. `array` must be valid.
    pub fn new(row: Row, array: Option<TaskArray>) -> Self {
        let indices = indices_of(array.as_ref());
        let concurrency = array.as_ref().and_then(|array| array.concurrency).unwrap_or(CONCURRENCY_DEFAULT);
        let schedule = Schedule::new(indices.len().max(1), concurrency, row.after.iter().copied().collect());
        let mut task = Self { row, schedule, array, indices, tenths: 0 };
        let actor = Actor::Principal(task.row.principal.clone());
        task.record(actor, EventKind::Submitted, task.reason(), String::new());
        task
    }

    pub fn encode(&self) -> Vec<u8> {
        codec::encode(VERSION, &(&self.row, self.schedule.snapshot())).expect("a row has only plain fields")
    }

    /// Reads a stored row. `state_of` returns the state of a stored task.
    pub fn decode(bytes: &[u8], mut state_of: impl FnMut(TaskId) -> Option<TaskState>) -> Result<Self, CodecError> {
        let (row, snapshot): (Row, Snapshot) = codec::decode(VERSION, bytes, FRAME_BYTES_MAX)?;
        let array = read_document(&row.document).ok().and_then(|document| document.job.array);
        let indices = indices_of(array.as_ref());
        let find = |position, round| state_of(element_id(row.id, indices.len(), position, round));
        let schedule = Schedule::restore(snapshot, find);
        let tenths = schedule.ended() * 10 / indices.len().max(1) as u32;
        Ok(Self { row, schedule, array, indices, tenths })
    }

    /// The id of the current task of the element at `position`.
    pub fn element_id(&self, position: u32) -> TaskId {
        let round = self.schedule.snapshot().elements[position as usize].round;
        element_id(self.row.id, self.indices.len(), position, round)
    }

    /// The highest id that an element can have.
    pub fn last_element_id(&self) -> TaskId {
        element_id(self.row.id, self.indices.len(), self.indices.len().saturating_sub(1) as u32, u8::MAX)
    }

    /// The position of the element whose task, in any round, is `id`.
    pub fn position_of(&self, id: TaskId) -> Option<u32> {
        if self.array.is_none() {
            return (id == self.row.id).then_some(0);
        }
        let offset = u128::from_be_bytes(id.0).checked_sub(u128::from_be_bytes(self.row.id.0) + 1)?;
        (id <= self.last_element_id()).then(|| (offset % self.indices.len() as u128) as u32)
    }

    /// The index and current task of each element that has one.
    pub fn created(&self) -> Vec<(u32, TaskId)> {
        let elements = (0..).zip(&self.schedule.snapshot().elements).zip(&self.indices);
        let created = elements.filter(|((_, element), _)| element.is_created);
        created.map(|((position, _), index)| (*index, self.element_id(position))).collect()
    }

    /// Whether this is a single task that has become an ordinary one.
    pub fn is_released(&self) -> bool {
        self.array.is_none() && self.schedule.snapshot().elements[0].is_created
    }

    /// The reason for the current state, as far as the schedule knows one.
    pub fn reason(&self) -> Option<Reason> {
        let snapshot = self.schedule.snapshot();
        if self.row.ended.is_some() {
            return self.row.failure.clone();
        }
        let waiting = (!snapshot.after.is_empty()).then(|| {
            let ids: Vec<String> = snapshot.after.iter().map(TaskId::to_string).collect();
            Reason::new(ReasonCode::WaitingForTasks, ids.join(", "))
        });
        snapshot.stopped.clone().or(waiting).or_else(|| self.schedule.obstacle().cloned())
    }

    /// The number of elements in each state, in words.
    pub fn summary(&self) -> String {
        let counts = STATES.iter().map(|state| (self.schedule.count(*state), state.as_str()));
        let parts: Vec<_> =
            counts.filter(|(count, _)| *count > 0).map(|(count, state)| format!("{count} {state}")).collect();
        parts.join(", ")
    }

    /// Cancels all elements that have not ended.
    pub fn cancel(&mut self, principal: &str) {
        if self.row.ended.is_some() || self.schedule.is_cancelled() {
            return;
        }
        // A single task's history continues in its ordinary one, whose numbering must not be overtaken.
        if self.array.is_some() {
            let actor = Actor::Principal(principal.to_owned());
            self.record(actor, EventKind::CancelRequested, Some(ReasonCode::Cancelled.into()), String::new());
        }
        self.row.cancelled_by = Some(principal.to_owned());
        self.schedule.cancel();
    }

    /// Retries the elements that failed or were cancelled, and returns their number.
    pub fn retry(&mut self, principal: &str) -> u32 {
        let retried = self.schedule.retry();
        if retried == 0 {
            return 0;
        }
        (self.row.ended, self.row.failure, self.row.cancelled_by) = (None, None, None);
        if self.array.is_none() {
            self.row.events.truncate(1);
            return retried;
        }
        // Readers of the history stop at the first end.
        for event in self.row.events.iter_mut().filter(|event| event.state.is_ended()) {
            (event.kind, event.state) = (EventKind::AttemptEnded, TaskState::Pending);
        }
        self.tenths = self.schedule.ended() * 10 / self.indices.len() as u32;
        let detail = format!("retrying {retried} of {} elements", self.indices.len());
        self.record(Actor::Principal(principal.to_owned()), EventKind::Resumed, None, detail);
        retried
    }

    /// Adds to the history what has happened in the schedule: the start, each tenth of the elements, and the end.
    pub fn record_progress(&mut self, read_model: &TaskReadModel) {
        if self.row.ended.is_some() || self.is_released() {
            return;
        }
        let (state, actor, now) = (self.schedule.state(), Actor::Origin(self.row.origin), Timestamp(now_ms()));
        let tenths = self.schedule.ended() * 10 / self.indices.len().max(1) as u32;
        if state.is_ended() {
            self.row.ended = Some(now);
            self.row.failure = (state != TaskState::Succeeded).then(|| self.failure(read_model));
            let detail = if self.array.is_some() { self.summary() } else { String::new() };
            self.record(actor, EventKind::Ended, self.row.failure.clone(), detail);
        } else if state == TaskState::Running && self.row.started.is_none() {
            self.row.started = Some(now);
            self.record(actor, EventKind::Started, None, self.summary());
        } else if tenths > self.tenths {
            self.tenths = tenths;
            self.record(actor, EventKind::Waiting, None, self.summary());
        }
    }

    /// Why the schedule was stopped, or else the reason of the first element that did not succeed.
    fn failure(&self, read_model: &TaskReadModel) -> Reason {
        let Snapshot { stopped, elements, .. } = self.schedule.snapshot();
        if let Some(reason) = stopped {
            return reason.clone();
        }
        let first = |state| elements.iter().position(|element| element.state == state);
        let position = first(TaskState::Failed).or_else(|| first(TaskState::Cancelled)).unwrap_or(0);
        let task = read_model.task(self.element_id(position as u32)).ok().flatten();
        let Reason { code, detail } = task.and_then(|task| task.summary.reason).unwrap_or(ReasonCode::Internal.into());
        let (count, index) =
            (elements.len() as u32 - self.schedule.count(TaskState::Succeeded), self.indices[position]);
        let first = if detail.is_empty() { format!("index {index}") } else { format!("index {index}: {detail}") };
        Reason::new(code, format!("{count} of {} elements did not succeed, such as {first}", elements.len()))
    }

    /// The number of the latest event.
    pub fn last_seq(&self) -> u32 {
        self.row.events.last().map_or(0, |event| event.seq)
    }

    fn record(&mut self, actor: Actor, kind: EventKind, reason: Option<Reason>, detail: String) {
        let (task, seq, at, state) = (self.row.id, self.last_seq() + 1, Timestamp(now_ms()), self.schedule.state());
        let member = matches!(actor, Actor::Principal(_)).then_some(self.row.origin);
        if self.row.events.len() >= EVENTS_MAX {
            self.row.events.remove(1);
        }
        let event = TaskEvent { task, seq, at, actor, kind, state, reason, fence: None, member, target: None, detail };
        self.row.events.push(event);
    }
}
