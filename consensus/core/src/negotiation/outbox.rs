//! The queue of actions for the driver, and of steps and messages for the local custodian.

use super::action::{Action, PersistId, RunOrder};
use super::event::TaskEvent;
use super::message::Message;
use super::notice::Notice;
use super::record::{Record, TaskRecord};
use crate::custody;
use crate::custody::CustodyRecord;
use cpi::ids::MemberId;
use std::collections::VecDeque;
use std::sync::Arc;

/// Pending actions and the persist id counter.
#[derive(Debug, Default)]
pub struct Outbox {
    actions: VecDeque<Action>,
    pub(super) notices: VecDeque<(MemberId, Notice)>,
    last: PersistId,
    steps: VecDeque<Step>,
    to_own_custodian: VecDeque<custody::Message>,
}

/// A new state of a held task, for its custodians.
#[derive(Debug)]
pub(super) struct Step {
    /// The persist that writes it to the local disk.
    pub persist: PersistId,
    pub record: Arc<CustodyRecord>,
    pub task: Option<Arc<TaskRecord>>,
    pub events: Vec<TaskEvent>,
}

impl Outbox {
    /// Requests a persist. If the records include a custody record, also queues a step for replication.
    pub fn persist(&mut self, records: Vec<Record>) -> PersistId {
        let record = records.iter().find_map(|r| match r {
            Record::Custody(custody) => Some(custody.clone()),
            _ => None,
        });
        if let Some(record) = record {
            let task = records.iter().find_map(|r| match r {
                Record::Task(task) => Some(task.clone()),
                _ => None,
            });
            let events = records.iter().filter_map(|r| match r {
                Record::Event(event) if record.custodians.len() > 1 => Some((**event).clone()),
                _ => None,
            });
            let persist = PersistId(self.last.0 + 1);
            self.steps.push_back(Step { persist, events: events.collect(), record, task });
        }
        self.keep(records)
    }

    /// Whether a step or message is queued for the local custodian.
    pub(super) fn has_for_custodian(&self) -> bool {
        !self.steps.is_empty() || !self.to_own_custodian.is_empty()
    }

    /// Takes the oldest queued step.
    pub(super) fn pop_step(&mut self) -> Option<Step> {
        self.steps.pop_front()
    }

    /// Queues a message for the local custodian.
    pub(super) fn send_to_own_custodian(&mut self, message: custody::Message) {
        self.to_own_custodian.push_back(message);
    }

    /// Takes the oldest message for the local custodian.
    pub(super) fn pop_own(&mut self) -> Option<custody::Message> {
        self.to_own_custodian.pop_front()
    }

    /// Requests a persist without replication.
    pub(super) fn keep(&mut self, records: Vec<Record>) -> PersistId {
        self.last.0 += 1;
        self.push(Action::Persist { id: self.last, records });
        self.last
    }

    /// Sends a message immediately.
    pub fn send(&mut self, to: MemberId, message: Message) {
        self.push(Action::Send { to, message, after: None });
    }

    /// Sends a message once `after` is on disk.
    pub fn send_after(&mut self, after: PersistId, to: MemberId, message: Message) {
        self.push(Action::Send { to, message, after: Some(after) });
    }

    /// Sends a notice immediately.
    pub fn notify(&mut self, to: MemberId, notice: Notice) {
        self.notices.push_back((to, notice));
    }

    /// Sends an order to the executor immediately.
    pub fn run(&mut self, order: RunOrder) {
        self.push(Action::Run { order, after: None });
    }

    /// Sends an order to the executor once `after` is on disk.
    pub fn run_after(&mut self, after: PersistId, order: RunOrder) {
        self.push(Action::Run { order, after: Some(after) });
    }

    /// Queues any other action.
    pub fn push(&mut self, action: Action) {
        self.actions.push_back(action);
    }

    /// The next action.
    #[inline]
    pub fn pop(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }
}
