//! Binds the first accepting region under the fence and releases the other regions of the round.

use super::Origin;
use super::round::{AskStatus, Asked, Round};
use super::task::{Bound, Phase};
use crate::custody::Binding;
use crate::negotiation::amount::elapsed_in_words;
use crate::negotiation::decision::Answer;
use crate::negotiation::event::{Actor, EventKind, TaskState};
use crate::negotiation::message::{Accepted, Attempt, Message};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::record::Record;
use crate::negotiation::stay::Stay;
use consensus_base::time::Now;
use cpi::ids::{MemberId, TaskId};

impl Origin {
    /// Handles an acceptance. The first valid one under the fence is bound; any other is released.
    pub(crate) fn accepted(&mut self, now: Now, from: MemberId, accepted: Accepted, out: &mut Outbox) {
        let attempt = Attempt { task: accepted.task, fence: accepted.fence };
        let id = accepted.task;
        let charging = accepted.charging.clone();
        let egress_gib_micro_max = self.egress_gib_micro(from, &accepted.target.pool);
        let is_egress_agreed = charging.as_ref().is_none_or(|terms| {
            terms.egress_gib_micro() <= egress_gib_micro_max
                && terms.egress_bytes_max() <= accepted.quantity.storage_bytes
        });
        let Some(task) = self.tasks.get_mut(&id) else {
            out.send(from, Message::Release(attempt));
            return;
        };
        if task.is_bound_to(from, &attempt) || task.is_overdue(from, &attempt) {
            if matches!(task.phase, Phase::Bound(_)) {
                out.send(from, Message::Bound(attempt));
            }
            return;
        }
        let expected = accepted.need == task.need_digest;
        let Phase::Placing(round) = &mut task.phase else {
            out.send(from, Message::Release(attempt));
            return;
        };
        let agreed = round.asked.get(&from).is_some_and(|asked| keeps_terms(asked, &accepted));
        if round.fence != attempt.fence || !agreed || !is_egress_agreed || !expected {
            out.send(from, Message::Release(attempt));
            return;
        }
        if !self.take_funds(now, from, &accepted, charging.as_ref(), out) {
            return;
        }
        self.abandon_overdue(now, id);
        let Some(task) = self.tasks.get_mut(&id) else { return };
        if !matches!(task.phase, Phase::Placing(_)) {
            return;
        }
        let binding = Binding {
            fence: accepted.fence,
            provider: from,
            lease: accepted.lease,
            target: accepted.target.clone(),
            price_hour_micro: accepted.price_hour_micro,
            currency: accepted.currency.clone(),
            at: now.wall,
        };
        if task.custody.bind(binding).is_err() {
            out.send(from, Message::Release(attempt));
            return;
        }
        task.custody.facts_mut().lease_placement.clone_from(&accepted.placement);
        task.begin_quoted(&accepted.currency, accepted.price_hour_micro, charging.as_ref());
        let egress_micro = charging.as_ref().map_or(0, |terms| task.declared_egress_micro(terms));
        self.grants.grant_bound(now.wall, self.me, task, egress_micro);
        task.begin_charged(charging);
        task.begin_spot(accepted.spot);
        task.release_servers(out);
        task.shortage = None;
        let Phase::Placing(round) = &mut task.phase else { return };
        round.note(from, Answer::Chosen);
        let mut start_in_ms = None;
        let taken = round.asked.get_mut(&from).and_then(|a| {
            if let AskStatus::Awarded(offer) = &a.status {
                start_in_ms = Some(offer.start_in_ms);
            }
            a.status = AskStatus::Declined;
            let asked_at = a.at;
            if let Some(region) = self.directory.get_mut(from) {
                region.answered(now.mono.since_ms(asked_at));
            }
            a.taken.take()
        });
        let took_ms = now.mono.since_ms(round.started);
        let decision = round.decision(id, now);
        let round = match std::mem::replace(&mut task.phase, Phase::Ready) {
            Phase::Placing(round) => round,
            other => {
                task.phase = other;
                return;
            }
        };
        self.placing -= 1;
        task.unwritten.push(Record::Decision(Box::new(decision)));
        let stay = Stay::of_run(&accepted, from, self.directory.get(from), now.wall);
        task.unwritten.push(Record::Stay(Box::new(stay)));
        let target = Some(accepted.target.clone());
        let detail = format!("lease {}, {} after the first ask", accepted.lease, elapsed_in_words(took_ms));
        task.record_event(
            now,
            Actor::Provider(from),
            EventKind::Accepted,
            TaskState::Placing,
            None,
            Some(from),
            target.clone(),
            detail,
        );
        let me = self.me;
        task.record_event(
            now,
            Actor::Origin(me),
            EventKind::Bound,
            TaskState::Staging,
            None,
            Some(from),
            target,
            String::new(),
        );
        task.shown = None;
        task.displaced = false;
        (task.expected, task.stopped_by) = (None, None);
        self.hindsight.placed(now.mono, id);
        task.backoff_ms = self.config.backoff_ms_min;
        let bound = Bound {
            provider: from,
            fence: accepted.fence,
            taken,
            bound_at: now.mono,
            acknowledged: false,
            lease_until: now.mono.plus_ms(self.config.lease_ttl_ms),
            started: false,
            began: None,
            saved_ms: 0,
            silent_since: None,
            own_outage: Default::default(),
            fetches_failed: 0,
            repeat_at: now.mono.plus_ms(self.config.resend_every_ms),
        };
        task.counts_at(Some(from), &mut self.directory);
        self.show_order(now, id, from, start_in_ms);
        let Some(task) = self.tasks.get_mut(&id) else { return };
        out.persist(task.take_records());
        task.phase = Phase::Binding(Box::new(bound), task.custody.revision);
        self.charge(id, Some(accepted.quantity));
        self.withdraw(id, out);
        self.end_deferral(now, id);
        self.by_provider.entry(from).or_default().insert(id);
        if let Some(region) = self.directory.get_mut(from) {
            region.keeps();
        }
        for (member, asked) in round.asked.iter().filter(|(_, asked)| asked.status == AskStatus::Waiting) {
            if let Some(region) = self.directory.get_mut(*member) {
                region.passed_over(id, asked.at, now.mono, self.config.ask_deadline_ms_max);
            }
        }
        self.stats.placed += 1;
        if from != self.me {
            self.stats.placed_elsewhere += 1;
        }
        self.release_round(id, &round, Some(from), out);
        self.rearm(id);
    }

    /// Sends a release to every region of the round that may have reserved capacity, except `but`.
    pub(crate) fn release_round(&mut self, id: TaskId, round: &Round, but: Option<MemberId>, out: &mut Outbox) {
        for member in round.entangled(but) {
            if Some(member) != but {
                out.send(member, Message::Release(Attempt { task: id, fence: round.fence }));
            }
            let taken = round.asked.get(&member).and_then(|a| a.taken.as_ref());
            if let (Some(region), Some((target, quantity))) = (self.directory.get_mut(member), taken) {
                region.give_back(target, quantity);
            }
        }
    }
}

/// Whether an acceptance matches the agreed terms: within the price limit and, after an award, with the offer's target
/// and currency. A region that was only asked for an offer has no limit, so it cannot bind itself.
fn keeps_terms(asked: &Asked, accepted: &Accepted) -> bool {
    let affordable = asked.limit.is_some_and(|most| accepted.price_hour_micro <= most);
    affordable
        && match &asked.status {
            AskStatus::Awarded(offer) => offer.target == accepted.target && offer.currency == accepted.currency,
            _ => true,
        }
}
