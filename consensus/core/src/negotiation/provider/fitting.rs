//! The provider's admission checks: policy, residency and quota, then the choice of a target that fits.

use super::calendar::Claim;
use super::reclaim::Victims;
use super::{Provider, Refusal, refuse};
use crate::negotiation::amount::{elapsed_in_words, price_in_words};
use crate::negotiation::capacity::{Placement, Seat};
use crate::negotiation::cause::Cause;
use crate::negotiation::counter::{Counter, price_in_round};
use crate::negotiation::features::EntryPoints;
use crate::negotiation::message::{AskMode, ClassUpdate, Limits, TARGETS_MAX};
use crate::negotiation::need::Need;
use crate::negotiation::spot::SpotTerms;
use crate::negotiation::start_failure::over_runtime;
use crate::negotiation::target::Target;
use crate::negotiation::work_order::too_late;
use consensus_base::time::Timestamp;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::residency::admits;
use cpi::resource::Quantity;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

/// Suggested retry delay while a pool's backend is down, in ms.
const DOWN_RETRY_MS: u64 = 2_000;

/// A placement that fits, and its price.
#[derive(Debug, Clone)]
pub(super) struct Fit {
    pub target: Target,
    pub chance: Placement,
    /// Placements of ranks 1 and above.
    pub others: Vec<Seat>,
    /// Total over all ranks.
    pub quantity: Quantity,
    /// Per hour, in millionths.
    pub price: u64,
    pub start_in_ms: u64,
    /// Its terms, if it is spot capacity.
    pub spot: Option<SpotTerms>,
    /// The spot runs that must stop first.
    pub victims: Victims,
}

/// The request that a target is checked against.
#[derive(Debug, Clone, Copy)]
pub(super) struct FitRequest<'a> {
    pub from: MemberId,
    pub task: TaskId,
    pub need: &'a Need,
    pub limits: &'a Limits,
    /// Whether the provider would commit without making an offer first.
    pub commit: bool,
    pub round: u8,
    /// The time of the request, for tariffs.
    pub at: Timestamp,
    /// Empty unless some pool needs commands.
    pub entry_points: EntryPoints,
    /// Whether the task can continue from a checkpoint after a pool's time limit.
    pub can_continue: bool,
    /// Whether the task accepts a pool that cannot isolate it, in some region.
    pub accepts_unisolated: bool,
    pub claim: Claim,
}

impl Provider {
    /// Checks that the region serves a member.
    pub(super) fn check_origin(&self, from: MemberId) -> Result<(), Refusal> {
        let policy = &self.config.provider;
        let account = self.accounts.get(&from);
        let place = account.and_then(|a| a.place.as_ref());
        if from != self.me && !policy.serves(place.map(|p| &p.region)) {
            let name = place.map_or_else(|| from.to_string(), |p| p.region.to_string());
            return Err(refuse(ReasonCode::PolicyRefused, format!("the region does not accept tasks from {name}")));
        }
        if account.is_some_and(|a| a.suspended) && from != self.me {
            return Err(refuse(ReasonCode::MemberSuspended, format!("{from} is suspended and cannot place new tasks")));
        }
        if self.own_only && from != self.me {
            let detail = "the region has been out of contact with the registry for too long to verify membership";
            return Err(Refusal::new(Reason::new(ReasonCode::NoQuorum, detail), 60_000));
        }
        let admitted = policy.accept_countries.is_empty()
            || from == self.me
            || place.is_some_and(|p| policy.accept_countries.contains(&p.country));
        if !admitted {
            return Err(refuse(
                ReasonCode::PolicyRefused,
                "the region does not accept tasks from the origin's country",
            ));
        }
        Ok(())
    }

    /// Checks policy, residency and quota.
    pub(super) fn check(&self, from: MemberId, task: TaskId, need: &Need, mode: AskMode) -> Result<(), Refusal> {
        if let Some(eviction) = self.evicted.get(&task).filter(|_| from != self.me) {
            return Err(Refusal::new(eviction.clone(), 60_000).because(Cause::Eviction));
        }
        self.check_origin(from)?;
        let (policy, account) = (&self.config.provider, self.accounts.get(&from));
        if need.max_runtime_ms > policy.runtime_ms_max {
            return Err(Refusal::new(over_runtime(policy.runtime_ms_max), 0).because(Cause::RuntimeLimit));
        }
        if need.input_bytes > policy.input_bytes_max {
            let detail = format!("the region limits inputs to {} bytes", policy.input_bytes_max);
            return Err(refuse(ReasonCode::StagingFull, detail));
        }
        if !need.residency.is_empty() {
            let Some(here) = &self.place else {
                return Err(refuse(ReasonCode::ResidencyViolated, "the region's country is unknown"));
            };
            if !admits(&need.residency, self.me, &here.country, &here.city) {
                let detail = format!("region {} is in {}, city {}", self.me, here.country, here.city);
                return Err(refuse(ReasonCode::ResidencyViolated, detail));
            }
        }
        if self.draining {
            return Err(Refusal::new(ReasonCode::RegionDraining.into(), 60_000));
        }
        if self.absences.is_stopping() {
            return Err(Refusal::new(Reason::new(ReasonCode::RegionDraining, "its node is stopping"), 1_000));
        }
        if self.disk_full {
            return Err(Refusal::new(
                Reason::new(ReasonCode::DiskFull, "the region has no disk space for new work"),
                60_000,
            ));
        }
        if let Some((_, detail)) = self.stores_most.as_ref().filter(|(origin, _)| *origin == from) {
            return Err(Refusal::new(Reason::new(ReasonCode::DiskFull, detail.clone()), 60_000));
        }
        if self.leases.len() >= policy.leases_max {
            return Err(Refusal::new(
                Reason::new(ReasonCode::Busy, "the region has reached its limit of concurrent runs"),
                1_000,
            ));
        }
        if let Some(account) = account {
            if account.leases.len() >= policy.leases_per_origin_max as usize {
                let detail =
                    format!("{from} has reached its limit of {} concurrent runs in this region", account.leases.len());
                return Err(Refusal::new(Reason::new(ReasonCode::QuotaExceeded, detail), 1_000));
            }
            let holds_max = account.holds_max(policy.holds_per_origin_max);
            if matches!(mode, AskMode::Hold { .. }) && account.holds >= holds_max {
                let detail = format!("{from} has reached its limit of {} held offers in this region", account.holds);
                return Err(Refusal::new(Reason::new(ReasonCode::QuotaExceeded, detail), 500));
            }
        }
        Ok(())
    }

    /// Whether a task without chips would occupy a server that has some.
    fn leaves_chips_idle(&self, fit: &Fit) -> bool {
        let has_chips = |(pool, class)| self.capacity.per_server(pool, class).chip_milli > 0;
        fit.quantity.chip_milli == 0 && self.capacity.find(&fit.target).is_some_and(has_chips)
    }

    /// Whether a replica would join too many others of its service on one server.
    fn is_crowded(&self, claim: &Claim, fit: &Fit) -> bool {
        let slot = fit.chance.slot;
        self.crowded_servers(claim, (slot.pool, slot.class)).contains(&slot.server)
    }

    /// Picks the first target that fits or, among those with the same variant, price and start time, the one that
    /// fragments least. A partner's credit score can outweigh both. If none fits, returns the refusal that came closest.
    pub(super) fn pick(
        &self,
        wanted: FitRequest<'_>,
        targets: &[Target],
        rng: &mut ChaCha8Rng,
    ) -> Result<Fit, Refusal> {
        let mut closest: Option<Refusal> = None;
        let mut best: Option<Fit> = None;
        let mut too_expensive = Vec::new();
        let mut has_lasting_refusal = false;
        for target in targets.iter().take(TARGETS_MAX) {
            if best.as_ref().is_some_and(|best| best.target.variant != target.variant) {
                continue;
            }
            match self.fit(wanted, target, rng) {
                Ok(fit) => {
                    let same = |best: &Fit| best.price == fit.price && best.start_in_ms == fit.start_in_ms;
                    let waste =
                        |fit: &Fit| (self.is_crowded(&wanted.claim, fit), fit.chance.cost, self.leaves_chips_idle(fit));
                    let packs_better =
                        |best: &Fit| same(best) && waste(&fit) < waste(best) && !self.wins_on_credit(best, &fit);
                    let risk = |fit: &Fit| {
                        let kept = self.own_kept(wanted.task, (fit.chance.slot.pool, fit.chance.slot.class));
                        (self.repeats_setback(wanted.task, fit), kept.is_none())
                    };
                    let is_better = |best: &Fit| match (best.victims.is_empty(), fit.victims.is_empty()) {
                        _ if risk(&fit) != risk(best) => risk(&fit) < risk(best),
                        (true, false) => false,
                        // Idle capacity is used before any is reclaimed, unless it costs more.
                        (false, true) => fit.price <= best.price,
                        _ => packs_better(best) || self.wins_on_credit(&fit, best),
                    };
                    if best.as_ref().is_none_or(is_better) {
                        best = Some(fit);
                    }
                }
                Err(refusal) => {
                    match refusal.reason.code {
                        ReasonCode::BudgetExceeded => too_expensive.extend(wanted.commit.then_some(target)),
                        code => has_lasting_refusal |= !code.is_retryable(),
                    }
                    let further = |c: &Refusal| refusal.reason.code.precedence() > c.reason.code.precedence();
                    if closest.as_ref().is_none_or(further) {
                        closest = Some(refusal);
                    }
                }
            }
        }
        // A direct commit is limited to the cheapest pool's price. `Contended` makes the origin request an offer.
        if best.is_none() && has_lasting_refusal && !too_expensive.is_empty() {
            return Err(refuse(ReasonCode::Contended, "a pool refuses the task, and the others have another price"));
        }
        if best
            .as_ref()
            .filter(|_| self.credit.has_pools())
            .is_some_and(|best| too_expensive.iter().any(|other| self.has_better_credit(other, &best.target)))
        {
            return Err(refuse(ReasonCode::Contended, "a pool with a better credit score has another price"));
        }
        best.ok_or_else(|| closest.unwrap_or_else(|| refuse(ReasonCode::InvalidTask, "the ask names no target")))
    }

    pub(super) fn fit(&self, wanted: FitRequest<'_>, target: &Target, rng: &mut ChaCha8Rng) -> Result<Fit, Refusal> {
        let FitRequest { from, task, need, limits, commit, round, at, .. } = wanted;
        let way = need
            .variants
            .get(usize::from(target.variant))
            .ok_or_else(|| refuse(ReasonCode::InvalidTask, "no such variant"))?;
        if let Some(why) = self.down_reason(&target.pool) {
            return Err(Refusal::new(Reason::new(ReasonCode::AdapterDown, why), DOWN_RETRY_MS));
        }
        let (pool, class) = self.capacity.find(target).ok_or_else(|| {
            refuse(ReasonCode::ChipUnavailable, format!("there is no class {}/{}", target.pool, target.class))
        })?;
        let spec = self.capacity.pool(pool);
        if self.is_booked_elsewhere((pool, class), &wanted.claim) {
            return Err(refuse(ReasonCode::PolicyRefused, "the task's booking is in another server class"));
        }
        // A booking has been paid for, and was counted against the quota when it was sold.
        let is_booked = wanted.claim.span.booking.is_some();
        let own_only = self.config.provider.own_only_pools.get(&spec.name);
        if let Some(why) = own_only.or(self.restrictions.own_only_pools.get(&spec.name)).filter(|_| from != self.me) {
            let detail = format!("pool {} runs only its own region's tasks: {why}", spec.name);
            return Err(refuse(ReasonCode::PolicyRefused, detail));
        }
        if let Some(reason) = self.failed_orders.get(&task).and_then(|pools| pools.get(&spec.name)) {
            return Err(Refusal::new(reason.clone(), 60_000).because(Cause::OrderFailure));
        }
        let spot = wanted.claim.is_preemptible.then(|| {
            let none = || refuse(ReasonCode::PolicyRefused, format!("pool {} sells no spot capacity", spec.name));
            self.spot_terms(&spec.name, at).ok_or_else(none)
        });
        let spot = spot.transpose()?;
        let (commands, images) = self.runs_what[usize::from(pool)];
        if if way.image { !images } else { !commands } {
            return Err(refuse(
                ReasonCode::BackendUnsupported,
                format!("pool {} does not run this kind of task (command or image)", spec.name),
            ));
        }
        let volumes = self.volumes_in(pool);
        if way.lacks_volumes(volumes) {
            return Err(refuse(ReasonCode::BackendUnsupported, format!("pool {} does not provide volumes", spec.name)));
        }
        if way.lacks_gangs(self.gangs_in(pool)) {
            let detail = format!(
                "pool {} does not support multi-server tasks (workers need `network = \"host\"` for them)",
                spec.name
            );
            return Err(refuse(ReasonCode::BackendUnsupported, detail));
        }
        if need.lacks_stop(self.stops_in(pool)) {
            let detail = format!("runs of pool {} do not stop by themselves when their lease expires", spec.name);
            return Err(refuse(ReasonCode::BackendUnsupported, detail));
        }
        let chip = spec.classes[usize::from(class)].chip.as_ref();
        let each = way.at(chip, volumes).ok_or_else(|| {
            let has = chip.map_or("no chips", |c| c.model.as_str());
            refuse(ReasonCode::ChipUnavailable, format!("class {}/{} has {has}", spec.name, target.class))
        })?;
        if each.chip_milli == 0
            && self.capacity.per_server(pool, class).chip_milli > 0
            && self.requires_chips(&spec.name)
        {
            let detail = format!("{}/{} is kept for tasks with chips", spec.name, target.class);
            return Err(refuse(ReasonCode::PolicyRefused, detail));
        }
        if !is_booked {
            self.check_priced(from, spec, Some(&each), at)?;
        }
        if !self.capacity.per_server(pool, class).fits(&each) {
            return Err(refuse(
                ReasonCode::ShapeTooLarge,
                format!("no server of class {} is large enough", target.class),
            ));
        }
        let servers = spec.classes[usize::from(class)].servers;
        if way.ranks > 1 && servers < way.ranks {
            let detail = format!("{} has {servers} servers for {} ranks", target.class, way.ranks);
            return Err(refuse(ReasonCode::ShapeTooLarge, detail));
        }
        self.check_domains((pool, class), way.ranks)?;
        self.check_platform(wanted, target, way.ranks, &each)?;
        self.check_backoff(&wanted.claim)?;
        let quantity = way.in_all(&each);
        let ready_in_ms = self.ready_in_ms(&spec.name);
        let start_in_ms = ready_in_ms.unwrap_or_else(|| self.starts.get(&pool).map_or(0, |starts| starts.mean_ms()));
        if let Some((ready, left)) = ready_in_ms.zip(limits.start_in_ms_max).filter(|(ready, left)| ready > left) {
            return Err(Refusal::new(too_late(&spec.name, ready, left), 0));
        }
        if commit && ready_in_ms.is_some() {
            // Origins of every release then request an offer, which states the lead time.
            return Err(refuse(ReasonCode::Contended, format!("pool {} needs a work order", spec.name)));
        }
        let span = (at, start_in_ms.saturating_add(need.max_runtime_ms));
        let charged = way.charged(&quantity, volumes);
        let scheduled = self.scheduled_price(spec, &spec.classes[usize::from(class)], from, &charged, span);
        let list = if is_booked { 0 } else { scheduled.unwrap_or_else(|| spec.price.hour_micro(&quantity)) };
        let list = spot.map_or(list, |terms| terms.discounted(list));
        let floor = price_in_round(list, round, self.config.provider.discount_permille_max);
        let price = limits.price_hour_micro_max.map_or(list, |max| list.min(max).max(floor));
        if limits.price_hour_micro_max.is_some_and(|max| price > max) {
            let detail = format!("the price is {}", price_in_words(price, &spec.price.currency));
            // A direct commit is limited to the listed rate, and bargaining adds only a little to that. After
            // `Contended`, origins of every release request an offer, which only the task's budget limits.
            let code = if commit && scheduled.is_some() { ReasonCode::Contended } else { ReasonCode::BudgetExceeded };
            return Err(refuse(code, detail));
        }
        let is_closed = self.restrictions.closed_pools.contains(&spec.name)
            || self.restrictions.closes_class(&spec.name, &target.class);
        if spec.cordoned || is_closed {
            return Err(Refusal::new(Reason::new(ReasonCode::PoolCordoned, spec.name.clone()), 60_000));
        }
        if let Some(why) = self.excluded_pools.get(&spec.name) {
            return Err(Refusal::new(Reason::new(ReasonCode::PoolCordoned, why.clone()), 60_000));
        }
        let mut victims =
            self.claim_quota(&wanted.claim, &if is_booked { Quantity::default() } else { quantity }, need.input_bytes)?;
        self.check_funds(from, &spec.price.currency, price.min(1))?;
        if limits.start_in_ms_max.is_some_and(|max| start_in_ms > max) {
            let detail = format!("runs in pool {} take about {} to start", spec.name, elapsed_in_words(start_in_ms));
            return Err(refuse(ReasonCode::DeadlineTooSoon, detail));
        }
        let retry_ms = 250 + rng.random_range(0..500);
        let held = self.holds_of_class.get(&(pool, class)).copied().unwrap_or(0);
        let room = self.find_room((pool, class), &each, way.ranks, &wanted.claim);
        let room = room.or_else(|| self.reclaim((pool, class), (&each, way.ranks), &wanted.claim, &mut victims));
        let Some((chance, others)) = room else {
            return Err(self.lack_of_room((pool, class), &each, way.ranks, &wanted.claim, retry_ms));
        };
        if commit && held > 0 && self.is_last(pool, class, &quantity) {
            let others = self.holds.values().any(|h| (h.slot.pool, h.slot.class) == (pool, class) && h.origin != from);
            if others {
                return Err(Refusal::new(
                    Reason::new(ReasonCode::Contended, format!("other origins hold offers on class {}", target.class)),
                    retry_ms,
                ));
            }
        }
        victims.earlier = self.yielding_on(chance.slot, &others);
        let start_in_ms = start_in_ms.saturating_add(self.reclaim_delay_ms(at, &victims));
        if commit && !victims.is_empty() {
            // The origin then compares offers, and this one states the delay.
            return Err(refuse(ReasonCode::Contended, format!("spot runs in pool {} must stop first", spec.name)));
        }
        Ok(Fit { target: target.clone(), chance, others, quantity, price, start_in_ms, spot, victims })
    }

    /// Whether no second such task would fit after this one.
    fn is_last(&self, pool: u16, class: u16, quantity: &Quantity) -> bool {
        let twice = quantity.saturating_add(quantity);
        !self.capacity.free(pool, class).fits(&twice)
    }

    /// The counter-offer for a refusal with `code`, if there is one.
    pub(super) fn counter(
        &mut self,
        wanted: FitRequest<'_>,
        targets: &[Target],
        code: ReasonCode,
        rng: &mut ChaCha8Rng,
    ) -> Option<Counter> {
        match code {
            ReasonCode::BudgetExceeded => {
                let unbounded = Limits { price_hour_micro_max: None, ..*wanted.limits };
                let fit = self.pick(FitRequest { limits: &unbounded, ..wanted }, targets, rng).ok()?;
                // Quote the price of the next round.
                let floor = price_in_round(
                    fit.price,
                    wanted.round.saturating_add(1),
                    self.config.provider.discount_permille_max,
                );
                Some(Counter::Dearer { price_hour_micro: floor })
            }
            ReasonCode::NoCapacityNow | ReasonCode::Fragmented | ReasonCode::ChipsHeld => {
                if let Some(target) = self.another_way(wanted, targets, rng) {
                    return Some(Counter::Less { target });
                }
                self.forecast(wanted, targets)
            }
            _ => None,
        }
    }

    /// Finds a variant and class that fit now and were not among `targets`.
    fn another_way(&self, wanted: FitRequest<'_>, targets: &[Target], rng: &mut ChaCha8Rng) -> Option<Target> {
        for variant in 0..wanted.need.variants.len() {
            // Only the origin may decide to wait for a work order.
            for spec in self.capacity.specs().filter(|spec| self.ready_in_ms(&spec.name).is_none()) {
                for class in &spec.classes {
                    let pool = spec.name.as_str().into();
                    let target = Target { variant: variant as u16, pool, class: class.name.as_str().into() };
                    if !targets.contains(&target) && self.fit(wanted, &target, rng).is_ok() {
                        return Some(target);
                    }
                }
            }
        }
        None
    }

    /// The current free capacity of the first four targets.
    pub(super) fn figures(&self, targets: &[Target]) -> Vec<ClassUpdate> {
        let mut places: Vec<(u16, u16)> = targets.iter().take(4).filter_map(|t| self.capacity.find(t)).collect();
        places.dedup();
        let figures = |place: (u16, u16)| {
            let all = self.capacity.update(place.0, place.1);
            match self.unbooked(place) {
                Some(room) => ClassUpdate { free: room.free, largest_fit: room.largest_fit, ..all },
                None => all,
            }
        };
        places.into_iter().map(figures).collect()
    }
}
