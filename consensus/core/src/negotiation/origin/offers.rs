//! Handles offers and declines, and awards the best offer.

use super::Origin;
use super::funding::Payer;
use super::projects::class_at;
use super::round::AskStatus;
use super::task::{Phase, Task};
use crate::negotiation::amount::price_in_words;
use crate::negotiation::cause::Cause;
use crate::negotiation::cost::RunTime;
use crate::negotiation::counter::{Counter, Line, ROUNDS_MAX, Side};
use crate::negotiation::decision::Answer;
use crate::negotiation::event::{Actor, EventKind, TaskState};
use crate::negotiation::facts::EventFacts;
use crate::negotiation::features::AskDetails;
use crate::negotiation::features::ask_message;
use crate::negotiation::message::{Ask, AskMode, Attempt, Award, Decline, Limits, Message, Offer, TARGETS_MAX};
use crate::negotiation::need::Preferences;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::ranking::lead_time::with_lead_time;
use crate::negotiation::ranking::score::{offered, weighted, weights_for};
use crate::negotiation::wording::promise_detail;
use consensus_base::time::Now;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;

impl Origin {
    /// Handles an offer for a task or a plan.
    pub(crate) fn offered(&mut self, now: Now, from: MemberId, offer: Offer, out: &mut Outbox) {
        let id = offer.task;
        self.record_late_reply(now, from, id);
        let egress = self.egress_terms(from, &offer.target.pool, offer.quantity.storage_bytes);
        let Some(task) = self.tasks.get_mut(&id) else {
            if !self.plan_offered(now, from, offer.clone(), out) {
                out.send(from, Message::Release(Attempt { task: id, fence: offer.fence }));
            }
            return;
        };
        let need = task.need_digest;
        let is_current = matches!(&task.phase, Phase::Placing(round) if round.fence == offer.fence);
        let over_quote =
            is_current.then(|| task.quote_objection(&offer.currency, offer.price_hour_micro, Some(&egress)));
        let is_covered = task.quote_covers(&offer.currency, offer.price_hour_micro);
        let Phase::Placing(round) = &mut task.phase else {
            if !task.is_bound_to(from, &Attempt { task: id, fence: offer.fence }) {
                out.send(from, Message::Release(Attempt { task: id, fence: offer.fence }));
            }
            return;
        };
        let fitting = offer.fence == round.fence && offer.need == need;
        match round.asked.get_mut(&from).filter(|_| fitting) {
            Some(asked) if matches!(asked.status, AskStatus::Waiting | AskStatus::Silent) => {
                if let Some(region) = self.directory.get_mut(from) {
                    region.answered(now.mono.since_ms(asked.at));
                }
                // The round is borrowed, so name the fields.
                let (project, budget) = (Some(&self.projects.all[task.charge.project]), task.wishes.budget.as_ref());
                let payer = Payer { project, budget, spent: task.spent, time: task.time, egress_micro: 0 };
                if let Some(reason) = payer.objection(&offer.currency, offer.price_hour_micro).or(over_quote.flatten())
                {
                    // The price differs from the one in the region's last digest.
                    asked.status = AskStatus::Declined;
                    round.note(from, Answer::Declined(reason));
                    out.send(from, Message::Release(Attempt { task: id, fence: offer.fence }));
                    self.advance(now, id, out);
                    return;
                }
                if let Some(candidate) = round.candidates.iter_mut().find(|c| c.member == from) {
                    let weights = weights_for(&self.config.weights, task.wishes.objective);
                    let terms = offered(&candidate.terms, &offer, candidate.price_hour_micro);
                    let (region, dictionary) = (self.directory.get(from), self.directory.dictionary());
                    candidate.terms = with_lead_time(terms, region, &offer.target, &task.wishes, dictionary);
                    let penalty = if is_covered { 0 } else { super::ceiling::UNCOVERED_SCORE };
                    candidate.score = weighted(&weights, &candidate.terms).saturating_add(penalty);
                }
                let target = offer.target.clone();
                let detail = price_in_words(offer.price_hour_micro, &offer.currency);
                asked.status = AskStatus::Offered(Box::new(offer));
                round.note(from, Answer::Offered);
                task.record_event(
                    now,
                    Actor::Provider(from),
                    EventKind::Offered,
                    TaskState::Placing,
                    None,
                    Some(from),
                    Some(target),
                    detail,
                );
                self.advance(now, id, out);
            }
            Some(_) => {}
            None => out.send(from, Message::Release(Attempt { task: id, fence: offer.fence })),
        }
    }

    /// Records the response time of a reply that arrived after its round ended.
    fn record_late_reply(&mut self, now: Now, from: MemberId, id: TaskId) {
        if let Some(region) = self.directory.get_mut(from) {
            region.answered_afterwards(id, now.mono, self.config.ask_deadline_ms_max);
        }
    }

    pub(crate) fn award(&mut self, now: Now, id: TaskId, member: MemberId, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Phase::Placing(round) = &mut task.phase else { return };
        let Some(asked) = round.asked.get_mut(&member) else { return };
        let AskStatus::Offered(offer) = &asked.status else { return };
        let offer = offer.clone();
        asked.status = AskStatus::Awarded(offer.clone());
        asked.limit = Some(offer.price_hour_micro);
        asked.at = now.mono;
        let target = offer.target.clone();
        let award = Award {
            profile: task.profile(),
            min_release: task.admission.min_release,
            task: id,
            fence: offer.fence,
            offer: offer.offer,
            incarnation: offer.incarnation,
            target: offer.target.clone(),
            need: task.need.clone(),
            limits: Limits { price_hour_micro_max: Some(offer.price_hour_micro), start_in_ms_max: None },
            document: task.document.clone(),
            custodians: task.custody.custodians.clone(),
        };
        let me = self.me;
        task.record_event(
            now,
            Actor::Origin(me),
            EventKind::Awarded,
            TaskState::Placing,
            None,
            Some(member),
            Some(target),
            promise_detail(offer.start_in_ms),
        );
        task.describe_event(EventFacts { promised_start_ms: offer.start_in_ms, ..EventFacts::default() });
        out.send(member, Message::Award(Box::new(award)));
        let timeout_ms = self.directory.get(member).map_or(0, |r| r.answers.timeout_ms(r.rtt_ms));
        let ms = timeout_ms.clamp(self.config.ask_deadline_ms_min, self.config.ask_deadline_ms_max);
        self.arm_round(now, id, ms + self.config.award_grace_ms);
    }

    /// Handles a decline for a task or a plan.
    pub(crate) fn declined(&mut self, now: Now, from: MemberId, decline: Decline, cause: Cause, out: &mut Outbox) {
        let id = decline.task;
        self.record_late_reply(now, from, id);
        let Some(task) = self.tasks.get_mut(&id).map(Box::as_mut) else {
            self.plan_declined(now, from, decline, cause, out);
            return;
        };
        task.note_start(now.mono, from, decline.counter.as_ref(), cause, &mut self.hindsight);
        task.queue.note_decline(now.mono, from, decline.counter.as_ref());
        task.note_lack(from, &self.directory.name(from), &decline.reason);
        if matches!(task.phase, Phase::Waiting) {
            task.show_decline(now, self.me, from, &decline, out);
            if let Some(region) = self.directory.get_mut(from) {
                region.update(&decline.status);
            }
            return;
        }
        let Task { phase: Phase::Placing(round), need, wishes, .. } = task else { return };
        if decline.fence != round.fence {
            return;
        }
        let Some(asked) = round.asked.get_mut(&from) else { return };
        if asked.status == AskStatus::Declined {
            return;
        }
        let (asked_at, round_of_it, limit) = (asked.at, asked.round, asked.limit);
        let mode = asked.mode;
        let line = |side, price_hour_micro, code, counter| Line {
            member: from,
            round: round_of_it,
            side,
            price_hour_micro,
            code,
            counter,
        };
        if decline.counter.is_some() {
            round.add_line(line(Side::Origin, limit, None, None));
            round.add_line(line(Side::Provider, None, Some(decline.reason.code), decline.counter.clone()));
        }
        if let Some(Counter::Later { low_ms, .. }) = decline.counter {
            round.again_in_ms = Some(round.again_in_ms.map_or(low_ms, |other| other.min(low_ms)));
        }
        let Some(asked) = round.asked.get_mut(&from) else { return };
        let taken = asked.taken.take();
        let compare = decline.reason.code == ReasonCode::Contended && asked.mode == AskMode::CommitIf;
        asked.status = AskStatus::Declined;
        round.note(from, Answer::Declined(decline.reason.clone()));
        round.causes.insert(from, cause);
        if compare {
            // The region will not commit directly to contended capacity, so ask it for an offer instead.
            round.asked.remove(&from);
            task.compare.insert(from);
        }
        if let Some(region) = self.directory.get_mut(from) {
            region.answered(now.mono.since_ms(asked_at));
            if let Some((target, quantity)) = taken {
                region.give_back(&target, &quantity);
            }
            region.update(&decline.status);
            // The decline says nothing about pools that the ask left out.
            let is_cut = round.candidates.iter().any(|it| it.member == from && it.targets.len() >= TARGETS_MAX);
            let named_all = !is_cut && cause != Cause::Reserved && wishes.filter.is_none() && wishes.prefix.is_none();
            if named_all && matches!(decline.reason.code, ReasonCode::NoCapacityNow | ReasonCode::Fragmented) {
                region.is_full_for(need);
            }
            if decline.reason.code == ReasonCode::HoldLost {
                region.breaks();
            }
        }
        if let Some(counter) = decline.counter.filter(|_| !compare && round_of_it < ROUNDS_MAX)
            && self.reply_to_counter(now, id, from, mode, (round_of_it, limit), counter, out)
        {
            return;
        }
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let reason = Some(decline.reason);
        task.record_event(
            now,
            Actor::Provider(from),
            EventKind::Declined,
            TaskState::Placing,
            reason,
            Some(from),
            None,
            String::new(),
        );
        self.advance(now, id, out);
    }

    /// Replies to a counter-offer if the task's limits allow it, with a higher price limit (never a lower one) or
    /// another variant. Returns whether a new ask was sent.
    #[allow(clippy::too_many_arguments, reason = "the facts of one proposal")]
    fn reply_to_counter(
        &mut self,
        now: Now,
        id: TaskId,
        member: MemberId,
        mode: AskMode,
        (round_before, limit_before): (u8, Option<u64>),
        counter: Counter,
        out: &mut Outbox,
    ) -> bool {
        let markup_max = u64::from(self.config.dearer_permille_max);
        let Some(task) = self.tasks.get_mut(&id) else { return false };
        let Phase::Placing(round) = &mut task.phase else { return false };
        if round.planned {
            return false;
        }
        if let Counter::Less { target } = &counter {
            // The provider knows the task's variants but not its placement constraints, so check them here.
            let (region, dictionary) = (self.directory.get(member), self.directory.dictionary());
            let admitted = region.is_some_and(|region| region.admits(&target.pool, &task.wishes, dictionary));
            let project = &self.projects.all[task.charge.project];
            let prices = region.and_then(|region| class_at(region, target));
            let unbudgeted = prices.is_some_and(|(_, prices)| project.budget_refusal(prices.currency, 1).is_some());
            if !admitted || unbudgeted || !self.charge_also(id, member, target) {
                return false;
            }
        }
        let Some(task) = self.tasks.get_mut(&id) else { return false };
        let Phase::Placing(round) = &mut task.phase else { return false };
        let Some(candidate) = round.candidates.iter_mut().find(|c| c.member == member) else { return false };
        let (targets, limit) = match counter {
            // The task is listed there once the round has failed.
            Counter::Later { .. } => return false,
            Counter::Less { target } => (vec![target], limit_before),
            Counter::Dearer { price_hour_micro } => {
                let most = candidate.price_hour_micro.saturating_mul(1000 + markup_max) / 1000;
                let most = affordable(&task.wishes, task.time, &candidate.currency).map_or(0, |may| may.min(most));
                let before = limit_before.unwrap_or(0);
                let limit = price_hour_micro.min(most).max(before);
                // A limit below the counter-offer is worth sending only if the region has another round to lower its
                // price.
                if limit < price_hour_micro && round_before + 1 >= ROUNDS_MAX {
                    return false;
                }
                (candidate.targets.clone(), Some(limit))
            }
        };
        candidate.answer = Answer::Asked;
        let timeout_ms = self.directory.get(member).map_or(0, |r| r.answers.timeout_ms(r.rtt_ms));
        let ttl_ms = timeout_ms.clamp(self.config.ask_deadline_ms_min, self.config.ask_deadline_ms_max);
        let ask = Ask {
            task: id,
            fence: round.fence,
            need: task.need.clone(),
            targets,
            limits: Limits {
                price_hour_micro_max: limit,
                start_in_ms_max: task.deadline_at.map(|at| at.since_ms(now.mono)),
            },
            mode,
            ttl_ms,
            round: round_before + 1,
            document: Some(task.document.clone()),
            custodians: task.custody.custodians.clone(),
            details: AskDetails::default(),
        };
        if let Some(asked) = round.asked.get_mut(&member) {
            asked.at = now.mono;
            asked.status = AskStatus::Waiting;
            asked.round = round_before + 1;
            asked.limit = limit;
        }
        self.stats.asks += 1;
        let terms = task.queue_terms(now.mono, &self.projects);
        out.send(member, ask_message(ask, &task.profile(), task.admission.min_release, Some(terms)));
        let grace = if mode == AskMode::CommitIf { self.config.award_grace_ms } else { 0 };
        self.arm_round(now, id, ttl_ms + grace);
        true
    }
}

/// The highest hourly price, in millionths, at which the budget covers the longest run. `None` if the currencies differ.
pub(super) fn affordable(preferences: &Preferences, time: RunTime, currency: &str) -> Option<u64> {
    let Some(budget) = &preferences.budget else { return Some(u64::MAX) };
    let most = u128::from(budget.amount_minor) * 10_000 * 3_600_000 / u128::from(time.total_ms().max(1));
    (budget.currency == currency).then(|| u64::try_from(most).unwrap_or(u64::MAX))
}
