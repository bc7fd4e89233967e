//! Ending tasks: on cancellation, at their deadline, or because no region can take them.

use super::task::{Bound, Phase, Task};
use super::{Due, Origin};
use crate::custody::{CancelMark, EndMark};
use crate::negotiation::cause::Canceller;
use crate::negotiation::event::{Actor, EventKind, TaskState};
use crate::negotiation::message::{Attempt, Message};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::record::Record;
use consensus_base::time::Now;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};

impl Task {
    /// The reason of a task that was cancelled or has expired. It names the budget, if one stopped the task.
    pub(super) fn stop_reason(&self) -> Reason {
        match self.custody.cancel.as_ref().map(|cancel| &cancel.by) {
            _ if self.expired => ReasonCode::DeadlinePassed.into(),
            Some(Canceller { principal: budget, is_budget: true, .. }) => {
                Reason::new(ReasonCode::Cancelled, format!("the {budget} is used up"))
            }
            _ => ReasonCode::Cancelled.into(),
        }
    }
}

impl Origin {
    /// Records a cancellation request and stops the task.
    pub(crate) fn cancel(&mut self, now: Now, id: TaskId, by: Canceller, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let asked_before = task.custody.cancel.is_some();
        let is_unpaid = matches!(task.phase, Phase::Collecting(..)) && task.shown == Some(ReasonCode::BudgetExceeded);
        task.ceiling_watch.is_given_up |= asked_before && is_unpaid && !by.is_budget;

        if task.custody.cancel(CancelMark { by: by.clone(), at: now.wall }).is_err() || asked_before {
            return;
        }
        let state = task.state;
        let (actor, member) = (Actor::Principal(by.principal), by.member);
        task.record_event(
            now,
            actor,
            EventKind::CancelRequested,
            state,
            Some(ReasonCode::Cancelled.into()),
            member,
            None,
            String::new(),
        );
        self.stop(now, id, out);
    }

    /// Stops a cancelled or expired task: immediately if no run is bound, otherwise through its provider.
    pub(crate) fn stop(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let reason = task.stop_reason();
        match &mut task.phase {
            Phase::Ready | Phase::Waiting | Phase::Placing(_) => self.end_without_run(now, id, reason, out),
            Phase::Binding(bound, _) | Phase::Bound(bound) => {
                let (to, attempt) = (bound.provider, Attempt { task: id, fence: bound.fence });
                bound.repeat_at = now.mono.plus_ms(self.config.resend_every_ms);
                let persist = out.persist(task.take_records());
                out.send_after(persist, to, Message::Cancel(attempt));
                self.rearm(id);
            }
            Phase::Collecting(..) | Phase::Ending(..) => {
                // If the results wait for space, show that reason again.
                task.shown = None;
                out.persist(task.take_records());
            }
        }
    }

    /// Ends a task without accepting any run's result.
    pub(crate) fn end_without_run(&mut self, now: Now, id: TaskId, reason: Reason, out: &mut Outbox) {
        self.leave_phase(now, id, out);
        self.abandon_overdue(now, id);
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let reason = match task.failure_before_fallback() {
            Some(failure) if reason.code == ReasonCode::BudgetExceeded => failure,
            _ => reason,
        };
        let mark = EndMark {
            fence: None,
            digest: ContentDigest::of(reason.to_string().as_bytes()),
            reason: Some(reason),
            outcome: None,
            at: now.wall,
        };
        if task.custody.end(mark).is_err() {
            return;
        }
        self.record_end(id, None, out);
    }

    /// Persists the end. It takes effect once a quorum of custodians has stored it.
    pub(crate) fn record_end(&mut self, id: TaskId, ack: Option<(MemberId, Attempt)>, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        task.release_servers(out);
        out.persist(task.take_records());
        task.phase = Phase::Ending(task.custody.revision, ack);
        self.timers.disarm(Due::Task(id));
    }

    /// Completes an end that a quorum has stored: emits the final event, acknowledges the provider and drops the task
    /// from memory.
    pub(crate) fn close(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(end) = task.custody.end.clone() else { return };
        let state = match &end.reason {
            None => TaskState::Succeeded,
            Some(reason) if reason.code == ReasonCode::Cancelled => TaskState::Cancelled,
            Some(_) => TaskState::Failed,
        };
        match &end.reason {
            None => self.stats.succeeded += 1,
            Some(reason) => *self.stats.failed.entry(reason.code).or_default() += 1,
        }
        let binding = task.custody.binding.as_ref().filter(|b| end.fence == Some(b.fence));
        let (member, target) = (binding.map(|b| b.provider), binding.map(|b| b.target.clone()));
        let ack = match &task.phase {
            Phase::Ending(_, ack) => *ack,
            _ => binding.map(|b| (b.provider, Attempt { task: id, fence: b.fence })),
        };
        let actor = Actor::Origin(self.me);
        task.record_event(now, actor, EventKind::Ended, state, end.reason.clone(), member, target, String::new());
        task.custody.closed = true;
        let persist = out.persist(task.take_records());
        if let Some((to, attempt)) = ack {
            out.send_after(persist, to, Message::EndAck(attempt));
        }
        self.forget(now, id);
    }

    /// Releases everything held for a task that another custodian has taken over.
    pub fn give_up_task(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        if let Some(task) = self.tasks.get(&id).filter(|task| task.custody.origin == self.me) {
            self.count_away(id, task.charge, task.need.clone());
        }
        self.leave_phase(now, id, out);
        self.forget(now, id);
    }

    /// Releases what the current phase holds: its queue entry, the asked regions' holds or its `by_provider` entry.
    pub(crate) fn leave_phase(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let rank = task.rank();
        match std::mem::replace(&mut task.phase, Phase::Ready) {
            Phase::Ready => {
                self.ready.remove(&rank);
            }
            Phase::Waiting => {
                self.waiting.remove(&rank);
                self.projects.all[rank.2].unhold(&rank);
            }
            Phase::Placing(mut round) => {
                self.placing -= 1;
                task.counts_at(None, &mut self.directory);
                task.unwritten.push(Record::Decision(Box::new(round.decision(id, now))));
                self.release_round(id, &round, None, out);
            }
            Phase::Binding(bound, _) | Phase::Bound(bound) | Phase::Collecting(bound, _) => {
                self.unbind(id, &bound);
            }
            Phase::Ending(revision, ack) => task.phase = Phase::Ending(revision, ack),
        }
        self.charge(id, None);
        self.release_held(rank.2);
        self.withdraw(id, out);
    }

    /// Removes a run from `by_provider` and returns its capacity to the local copy of the digest.
    pub(crate) fn unbind(&mut self, id: TaskId, bound: &Bound) {
        if let Some(tasks) = self.by_provider.get_mut(&bound.provider) {
            tasks.remove(&id);
        }
        if let Some(task) = self.tasks.get_mut(&id) {
            task.counts_at(None, &mut self.directory);
        }
        if let (Some(region), Some((target, quantity))) = (self.directory.get_mut(bound.provider), &bound.taken) {
            region.give_back(target, quantity);
        }
        self.charge(id, None);
        self.wake_some(2);
    }

    pub(crate) fn forget(&mut self, now: Now, id: TaskId) {
        if let Some(task) = self.tasks.swap_remove(&id) {
            self.close_charge(task.charge);
        }
        self.hindsight.left(now.mono, id);
        self.end_deferral(now, id);
        self.timers.disarm(Due::Task(id));
    }
}
