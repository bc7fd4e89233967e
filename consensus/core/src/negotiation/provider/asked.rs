//! Answers asks and awards with offers, commits or declines. Repeated requests get the same answer.

use super::answers::CachedAnswer;
use super::calendar::Claim;
use super::calendar::PortOwner;
use super::fitting::{Fit, FitRequest};
use super::hold::Hold;
use super::lease::Lease;
use super::leased::{LeasedTask, Terms};
use super::{Due, Provider, Refusal, random_id, refuse};
use crate::admission::{Guest, RunProfile};
use crate::admission::{Release, TaskNeeds};
use crate::negotiation::action::RunOrder;
use crate::negotiation::amount::share_of;
use crate::negotiation::charging::ChargingTerms;
use crate::negotiation::counter::{Counter, ROUNDS_MAX};
use crate::negotiation::document::{input_bytes, read_document};
use crate::negotiation::features::AskDetails;
use crate::negotiation::features::{EntryPoints, JobNeeds, unsupported};
use crate::negotiation::message::{Ask, AskMode, Attempt, Award, ClassUpdate, Decline, Message, Offer};
use crate::negotiation::need::Need;
use crate::negotiation::origin::queueing::is_full;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::record::LeasePhase;
use crate::negotiation::target::Target;
use consensus_base::time::Now;
use cpi::ids::{Epoch, Fence, MemberId, OfferId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::JobFeatures;
use rand_chacha::ChaCha8Rng;

/// The longest hold of an offer, in ms.
const HOLD_MS_MAX: u64 = 5_000;
/// The longest hold of a plan's first choice, in ms.
const PLAN_HOLD_MS_MAX: u64 = 60_000;
/// A lower bound on all fences.
const LOWEST: Fence = Fence { epoch: Epoch { counter: 0, member: MemberId(0) }, attempt: 0 };

/// The details of an ask. Those that stand in for a document are read from its profile, if it has a document.
fn details_of(ask: &mut Ask) -> AskDetails {
    let details = std::mem::take(&mut ask.details);
    let Some(document) = ask.document.as_deref().filter(|_| ask.mode == AskMode::CommitIf) else { return details };

    let profile = details.profile.unwrap_or_else(|| RunProfile::inferred(document));
    AskDetails {
        // Few providers need the entry points, so those read them from the document.
        needs: JobNeeds { features: profile.needs.features.0, entry_points: 0 },
        host: profile.needs.host,
        chips: profile.needs.confined_chips.clone().unwrap_or_default(),
        group: profile.kind.replica_group(),
        accepts_unisolated: profile.needs.accepts_unisolated,
        profile: Some(profile),
        ..details
    }
}

/// Refuses a task with fields that this release would ignore.
fn check_release(min_release: Release) -> Result<(), Refusal> {
    if min_release > Release::CURRENT {
        return Err(refuse(ReasonCode::BackendUnsupported, "this region runs a release that is too old for the task"));
    }
    Ok(())
}

/// Refuses a document that exceeds its need. Admission checks the need, but the run follows the document.
/// Returns the profile to keep with the lease.
fn checked_profile(need: &Need, document: &[u8], sent: RunProfile) -> Result<RunProfile, Refusal> {
    match read_document(document) {
        Ok(task) if need.covers(&task) && input_bytes(&task) <= need.input_bytes => {
            let features = if sent.is_outline { sent.needs.features } else { task.features() };
            Ok(RunProfile { needs: TaskNeeds { features, ..TaskNeeds::of(&task) }, ..sent })
        }
        Ok(_) => Err(refuse(ReasonCode::InvalidTask, "the task document exceeds the requirements sent with it")),
        Err(error) => Err(refuse(ReasonCode::InvalidTask, format!("cannot parse the task document: {error}"))),
    }
}

impl Provider {
    /// Handles an ask.
    pub fn ask(&mut self, now: Now, from: MemberId, mut ask: Ask, rng: &mut ChaCha8Rng, out: &mut Outbox) {
        if ask.fence.epoch.member != from {
            // Only a fence's owner may use it. Every asked region learns the fence and could otherwise disrupt its
            // competitors' offers.
            return;
        }
        let facts = details_of(&mut ask);
        let attempt = Attempt { task: ask.task, fence: ask.fence };
        if let Some(terms) = &facts.queue {
            self.note_load(from, terms);
        }
        self.unlist_other_kind(from, ask.task, JobFeatures(facts.needs.features).contains(JobFeatures::SPOT));
        if ask.mode != AskMode::Quote {
            self.suspend_call(from, ask.task);
        }
        self.answer(now, from, ask, facts, rng, out);
        self.resume_call(attempt);
    }

    /// Checks that a pool supports `features`, and that the driver of its `class` does.
    fn supports(&self, pool: &str, class: Option<&str>, features: JobFeatures) -> Result<(), Refusal> {
        let too_new = self.details.get(pool).zip(class).map(|(details, class)| details.software.excluded_cuda(class));
        let offered = self.job_features(pool).with(JobFeatures::CUDA_VERSIONS).without(too_new.unwrap_or_default());

        match features.without(offered).without(JobFeatures::SPOT) {
            JobFeatures::NONE => Ok(()),
            missing => Err(refuse(ReasonCode::BackendUnsupported, unsupported(format_args!("pool {pool}"), missing))),
        }
    }

    /// Checks a task's document against its need, the pool and the buyer's funds, from which it takes the run's start.
    fn accept_document(
        &mut self,
        buyer: MemberId,
        (need, document): (&Need, &[u8]),
        sent: RunProfile,
        (target, price): (&Target, u64),
    ) -> Result<RunProfile, Refusal> {
        self.check_guest(sent.guest.unwrap_or(Guest::unnamed(buyer)))?;

        let profile = checked_profile(need, document, sent)?;
        self.supports(&target.pool, Some(&target.class), profile.needs.features)?;
        self.take_funds(buyer, (target, price), profile.needs.run_time(need))?;

        Ok(profile)
    }

    /// Drops the targets whose pools lack a feature of the task. Fails if none is left.
    fn keep_supported(&self, ask: &mut Ask, features: JobFeatures) -> Result<(), Refusal> {
        let mut first = Ok(());
        if features != JobFeatures::NONE {
            first =
                ask.targets.first().map_or(Ok(()), |target| self.supports(&target.pool, Some(&target.class), features));
            ask.targets.retain(|target| self.supports(&target.pool, Some(&target.class), features).is_ok());
        }
        match first {
            Err(why) if ask.targets.is_empty() => {
                // The origin names only pools with free capacity, so another pool may take the task later.
                let is_elsewhere = self.capacity.specs().any(|pool| self.supports(&pool.name, None, features).is_ok());
                let detail = format!("{}, and the pools that do cannot take the task now", why.reason.detail);
                Err(if is_elsewhere { Refusal::new(Reason::new(ReasonCode::Busy, detail), 1_000) } else { why })
            }
            _ => Ok(()),
        }
    }

    fn answer(
        &mut self,
        now: Now,
        from: MemberId,
        mut ask: Ask,
        details: AskDetails,
        rng: &mut ChaCha8Rng,
        out: &mut Outbox,
    ) {
        let attempt = Attempt { task: ask.task, fence: ask.fence };
        if self.repeat(now, from, attempt, (ask.mode, ask.round), out) {
            return;
        }
        if let Some(code) = self.supersede(now, from, attempt, out) {
            self.decline(now, from, attempt, (ask.mode, ask.round), refuse(code, ""), (Vec::new(), None), out);
            return;
        }
        let guest = Guest::of_ask(from, &details);
        let AskDetails { min_release, queue: terms, profile, needs, host, chips, group, accepts_unisolated, .. } =
            details;
        if let Err(refusal) = check_release(min_release).and_then(|()| self.check_guest(guest)) {
            self.end_keeping(ask.task);
            self.decline(now, from, attempt, (ask.mode, ask.round), refusal, (Vec::new(), None), out);
            return;
        }
        let supported = self.keep_supported(&mut ask, JobFeatures(needs.features));
        if let Err(refusal) = supported.and_then(|()| self.check_confined(host, &chips, &ask.need)) {
            self.decline(now, from, attempt, (ask.mode, ask.round), refusal, (Vec::new(), None), out);
            return;
        }
        let (commit, is_spot) =
            (ask.mode == AskMode::CommitIf, JobFeatures(needs.features).contains(JobFeatures::SPOT));
        let wanted = FitRequest {
            from,
            task: ask.task,
            need: &ask.need,
            limits: &ask.limits,
            commit,
            round: ask.round,
            at: now.wall,
            entry_points: if self.needs_commands() { EntryPoints::asked(&ask, needs) } else { EntryPoints::NONE },
            can_continue: JobFeatures(needs.features).contains(JobFeatures::CHECKPOINTS),
            accepts_unisolated,
            claim: self
                .claim(now, from, ask.task, &ask.need, terms.as_ref())
                .on_host(host)
                .in_group(group)
                .owned_by(PortOwner::of(self.me, from, guest))
                .with_spot(is_spot),
        };
        let checked = self.check(from, ask.task, &ask.need, ask.mode);
        let is_admitted = checked.is_ok();
        let mut picked = checked.and_then(|()| self.pick(wanted, &ask.targets, rng));
        let is_declined_as_full = picked.as_ref().is_err_and(|refusal| is_full(refusal.reason.code));
        if is_admitted && let Some(terms) = terms.filter(|terms| terms.listed_ms > 0 && ask.mode == AskMode::Quote) {
            self.list(wanted, guest, &ask.targets, &terms, rng);
            self.review_changes(now, out);
            if is_declined_as_full {
                // The review may have reserved servers for it.
                picked = self.pick(wanted, &ask.targets, rng);
            }
        }
        let fit = match picked {
            Ok(fit) => fit,
            Err(refusal) => {
                let refusal = self.unless_elsewhere(wanted, refusal, rng);
                let status = self.figures(&ask.targets);
                let counter = self.counter(wanted, &ask.targets, refusal.reason.code, rng);
                self.decline(now, from, attempt, (ask.mode, ask.round), refusal, (status, counter), out);
                return;
            }
        };
        let charging = self.charging_terms(now.wall, from, &ask.need, &fit);
        match ask.mode {
            AskMode::Quote => {
                let offer = self.offer(from, &ask, (fit, charging), 0, rng);
                self.stats.offers += 1;
                out.send(from, Message::Offer(Box::new(offer)));
            }
            AskMode::Hold { ttl_ms } => {
                let slot = fit.chance.slot;
                let others = fit.others.clone();
                self.make_room(attempt, &fit.victims);
                assert!(self.capacity.take_all(slot, &others, &fit.quantity), "it was found to fit");
                let span = wanted.claim.span;
                self.note_taken(&wanted.claim, slot, &others, &share_of(&fit.quantity, 1 + others.len() as u32));
                let longest = if ttl_ms > HOLD_MS_MAX { PLAN_HOLD_MS_MAX } else { HOLD_MS_MAX };
                let hold_ms = ttl_ms.min(longest);
                self.partners.charge(attempt, Some(fit.quantity), ask.need.input_bytes);
                let offer = self.offer(from, &ask, (fit, charging), hold_ms, rng);
                let until = now.mono.plus_ms(hold_ms);
                let offer = Box::new(offer);
                out.send(from, Message::Offer(offer.clone()));
                self.holds.insert(attempt, Hold { origin: from, slot, others, offer, until, span });
                *self.holds_of_class.entry((slot.pool, slot.class)).or_default() += 1;
                self.accounts.entry(from).or_default().holds += 1;
                self.timers.arm(Due::Hold(attempt), until);
                self.stats.offers += 1;
                self.changes += 1;
            }
            // The origin has seen only the listed hourly price. After `Contended` it requests an offer.
            AskMode::CommitIf if charging.as_ref().is_some_and(|terms| terms.egress_gib_micro() > 0) => {
                let refusal = refuse(ReasonCode::Contended, format!("pool {} has a price for egress", fit.target.pool));
                self.decline(now, from, attempt, (ask.mode, ask.round), refusal, (Vec::new(), None), out);
            }
            AskMode::CommitIf => {
                let Some(document) = ask.document else {
                    let refusal = refuse(ReasonCode::InvalidTask, "a request to commit must include the task document");
                    self.decline(now, from, attempt, (ask.mode, ask.round), refusal, (Vec::new(), None), out);
                    return;
                };
                let accepted = self.accept_document(
                    from,
                    (&ask.need, &document),
                    profile.unwrap_or_default(),
                    (&fit.target, fit.price),
                );
                match accepted {
                    Ok(profile) => {
                        let task = LeasedTask { document, custodians: ask.custodians, profile };
                        self.commit_fit(&wanted.claim, attempt, &ask.need, (fit, charging), task, rng, out);
                    }
                    Err(refusal) => {
                        self.decline(now, from, attempt, (ask.mode, ask.round), refusal, (Vec::new(), None), out);
                    }
                }
            }
        }
    }

    /// Allocates the capacity of `fit` and commits a lease.
    #[allow(clippy::too_many_arguments, reason = "the facts of one lease")]
    fn commit_fit(
        &mut self,
        claim: &Claim,
        attempt: Attempt,
        need: &Need,
        (fit, charging): (Fit, Option<ChargingTerms>),
        task: LeasedTask,
        rng: &mut ChaCha8Rng,
        out: &mut Outbox,
    ) {
        let slot = fit.chance.slot;
        self.make_room(attempt, &fit.victims);
        assert!(self.capacity.take_all(slot, &fit.others, &fit.quantity), "it was found to fit");
        self.note_taken(claim, slot, &fit.others, &share_of(&fit.quantity, 1 + fit.others.len() as u32));
        let Fit { target, others, quantity, price, spot, .. } = fit;
        let terms = Terms { target, others, quantity, price, charging, spot, span: claim.span };
        self.commit(claim.now, claim.origin, attempt, need, slot, terms, task, rng, out);
    }

    /// Handles an award: converts the hold into a lease, or checks the request again if the hold is gone.
    pub fn award(&mut self, now: Now, from: MemberId, mut award: Award, rng: &mut ChaCha8Rng, out: &mut Outbox) {
        if award.fence.epoch.member != from {
            return;
        }
        let attempt = Attempt { task: award.task, fence: award.fence };
        if let Some(lease) = self.leases.get(&attempt) {
            if lease.record.origin == from {
                self.say_accepted(attempt, out);
            }
            return;
        }
        let mode = AskMode::CommitIf;
        if self.answers.is_released(&attempt) {
            let refusal = refuse(ReasonCode::HoldLost, "the attempt was already released");
            self.decline(now, from, attempt, (mode, ROUNDS_MAX), refusal, (Vec::new(), None), out);
            return;
        }
        let price = self.holds.get(&attempt).map(|hold| hold.offer.price_hour_micro);
        let price = price.max(award.limits.price_hour_micro_max).unwrap_or(0);
        let sent = std::mem::take(&mut award.profile);
        let accepted = check_release(award.min_release)
            .and_then(|()| self.accept_document(from, (&award.need, &award.document), sent, (&award.target, price)));
        let profile = match accepted {
            Ok(profile) => profile,
            Err(refusal) => {
                self.drop_hold(&attempt, false);
                self.decline(now, from, attempt, (mode, ROUNDS_MAX), refusal, (Vec::new(), None), out);
                return;
            }
        };
        let is_spot = profile.needs.features.contains(JobFeatures::SPOT);
        let can_continue = profile.needs.features.contains(JobFeatures::CHECKPOINTS);

        // A hold is valid only for the need that was evaluated. A different need is checked as if there were no hold.
        let held =
            self.holds.get(&attempt).filter(|hold| hold.offer.spot.is_some() == is_spot).is_some_and(|h| {
                h.origin == from && h.offer.offer == award.offer && h.offer.need == award.need.digest()
            });
        if held && award.incarnation == self.incarnation && !self.disk_full {
            let hold = self.remove_hold(&attempt, true).expect("it was just found");
            let offer = hold.offer;
            let (target, others, charging) = (offer.target, hold.others, offer.charging);
            let terms = Terms {
                target,
                others,
                quantity: offer.quantity,
                price: offer.price_hour_micro,
                charging,
                spot: offer.spot,
                span: hold.span,
            };
            let task = LeasedTask { document: award.document, custodians: award.custodians, profile };
            self.commit(now, from, attempt, &award.need, hold.slot, terms, task, rng, out);
            return;
        }
        if let Some(code) = self.supersede(now, from, attempt, out) {
            self.decline(now, from, attempt, (mode, ROUNDS_MAX), refuse(code, ""), (Vec::new(), None), out);
            return;
        }
        self.drop_hold(&attempt, false);
        let targets = [award.target];
        let wanted = FitRequest {
            from,
            task: award.task,
            need: &award.need,
            limits: &award.limits,
            commit: false,
            round: ROUNDS_MAX,
            at: now.wall,
            entry_points: EntryPoints::of(&award.need, &award.document),
            can_continue,
            accepts_unisolated: profile.needs.accepts_unisolated,
            claim: self
                .claim(now, from, award.task, &award.need, None)
                .on_host(profile.needs.host)
                .in_group(profile.kind.replica_group())
                .owned_by(PortOwner::of(self.me, from, profile.guest.unwrap_or(Guest::unnamed(from))))
                .with_spot(is_spot),
        };
        let picked = self.check(from, award.task, &award.need, mode).and_then(|()| self.pick(wanted, &targets, rng));
        match picked {
            Ok(fit) => {
                let task = LeasedTask { document: award.document, custodians: award.custodians, profile };
                let charging = self.charging_terms(now.wall, from, &award.need, &fit);
                self.commit_fit(&wanted.claim, attempt, &award.need, (fit, charging), task, rng, out);
            }
            Err(Refusal { reason: why, retry_ms, .. }) => {
                let status = self.figures(&targets);
                let reason = Reason::new(ReasonCode::HoldLost, format!("{}: {}", why.code, why.detail));
                self.decline(
                    now,
                    from,
                    attempt,
                    (mode, ROUNDS_MAX),
                    Refusal::new(reason, retry_ms),
                    (status, None),
                    out,
                );
            }
        }
    }

    /// Releases an attempt's hold or lease at its origin's request.
    pub fn release(&mut self, now: Now, from: MemberId, attempt: Attempt, out: &mut Outbox) {
        if self.holds.get(&attempt).is_some_and(|h| h.origin == from) {
            self.drop_hold(&attempt, false);
        }
        match self.leases.get_mut(&attempt) {
            Some(lease) if lease.record.origin != from => return,
            Some(lease) if lease.record.phase == LeasePhase::Started => {
                lease.superseded = true;
                out.run(RunOrder::Cancel(attempt));
            }
            Some(_) => self.settle(now, attempt, out),
            // Only the fence's owner may leave a tombstone, since it blocks later asks and awards.
            None if attempt.fence.epoch.member != from => return,
            None => {}
        }
        self.answers.remember(now.mono, attempt, CachedAnswer::Released);
    }

    // ---- helpers

    /// Replays the answer to a repeated ask. Returns whether the ask was a repeat.
    fn repeat(
        &mut self,
        now: Now,
        from: MemberId,
        attempt: Attempt,
        (mode, round): (AskMode, u8),
        out: &mut Outbox,
    ) -> bool {
        if let Some(lease) = self.leases.get(&attempt) {
            if lease.record.origin == from {
                self.say_accepted(attempt, out);
            }
            return true;
        }
        if let Some(hold) = self.holds.get(&attempt) {
            if hold.origin == from {
                let left = hold.until.since_ms(now.mono);
                let offer = Offer { hold_ms: left, ..(*hold.offer).clone() };
                out.send(from, Message::Offer(Box::new(offer)));
            }
            return true;
        }
        match self.answers.get(&attempt) {
            Some(CachedAnswer::Released) => {
                let refusal = refuse(ReasonCode::Fenced, "the attempt was already released");
                self.decline(now, from, attempt, (mode, ROUNDS_MAX), refusal, (Vec::new(), None), out);
                true
            }
            Some(CachedAnswer::Declined(before, at, decline))
                if *before == mode && *at >= round && decline.origin == from =>
            {
                out.send(from, Message::Decline(decline.clone()));
                true
            }
            _ => false,
        }
    }

    pub(super) fn leases_of(&self, task: TaskId) -> impl Iterator<Item = &Lease> {
        let from_first = self.leases.range(Attempt { task, fence: LOWEST }..);
        from_first.take_while(move |(attempt, _)| attempt.task == task).map(|(_, lease)| lease)
    }

    /// Fences the attempt against the task's other leases here: releases older ones from the same origin, and returns
    /// `Fenced` if a newer one exists.
    pub(super) fn supersede(
        &mut self,
        now: Now,
        from: MemberId,
        attempt: Attempt,
        out: &mut Outbox,
    ) -> Option<ReasonCode> {
        let others: Vec<Attempt> = self
            .leases_of(attempt.task)
            .filter(|lease| !lease.superseded && lease.record.phase != LeasePhase::Ended)
            .map(|lease| lease.record.attempt)
            .collect();
        for other in others {
            if other.fence > attempt.fence {
                return Some(ReasonCode::Fenced);
            }
            self.release(now, from, other, out);
        }
        None
    }

    pub(super) fn offer(
        &mut self,
        origin: MemberId,
        ask: &Ask,
        (fit, charging): (Fit, Option<ChargingTerms>),
        hold_ms: u64,
        rng: &mut ChaCha8Rng,
    ) -> Offer {
        let spec = self.capacity.pool(fit.chance.slot.pool);
        Offer {
            task: ask.task,
            fence: ask.fence,
            offer: OfferId(random_id(rng)),
            origin,
            need: ask.need.digest(),
            target: fit.target,
            quantity: fit.quantity,
            price_hour_micro: fit.price,
            currency: spec.price.currency.as_str().into(),
            start_in_ms: fit.start_in_ms,
            firmness: spec.firmness,
            hold_ms,
            fragmentation_milli: fit.chance.fragmentation,
            carbon_g_per_kwh: spec.carbon_g_per_kwh,
            incarnation: self.incarnation,
            charging,
            spot: fit.spot,
        }
    }

    #[allow(clippy::too_many_arguments, reason = "the facts of one decline")]
    pub(super) fn decline(
        &mut self,
        now: Now,
        origin: MemberId,
        attempt: Attempt,
        (mode, round): (AskMode, u8),
        Refusal { reason, cause, retry_ms: retry_after_ms }: Refusal,
        (status, counter): (Vec<ClassUpdate>, Option<Counter>),
        out: &mut Outbox,
    ) {
        *self.stats.declines.entry(reason.code).or_default() += 1;
        let Attempt { task, fence } = attempt;
        let decline = Box::new(Decline { task, fence, origin, reason, retry_after_ms, status, counter, cause });
        self.answers.remember(now.mono, attempt, CachedAnswer::Declined(mode, round, decline.clone()));
        out.send(origin, Message::Decline(decline));
    }

    pub(super) fn remove_hold(&mut self, attempt: &Attempt, used: bool) -> Option<Hold> {
        let hold = self.holds.remove(attempt)?;
        self.timers.disarm(Due::Hold(*attempt));
        self.partners.charge(*attempt, None, 0);
        let place = (hold.slot.pool, hold.slot.class);
        if let Some(count) = self.holds_of_class.get_mut(&place) {
            *count -= 1;
            if *count == 0 {
                self.holds_of_class.remove(&place);
            }
        }
        let account = self.accounts.entry(hold.origin).or_default();
        account.holds = account.holds.saturating_sub(1);
        account.count_hold(used);
        Some(hold)
    }

    /// Drops a hold and gives its capacity back.
    pub(super) fn drop_hold(&mut self, attempt: &Attempt, used: bool) {
        if let Some(hold) = self.remove_hold(attempt, used) {
            self.capacity.give_back_all(hold.slot, &hold.others, &hold.offer.quantity);
            self.given_back(hold.slot);
            self.changes += 1;
        }
    }
}
