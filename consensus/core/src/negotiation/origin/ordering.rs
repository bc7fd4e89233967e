//! Tasks on manual pools: when a work order is worth its lead time, and how a bound task waits for one.

use super::Origin;
use super::queueing::{is_full, places};
use super::round::{AskStatus, Round};
use super::task::Phase;
use crate::negotiation::decision::Ranked;
use crate::negotiation::event::{Actor, EventKind, TaskState};
use crate::negotiation::provider::absence::FROZEN_MS_MIN;
use crate::negotiation::ranking::rank::Ranking;
use crate::negotiation::work_order::{duration_in_words, order_wait};
use consensus_base::time::{Now, Timestamp};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};

/// A task waits for a busy pool for this fraction of the lead time before it opens a work order.
const QUEUE_FIRST_DIVISOR: u64 = 10;

impl Round {
    /// Whether the offer of `member` is deferred while a region that could start the task now has not answered.
    pub(super) fn is_premature(&self, member: MemberId, failed_at: &[MemberId]) -> bool {
        let is_open = |other: &Ranked| match self.asked.get(&other.member) {
            Some(asked) => asked.status == AskStatus::Waiting,
            None => !failed_at.contains(&other.member),
        };
        self.position(member).is_some_and(|position| self.candidates[position].terms.is_deferred())
            && self.candidates.iter().any(|other| !other.terms.is_deferred() && is_open(other))
    }
}

impl Origin {
    /// Why a task whose candidates are all deferred should stay in the queue: a pool without work orders is only busy,
    /// and the task has not waited long.
    pub(super) fn queues_first(&self, now: Now, id: TaskId, ranking: &Ranking) -> Option<Reason> {
        let best = ranking.candidates.first().filter(|best| best.terms.is_deferred())?;
        let task = self.tasks.get(&id)?;
        let ready_in_ms = self.directory.get(best.member)?.ready_in_ms(best.targets.first()?)?;
        let queue_ms = ready_in_ms / QUEUE_FIRST_DIVISOR;
        let needed_ms = (2 * ready_in_ms).saturating_add(task.need.max_runtime_ms);
        let is_urgent = task.deadline_at.is_some_and(|at| at.since_ms(now.mono) < needed_ms);
        if is_urgent || now.mono.since_ms(task.queued) >= queue_ms {
            return None;
        }
        let full = ranking.refusals.iter().filter(|refused| is_full(refused.reason.code)).map(|refused| refused.member);
        let members = full.chain(ranking.candidates.iter().map(|candidate| candidate.member));
        let is_any_busy = members.filter_map(|member| self.directory.get(member)).any(|region| {
            places(region, task, self.directory.dictionary()).iter().any(|target| region.ready_in_ms(target).is_none())
        });
        is_any_busy.then(|| {
            let (queue, ready) = (duration_in_words(queue_ms), duration_in_words(ready_in_ms));
            let detail = format!("after {queue} in the queue, it goes to a manual pool that is ready in {ready}");
            Reason::new(ReasonCode::NoCapacityNow, detail)
        })
    }

    /// The lead time of the manual pool that a task is bound to, with the pool's name for messages.
    fn bound_lead_time(&self, id: TaskId) -> Option<(u64, String)> {
        let binding = self.tasks.get(&id)?.custody.binding.as_ref()?;
        let region = self.directory.get(binding.provider)?;
        Some((region.ready_in_ms(&binding.target)?, format!("{}/{}", region.place.region, binding.target.pool)))
    }

    /// Shows that a task which was just bound to a manual pool waits for a work order. `offered_ms` is the lead time
    /// in the offer. The event is not persisted here.
    pub(super) fn show_order(&mut self, now: Now, id: TaskId, provider: MemberId, offered_ms: Option<u64>) {
        let Some((listed_ms, place)) = self.bound_lead_time(id) else { return };
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let reason = order_wait(&place, Timestamp(now.wall.0.saturating_add(offered_ms.unwrap_or(listed_ms))));
        let (actor, state) = (Actor::Provider(provider), TaskState::Staging);
        task.record_event(now, actor, EventKind::Waiting, state, Some(reason), Some(provider), None, String::new());
    }

    /// Extends the expired lease of a run that waits for a work order. A silent provider gets as long as a new order
    /// would take, and at least as long as any frozen run is kept.
    pub(super) fn extend_for_order(&mut self, now: Now, id: TaskId) {
        let is_expired =
            |phase: &Phase| matches!(phase, Phase::Bound(run) if !run.started && run.lease_until <= now.mono);
        if !self
            .tasks
            .get(&id)
            .is_some_and(|task| is_expired(&task.phase) && task.custody.cancel.is_none() && !task.expired)
        {
            return;
        }
        let Some((ready_in_ms, _)) = self.bound_lead_time(id) else { return };
        let Some(bound) = self.tasks.get_mut(&id).and_then(|task| task.bound_mut()) else { return };
        let silent_since = *bound.silent_since.get_or_insert(now.mono);
        if now.mono.since_ms(silent_since) < ready_in_ms.max(self.config.provider.frozen_ms_max.min(FROZEN_MS_MIN)) {
            bound.lease_until = now.mono.plus_ms(self.config.lease_ttl_ms);
        }
    }
}
