//! Connects negotiation to custody: the origin produces steps for the tasks it holds, and the custodian replicates
//! them.

use super::action::{Action, PersistId};
use super::input::Input;
use super::message::{Attempt, Message};
use super::negotiator::Negotiator;
use super::outbox::Step;
use crate::custody;
use crate::custody::Custodian;
use consensus_base::time::Now;
use cpi::ids::{MemberId, TaskId};
use std::collections::VecDeque;

/// This node's custodian, and the mapping of its writes to the negotiator's persist ids.
pub(super) struct CustodyBridge {
    pub custodian: Custodian,
    /// Pending persists: the negotiator's id and the custodian's id.
    persists: VecDeque<(PersistId, PersistId)>,
    /// Steps not yet on disk: persist, task and revision.
    steps: VecDeque<(PersistId, TaskId, u64)>,
}

impl CustodyBridge {
    pub fn new(custodian: Custodian) -> Self {
        Self { custodian, persists: VecDeque::new(), steps: VecDeque::new() }
    }

    /// Notifies the custodian of every step and persist completed by `up_to`.
    pub fn persisted(&mut self, now: Now, up_to: PersistId) {
        while self.steps.front().is_some_and(|(after, ..)| *after <= up_to) {
            let Some((_, task, revision)) = self.steps.pop_front() else { break };
            self.custodian.handle(now, custody::Input::Stored { task, revision });
        }
        let mut newest = None;
        while self.persists.front().is_some_and(|(after, _)| *after <= up_to) {
            newest = self.persists.pop_front().map(|(_, own)| own);
        }
        if let Some(up_to) = newest {
            self.custodian.handle(now, custody::Input::Persisted { up_to });
        }
    }

    /// The negotiator's id for one of the custodian's persists, if that is still pending.
    fn waits_for(&self, own: PersistId) -> Option<PersistId> {
        self.persists.iter().find(|(_, id)| *id == own).map(|(persist, _)| *persist)
    }

    fn stepped(&mut self, now: Now, step: Step) {
        self.steps.push_back((step.persist, step.record.task, step.record.revision));
        let Step { record, task, events, .. } = step;
        self.custodian.step(now, record, task, events);
    }
}

impl Negotiator {
    /// Forwards an input that is meant for the custodian.
    pub(super) fn forward_to_custodian(&mut self, now: Now, input: Input) {
        let keeping = &mut self.keeping;
        match input {
            Input::Custody { from, message } => self.custody_message(now, from, *message),
            Input::Loaded { task, found } => keeping.custodian.handle(now, custody::Input::Loaded { task, found }),
            _ => {}
        }
    }

    /// Routes `Unsettled` to the origin if this node holds the task, and everything else to the custodian.
    fn custody_message(&mut self, now: Now, from: MemberId, message: custody::Message) {
        match message {
            custody::Message::Unsettled { task, fence } if self.origin.has(task) => {
                self.origin.unsettled(from, Attempt { task, fence }, &mut self.out);
            }
            message => self.keeping.custodian.handle(now, custody::Input::Message { from, message }),
        }
    }

    /// Passes steps to the custodian and applies its actions until neither side has any left.
    #[inline]
    pub(super) fn settle_custody(&mut self, now: Now) {
        while self.out.has_for_custodian() || self.keeping.custodian.has_actions() {
            self.exchange_with_custodian(now);
        }
    }

    /// Passes all queued messages and steps to the custodian, then applies one of its actions.
    #[inline(never)]
    fn exchange_with_custodian(&mut self, now: Now) {
        while let Some(message) = self.out.pop_own() {
            self.custody_message(now, self.me(), message);
        }
        while let Some(step) = self.out.pop_step() {
            self.keeping.stepped(now, step);
        }
        let Some(action) = self.keeping.custodian.poll_action() else { return };
        match action {
            custody::Action::Persist { id, records } => {
                let persist = self.out.keep(records);
                self.keeping.persists.push_back((persist, id));
            }
            custody::Action::Send { to, message, after } => {
                let after = after.and_then(|own| self.keeping.waits_for(own));
                self.out.push(Action::Custody { to, message: Box::new(message), after });
            }
            custody::Action::Load { task } => self.out.push(Action::Load { task }),
            custody::Action::Durable { task, durability } => {
                self.out.push(Action::Durable { task, durability });
            }
            custody::Action::Counted { task, revision } => {
                self.origin.counted(now, task, revision, &mut self.out);
            }
            custody::Action::Adopted { task, from } => self.origin.restore(now, *task, from, &mut self.out),
            custody::Action::Superseded { task, .. } => self.origin.give_up_task(now, task, &mut self.out),
            custody::Action::Reseat { task, custodians, former } => {
                self.origin.set_custodians(now, task, custodians, former, &mut self.out);
            }
            custody::Action::Settle { to, attempt, after } => {
                let after = after.and_then(|own| self.keeping.waits_for(own));
                self.out.push(Action::Send { to, message: Message::EndAck(attempt), after });
            }
            custody::Action::Cancel { task, by } => {
                self.origin.cancel(now, task, by, &mut self.out);
            }
        }
    }

    /// Drops a provider's reports about tasks that this node stores but does not hold. A reply would stop a run whose
    /// task is being claimed; the provider retransmits. Such runs are also removed from a renewal request and returned
    /// separately, as are those of `must_stop` tasks that another custodian may be adopting.
    pub(super) fn unless_unclaimed(&self, now: Now, message: Message) -> Option<(Message, Vec<Attempt>)> {
        let kept =
            |task| !self.origin.has(task) && self.keeping.custodian.record(task).is_some_and(|record| !record.closed);
        match message {
            Message::Accepted(_) | Message::Progress(..) | Message::Ended(_) | Message::Gone(..)
                if message.attempt().is_some_and(|attempt| kept(attempt.task)) =>
            {
                None
            }
            Message::Renew(mut renew) => {
                let in_doubt = |task| self.origin.must_stop(task) && self.keeping.custodian.is_isolated(now, task);
                let (unanswered, runs): (Vec<_>, _) =
                    renew.runs.into_iter().partition(|attempt| kept(attempt.task) || in_doubt(attempt.task));
                renew.runs = runs;
                Some((Message::Renew(renew), unanswered))
            }
            other => Some((other, Vec::new())),
        }
    }
}
