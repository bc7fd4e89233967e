//! Overdue runs: the wait is over and the task is being placed again, but no other attempt is bound yet.
//!
//! The custody record keeps the old binding and fence until the new binding replaces them in one step. So a run that
//! returns first is still the bound one for every custodian, also after a restart or an adoption.

use super::Origin;
use super::task::{Bound, Phase, Task};
use crate::negotiation::decision::{Clause, Refused};
use crate::negotiation::event::{Actor, EventKind, TaskState};
use crate::negotiation::message::{Attempt, Message};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::ranking::rank::Ranking;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;

/// A run that is resumed if it returns before another is bound.
#[derive(Debug)]
pub struct Overdue {
    pub(super) bound: Bound,
    /// The reason of its end if it is replaced.
    why: Reason,
    /// The task's state and charge while it was bound.
    state: TaskState,
    size: Option<Quantity>,
    /// When the wait ended.
    since: Monotonic,
    /// While its provider is reachable: the time by which it would have renewed the lease.
    renewal_due: Option<Monotonic>,
}

impl Origin {
    /// Places a task again without giving up its bound run, which is unreachable.
    pub(super) fn seek_replacement(&mut self, now: Now, id: TaskId, why: Reason, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(bound) = task.bound().cloned() else { return };
        if task.is_probe() || task.is_stopping() || !(task.may_be_interrupted() || task.has_attempts_left()) {
            return self.lose(now, id, why, out);
        }
        let (state, size) = (task.state, task.charge.size);
        let (actor, member) = (Actor::Origin(self.me), Some(bound.provider));
        let detail = "the run continues if it returns before another attempt is bound".to_owned();
        task.record_event(now, actor, EventKind::Waiting, TaskState::Pending, Some(why.clone()), member, None, detail);
        let kept = Bound { taken: None, fetches_failed: 0, ..bound.clone() };
        task.overdue = Some(Box::new(Overdue { bound: kept, why, state, size, since: now.mono, renewal_due: None }));
        task.displaced = true;
        self.requeue(now, id, &bound, out);
    }

    /// Asks for an overdue run before each round. Its provider may report to an earlier holder, or have lost it.
    pub(super) fn probe_overdue(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        self.note_isolation(now, id);
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(overdue) = &mut task.overdue else { return };
        let (provider, fence) = (overdue.bound.provider, overdue.bound.fence);
        let is_reachable = provider == self.me
            || self.directory.get(provider).is_some_and(|region| {
                region.rtt_ms.is_some()
                    && region.digest_at > overdue.since
                    && now.mono.since_ms(region.digest_at) < self.config.digest_age_ms_max
            });
        let due = overdue.renewal_due.unwrap_or(now.mono.plus_ms(self.config.lease_ttl_ms));
        overdue.renewal_due = is_reachable.then_some(due);
        out.send(provider, Message::Adopt(task.adoption(fence)));
    }

    /// Continues an overdue run whose provider renews its lease.
    pub(super) fn resume_overdue(&mut self, now: Now, from: MemberId, run: Attempt, out: &mut Outbox) {
        if let Some(task) = self.recall_overdue(now, from, run, out) {
            task.record_return(now, from);
            out.persist(task.take_records());
        }
    }

    /// Returns an overdue run to the bound phase, and abandons the search for its replacement. The caller persists the
    /// task.
    pub(super) fn recall_overdue(
        &mut self,
        now: Now,
        from: MemberId,
        run: Attempt,
        out: &mut Outbox,
    ) -> Option<&mut Task> {
        let task = self.tasks.get_mut(&run.task).filter(|task| task.is_overdue(from, &run));
        let overdue = task?.overdue.take()?;
        self.leave_phase(now, run.task, out);
        self.hindsight.left(now.mono, run.task);
        let task = self.tasks.get_mut(&run.task)?;
        let lease_until = now.mono.plus_ms(self.config.lease_ttl_ms);
        task.phase = Phase::Bound(Box::new(Bound { lease_until, silent_since: None, ..overdue.bound }));
        (task.state, task.backoff_ms, task.displaced) = (overdue.state, self.config.backoff_ms_min, false);
        (task.shown, task.expected, task.stopped_by) = (None, None, None);
        task.counts_at(Some(from), &mut self.directory);
        self.by_provider.entry(from).or_default().insert(run.task);
        self.charge(run.task, overdue.size);
        self.rearm(run.task);
        self.tasks.get_mut(&run.task).map(Box::as_mut)
    }

    /// Gives up an overdue run for good. The caller persists the task.
    pub(super) fn abandon_overdue(&mut self, now: Now, id: TaskId) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(overdue) = task.overdue.take() else { return };
        let Overdue { bound, why, .. } = *overdue;
        let provider = bound.provider;
        let phase = std::mem::replace(&mut task.phase, Phase::Bound(Box::new(bound)));
        task.note_run(now, why.clone(), false);
        task.phase = phase;
        task.count_interruption();
        task.end_attempt(now, self.me, provider, why);
        self.count_loss(provider);
    }
}

impl Task {
    pub(super) fn is_overdue(&self, provider: MemberId, run: &Attempt) -> bool {
        self.overdue
            .as_ref()
            .is_some_and(|overdue| (overdue.bound.provider, overdue.bound.fence) == (provider, run.fence))
    }

    /// The fence of the latest round.
    pub(super) fn fence(&self) -> Fence {
        self.unrecorded_fence.map_or(self.custody.fence, |fence| fence.max(self.custody.fence))
    }

    /// Issues the fence of a new round. It need not be stored before it is bound, since every holder has its own epoch.
    pub(super) fn next_fence(&mut self) -> Fence {
        let kept = self.overdue.is_some().then(|| (self.custody.fence, self.custody.binding.clone()));
        self.custody.fence = self.fence();
        let fence = self.custody.next_fence();
        if let Some(kept) = kept {
            (self.custody.fence, self.custody.binding) = kept;
            self.unrecorded_fence = Some(fence);
        }
        fence
    }

    /// Keeps a round from asking the provider of an overdue run until it has had time to renew the lease. An ask under a
    /// higher fence makes it end the run.
    pub(super) fn spare_overdue(&self, now: Monotonic, ranking: &mut Ranking) {
        let overdue = self.overdue.as_ref().filter(|overdue| overdue.renewal_due.is_none_or(|due| now < due));
        let Some(member) = overdue.map(|overdue| overdue.bound.provider) else { return };
        let before = ranking.candidates.len() + ranking.refusals.len();
        ranking.candidates.retain(|candidate| candidate.member != member);
        ranking.refusals.retain(|refused| refused.member != member);
        if ranking.candidates.len() + ranking.refusals.len() < before {
            let reason = Reason::new(ReasonCode::PeerUnreachable, "it has the task's run, which may still return");
            ranking.refusals.push(Refused { member, reason, clause: Clause::Capacity });
            ranking.refusals.sort_by_key(|refused| refused.member);
        }
    }
}
