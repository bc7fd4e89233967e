//! The prices of this region's pools. A price signal overrides a tariff, which overrides the pool's declared price.
//!
//! The digest lists the public rate that applies now. An offer can differ: it includes the origin's discount, and covers
//! the highest rate in the task's `max_runtime`.
//!
//! A pool that has or had tariffs never falls back to no price at all. It is then *unpriced*, and declines guests.

use super::{Due, Provider, Signal};
use crate::catalogue::PoolTerms;
use crate::catalogue::coming::{ClassRate, ComingRates};
use crate::negotiation::class_price::{ClassPrice, dominant_part, is_priced};
use crate::negotiation::spot::SpotTerms;
use consensus_base::time::{Now, Timestamp};
use cpi::ids::MemberId;
use cpi::resource::{GIB, PoolSpec, PriceList, Quantity, ServerClass};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The longest time for which a listed rate is not checked, in case the wall clock steps.
const RELIST_MS_MAX: u64 = 60_000;
const OPEN_ENDED_MS: u64 = 31 * 86_400_000;
/// How many changes of rate are read from a schedule that cannot list its different rates.
const RATE_CHANGES_MAX: usize = 256;

/// Prices that vary with time and buyer. Billing's tariffs implement it; this crate cannot depend on them.
pub trait PriceSchedule: std::fmt::Debug + Send + Sync {
    /// The currency of all its prices.
    fn currency(&self) -> &str;
    /// The public rate at `at`, or `None` if the declared price applies, and a later time until which that holds.
    fn rate_at(&self, at: Timestamp) -> (Option<&PriceList>, Timestamp);
    /// The hourly price to offer, in millionths.
    fn quote(&self, request: &QuoteRequest<'_>) -> u64;
    /// The price for the region `partner` of one GiB of results that leave this region, in millionths, in an offer made at `at`.
    fn egress_gib_micro(&self, _partner: &str, _at: Timestamp) -> u64 {
        0
    }
    /// Whether that price also applies to the copies of checkpoints.
    fn egress_includes_checkpoints(&self, _at: Timestamp) -> bool {
        false
    }
    /// The public prices of a server class at `at`, or `None` if the declared price applies. Unless `has_fallback`,
    /// a time without a rate of its own may take that of another day.
    fn class_rate_at(&self, _class: &str, at: Timestamp, _has_fallback: bool) -> Option<ClassPrice> {
        self.rate_at(at).0.map(ClassPrice::from)
    }
    /// Like [`Self::quote`], on the class with this name, whose servers have the size `server`.
    fn quote_class(&self, request: &QuoteRequest<'_>, _class: &str, _server: &Quantity) -> u64 {
        self.quote(request)
    }
    /// The terms on which it sells spot capacity at `at`. They override the pool's own.
    fn spot_terms(&self, _at: Timestamp) -> Option<SpotTerms> {
        None
    }
    /// The first time from `at` for which it has no rate.
    fn next_gap(&self, at: Timestamp) -> Option<Timestamp> {
        self.rate_at(at).0.is_none().then_some(at)
    }
    /// Times in `span`, in ascending order. They include its start, and the first time of each rate within it.
    fn rate_starts(&self, span: Range<Timestamp>) -> Vec<Timestamp> {
        let starts = std::iter::successors(Some(span.start), |at| Some(self.rate_at(*at).1));
        starts.take_while(|at| *at < span.end).take(RATE_CHANGES_MAX).collect()
    }
}

/// A run to be priced.
#[derive(Debug, Clone, Copy)]
pub struct QuoteRequest<'a> {
    /// The pool's declared price.
    pub declared: &'a PriceList,
    /// The pool's price signal.
    pub signal: Signal,
    /// The buyer's region.
    pub partner: &'a str,
    /// The capacity over all ranks.
    pub quantity: &'a Quantity,
    /// The time of the offer.
    pub from: Timestamp,
    /// How long after that the run may last.
    pub duration_ms: u64,
}

/// A pool's schedule, and what was last listed from it.
pub(super) struct Scheduled {
    schedule: Arc<dyn PriceSchedule>,
    listed_at: Timestamp,
    terms: PoolTerms,
}

impl Provider {
    /// Replaces a pool's schedule and discards its price signal. Existing leases and offers keep their price.
    pub fn set_schedule(&mut self, now: Now, pool: String, schedule: Option<Arc<dyn PriceSchedule>>) {
        if let Some(signal) = self.signals.get_mut(&pool) {
            *signal = signal.without_prices();
        }
        self.outlooks.stale.insert(pool.clone());
        match schedule {
            Some(schedule) => {
                let (_, until) = schedule.rate_at(now.wall);
                let wait_ms = until.0.saturating_sub(now.wall.0).clamp(1, RELIST_MS_MAX);
                self.timers.arm_by(Due::Relist, now.mono.plus_ms(wait_ms));
                self.schedules.insert(pool, Scheduled { schedule, listed_at: now.wall, terms: PoolTerms::default() })
            }
            None => self.schedules.remove(&pool),
        };
        self.changes += 1;
        self.update_prices();
    }

    /// The price that each pool is configured or discovered with.
    pub fn declared_prices(&self) -> &BTreeMap<String, PriceList> {
        &self.declared
    }

    /// The unit prices of a class for this region's own use without a known end: the highest of each in the next 31
    /// days. A server's price is divided between the units of the resource of which `need` takes the largest share.
    pub fn open_ended_class_price(&self, pool: &PoolSpec, class: &str, need: &Quantity, from: Timestamp) -> PriceList {
        let none = Quantity::default();
        let server =
            pool.classes.iter().find(|it| it.name == class).map_or(none, |it| dominant_part(&it.per_server, need));
        let highest = |unit: Quantity| {
            let scheduled = self.quote(pool, (class, &server), self.me, &unit, (from, OPEN_ENDED_MS));
            scheduled.unwrap_or_else(|| pool.price.hour_micro(&unit))
        };
        PriceList {
            currency: pool.price.currency.clone(),
            cpu_core_hour_micro: highest(Quantity { cpu_milli: 1000, ..none }),
            memory_gib_hour_micro: highest(Quantity { memory_bytes: GIB, ..none }),
            chip_hour_micro: highest(Quantity { chip_milli: 1000, ..none }),
        }
    }

    /// The first time from `at` at which neither a tariff nor a price of its own prices a pool that has or had tariffs.
    pub fn unpriced_from(&self, pool: &PoolSpec, at: Timestamp) -> Option<Timestamp> {
        let has_chips = pool.classes.iter().any(|class| class.per_server.chip_milli > 0);
        if !self.schedules.contains_key(&pool.name) || is_priced(self.declared.get(&pool.name)?, has_chips) {
            return None;
        }
        self.scheduled(&pool.name).map_or(Some(at), |(scheduled, _)| scheduled.schedule.next_gap(at))
    }

    /// Whether a tariff overrides the pool's declared price at `at`.
    pub fn has_tariff_at(&self, pool: &str, at: Timestamp) -> bool {
        self.scheduled(pool).is_some_and(|(scheduled, _)| scheduled.schedule.rate_at(at).0.is_some())
    }

    /// A pool's terms, as the catalogue lists them.
    pub fn terms(&self, pool: &str) -> PoolTerms {
        let listed = self.listed_terms(pool);
        let spot = listed.spot.or_else(|| self.details.get(pool)?.spot);
        let outlook = self.outlooks.listed.get(pool).cloned();
        PoolTerms {
            requires_chips: self.requires_chips(pool),
            spot,
            outlook,
            lead_time_s: self.lead_time_s(pool),
            coming: self.outlooks.coming.get(pool).cloned(),
            ..listed
        }
    }

    /// The terms that a pool's tariffs state.
    pub(super) fn scheduled_terms(&self, pool: &str) -> PoolTerms {
        self.schedules.get(pool).map(|scheduled| scheduled.terms.clone()).unwrap_or_default()
    }

    /// Those terms, with what the pool declines for lack of a price.
    fn listed_terms(&self, pool: &str) -> PoolTerms {
        let mut terms = self.scheduled_terms(pool);
        self.add_missing_prices(pool, &mut terms);
        terms
    }

    /// Whether a tariff priced the pool when its rates were last listed.
    pub(super) fn is_listed_by_tariff(&self, pool: &str) -> bool {
        self.schedules.get(pool).is_some_and(|scheduled| self.has_tariff_at(pool, scheduled.listed_at))
    }

    /// The terms on which a pool sells spot capacity at `at`, if it does.
    pub fn spot_terms(&self, pool: &str, at: Timestamp) -> Option<SpotTerms> {
        self.schedule_of(pool).and_then(|schedule| schedule.spot_terms(at)).or_else(|| self.details.get(pool)?.spot)
    }

    pub(super) fn requires_chips(&self, pool: &str) -> bool {
        self.details.get(pool).is_some_and(|details| details.requires_chips)
    }

    pub(in crate::negotiation) fn is_listed_unpriced(&self, pool: &str) -> bool {
        self.listed_terms(pool).is_unpriced
    }

    /// A pool's schedule, unless the pool declares another currency.
    fn scheduled(&self, pool: &str) -> Option<(&Scheduled, &PriceList)> {
        let (scheduled, declared) = (self.schedules.get(pool)?, self.declared.get(pool)?);
        let fits = declared.currency.is_empty() || declared.currency == scheduled.schedule.currency();
        fits.then_some((scheduled, declared))
    }

    /// The schedule that applies to a pool.
    pub(super) fn schedule_of(&self, pool: &str) -> Option<&dyn PriceSchedule> {
        self.scheduled(pool).map(|(scheduled, _)| &*scheduled.schedule)
    }

    /// Lists the rates that apply now, and arms the timer for the next change.
    pub(super) fn relist(&mut self, now: Now) {
        let mut wait_ms = RELIST_MS_MAX;
        for Scheduled { schedule, listed_at, .. } in self.schedules.values_mut() {
            let (_, until) = schedule.rate_at(now.wall);
            *listed_at = now.wall;
            wait_ms = wait_ms.min(until.0.saturating_sub(now.wall.0));
        }
        if !self.schedules.is_empty() {
            self.timers.arm(Due::Relist, now.mono.plus_ms(wait_ms.max(1)));
        }
        self.update_prices();
    }

    /// Writes each pool's listed price into the capacity table, and notes its terms.
    pub(super) fn update_prices(&mut self) {
        let changed = self.capacity.specs().filter_map(|spec| {
            let (price, terms) = self.listed_prices(spec)?;
            let is_same = spec.price == price && self.schedules.get(&spec.name).is_none_or(|it| it.terms == terms);
            (!is_same).then(|| (spec.name.clone(), price, terms))
        });
        for (pool, price, terms) in changed.collect::<Vec<_>>() {
            if let Some(spec) = self.capacity.spec_mut(&pool) {
                spec.price = price;
            }
            if let Some(scheduled) = self.schedules.get_mut(&pool) {
                scheduled.terms = terms;
            }
            self.outlooks.repriced.insert(pool);
            self.changes += 1;
        }
        self.note_own_prices();
    }

    /// If the classes' prices differ, the pool lists the highest of each unit, so that it never looks cheaper than it is.
    fn listed_prices(&self, pool: &PoolSpec) -> Option<(PriceList, PoolTerms)> {
        let (mut price, mut terms) = (self.declared.get(&pool.name)?.clone(), PoolTerms::default());
        let signal = self.current_signal(&pool.name);
        if let Some(Scheduled { listed_at: at, .. }) = self.schedules.get(&pool.name) {
            terms.is_unpriced = self.unpriced_from(pool, *at) == Some(*at);
        }
        let Some((Scheduled { schedule, listed_at: at, .. }, declared)) = self.scheduled(&pool.name) else {
            signal.apply_to_price(&mut price);
            return Some((price, terms));
        };
        let of = |class: &str, server: &Quantity| {
            let rate = schedule.class_rate_at(class, *at, is_priced(declared, server.chip_milli > 0));
            rate.unwrap_or_else(|| declared.into()).signalled(signal, server)
        };
        let classes: Vec<_> = pool.classes.iter().map(|class| (class, of(&class.name, &class.per_server))).collect();
        let by_unit: Vec<_> = classes.iter().map(|(class, price)| price.by_unit(&class.per_server)).collect();
        let units = highest_units(&by_unit).unwrap_or_else(|| of("", &Quantity::default()).units());
        price = PriceList { currency: schedule.currency().to_owned(), ..units };
        let differing = classes.into_iter().filter(|(_, own)| *own != ClassPrice::from(&price));
        terms.class_prices = differing.map(|(class, own)| (class.name.as_str().into(), own)).collect();
        terms.egress_gib_micro = schedule.egress_gib_micro("", *at);
        terms.spot = schedule.spot_terms(*at);
        Some((price, terms))
    }

    /// The rates of a pool from `now` on, if it has a schedule or a series of prices.
    pub(super) fn coming_rates(&self, pool: &PoolSpec, now: Timestamp) -> Option<ComingRates> {
        let schedule = self.schedule_of(&pool.name);
        if schedule.is_none() && !self.has_price_series(&pool.name) {
            return None;
        }
        let declared = self.declared.get(&pool.name)?;

        let mut rates = ComingRates::default();
        let mut from = now;
        while from.0 < u64::MAX {
            // A series changes the signal each hour until its horizon.
            let (signal, until) = self.signal_at(&pool.name, from);
            let starts = schedule.map_or_else(|| vec![from], |schedule| schedule.rate_starts(from..until));

            for at in starts {
                let spot = self.spot_terms(&pool.name, at);
                let terms = ClassRate {
                    price: ClassPrice::default(),
                    egress_gib_micro: schedule.map_or(0, |schedule| schedule.egress_gib_micro("", at)),
                    charges_checkpoints: schedule.is_some_and(|schedule| schedule.egress_includes_checkpoints(at)),
                    spot_permille: spot.map_or(0, |spot| 1000_u32.saturating_sub(spot.discount_permille)),
                };

                for class in &pool.classes {
                    let has_fallback = is_priced(declared, class.per_server.chip_milli > 0);
                    let rate = schedule.and_then(|schedule| schedule.class_rate_at(&class.name, at, has_fallback));
                    let price = rate.unwrap_or_else(|| declared.into()).signalled(signal, &class.per_server);
                    rates.push(&class.name, at, ClassRate { price, ..terms });
                }
            }
            from = until;
        }
        Some(rates)
    }

    /// The hourly price for `origin` of a run that may last `span.1` ms from `span.0`, if the pool has a schedule or a
    /// series of prices.
    pub(super) fn scheduled_price(
        &self,
        pool: &PoolSpec,
        class: &ServerClass,
        origin: MemberId,
        quantity: &Quantity,
        span: (Timestamp, u64),
    ) -> Option<u64> {
        self.quote(pool, (&class.name, &class.per_server), origin, quantity, span)
    }

    fn quote(
        &self,
        pool: &PoolSpec,
        (class, server): (&str, &Quantity),
        origin: MemberId,
        quantity: &Quantity,
        (from, duration_ms): (Timestamp, u64),
    ) -> Option<u64> {
        let (schedule, has_series) = (self.schedule_of(&pool.name), self.has_price_series(&pool.name));
        let declared = self.declared.get(&pool.name).filter(|_| schedule.is_some() || has_series)?;
        let place = self.accounts.get(&origin).and_then(|account| account.place.as_ref());
        let partner = place.map_or("", |place| place.region.as_str());
        let (end, mut from, mut highest) = (from.0.saturating_add(duration_ms), from, 0);
        loop {
            let (signal, until) = self.signal_at(&pool.name, from);
            let until = if has_series { until.0.min(end) } else { end };
            let request = QuoteRequest { declared, signal, partner, quantity, from, duration_ms: until - from.0 };
            highest = highest.max(match schedule {
                Some(schedule) => schedule.quote_class(&request, class, server),
                None => {
                    let mut price = declared.clone();
                    signal.apply_to_price(&mut price);
                    price.hour_micro(quantity)
                }
            });
            if until == end {
                return Some(highest);
            }
            from = Timestamp(until);
        }
    }
}

/// The highest price of each unit, without a currency.
fn highest_units(prices: &[ClassPrice]) -> Option<PriceList> {
    let highest = |unit: fn(&ClassPrice) -> u64| prices.iter().map(unit).max();
    Some(PriceList {
        currency: String::new(),
        cpu_core_hour_micro: highest(|price| price.cpu_core_hour_micro)?,
        memory_gib_hour_micro: highest(|price| price.memory_gib_hour_micro)?,
        chip_hour_micro: highest(|price| price.chip_hour_micro)?,
    })
}
