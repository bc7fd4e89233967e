//! One array or waiting task: its stored row, the ids of its elements, and its history.

use super::indices::Indices;
use crate::negotiation::TaskReadModel;
use crate::service::deferred::inputs::source_of;
use crate::service::list::ALL as STATES;
use crate::service::now_ms;
use bytes::Bytes;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Actor, EventKind, TaskEvent, TaskState, read_document};
use consensus_core::schedule::{Element, Schedule, Snapshot};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{EachPlan, JobOptions, PathVariables, Sweep, TaskArray, TaskInput};
use serde::{Deserialize, Serialize};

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
    #[serde(with = "events_as_json")]
    pub events: Vec<TaskEvent>,
}

/// The row is bincode, because it is rewritten often and the schedule of an array is large. Events leave out the fields
/// that have their defaults, which bincode cannot read, so they are nested as JSON text.
mod events_as_json {
    use super::TaskEvent;
    use serde::{Deserialize as _, Deserializer, Serializer, de, ser};

    pub fn serialize<S: Serializer>(events: &[TaskEvent], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&serde_json::to_string(events).map_err(ser::Error::custom)?)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<TaskEvent>, D::Error> {
        serde_json::from_str(&String::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

/// An array, or a single task that waits for others.
#[derive(Debug)]
pub(crate) struct DeferredTask {
    pub row: Row,
    pub schedule: Schedule,
    /// The document's `array`.
    pub array: Option<TaskArray>,
    /// The document's `sweep`.
    pub sweep: Option<Sweep>,
    /// The index of each element, ascending. Empty for a single task.
    pub indices: Indices,
    /// What was decided about its `each`.
    each_plan: Option<Box<EachPlan>>,
    /// The dependencies that need not succeed.
    pub after_any: Vec<TaskId>,
    /// The build of its environment, if that is among its dependencies.
    pub build: Option<TaskId>,
    /// The tasks whose outputs are its inputs, and whether each element takes its own.
    sources: Vec<(TaskId, bool)>,
    /// The reason of an element whose results wait for space.
    pub space_wait: Option<Reason>,
    /// How many tenths of the elements had ended at the latest event.
    tenths: u32,
}

/// The id of an element's task. A single task keeps its id, and those of an array follow the array's.
fn element_id(id: TaskId, len: usize, position: u32, round: u8) -> TaskId {
    let offset = if len == 0 { 0 } else { 1 + u128::from(round) * len as u128 + u128::from(position) };
    TaskId((u128::from_be_bytes(id.0) + offset).to_be_bytes())
}

impl DeferredTask {
    /// A new submission. `job` must be valid, and name other tasks by their ids.
    pub fn new(row: Row, job: JobOptions) -> Self {
        let indices = Indices::of(job.array.as_ref());
        let concurrency = job.array.as_ref().and_then(|array| array.concurrency).unwrap_or(CONCURRENCY_DEFAULT);
        let mut schedule = Schedule::new(indices.len().max(1), concurrency, row.after.iter().copied().collect());
        if !job.dataset_parts.is_empty() {
            schedule.require_preparation();
        }

        let mut task = Self::assemble(row, schedule, indices, job);
        let actor = Actor::Principal(task.row.principal.clone());
        task.record(actor, EventKind::Submitted, task.reason(), String::new());
        task
    }

    fn assemble(row: Row, mut schedule: Schedule, indices: Indices, job: JobOptions) -> Self {
        schedule.limit_failures(job.max_failures.unwrap_or(u32::MAX));
        let has_succeeded = row.ended.is_some() && row.failure.is_none();
        if job.array.is_some() && !job.dataset_outputs.is_empty() && !has_succeeded {
            schedule.require_merge();
        }
        schedule.compact();

        let any_end = job.after_any.iter().filter(|id| !job.after.contains(id));
        let has_index =
            |input: &TaskInput| PathVariables::has_index(&input.task) || PathVariables::has_index(&input.output);
        let source = |input: &TaskInput| Some((source_of(input).ok()?, has_index(input)));
        Self {
            tenths: schedule.ended() * 10 / schedule.total(),
            after_any: any_end.filter_map(|id| id.parse().ok()).collect(),
            sources: job.task_inputs.iter().filter_map(source).collect(),
            build: crate::service::environments::awaited_build(&job),
            sweep: Sweep::of(&job.sweep),
            array: job.array,
            each_plan: job.each_plan,
            space_wait: None,
            row,
            schedule,
            indices,
        }
    }

    pub fn stored(&self) -> (Row, Snapshot) {
        let snapshot = Snapshot { elements: self.schedule.elements().collect(), ..self.schedule.snapshot().clone() };
        (self.row.clone(), snapshot)
    }

    /// Reads a stored row. `state_of` returns the state of a stored task.
    pub fn restore((row, snapshot): (Row, Snapshot), mut state_of: impl FnMut(TaskId) -> Option<TaskState>) -> Self {
        let job = read_document(&row.document).map(|document| document.job).unwrap_or_default();
        let indices = Indices::of(job.array.as_ref());
        let find = |position, round| state_of(element_id(row.id, indices.len(), position, round));
        let schedule = Schedule::restore(snapshot, find);
        Self::assemble(row, schedule, indices, job)
    }

    /// Whether it is an array whose files are all reused. Its one element then has no task.
    pub fn is_idle(&self) -> bool {
        self.each_plan.as_ref().is_some_and(|plan| plan.run == 0)
    }

    /// The tasks whose outputs it has yet to take.
    pub fn unread_sources(&self) -> impl Iterator<Item = TaskId> {
        let is_prepared = self.schedule.snapshot().is_prepared;
        self.sources.iter().filter(move |(_, by_element)| *by_element || !is_prepared).map(|(id, _)| *id)
    }

    /// The ended tasks of its elements, in all rounds.
    pub fn ended_tasks(&self) -> Vec<TaskId> {
        let rounds = |(position, element): (u32, Element)| {
            let current = (element.is_created && element.state.is_ended()).then_some(element.round);
            (0..element.round)
                .chain(current)
                .map(move |round| element_id(self.row.id, self.indices.len(), position, round))
        };
        (0..).zip(self.schedule.elements()).flat_map(rounds).collect()
    }

    /// The id of the current task of the element at `position`.
    pub fn element_id(&self, position: u32) -> TaskId {
        let round = self.schedule.element(position).round;
        element_id(self.row.id, self.indices.len(), position, round)
    }

    /// The tasks that the element with this index has had, newest first. Only its current round may have none.
    pub fn tasks_of(&self, index: u32) -> Vec<TaskId> {
        let Some(position) = self.indices.position(index) else { return Vec::new() };
        let element = self.schedule.element(position);

        let rounds = (0..=element.round).rev().skip(usize::from(!element.is_created));
        rounds.map(|round| element_id(self.row.id, self.indices.len(), position, round)).collect()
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
        let elements = (0..).zip(self.schedule.elements()).zip(self.indices.iter());
        let created = elements.filter(|((_, element), _)| element.is_created && !self.is_idle());
        created.map(|((position, _), index)| (index, self.element_id(position))).collect()
    }

    /// Whether this is a single task that has become an ordinary one.
    pub fn is_released(&self) -> bool {
        self.array.is_none() && self.schedule.element(0).is_created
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
        let reused = self.each_plan.as_ref().map(|plan| (plan.reused, "reused"));

        let counts = counts.filter(|_| !self.is_idle()).chain(reused);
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
        let detail = match self.schedule.awaits_merge() {
            true => "merging the outputs again".to_owned(),
            false => format!("retrying {retried} of {} elements", self.indices.len()),
        };
        self.record(Actor::Principal(principal.to_owned()), EventKind::Resumed, None, detail);
        retried
    }

    /// Adds to the history what has happened in the schedule: the start, each tenth of the elements, and the end.
    pub fn record_progress(&mut self, read_model: &TaskReadModel) {
        if self.row.ended.is_some() || self.is_released() {
            return;
        }
        self.space_wait.take_if(|_| self.schedule.count(TaskState::Finishing) == 0);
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

    /// Adds to an array's history that the results of an element wait for space, once for each such period.
    pub fn record_space_wait(&mut self, event: &TaskEvent) {
        if self.array.is_some() && self.schedule.count(TaskState::Finishing) > 0 && self.space_wait.is_none() {
            self.space_wait.clone_from(&event.reason);
            self.record(Actor::Origin(self.row.origin), EventKind::Waiting, event.reason.clone(), event.detail.clone());
        }
    }

    /// Why the schedule was stopped, or else the reason of the first element that did not succeed.
    fn failure(&self, read_model: &TaskReadModel) -> Reason {
        if let Some(reason) = &self.schedule.snapshot().stopped {
            return reason.clone();
        }
        let first = |state| self.schedule.elements().position(|element| element.state == state);
        let position = first(TaskState::Failed).or_else(|| first(TaskState::Cancelled)).unwrap_or(0);
        let task = read_model.task(self.element_id(position as u32)).ok().flatten();
        let Reason { code, detail } = match task {
            Some(task) => task.summary.reason.unwrap_or(ReasonCode::Internal.into()),
            None => crate::holds::lost_in_restore(),
        };
        let total = self.schedule.total();
        let (count, index) =
            (total - self.schedule.count(TaskState::Succeeded), self.indices.get(position as u32).unwrap_or(0));
        let first = if detail.is_empty() { format!("index {index}") } else { format!("index {index}: {detail}") };
        let limit = if self.schedule.has_too_many_failures() { "`max_failures` was reached; " } else { "" };
        Reason::new(code, format!("{limit}{count} of {total} elements did not succeed, such as {first}"))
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
        let event = TaskEvent {
            task,
            seq,
            at,
            actor,
            kind,
            state,
            reason,
            fence: None,
            member,
            target: None,
            detail,
            facts: Default::default(),
        };
        self.row.events.push(event);
    }
}
