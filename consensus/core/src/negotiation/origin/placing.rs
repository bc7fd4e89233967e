//! Placement rounds: waves of asks under one fence, until a region is bound or no candidate is left.

use super::projects::Projects;
use super::queueing::is_full;
use super::round::{AskStatus, Asked, Round};
use super::seeking::prefer_holders;
use super::spending::{keep_payable, name_whole_costs};
use super::spread::Spreader;
use super::starts::add_carbon_price;
use super::task::{Phase, Task};
use super::{Due, Origin, ranking_request};
use crate::negotiation::amount::price_in_words;
use crate::negotiation::cause::Cause;
use crate::negotiation::decision::{Answer, Ranked, Refused};
use crate::negotiation::event::{Actor, EventKind, TaskState};
use crate::negotiation::features::AskDetails;
use crate::negotiation::features::ask_message;
use crate::negotiation::message::{Ask, AskMode, Limits};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::ranking::lead_time::keep_in_time;
use crate::negotiation::ranking::rank::{Ranking, rank_with};
use crate::negotiation::ranking::verdict::{counted, permanent_reason};
use crate::negotiation::record::Record;
use consensus_base::time::Now;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Firmness;
use cpi::task::job::JobFeatures;

/// Retry-budget cost of a hedged ask. Each first ask earns 1, which limits hedges to a tenth of first asks.
const HEDGE_COST: u32 = 10;
/// Highest rate of broken commitments, in permille, at which a region may commit without competing offers.
const BROKEN_PERMILLE_CLEAR: u32 = 300;
/// Cap on the retry budget.
const HEDGES_MAX: u32 = 2_000;

impl Origin {
    /// Ranks the regions and asks the best. If there is no candidate, the task waits or fails.
    pub(crate) fn begin_round(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        self.probe_overdue(now, id, out);
        self.follow_booking(id);
        if self.defer_if_paused(now, id, out) || self.defer_until_start(now, id, out) || self.seek_inputs(now, id, out)
        {
            return;
        }
        self.choose_capacity(now, id, out);
        self.size_round(now, id);
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let fence = task.next_fence();
        let mut ranking = ranked(&self.directory, &self.projects, &self.config, self.me, task, now, false);
        task.renew_servers(now, out);
        task.stay_with_servers(now, &mut ranking);
        task.stopped_by.take_if(|reason| !is_full(reason.code));
        if self.defer_for_best(now, id, &mut ranking, out) {
            return;
        }
        if ranking.candidates.is_empty() {
            self.on_no_candidates(now, id, ranking, out);
            return;
        }
        if let Some(reason) = self.keep_funded(id, &mut ranking) {
            self.withdraw(id, out);
            self.wait(now, id, reason, None, out);
            return;
        }
        if let Some(reason) = self.queues_first(now, id, &ranking) {
            self.wait(now, id, reason, None, out);
            return;
        }
        if !self.charge_round(now, id, &mut ranking.candidates, out) {
            return;
        }
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let (me, own) = (self.me, self.config.own_permille);
        if task.displaced {
            self.spreader.in_proportion(&mut ranking.candidates, me, own, &mut self.rng);
        } else {
            let tie = self.config.tie_permille * 10;
            let request = ranking_request(&self.directory, &self.config, me, task, now, false);
            let preferred = prefer_holders(&request, &self.directory, &mut ranking.candidates, tie);
            Spreader::choose_of_two(preferred, tie, me, own, &mut self.rng);
        }
        task.prefer_covered(&mut ranking.candidates);
        task.phase = Phase::Placing(Box::new(Round::new(fence, now.mono, ranking.candidates, ranking.refusals)));
        self.placing += 1;
        self.advance(now, id, out);
    }

    /// Handles a ranking without candidates: the task waits if an obstacle is retryable and fails otherwise. Details
    /// are formatted only for a new obstacle, because most rechecks find the same one.
    fn on_no_candidates(&mut self, now: Now, id: TaskId, ranking: Ranking, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let known = task.shown.is_some();
        let round = Round::new(task.fence(), now.mono, Vec::new(), ranking.refusals);
        let obstacle = round.obstacle().map(|reason| reason.code);
        let full = round.full();
        // A reason reported by a region takes precedence over one inferred from digests.
        let region_reported_full = task.inquired.is_some() && task.shown.is_some_and(is_full);
        if let Some(code) =
            obstacle.filter(|code| task.shown == Some(*code) || (region_reported_full && is_full(*code)))
        {
            let code = task.shown.unwrap_or(code);
            self.wait(now, id, code.into(), None, out);
            self.enlist(now, id, &full, out);
            return;
        }
        let ranking = ranked(&self.directory, &self.projects, &self.config, self.me, task, now, true);
        let mut round = Round::new(task.fence(), now.mono, Vec::new(), ranking.refusals);
        let obstacle = round.obstacle();
        let hopeless = obstacle.is_none() && !self.directory.is_empty();
        let reason = if hopeless {
            permanent_reason(&round.refusals)
        } else {
            obstacle.unwrap_or_else(|| Reason::new(ReasonCode::PeerUnreachable, "no region is known yet"))
        };
        let is_new = !known || task.shown != Some(reason.code);

        let shortage = if hopeless { self.shortage(now, id, None) } else { None };
        if hopeless
            && shortage.is_none()
            && let Some(again_at) = self.recheck(now, id, &round.refusals, out)
        {
            self.await_recheck(id, again_at);
            return;
        }

        if let Some(task) = self.tasks.get_mut(&id).filter(|_| hopeless || is_new) {
            task.unwritten.push(Record::Decision(Box::new(round.decision(id, now))));
        }
        match shortage {
            Some(shortage) => self.wait(now, id, shortage, None, out),
            None if hopeless => self.end_without_run(now, id, reason, out),
            None => {
                self.wait(now, id, reason, None, out);
                self.enlist(now, id, &full, out);
            }
        }
    }

    /// Ends a round whose candidates have all declined for good. The task fails once the other regions' refusals are final.
    fn on_all_unsuitable(&mut self, now: Now, id: TaskId, reason: Reason, out: &mut Outbox) {
        if let Some(shortage) = self.shortage(now, id, Some(&reason)) {
            self.give_up(now, id, shortage, out);
            return;
        }

        let Some(task) = self.tasks.get(&id) else { return };
        let Phase::Placing(round) = &task.phase else { return };

        // A digest may have arrived during the round, and changed a refusal.
        let mut refusals = ranked(&self.directory, &self.projects, &self.config, self.me, task, now, true).refusals;
        refusals.retain(|refused| !refused.reason.code.is_retryable());
        let is_outdated = |earlier: &Refused| {
            !earlier.reason.code.is_retryable()
                && self.directory.get(earlier.member).is_some_and(|region| region.digest_at > round.started)
                && refusals.iter().all(|refused| refused.member != earlier.member)
        };
        if round.refusals.iter().any(is_outdated) {
            self.give_up(now, id, reason, out);
            return;
        }

        refusals.retain(|refused| round.position(refused.member).is_none());
        let Some(again_at) = self.recheck(now, id, &refusals, out) else {
            self.end_without_run(now, id, reason, out);
            return;
        };
        self.give_up(now, id, reason, out);
        if self.tasks.get(&id).is_some_and(|task| matches!(task.phase, Phase::Waiting)) {
            self.await_recheck(id, again_at);
        }
    }

    /// Takes the next step of a round: award, ask the next wave, wait or give up.
    pub(crate) fn advance(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let Some(Task { phase: Phase::Placing(round), compare, failed_at, features, custody, .. }) =
            self.tasks.get(&id).map(Box::as_ref)
        else {
            return;
        };
        if round.is_awarding() {
            return;
        }
        let best = round.best_offer(self.config.tie_permille * 10);
        if let Some((member, certain)) = best.filter(|(member, _)| !round.is_premature(*member, failed_at)) {
            if certain || !round.is_waiting() {
                self.award(now, id, member, out);
            } else {
                // With an offer in hand, wait only the typical response time for a better one, not the full timeout.
                let usual = |(member, asked): (&MemberId, &Asked)| {
                    asked.at.plus_ms(self.directory.get(*member).map_or(0, |r| r.answers.usual_ms(r.rtt_ms)))
                };
                let waiting = round.asked.iter().filter(|(_, asked)| asked.status == AskStatus::Waiting);
                let until = waiting.map(usual).max().unwrap_or(now.mono);
                self.timers.arm_by(Due::Task(id), until);
            }
            return;
        }
        if round.is_waiting() {
            return;
        }
        if round.planned {
            self.plan_broken(now, id, out);
            return;
        }
        let first = round.asked.is_empty();
        let next = round.unasked(self.config.wave_size.clamp(1, 16), failed_at);
        let Some(&favourite) = next.first() else {
            let silent = round.asked.values().any(|a| a.status == AskStatus::Silent);
            let timeout = silent.then(|| ReasonCode::PeerTimeout.into());
            let reason = round.obstacle().or(timeout).or_else(|| round.closest_decline());
            let reason = reason.unwrap_or_else(|| ReasonCode::NoCapacityNow.into());
            // Catalogues do not show a pool's limits, so only the declines reveal that none suits.
            let is_final = |(why, cause): (&Reason, Cause)| {
                cause.is_lasting(why)
                    // A task that has run waits for a lowered limit to be raised again.
                    || (custody.runs == 0 && cause == Cause::RuntimeLimit)
                    || (*features != JobFeatures::NONE && why.code == ReasonCode::BackendUnsupported)
            };
            let is_unsuitable = |one: &Ranked| round.decline_of(one).is_some_and(is_final);
            if round.candidates.iter().all(is_unsuitable) && !reason.code.is_retryable() {
                self.on_all_unsuitable(now, id, reason, out);
            } else if !self.ask_for_less(now, id, out) {
                self.give_up(now, id, reason, out);
            }
            return;
        };
        let silent = round.asked.values().any(|a| a.status == AskStatus::Silent);
        let may_commit = self.config.commit_if
            && !compare.contains(&favourite)
            && (first || !silent)
            && self.is_clear(round, favourite);
        if first {
            self.hedges = (self.hedges + 1).min(HEDGES_MAX);
        } else if silent {
            // Once the retry budget is spent, stop hedging after timeouts: more asks would worsen an overload.
            if self.hedges < HEDGE_COST {
                self.give_up(now, id, ReasonCode::PeerTimeout.into(), out);
                return;
            }
            self.hedges -= HEDGE_COST;
        }
        if may_commit {
            self.ask(now, id, &[favourite], AskMode::CommitIf, out);
        } else {
            let ttl_ms = self.config.hold_ttl_ms.min(5_000);
            self.ask(now, id, &next, AskMode::Hold { ttl_ms }, out);
        }
    }

    /// Whether the favourite may commit without competing offers: its capacity is firm, it is reliable, and it either
    /// fits more than one such task or is the only candidate.
    fn is_clear(&self, round: &Round, favourite: MemberId) -> bool {
        let Some(candidate) = round.candidates.iter().find(|c| c.member == favourite) else { return false };
        let region = self.directory.get(favourite);
        let broken = region.map_or(0, |region| region.broken_permille());
        candidate.firmness != Firmness::Estimate
            && region.zip(candidate.targets.first()).is_none_or(|(region, target)| region.ready_in_ms(target).is_none())
            && broken <= BROKEN_PERMILLE_CLEAR
            && (candidate.slots > 1 || round.candidates.len() == 1)
    }

    /// Sends one wave of asks.
    pub(crate) fn ask(&mut self, now: Now, id: TaskId, members: &[MemberId], mode: AskMode, out: &mut Outbox) {
        let mut timeout_ms = 0;
        for member in members {
            let region = self.directory.get(*member);
            timeout_ms = timeout_ms.max(region.map_or(0, |r| r.answers.timeout_ms(r.rtt_ms)));
        }
        if members.iter().any(|member| self.has_large_inputs(now, id, *member)) {
            // Moving on to another region would cost a transfer.
            timeout_ms = self.config.ask_deadline_ms_max;
        }
        let mut ttl_ms = timeout_ms.clamp(self.config.ask_deadline_ms_min, self.config.ask_deadline_ms_max);
        if mode == AskMode::CommitIf {
            ttl_ms += self.config.award_grace_ms;
        }
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let terms = task.queue_terms(now.mono, &self.projects);
        let profile = task.profile();
        let Phase::Placing(round) = &mut task.phase else { return };
        let start_in_ms_max = task.deadline_at.map(|at| at.since_ms(now.mono));
        for &member in members {
            let Some(candidate) = round.candidates.iter_mut().find(|c| c.member == member) else { continue };
            candidate.answer = Answer::Asked;
            // A direct commit is limited to the list price. Offers need no limit because they are checked before the
            // award.
            let limit = (mode == AskMode::CommitIf).then_some(candidate.price_hour_micro);
            let ask = Ask {
                task: id,
                fence: round.fence,
                need: task.need.clone(),
                targets: candidate.targets.clone(),
                limits: Limits { price_hour_micro_max: limit, start_in_ms_max },
                mode,
                ttl_ms,
                round: 1,
                document: Some(task.document.clone()),
                custodians: task.custody.custodians.clone(),
                details: AskDetails::default(),
            };
            let taken = candidate.targets.first().map(|t| (t.clone(), candidate.quantity));
            if let (Some(region), Some((target, quantity))) = (self.directory.get_mut(member), &taken) {
                region.take(target, quantity);
            }
            let status = AskStatus::Waiting;
            round.asked.insert(member, Asked { at: now.mono, mode, status, taken, round: 1, limit });
            self.stats.asks += 1;
            out.send(member, ask_message(ask, &profile, task.admission.min_release, Some(terms)));
        }
        task.counts_at(members.first().copied(), &mut self.directory);
        let detail = if mode == AskMode::CommitIf {
            "asked to commit immediately".to_owned()
        } else {
            let names: Vec<String> = members.iter().map(|member| self.directory.name(*member)).collect();
            format!("asked for offers: {}", names.join(", "))
        };
        let me = self.me;
        let member = (members.len() == 1).then(|| members[0]);
        task.record_event(now, Actor::Origin(me), EventKind::Asked, TaskState::Placing, None, member, None, detail);
        self.arm_round(now, id, ttl_ms);
    }

    pub(crate) fn arm_round(&mut self, now: Now, id: TaskId, ms: u64) {
        let mut at = now.mono.plus_ms(ms);
        if let Some(deadline) = self.tasks.get(&id).and_then(|t| t.deadline_at) {
            at = at.min(deadline);
        }
        self.timers.arm(Due::Task(id), at);
    }

    /// Handles the timeout of a wave or an award.
    pub(crate) fn round_due(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let Some(Task { phase: Phase::Placing(round), failed_at, .. }) = self.tasks.get_mut(&id).map(Box::as_mut)
        else {
            return;
        };
        let best = round.best_offer(self.config.tie_permille * 10).filter(|_| !round.is_awarding());
        if let Some((member, _)) = best.filter(|(member, _)| !round.is_premature(*member, failed_at)) {
            // The other regions have not had their full time, so do not count them as timed out.
            self.award(now, id, member, out);
            return;
        }
        let mut silent = Vec::new();
        for (member, asked) in &mut round.asked {
            if matches!(asked.status, AskStatus::Waiting | AskStatus::Awarded(_)) {
                asked.status = AskStatus::Silent;
                silent.push((*member, asked.at));
            }
        }
        for (member, _) in &silent {
            round.note(*member, Answer::TimedOut);
        }
        for (member, at) in silent {
            if let Some(region) = self.directory.get_mut(member) {
                // A timeout is a lower bound on the response time.
                region.answers.measured(now.mono.since_ms(at));
                region.breaker.miss(now.mono);
                region.breaks();
            }
            let me = self.me;
            let Some(task) = self.tasks.get_mut(&id) else { return };
            let reason = Some(ReasonCode::PeerTimeout.into());
            task.record_event(
                now,
                Actor::Origin(me),
                EventKind::TimedOut,
                TaskState::Placing,
                reason,
                Some(member),
                None,
                String::new(),
            );
        }
        self.advance(now, id, out);
    }

    /// The mesh could not accept an ask; treats the region as timed out.
    pub(crate) fn peer_busy(&mut self, now: Now, id: TaskId, member: MemberId, out: &mut Outbox) {
        let Some(Task { phase: Phase::Placing(round), .. }) = self.tasks.get_mut(&id).map(Box::as_mut) else { return };
        let Some(asked) = round.asked.get_mut(&member) else { return };
        if asked.status == AskStatus::Waiting {
            asked.status = AskStatus::Silent;
            round.note(member, Answer::TimedOut);
            self.advance(now, id, out);
        }
    }

    /// Ends a round without a binding. The task waits, then retries under the next fence.
    pub(crate) fn give_up(&mut self, now: Now, id: TaskId, reason: Reason, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let mut round = match std::mem::replace(&mut task.phase, Phase::Ready) {
            Phase::Placing(round) => round,
            other => {
                task.phase = other;
                return;
            }
        };
        self.placing -= 1;
        task.counts_at(None, &mut self.directory);
        let full = round.full();
        if task.shown != Some(reason.code) {
            task.unwritten.push(Record::Decision(Box::new(round.decision(id, now))));
        }
        self.release_round(id, &round, None, out);
        self.charge(id, None);
        self.wait(now, id, reason, round.again_in_ms, out);
        if !full.is_empty() {
            self.enlist(now, id, &full, out);
        }
    }

    /// Fails a task whose planned placement is unavailable, describing what changed.
    pub(crate) fn plan_broken(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let Some(task) = self.tasks.get(&id) else { return };
        let promised = task.promised.clone().unwrap_or_default();
        let ranking = ranked(&self.directory, &self.projects, &self.config, self.me, task, now, true);
        let instead = match ranking.candidates.first() {
            Some(best) => in_place(&self.directory, best),
            None => counted(&ranking.refusals),
        };
        let why = match &task.phase {
            Phase::Placing(round) => round.candidates.iter().find_map(|c| match &c.answer {
                Answer::Declined(reason) => Some(reason.to_string()),
                Answer::TimedOut => Some(ReasonCode::PeerTimeout.sentence().to_owned()),
                _ => None,
            }),
            _ => None,
        };
        let detail = format!("planned: {promised}; now: {instead}. {}", why.unwrap_or_default());
        self.end_without_run(now, id, Reason::new(ReasonCode::PlanChanged, detail), out);
    }
}

/// Formats a candidate's placement and price.
pub(crate) fn in_place(directory: &crate::negotiation::directory::Directory, ranked: &Ranked) -> String {
    let region = directory.name(ranked.member);
    let place = ranked.targets.first().map(|t| format!("{}/{}", t.pool, t.class)).unwrap_or_default();
    format!("{region}/{place} at {}", price_in_words(ranked.price_hour_micro, &ranked.currency))
}

/// Ranks the regions for a task.
pub(super) fn ranked(
    directory: &crate::negotiation::directory::Directory,
    projects: &Projects,
    config: &crate::negotiation::config::NegotiationConfig,
    me: MemberId,
    task: &Task,
    now: Now,
    verbose: bool,
) -> Ranking {
    let request = ranking_request(directory, config, me, task, now, verbose);
    let mut ranking = rank_with(&request, task.features, directory.iter());
    add_carbon_price(&request, &mut ranking, task.flexibility.as_deref());
    if task.booking().is_some() {
        ranking.candidates.iter_mut().for_each(|it| (it.price_hour_micro, it.total_micro) = (0, 0));
    }
    let payer = task.payer(&projects.all[task.charge.project]);
    if payer.is_limited() && task.booking().is_none() {
        name_whole_costs(directory, &request, task.features, payer.time, &mut ranking);
        keep_payable((directory, &task.need, task.features), &mut ranking, |currency, price| {
            payer.refusal(currency, price)
        });
    }
    keep_in_time(directory, task.deadline_at.map(|at| at.since_ms(now.mono)), &mut ranking);
    task.spare_overdue(now.mono, &mut ranking);
    ranking
}
