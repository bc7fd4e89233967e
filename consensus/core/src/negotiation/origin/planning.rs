//! Planning: asks every suitable region for a quote, then holds the best offer under a separate fence.

use super::flexibility::Flexibility;
use super::funding::Payer;
use super::placing::in_place;
use super::plan::Plan;
use super::round::{AskStatus, Asked, Round};
use super::seeking::{SEEK_BYTES_MIN, seek};
use super::spending::{keep_payable, name_whole_costs};
use super::starts::add_carbon_price;
use super::task::Phase;
use super::{Due, Origin};
use crate::admission::{Guest, RunKind, RunProfile, TaskNeeds};
use crate::negotiation::action::Action;
use crate::negotiation::cause::Cause;
use crate::negotiation::decision::{Answer, Clause, Ranked, Refused};
use crate::negotiation::document::read_document;
use crate::negotiation::features::AskDetails;
use crate::negotiation::features::ask_message;
use crate::negotiation::input::{PlanRequest, Submission};
use crate::negotiation::message::{Ask, AskMode, Attempt, Award, Decline, Limits, Message, Offer};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::planned::{Choice, PlanResult, PlannedOffer};
use crate::negotiation::queueing::QueueTerms;
use crate::negotiation::ranking::lead_time::{keep_in_time, with_lead_time};
use crate::negotiation::ranking::rank::rank_with;
use crate::negotiation::ranking::request::RankingRequest;
use crate::negotiation::ranking::score::{offered, weighted, weights_for};
use crate::negotiation::region::Region;
use consensus_base::time::Now;
use cpi::ids::{Epoch, Fence, MemberId, PlanId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::residency::admits;
use std::collections::BTreeMap;

/// Maximum number of regions asked per plan.
const ASKED_MAX: usize = 64;
/// Maximum number of plans kept.
const PLANS_MAX: usize = 1024;
/// How long a finished plan can be run. Once its hold has expired, the provider checks the award again.
const PLAN_RETENTION_MS: u64 = 600_000;

/// The planned task's own budget.
fn payer_of<'a>(request: &'a PlanRequest, needs: &TaskNeeds) -> Payer<'a> {
    let time = needs.run_time(&request.need);
    Payer { project: None, budget: request.wishes.budget.as_ref(), spent: (0, false), time, egress_micro: 0 }
}

impl Origin {
    fn plan_fence(&self, attempt: u32) -> Fence {
        Fence { epoch: Epoch { counter: 1, member: self.me }, attempt }
    }

    /// Forgets the oldest plan, if possible a finished one that asked for no hold. Each quoted submission leaves one of
    /// those, and they must not push out the plans that people are about to run.
    fn evict_plan(&mut self) {
        let unheld = self.plans.iter().find(|(_, plan)| plan.reported && !plan.request.hold).map(|(id, _)| *id);

        if let Some(id) = unheld.or_else(|| self.plans.keys().next().copied()) {
            self.plans.remove(&id);
        }
    }

    /// Begins a plan.
    pub(crate) fn plan(
        &mut self,
        now: Now,
        project: Option<&str>,
        guest: Option<Guest>,
        mut request: PlanRequest,
        out: &mut Outbox,
    ) {
        // A plan has no task yet, and so no record.
        let needs = TaskNeeds::implied_by(read_document(&request.document).ok().as_ref(), &request.need);
        let profile = RunProfile { kind: RunKind::Batch, needs, guest, ..RunProfile::default() };
        let needs = &profile.needs;

        crate::negotiation::volumes::pin(&mut request.scores, needs);
        let booked = project.zip(needs.booking.as_deref());
        let booking = booked.and_then(|(project, name)| self.plan_on_booking(project, name, &mut request));
        if self.plans.len() >= PLANS_MAX {
            self.evict_plan();
        }
        let ranking_input = RankingRequest {
            need: &request.need,
            wishes: &request.wishes,
            weights: &self.config.weights,
            scores: &request.scores,
            is_booked: booking.is_some(),
            dictionary: self.directory.dictionary(),
            me: self.me,
            now: now.mono,
            digest_age_ms_max: self.config.digest_age_ms_max,
            egress_gib_micro: self.config.egress_gib_micro,
            verbose: true,
        };
        let features = needs.features;
        let mut ranking = rank_with(&ranking_input, features, self.directory.iter());
        let flexibility = Flexibility::read(needs, &request.document, now.wall);
        add_carbon_price(&ranking_input, &mut ranking, flexibility.as_deref());
        let project = project.and_then(|name| self.projects.find(name)).map(|id| &self.projects.all[id]);
        let payer = Payer { project, ..payer_of(&request, needs) };
        if payer.is_limited() && booking.is_none() {
            name_whole_costs(&self.directory, &ranking_input, features, payer.time, &mut ranking);
            keep_payable((&self.directory, &request.need, features), &mut ranking, |currency, price| {
                payer.objection(currency, price)
            });
        }
        keep_in_time(&self.directory, request.deadline_ms, &mut ranking);
        let unasked = ranking.candidates.len().saturating_sub(ASKED_MAX);
        ranking.candidates.truncate(ASKED_MAX);
        let id = request.plan;
        let fence = self.plan_fence(1);
        let mut timeout_ms = self.config.ask_deadline_ms_min;
        let mut waiting = BTreeMap::new();
        for candidate in &ranking.candidates {
            if candidate.member != self.me && !request.wishes.inputs.is_empty() {
                // Sent first, so that the reply arrives before the offer whose score it affects.
                out.send(candidate.member, seek(Attempt { task: TaskId(id.0), fence }, &request.wishes));
            }
            let queue = booking.map(|_| QueueTerms {
                project: u32::MAX,
                booking,
                stop_ms: needs.stop_ms,
                ..QueueTerms::default()
            });
            out.send(candidate.member, ask(&request, &profile, candidate, fence, AskMode::Quote, queue));
            waiting.insert(candidate.member, now.mono);
            let region = self.directory.get(candidate.member);
            timeout_ms = timeout_ms.max(region.map_or(0, |r| r.answers.timeout_ms(r.rtt_ms)));
        }
        if request.need.input_bytes >= SEEK_BYTES_MIN {
            // The slowest region may be the one that has the inputs.
            timeout_ms = self.config.ask_deadline_ms_max;
        }
        let plan = Plan {
            request,
            profile,
            started: now.mono,
            candidates: ranking.candidates,
            refusals: ranking.refusals,
            unasked: u32::try_from(unasked).unwrap_or(u32::MAX),
            waiting,
            offers: Vec::new(),
            holding: None,
            fence,
            ready: None,
            reported: false,
            causes: BTreeMap::new(),
        };
        self.plans.insert(id, plan);
        self.timers.arm(Due::Plan(id), now.mono.plus_ms(timeout_ms.min(self.config.ask_deadline_ms_max)));
        self.plan_advance(now, id, out);
    }

    /// Handles an offer for a plan. Returns false if no plan wants it.
    pub(crate) fn plan_offered(&mut self, now: Now, from: MemberId, offer: Offer, out: &mut Outbox) -> bool {
        let id = PlanId(offer.task.0);
        let weights = self.config.weights;
        let Some(plan) = self.plans.get_mut(&id) else { return false };
        if plan.reported {
            return plan.ready.as_ref().is_some_and(|(_, held)| held.offer == offer.offer);
        }
        if plan.holding == Some(from) && offer.fence == plan.fence {
            let Some(candidate) = plan.candidates.iter().find(|c| c.member == from) else { return true };
            if let Some(reason) =
                payer_of(&plan.request, &plan.profile.needs).refusal(&offer.currency, offer.price_hour_micro)
            {
                // The price rose since the quote.
                plan.holding = None;
                plan.offers.retain(|o| o.member != from);
                plan.refusals.push(Refused { member: from, reason, clause: Clause::Budget });
                self.plan_advance(now, id, out);
                return false;
            }
            plan.ready = Some((candidate.clone(), offer));
            self.report_plan(now, id, out);
            return true;
        }
        let Some(asked_at) = plan.waiting.remove(&from) else { return true };
        let Some(candidate) = plan.candidates.iter().find(|c| c.member == from) else { return true };
        if let Some(reason) =
            payer_of(&plan.request, &plan.profile.needs).refusal(&offer.currency, offer.price_hour_micro)
        {
            plan.refusals.push(Refused { member: from, reason, clause: Clause::Budget });
            self.plan_advance(now, id, out);
            return true;
        }
        let terms = offered(&candidate.terms, &offer, candidate.price_hour_micro);
        let (wishes, dictionary) = (&plan.request.wishes, self.directory.dictionary());
        let terms = with_lead_time(terms, self.directory.get(from), &offer.target, wishes, dictionary);
        let (region, is_own) = (self.directory.get(from), from == self.me);
        let missing = |region: &Region| match is_own {
            true => region.contents.remote_bytes(&plan.request.wishes.inputs),
            false => region.missing_bytes(&plan.request.need, &plan.request.wishes, now.mono),
        };
        let data_bytes = region.map_or(0, missing);
        plan.offers.push(PlannedOffer {
            member: from,
            score: weighted(&weights_for(&weights, plan.request.wishes.objective), &terms),
            terms,
            rtt_ms: candidate.rtt_ms,
            answered_ms: now.mono.since_ms(asked_at),
            data_bytes,
            offer,
        });
        if let Some(region) = self.directory.get_mut(from) {
            region.answered(now.mono.since_ms(asked_at));
        }
        self.plan_advance(now, id, out);
        true
    }

    /// Handles a decline for a plan.
    pub(crate) fn plan_declined(&mut self, now: Now, from: MemberId, decline: Decline, cause: Cause, out: &mut Outbox) {
        let id = PlanId(decline.task.0);
        let Some(plan) = self.plans.get_mut(&id) else { return };
        if plan.reported {
            return;
        }
        let asked = plan.waiting.remove(&from).is_some();
        let held = plan.holding == Some(from);
        if !asked && !held {
            return;
        }
        plan.offers.retain(|o| o.member != from);
        plan.causes.insert(from, cause);
        plan.refusals.push(Refused { member: from, reason: decline.reason, clause: Clause::Capacity });
        if held {
            plan.holding = None;
        }
        if let Some(region) = self.directory.get_mut(from) {
            region.update(&decline.status);
        }
        self.plan_advance(now, id, out);
    }

    /// Handles a plan's timer: the quote timeout, the hold timeout or the plan's expiry.
    pub(crate) fn plan_due(&mut self, now: Now, id: PlanId, out: &mut Outbox) {
        let Some(plan) = self.plans.get_mut(&id) else { return };
        if plan.reported {
            self.plans.remove(&id);
            return;
        }
        let silent: Vec<MemberId> = plan.waiting.keys().copied().chain(plan.holding.take()).collect();
        plan.waiting.clear();
        for member in silent {
            plan.offers.retain(|o| o.member != member);
            let reason = Reason::new(ReasonCode::PeerTimeout, "the region did not answer in time");
            plan.refusals.push(Refused { member, reason, clause: Clause::Region });
        }
        self.plan_advance(now, id, out);
    }

    fn plan_advance(&mut self, now: Now, id: PlanId, out: &mut Outbox) {
        let fence = self.plan_fence(2);
        let (ttl_ms, timeout_ms) = (self.config.plan_ttl_ms.min(60_000), self.config.ask_deadline_ms_max);
        let Some(plan) = self.plans.get_mut(&id) else { return };
        if !plan.waiting.is_empty() || plan.holding.is_some() || plan.reported {
            return;
        }
        plan.offers.sort_by_key(|o| (o.score, o.member));
        let best = plan.offers.first().map(|o| o.member);
        let candidate = best.and_then(|m| plan.candidates.iter().find(|c| c.member == m));
        match candidate {
            Some(candidate) if plan.request.hold => {
                let ask = ask(&plan.request, &plan.profile, candidate, fence, AskMode::Hold { ttl_ms }, None);
                out.send(candidate.member, ask);
                plan.holding = Some(candidate.member);
                plan.fence = fence;
                self.timers.arm(Due::Plan(id), now.mono.plus_ms(timeout_ms));
            }
            Some(candidate) => {
                let offer = plan.offers.first().map(|o| o.offer.clone());
                plan.ready = offer.map(|offer| (candidate.clone(), offer));
                self.report_plan(now, id, out);
            }
            None => self.report_plan(now, id, out),
        }
    }

    fn report_plan(&mut self, now: Now, id: PlanId, out: &mut Outbox) {
        let Some(plan) = self.plans.get_mut(&id) else { return };
        plan.reported = true;
        plan.refusals.sort_by_key(|r| r.member);
        let choice = plan.ready.as_ref().map(|(candidate, offer)| Choice {
            member: candidate.member,
            target: offer.target.clone(),
            price_hour_micro: offer.price_hour_micro,
            currency: offer.currency.to_string(),
            hold_ms: offer.hold_ms,
        });
        let result = PlanResult {
            plan: id,
            at: now.wall,
            fence: plan.fence,
            document: plan.request.document.clone(),
            offers: plan.offers.clone(),
            refusals: plan.refusals.clone(),
            causes: plan.causes.clone(),
            unasked: plan.unasked,
            choice,
            took_ms: now.mono.since_ms(plan.started),
        };
        out.push(Action::Planned(Box::new(result)));
        if plan.ready.is_some() {
            self.timers.arm(Due::Plan(id), now.mono.plus_ms(PLAN_RETENTION_MS));
        } else {
            self.plans.remove(&id);
            self.timers.disarm(Due::Plan(id));
        }
    }

    /// Removes a finished plan for use by `submission`, after checking that it still applies.
    pub(crate) fn take_plan(&mut self, _now: Now, id: PlanId, submission: &Submission) -> Result<Plan, Reason> {
        let Some(plan) = self.plans.get(&id) else {
            return Err(Reason::new(
                ReasonCode::OfferExpired,
                "the plan is unknown to this node, already used, or older than ten minutes",
            ));
        };
        if plan.ready.is_none() || !plan.reported {
            return Err(Reason::new(ReasonCode::PlanChanged, "the plan found no region"));
        }
        if plan.request.document != submission.document {
            return Err(Reason::new(ReasonCode::PlanChanged, "the task document differs from the planned one"));
        }
        // The award carries the document, so it must not go to a region that is no longer allowed to see it.
        let may_have = |member| {
            self.directory.get(member).is_some_and(|Region { active, place, .. }| {
                *active && admits(&submission.need.residency, member, &place.country, &place.city)
            })
        };
        if !plan.ready.as_ref().is_some_and(|(chosen, _)| may_have(chosen.member)) {
            let detail = "the planned region is no longer an active member inside the task's residency";
            return Err(Reason::new(ReasonCode::PlanChanged, detail));
        }
        self.timers.disarm(Due::Plan(id));
        self.plans.remove(&id).ok_or_else(|| ReasonCode::OfferExpired.into())
    }

    /// Awards a plan's choice to the task made from it.
    pub(crate) fn begin_planned(&mut self, now: Now, id: TaskId, plan: Plan, out: &mut Outbox) {
        let Some((mut candidate, offer)) = plan.ready else { return };
        let Some(task) = self.tasks.get_mut(&id) else { return };
        task.custody.fence = offer.fence;
        // Needed to rank regions if this placement is lost.
        task.scores = plan.request.scores;
        candidate.price_hour_micro = offer.price_hour_micro;
        candidate.answer = Answer::Offered;
        task.promised =
            Some(in_place(&self.directory, &Ranked { targets: vec![offer.target.clone()], ..candidate.clone() }));
        let member = candidate.member;
        let award = Award {
            task: id,
            fence: offer.fence,
            offer: offer.offer,
            incarnation: offer.incarnation,
            target: offer.target.clone(),
            need: task.need.clone(),
            limits: Limits { price_hour_micro_max: Some(offer.price_hour_micro), start_in_ms_max: None },
            document: task.document.clone(),
            custodians: task.custody.custodians.clone(),
            profile: task.profile(),
            min_release: task.admission.min_release,
        };
        let mode = AskMode::Hold { ttl_ms: offer.hold_ms };
        let size = offer.quantity;
        let taken = Some((offer.target.clone(), size));
        let limit = Some(offer.price_hour_micro);
        let status = AskStatus::Awarded(Box::new(offer));
        let asked = Asked { at: now.mono, mode, status, taken, round: 1, limit };
        let mut round = Round::new(task.custody.fence, now.mono, vec![candidate], plan.refusals);
        round.planned = true;
        round.asked.insert(member, asked);
        task.phase = Phase::Placing(Box::new(round));
        task.counts_at(Some(member), &mut self.directory);
        let award = Message::Award(Box::new(award));
        self.placing += 1;
        self.charge(id, Some(size));
        out.send(member, award);
        let timeout_ms = self.config.ask_deadline_ms_max + self.config.award_grace_ms;
        self.timers.arm(Due::Task(id), now.mono.plus_ms(timeout_ms));
    }
}

fn ask(
    request: &PlanRequest,
    profile: &RunProfile,
    candidate: &Ranked,
    fence: Fence,
    mode: AskMode,
    queue: Option<QueueTerms>,
) -> Message {
    let ask = Ask {
        task: TaskId(request.plan.0),
        fence,
        need: request.need.clone(),
        targets: candidate.targets.clone(),
        limits: Limits::default(),
        mode,
        ttl_ms: 5_000,
        round: 1,
        document: Some(request.document.clone()),
        custodians: Vec::new(),
        details: AskDetails::default(),
    };
    ask_message(ask, profile, request.wishes.min_release, queue)
}
