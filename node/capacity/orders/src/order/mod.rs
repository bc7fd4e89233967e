//! An order's state machine. The time is passed in. Every change raises the revision and is listed in the history.
//!
//! ```text
//! [awaiting_approval] -> open -> [assigned] -> in_progress -> running (task) -> done
//!                                                          -> ready (machine) -> done
//!                                                          -> done (tear-down)
//! before running or ready: rejected, overdue, cancelled;  while running: rejected, cancelled
//! ```
//!
//! This file has what the node does; `actions` has what users do.

mod actions;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use actions::{Actor, Input};

use adapter_contract::resources::ResourceTag;
use adapter_contract::run_key::{RunKey, name_of};
use cpi::ids::ContentDigest;
use cpi::resource::Quantity;
use jiff::Timestamp;
use node_api::orders::{
    ChecklistItem, OrderEvent, OrderEventKind, OrderKind, OrderState, OrderTemplate, OrderTimes, OrderView,
};
use node_api::partners::PartnerState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How the reason begins if an order is cancelled because of its partner's state.
const PARTNER_REASON: &str = "the pool's partner is ";
const HISTORY_MAX: usize = 500;
/// The length of an id, in hexadecimal digits.
const ID_CHARS: usize = 16;

/// What an order is for. There is at most one order for each key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OrderKey {
    /// One run of a task.
    Task(RunKey),
    /// Providing a machine.
    Machine(ResourceTag),
    /// Taking it back.
    TearDown(ResourceTag),
    /// Cleaning the machine that was prepared for a run.
    TaskTearDown(RunKey),
}

impl OrderKey {
    /// The kind of the order.
    pub fn kind(&self) -> OrderKind {
        match self {
            Self::Task(_) => OrderKind::Task,
            Self::Machine(_) => OrderKind::Machine,
            Self::TearDown(_) | Self::TaskTearDown(_) => OrderKind::TearDown,
        }
    }

    /// The id of the order.
    pub fn id(&self) -> String {
        let name = match self {
            Self::Task(run) | Self::TaskTearDown(run) => name_of(run),
            Self::Machine(tag) | Self::TearDown(tag) => tag.to_string(),
        };
        let mut id = ContentDigest::of(format!("{}/{name}", self.kind().name()).as_bytes()).hex();
        id.truncate(ID_CHARS);
        id
    }

    fn subject(&self) -> String {
        match self {
            Self::Task(run) | Self::TaskTearDown(run) => run.task.to_string(),
            Self::Machine(tag) | Self::TearDown(tag) => tag.to_string(),
        }
    }
}

/// A backend's request for an order.
#[derive(Clone)]
pub struct NewOrder {
    /// What it is for.
    pub key: OrderKey,
    /// The pool.
    pub pool: String,
    /// The server class.
    pub class: String,
    /// The resources of each server.
    pub need: Quantity,
    /// The number of servers.
    pub servers: u32,
    /// The longest time for which the task may run.
    pub max_runtime_s: Option<u64>,
    /// What else the engineer must know. It is not sent in mail or webhooks.
    pub details: BTreeMap<String, String>,
    /// The start that was promised to the requester.
    pub promised_at: Option<Timestamp>,
    /// The command to paste. It is stored encrypted, and erased when the order ends.
    pub command: Option<String>,
    /// Whatever the backend wants to keep with the order. It is never shown, and not encrypted.
    pub backend_data: String,
}

impl NewOrder {
    /// A request for one server, with nothing optional.
    pub fn new(key: OrderKey, pool: impl Into<String>, class: impl Into<String>, need: Quantity) -> Self {
        Self {
            key,
            pool: pool.into(),
            class: class.into(),
            need,
            servers: 1,
            max_runtime_s: None,
            details: BTreeMap::new(),
            promised_at: None,
            command: None,
            backend_data: String::new(),
        }
    }
}

/// A stored order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    key: OrderKey,
    /// Its `actions` are empty: they depend on the caller.
    pub view: OrderView,
    /// From [`NewOrder::backend_data`].
    pub backend_data: String,
    /// A task's command or a machine's access details, encrypted.
    pub(crate) secret: Option<String>,
    /// The reminders that are still to be sent, in ascending order.
    reminders: Vec<Timestamp>,
    escalation: Timestamp,
}

impl Order {
    /// Opens an order without a secret, partner or requester. `after` returns the time that is so many working seconds
    /// after `now`.
    pub(crate) fn open(
        new: NewOrder,
        template: OrderTemplate,
        now: Timestamp,
        after: impl Fn(u64) -> Timestamp,
    ) -> Self {
        let mut reminders: Vec<_> = template.reminders_s.iter().map(|seconds| after(*seconds)).collect();
        reminders.sort();
        let checklist = template.checklist.into_iter().map(|text| ChecklistItem { text, checked_by: None });
        let view = OrderView {
            id: new.key.id(),
            kind: new.key.kind(),
            state: OrderState::AwaitingApproval,
            reason: None,
            revision: 0,
            subject: new.key.subject(),
            requester: None,
            project: None,
            pool: new.pool,
            class: new.class,
            partner: None,
            need: new.need.into(),
            servers: new.servers,
            max_runtime_s: new.max_runtime_s,
            details: new.details,
            address: None,
            assignee: template.assignee,
            promised_at: new.promised_at,
            due_at: after(template.deadline_s),
            escalated: false,
            late: false,
            scripted: false,
            times: OrderTimes { opened_at: now, ..OrderTimes::default() },
            instructions: template.instructions,
            checklist: checklist.collect(),
            comments: Vec::new(),
            attachments: Vec::new(),
            history: Vec::new(),
            actions: Vec::new(),
        };
        let escalation = after(template.escalation_s);
        let mut order =
            Self { key: new.key, view, backend_data: new.backend_data, secret: None, reminders, escalation };
        if !template.needs_approval {
            order.offer();
        }
        order.record(now, None, OrderEventKind::Opened, None);
        order
    }

    /// What the order is for.
    pub fn key(&self) -> OrderKey {
        self.key
    }

    /// Makes the order available to its assignee, or to everyone if it has none.
    fn offer(&mut self) {
        self.view.state = if self.view.assignee.is_some() { OrderState::Assigned } else { OrderState::Open };
    }

    fn record(&mut self, at: Timestamp, user: Option<&str>, event: OrderEventKind, detail: Option<String>) {
        let view = &mut self.view;
        view.revision += 1;
        view.history.push(OrderEvent { revision: view.revision, at, user: user.map(str::to_owned), event, detail });
        view.history.drain(..view.history.len().saturating_sub(HISTORY_MAX));
    }

    /// Moves to the final `state`, unless the order has ended already.
    fn end(&mut self, now: Timestamp, user: Option<&str>, state: OrderState, reason: Option<String>) {
        if self.view.state.has_ended() {
            return;
        }
        let event = match state {
            OrderState::Rejected => OrderEventKind::Rejected,
            OrderState::Overdue => OrderEventKind::Overdue,
            OrderState::Cancelled => OrderEventKind::Cancelled,
            _ => OrderEventKind::Done,
        };
        self.secret = None;
        self.view.state = state;
        self.view.reason.clone_from(&reason);
        self.view.times.ended_at = Some(now);
        self.record(now, user, event, reason);
    }

    /// The task has started.
    pub(crate) fn start(&mut self, now: Timestamp) {
        if self.view.kind == OrderKind::Task && self.view.state.is_waiting() {
            self.view.state = OrderState::Running;
            self.view.times.ready_at = Some(now);
            self.record(now, None, OrderEventKind::Started, None);
        }
    }

    /// The task has ended. A short one may end before its start was reported.
    pub(crate) fn finish(&mut self, now: Timestamp, failure: Option<String>) {
        self.start(now);
        self.end(now, None, OrderState::Done, failure);
    }

    /// The work is no longer wanted.
    pub(crate) fn withdraw(&mut self, now: Timestamp, reason: String) {
        self.end(now, None, OrderState::Cancelled, Some(reason));
    }

    /// Cancels a task or machine that has not started, if its partner gets no new work. An expired partner may finish
    /// what it has claimed.
    pub(crate) fn apply_partner_state(&mut self, now: Timestamp, partner: PartnerState) {
        let word = match partner {
            PartnerState::Suspended => "suspended",
            PartnerState::Ended => "ended",
            PartnerState::Expired if self.view.state != OrderState::InProgress => "expired",
            _ => return,
        };
        if self.view.kind != OrderKind::TearDown && self.view.state.is_waiting() {
            self.withdraw(now, format!("{PARTNER_REASON}{word}"));
        }
    }

    /// Whether [`Self::apply_partner_state`] has just cancelled the order.
    pub(crate) fn was_cancelled_for_partner(&self) -> bool {
        self.view.history.last().is_some_and(|event| {
            event.event == OrderEventKind::Cancelled
                && event.detail.as_ref().is_some_and(|reason| reason.starts_with(PARTNER_REASON))
        })
    }

    /// The requester has released the machine.
    pub(crate) fn release(&mut self, now: Timestamp) {
        match self.view.state {
            OrderState::Ready => self.end(now, None, OrderState::Done, None),
            _ => self.withdraw(now, "the machine was released before it was ready".to_owned()),
        }
    }

    /// The key of the tear-down that must follow, once an order on which work was begun has ended.
    pub(crate) fn tear_down(&self) -> Option<OrderKey> {
        let key = match self.key {
            OrderKey::Task(run) => OrderKey::TaskTearDown(run),
            OrderKey::Machine(tag) => OrderKey::TearDown(tag),
            OrderKey::TearDown(_) | OrderKey::TaskTearDown(_) => return None,
        };
        (self.view.state.has_ended() && self.view.times.claimed_at.is_some()).then_some(key)
    }

    /// When [`Self::handle_timeout`] must be called next.
    pub(crate) fn poll_timeout(&self) -> Option<Timestamp> {
        let view = &self.view;
        let (escalation, deadline) =
            ((!view.escalated).then_some(self.escalation), (!view.late).then_some(view.due_at));
        let timers = [self.reminders.first().copied(), escalation, deadline];
        timers.into_iter().flatten().min().filter(|_| view.state.is_waiting())
    }

    /// Reminds, escalates and expires. Reminders that were missed while the node was down count as one.
    pub(crate) fn handle_timeout(&mut self, now: Timestamp) {
        if !self.view.state.is_waiting() {
            return;
        }
        if now >= self.view.due_at && !self.view.late {
            self.view.late = true;
            // Nobody else can take a machine back, so its order stays open.
            if self.view.kind != OrderKind::TearDown {
                let reason = format!("not ready by its deadline, {:.0}", self.view.due_at);
                return self.end(now, None, OrderState::Overdue, Some(reason));
            }
            self.record(now, None, OrderEventKind::Overdue, None);
        }
        let due = self.reminders.partition_point(|at| *at <= now);
        if due > 0 {
            self.reminders.drain(..due);
            self.record(now, None, OrderEventKind::Reminded, None);
        }
        if now >= self.escalation && !self.view.escalated {
            self.view.escalated = true;
            self.record(now, None, OrderEventKind::Escalated, None);
        }
    }

    /// The order without comments and history.
    pub(crate) fn summary(&self) -> OrderView {
        OrderView { comments: Vec::new(), history: Vec::new(), ..self.view.clone() }
    }
}
