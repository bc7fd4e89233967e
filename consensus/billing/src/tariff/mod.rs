//! Tariffs: a pool's prices by date, time of day and buyer. They decide the price of an offer, and a month's rebates.
//!
//! A run has one hourly price. It is the highest rate in the run's longest possible duration, so that a long run cannot
//! keep a night rate through the day.

mod file;
mod prices;
#[cfg(test)]
mod tests;
mod week;

pub use file::{FILE_BYTES_MAX, PRICE_MICRO_MAX};

use crate::allocation::Order;
use crate::money::{Currency, MICRO_MAX};
use crate::settlement::DAY_MS;
use crate::statement::Line;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{ClassPrice, PriceSchedule, QuoteRequest, SpotTerms, is_priced};
use cpi::resource::{PriceList, Quantity};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use prices::RatePrices;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use week::Week;

/// Maximum number of tariffs in a region.
pub const TARIFFS_MAX: usize = 10_000;
/// 100 %, in millionths of a percent.
const WHOLE: u64 = 100_000_000;
/// A span that contains every rate of a weekly schedule, even if a daylight saving change skips a rate once.
const ALL_RATES_MS: u64 = 15 * DAY_MS;
/// How many of a pool's tariffs are searched for coming rates: more than a year of daily ones.
const COMING_TARIFFS_MAX: usize = 400;

/// Why a tariff is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TariffError {
    /// The file is not valid.
    #[error("{0}")]
    File(String),
    /// Two tariffs of a pool share a day.
    #[error("tariffs {earlier} and {later} of pool {pool} overlap from {day}; give {earlier} an earlier `last_day`")]
    Overlap {
        /// The one that starts first.
        earlier: String,
        /// The other.
        later: String,
        /// Their pool.
        pool: String,
        /// The first day of `later`.
        day: Date,
    },
    /// A pool has one currency.
    #[error("the tariff is in {found}, but pool {pool} is priced in {expected}")]
    Currency {
        /// The pool.
        pool: String,
        /// The currency of its declared price or its other tariffs.
        expected: String,
        /// The tariff's currency.
        found: String,
    },
    /// Past [`TARIFFS_MAX`].
    #[error("a region has at most {TARIFFS_MAX} tariffs; delete some that have ended")]
    TooMany,
}

/// The prices at some times of the week.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rate {
    /// Its name; `standard` for the tariff's `[price]`.
    pub name: String,
    /// Its unit prices for the server classes that the tariff does not name. The currency is left empty.
    pub price: PriceList,
}

/// One pool's prices for a range of days.
#[derive(Debug, Clone)]
pub struct Tariff {
    /// Its name, which is unique in the region.
    pub name: String,
    /// The pool.
    pub pool: String,
    /// The currency of all its amounts.
    pub currency: Currency,
    /// The zone of its days and times.
    pub zone: TimeZone,
    /// The first day on which it applies.
    pub first_day: Date,
    /// The last one, if it ends.
    pub last_day: Option<Date>,
    /// Those days as instants.
    pub span: Range<Timestamp>,
    /// The standard rate, followed by the time-of-day rates.
    pub rates: Vec<Rate>,
    /// The discount of each partner region, in millionths of a percent.
    pub discounts: BTreeMap<String, u64>,
    /// For a monthly amount, the rebate on what exceeds it up to the next, in millionths of a percent.
    pub rebates: BTreeMap<u64, u64>,
    week: Week,
    /// In the order of `rates`.
    prices: Vec<RatePrices>,
    egress_gib_micro: u64,
    egress_includes_checkpoints: bool,
    spot: Option<SpotTerms>,
}

impl Tariff {
    /// The rates that apply during `span`, each with a time at which it begins. A rate may be repeated.
    pub fn rates_in(&self, span: &Range<Timestamp>) -> impl Iterator<Item = (Timestamp, &Rate)> + use<'_> {
        self.weekly_rates(self.part_of(span)).map(|(at, index)| (at, &self.rates[index]))
    }

    /// Like [`Self::rates_in`], with the prices of a server class.
    pub fn class_rates_in(&self, class: &str, span: &Range<Timestamp>) -> Vec<(Timestamp, &Rate, ClassPrice)> {
        let rates = self.weekly_rates(self.part_of(span));
        rates.map(|(at, index)| (at, &self.rates[index], self.prices[index].of(class))).collect()
    }

    fn part_of(&self, span: &Range<Timestamp>) -> Range<Timestamp> {
        span.start.max(self.span.start)..span.end.min(self.span.end)
    }

    /// The start and index of the rates in `span`, which may lie outside the tariff's days.
    fn weekly_rates(&self, span: Range<Timestamp>) -> impl Iterator<Item = (Timestamp, usize)> + use<'_> {
        let mut at = span.start;
        let end = span.end.min(Timestamp(at.0.saturating_add(ALL_RATES_MS)));
        std::iter::from_fn(move || {
            let (index, until) = (at < end).then(|| self.week.rate_at(&self.zone, at))?;
            Some((std::mem::replace(&mut at, until), index))
        })
    }

    /// The server classes that have prices of their own in some rate.
    pub fn classes(&self) -> BTreeSet<&str> {
        self.prices.iter().flat_map(|prices| prices.classes.keys()).map(String::as_str).collect()
    }

    /// The standard rate of a server class. The empty name stands for the classes that the tariff does not name.
    pub fn standard_price(&self, class: &str) -> ClassPrice {
        self.prices[0].of(class)
    }

    /// The public price of one GiB of egress, in millionths.
    pub fn egress_gib_micro(&self) -> u64 {
        self.egress_gib_micro
    }

    /// The terms on which it sells spot capacity, if it states any.
    pub fn spot(&self) -> Option<SpotTerms> {
        self.spot
    }

    /// A price less the discount of `partner`, rounded up.
    pub fn discounted(&self, micro: u64, partner: &str) -> u64 {
        let share = WHOLE - self.discounts.get(partner).copied().unwrap_or(0);
        (u128::from(micro) * u128::from(share)).div_ceil(WHOLE.into()) as u64
    }

    /// The rebate on a month's amount, rounded down.
    pub fn rebate(&self, mut micro: u64) -> u64 {
        let mut sum = 0;
        for (&above, &percent) in self.rebates.iter().rev() {
            sum += u128::from(micro.saturating_sub(above)) * u128::from(percent);
            micro = micro.min(above);
        }
        (sum / u128::from(WHOLE)) as u64
    }
}

/// The tariffs of one pool, oldest first. There is at least one, and none overlap.
#[derive(Debug, Clone)]
pub struct Schedule(Vec<Arc<Tariff>>);

impl Schedule {
    /// The tariffs.
    pub fn tariffs(&self) -> &[Arc<Tariff>] {
        &self.0
    }

    /// The first instant of `span` that no tariff covers.
    pub fn first_gap(&self, span: &Range<Timestamp>) -> Option<Timestamp> {
        let skip = |at, tariff: &Arc<Tariff>| if tariff.span.contains(&at) { tariff.span.end } else { at };
        Some(self.0.iter().fold(span.start, skip)).filter(|at| *at < span.end)
    }

    /// The latest tariff that has begun by `at`, or else the first. Its rates stand in where nothing else gives a price.
    fn nearest(&self, at: Timestamp) -> &Tariff {
        self.0.iter().rfind(|tariff| tariff.span.start <= at).unwrap_or(&self.0[0])
    }

    /// Each tariff with its part of `span`. If `fills_gaps`, that includes the times for which it is the nearest.
    fn parts(&self, span: Range<Timestamp>, fills_gaps: bool) -> impl Iterator<Item = (&Tariff, Range<Timestamp>)> {
        self.0.iter().enumerate().map(move |(index, tariff)| {
            if !fills_gaps {
                return (&**tariff, tariff.part_of(&span));
            }
            let start = if index == 0 { span.start } else { span.start.max(tariff.span.start) };
            (&**tariff, start..self.0.get(index + 1).map_or(span.end, |next| next.span.start.min(span.end)))
        })
    }
}

impl PriceSchedule for Schedule {
    fn currency(&self) -> &str {
        self.0[0].currency.as_str()
    }

    /// Outside all tariffs, the time follows the nearest one's rates, because a quote may too.
    fn rate_at(&self, at: Timestamp) -> (Option<&PriceList>, Timestamp) {
        let tariff = self.nearest(at);
        let (index, until) = tariff.week.rate_at(&tariff.zone, at);
        if tariff.span.contains(&at) {
            return (Some(&tariff.rates[index].price), until.min(tariff.span.end));
        }
        (None, self.0.iter().find(|next| at < next.span.start).map_or(until, |next| until.min(next.span.start)))
    }

    fn quote(&self, request: &QuoteRequest<'_>) -> u64 {
        self.quote_class(request, "", request.quantity)
    }

    fn egress_gib_micro(&self, partner: &str, at: Timestamp) -> u64 {
        let tariff = self.nearest(at);
        if tariff.span.contains(&at) { tariff.discounted(tariff.egress_gib_micro, partner) } else { 0 }
    }

    fn egress_includes_checkpoints(&self, at: Timestamp) -> bool {
        self.nearest(at).egress_includes_checkpoints
    }

    fn class_rate_at(&self, class: &str, at: Timestamp, has_fallback: bool) -> Option<ClassPrice> {
        let tariff = Some(self.nearest(at)).filter(|tariff| !has_fallback || tariff.span.contains(&at))?;
        Some(tariff.prices[tariff.week.rate_at(&tariff.zone, at).0].of(class))
    }

    fn quote_class(&self, request: &QuoteRequest<'_>, class: &str, server: &Quantity) -> u64 {
        let span = request.from..Timestamp(request.from.0.saturating_add(request.duration_ms.max(1)));
        let hourly = |price: ClassPrice| price.signalled(request.signal, server).hour_micro(server, request.quantity);
        let highest = |(tariff, part): (&Tariff, Range<Timestamp>)| {
            let listed = tariff.weekly_rates(part).map(|(_, index)| hourly(tariff.prices[index].of(class))).max()?;
            Some(tariff.discounted(listed, request.partner))
        };
        let has_fallback = is_priced(request.declared, server.chip_milli > 0);
        let declared = self.first_gap(&span).filter(|_| has_fallback).map(|_| hourly(request.declared.into()));
        self.parts(span, !has_fallback).filter_map(highest).chain(declared).max().unwrap_or(0)
    }

    fn spot_terms(&self, at: Timestamp) -> Option<SpotTerms> {
        Some(self.nearest(at)).filter(|tariff| tariff.span.contains(&at))?.spot
    }

    fn next_gap(&self, at: Timestamp) -> Option<Timestamp> {
        self.first_gap(&(at..Timestamp(u64::MAX)))
    }

    fn rate_starts(&self, span: Range<Timestamp>) -> Vec<Timestamp> {
        let mut starts = BTreeSet::from([span.start]);
        let parts = self.parts(span, true).filter(|(_, part)| !part.is_empty());

        for (tariff, part) in parts.take(COMING_TARIFFS_MAX) {
            // Outside its days, a tariff's rates stand in only if the pool has no price of its own.
            let before = part.start..part.end.min(tariff.span.start);
            let after = part.start.max(tariff.span.end)..part.end;

            for piece in [before, tariff.part_of(&part), after] {
                let mut listed = BTreeSet::new();
                starts.extend(tariff.weekly_rates(piece).filter(|(_, index)| listed.insert(*index)).map(|(at, _)| at));
            }
        }
        starts.into_iter().collect()
    }
}

/// A region's tariffs.
#[derive(Debug, Clone, Default)]
pub struct Tariffs(BTreeMap<String, Arc<Tariff>>);

impl Tariffs {
    /// Adds a tariff, or replaces the one with its name. An error changes nothing.
    pub fn set(&mut self, new: Tariff) -> Result<(), TariffError> {
        for other in self.iter().filter(|other| other.pool == new.pool && other.name != new.name) {
            let pool = new.pool.clone();
            if other.currency != new.currency {
                let (expected, found) = (other.currency.to_string(), new.currency.to_string());
                return Err(TariffError::Currency { pool, expected, found });
            }
            let (earlier, later) = if other.span.start <= new.span.start { (other, &new) } else { (&new, other) };
            if later.span.start < earlier.span.end {
                let day = later.first_day;
                return Err(TariffError::Overlap {
                    earlier: earlier.name.clone(),
                    later: later.name.clone(),
                    pool,
                    day,
                });
            }
        }
        if self.0.len() >= TARIFFS_MAX && !self.0.contains_key(&new.name) {
            return Err(TariffError::TooMany);
        }
        self.0.insert(new.name.clone(), Arc::new(new));
        Ok(())
    }

    /// Removes a tariff.
    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// The tariff with this name.
    pub fn get(&self, name: &str) -> Option<&Tariff> {
        self.0.get(name).map(Arc::as_ref)
    }

    /// All tariffs, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Tariff> {
        self.0.values().map(Arc::as_ref)
    }

    /// The pools that have a tariff.
    pub fn pools(&self) -> BTreeSet<&str> {
        self.iter().map(|tariff| tariff.pool.as_str()).collect()
    }

    /// A pool's tariffs, if it has any.
    pub fn schedule(&self, pool: &str) -> Option<Schedule> {
        let mut tariffs: Vec<_> = self.0.values().filter(|tariff| tariff.pool == pool).cloned().collect();
        tariffs.sort_by_key(|tariff| tariff.span.start);
        (!tariffs.is_empty()).then_some(Schedule(tariffs))
    }

    /// The hourly price of a TiB of storage for a machine or reservation: the highest in the 31 days from its request.
    pub(crate) fn storage_tib_hour_micro(&self, order: &Order) -> u64 {
        let span = order.requested_at..Timestamp(order.requested_at.0.saturating_add(31 * DAY_MS));
        let of_pool = self.iter().filter(|it| it.pool == order.pool && it.currency.as_str() == order.prices.currency);
        let rates = of_pool.flat_map(|tariff| tariff.class_rates_in(&order.class, &span));
        rates.map(|(.., price)| price.storage_tib_hour_micro).max().unwrap_or(0)
    }

    /// Sets the rebates of one buyer's lines for `month`. A pool's last tariff in the month applies to its net amount,
    /// and the rebate is divided among its lines in proportion.
    pub fn grant_rebates(&self, lines: &mut [Line], month: &Range<Timestamp>) {
        for lines in lines.chunk_by_mut(|a, b| (&a.item.currency, &a.item.pool) == (&b.item.currency, &b.item.pool)) {
            let item = &lines[0].item;
            let of_pool =
                self.iter().filter(|tariff| tariff.pool == item.pool.as_str() && tariff.currency == item.currency);
            let in_month = of_pool.filter(|tariff| tariff.span.start < month.end && month.start < tariff.span.end);
            let Some(tariff) = in_month.max_by_key(|tariff| tariff.span.start) else { continue };
            let net: i128 = lines.iter().map(|line| line.sums.amount_micro).sum();
            let charged: i128 = lines.iter().map(|line| line.sums.amount_micro.max(0)).sum();
            if net <= 0 || charged > MICRO_MAX.into() {
                continue;
            }
            let (rebate, mut counted, mut granted) = (i128::from(tariff.rebate(net as u64)), 0, 0);
            for line in lines {
                counted += line.sums.amount_micro.max(0);
                let share = rebate * counted / charged - granted;
                line.rebate_micro = share as u64;
                granted += share;
            }
        }
    }
}
