//! Stores each pool's spot and booking terms and its series of prices and carbon intensity, and gives them to the negotiator.

use super::manager::{Plugins, lock};
use crate::hosts::unstored;
use consensus_core::negotiation::{
    BookingTerms, CancellationTerms, HISTORY_HOURS, HOUR_MS, Negotiator, Series, Signal, SpotTerms,
};
use consensus_store::{Records, StoreError};
use node_api::booking_terms::ChangeBookingTerms;
use node_api::problem::{ApiError, FieldError};
use node_api::spot::{ChangeSpot, SeriesPoint};
use node_api::time::now_ms;
use node_storage::{Table, tables};
use node_tasks::negotiation::NegotiationHandle;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;

const SPOT: Table<String, SpotTerms> = Table::versioned::<1>(tables::POOL_SPOT_TERMS);
const BOOKING: Table<String, BookingTerms> = Table::versioned::<1>(tables::POOL_BOOKING_TERMS);
const SERIES: Table<String, Vec<Hour>> = Table::versioned::<1>(tables::POOL_SERIES);
const AHEAD_HOURS_MAX: u64 = 62 * 24;
/// The highest value of each of [`Hour::values`].
const VALUES_MAX: [u64; 4] = [10_000, PRICE_MAX, PRICE_MAX, PRICE_MAX];
const PRICE_MAX: u64 = crate::pools::PRICE_MICRO_MAX;
const FIELDS: [&str; 4] = ["carbon_g_per_kwh", "cpu_core_hour_micro", "memory_gib_hour_micro", "chip_hour_micro"];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Hour {
    /// Since 1970.
    hour: u64,
    /// In the order of [`FIELDS`].
    values: [Option<u64>; 4],
    /// The pool's currency when the prices were given. All hours of a series have the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    currency: Option<String>,
}

pub(super) struct Market {
    records: Records,
    spot: Mutex<BTreeMap<String, SpotTerms>>,
    booking: Mutex<BTreeMap<String, BookingTerms>>,
    /// Serializes changes.
    writing: tokio::sync::Mutex<()>,
}

impl Market {
    pub fn open(records: Records) -> Result<Self, StoreError> {
        let spot: BTreeMap<String, SpotTerms> = SPOT.rows(&records).collect::<Result<_, _>>()?;
        let booking: BTreeMap<String, BookingTerms> = BOOKING.rows(&records).collect::<Result<_, _>>()?;
        Ok(Self {
            records,
            spot: Mutex::new(spot),
            booking: Mutex::new(booking),
            writing: tokio::sync::Mutex::default(),
        })
    }

    pub fn spot_terms(&self, pool: &str) -> Option<SpotTerms> {
        lock(&self.spot).get(pool).copied()
    }

    /// `None` if the pool has the region's.
    pub fn booking_terms(&self, pool: &str) -> Option<BookingTerms> {
        lock(&self.booking).get(pool).copied()
    }
}

fn changed_terms(old: BookingTerms, change: &ChangeBookingTerms) -> Result<BookingTerms, FieldError> {
    let percent = |field: &str, new: Option<u32>, old: u32| match new.unwrap_or(old) {
        percent @ 0..=100 => Ok(percent),
        _ => Err(FieldError::new(field, "expected 0 to 100")),
    };

    let notice_ms = change.notice_s.map_or(old.cancellation.notice_ms, |seconds| seconds.saturating_mul(1000));
    if notice_ms > CancellationTerms::MAX.notice_ms {
        return Err(FieldError::new("notice_s", "expected at most 366 days"));
    }

    let cancellation = CancellationTerms {
        notice_ms,
        late_fee_percent: percent("late_fee_percent", change.late_fee_percent, old.cancellation.late_fee_percent)?,
        fee_percent: percent("fee_percent", change.fee_percent, old.cancellation.fee_percent)?,
    };
    Ok(BookingTerms {
        share_percent: percent("share_percent", change.share_percent, old.share_percent)?,
        allow_unpriced: change.allow_unpriced.unwrap_or(old.allow_unpriced),
        cancellation,
    })
}

fn series_of(hours: &[Hour]) -> Series {
    let signal = |[carbon, core, memory, chip]: [Option<u64>; 4]| Signal {
        carbon_g_per_kwh: carbon.and_then(|grams| u32::try_from(grams).ok()),
        cpu_core_hour_micro: core,
        memory_gib_hour_micro: memory,
        chip_hour_micro: chip,
    };
    hours.iter().map(|it| (it.hour, signal(it.values))).collect()
}

fn currency_of(hours: &[Hour]) -> Option<String> {
    hours.iter().find_map(|it| it.currency.clone())
}

fn kept_hours(now: u64) -> RangeInclusive<u64> {
    now.saturating_sub(HISTORY_HOURS)..=now + AHEAD_HOURS_MAX
}

/// `known` with the hourly means of `points`, less the hours that are too far from `now`. New prices are in
/// `currency`, and replace all prices in another.
fn merged(mut known: Vec<Hour>, points: &[SeriesPoint], currency: &str, now: u64) -> Result<Vec<Hour>, FieldError> {
    let mut sums: BTreeMap<(u64, usize), (u128, u128)> = BTreeMap::new();
    for (index, point) in points.iter().enumerate() {
        let ms = point.time.parse::<jiff::Timestamp>().ok().and_then(|at| u64::try_from(at.as_millisecond()).ok());
        let expected = "expected a time with its offset, as in 2027-01-31T09:00+08:00";
        let ms = ms.ok_or_else(|| FieldError::new(format!("points.{index}.time"), expected))?;
        let carbon = point.carbon_g_per_kwh.map(u64::from);
        let values = [carbon, point.cpu_core_hour_micro, point.memory_gib_hour_micro, point.chip_hour_micro];
        for (field, value) in values.into_iter().enumerate().filter_map(|(field, value)| Some((field, value?))) {
            if value > VALUES_MAX[field] {
                let expected = format!("expected at most {}", VALUES_MAX[field]);
                return Err(FieldError::new(format!("points.{index}.{}", FIELDS[field]), expected));
            }
            let (sum, count) = sums.entry((ms / HOUR_MS, field)).or_default();
            (*sum, *count) = (*sum + u128::from(value), *count + 1);
        }
    }
    let kept = kept_hours(now);
    if !sums.keys().any(|(hour, _)| kept.contains(hour)) {
        return Err(FieldError::new("points", "expected a value for a time from 14 days ago to 62 days from now"));
    }
    let has_prices = sums.keys().any(|(_, field)| *field > 0);
    let currency = if has_prices { Some(currency.to_owned()) } else { currency_of(&known) };
    for hour in known.iter_mut().filter(|it| it.currency.is_some() && it.currency != currency) {
        hour.values[1..].fill(None);
    }
    known.retain(|it| it.values != [None; 4]);
    let mut hours: BTreeMap<u64, [Option<u64>; 4]> = known.into_iter().map(|it| (it.hour, it.values)).collect();
    for ((hour, field), (sum, count)) in sums {
        hours.entry(hour).or_default()[field] = Some((sum / count) as u64);
    }
    Ok(hours
        .range(kept)
        .map(|(hour, values)| Hour { hour: *hour, values: *values, currency: currency.clone() })
        .collect())
}

impl Plugins {
    /// Returns the function that gives the stored series to a negotiator which has not started.
    pub fn restore_series(&self) -> Result<impl FnOnce(&mut Negotiator) + use<>, StoreError> {
        let all: Vec<(String, Vec<Hour>)> = SERIES.rows(&self.market.records).collect::<Result<_, _>>()?;
        Ok(move |machine: &mut Negotiator| {
            for (pool, hours) in all {
                machine.set_series_currency(&pool, currency_of(&hours));
                machine.restore_series(&pool, series_of(&hours));
            }
        })
    }

    /// Changes a pool's spot terms or, without a `change`, removes them. Existing runs keep theirs.
    pub(crate) async fn set_spot(
        &self,
        negotiation: &NegotiationHandle,
        pool: &str,
        change: Option<ChangeSpot>,
    ) -> Result<Option<SpotTerms>, ApiError> {
        let _one = self.market.writing.lock().await;
        let old = self.market.spot_terms(pool);
        let changed = |change: ChangeSpot| {
            let discount = change.discount_permille.or(old.map(|old| old.discount_permille));
            let discount = discount.ok_or_else(|| {
                FieldError::new("discount_permille", "the pool has no spot discount yet; give one with --spot-discount")
            })?;
            let notice_ms = change.notice_ms.or(old.map(|old| old.notice_ms)).unwrap_or(SpotTerms::DEFAULT_NOTICE_MS);
            let min_runtime_ms = change.min_runtime_ms.or(old.map(|old| old.min_runtime_ms)).unwrap_or(0);
            SpotTerms::new(discount, notice_ms, min_runtime_ms).map_err(|why| FieldError::new("spot", why.to_string()))
        };
        let terms = change.map(changed).transpose().map_err(ApiError::field)?;
        SPOT.write(&self.market.records, pool, terms.as_ref()).await.map_err(unstored)?;
        match terms {
            Some(terms) => lock(&self.market.spot).insert(pool.to_owned(), terms),
            None => lock(&self.market.spot).remove(pool),
        };
        self.send_pools(negotiation).await?;
        Ok(terms)
    }

    /// Changes a pool's booking terms or, without a `change`, gives it the region's. Existing bookings keep theirs.
    pub(crate) async fn set_booking_terms(
        &self,
        negotiation: &NegotiationHandle,
        pool: &str,
        change: Option<ChangeBookingTerms>,
    ) -> Result<(), ApiError> {
        let _one = self.market.writing.lock().await;
        let name = pool.to_owned();
        let old = negotiation.inspect(move |machine| machine.provider().booking_terms(&name)).await?;
        let terms = change.map(|change| changed_terms(old, &change)).transpose().map_err(ApiError::field)?;

        BOOKING.write(&self.market.records, pool, terms.as_ref()).await.map_err(unstored)?;
        match terms {
            Some(terms) => lock(&self.market.booking).insert(pool.to_owned(), terms),
            None => lock(&self.market.booking).remove(pool),
        };
        Ok(self.send_pools(negotiation).await?)
    }

    /// Whether a pool has booking terms of its own.
    pub(crate) fn has_booking_terms(&self, pool: &str) -> bool {
        self.market.booking_terms(pool).is_some()
    }

    /// Adds points with their currency to a pool's series or, without any, removes it. Returns the hours in which points
    /// were kept.
    pub(crate) async fn set_series(
        &self,
        negotiation: &NegotiationHandle,
        pool: &str,
        points: Option<(&[SeriesPoint], &str)>,
    ) -> Result<RangeInclusive<u64>, ApiError> {
        let _one = self.market.writing.lock().await;
        let known = SERIES.get(&self.market.records, pool).map_err(unstored)?.unwrap_or_default();
        let hour = now_ms() / HOUR_MS;
        let hours = points.map(|(points, currency)| merged(known, points, currency, hour));
        let hours = hours.transpose().map_err(ApiError::field)?;
        SERIES.write(&self.market.records, pool, hours.as_ref()).await.map_err(unstored)?;
        let (pool, hours) = (pool.to_owned(), hours.unwrap_or_default());
        let updated = negotiation.update(move |machine, now| {
            machine.set_series_currency(&pool, currency_of(&hours));
            machine.set_series(now, &pool, series_of(&hours));
        });
        updated.await?;
        Ok(kept_hours(hour))
    }

    /// Removes the terms and the series of a retired pool, so that a later one of its name does not inherit them.
    pub async fn forget_market(&self, negotiation: &NegotiationHandle, pool: &str) -> Result<(), ApiError> {
        self.set_spot(negotiation, pool, None).await?;
        self.set_booking_terms(negotiation, pool, None).await?;
        self.set_series(negotiation, pool, None).await.map(drop)
    }
}

node_storage::stored_tables!(json: SPOT, SERIES, BOOKING);

#[cfg(test)]
mod tests {
    use super::*;

    fn carbon(time: &str, grams: u32) -> SeriesPoint {
        let mut point = SeriesPoint::default();
        (point.time, point.carbon_g_per_kwh) = (time.to_owned(), Some(grams));
        point
    }

    #[test]
    fn points_are_averaged_by_hour_and_replace_only_their_own_values() {
        let now = 30 * 24;
        let known = [1, now].map(|hour| Hour { hour, values: [Some(1), None, None, Some(7)], currency: None }).to_vec();
        let points = [carbon("1970-01-31T08:00+08:00", 100), carbon("1970-01-31T00:30Z", 200)];
        assert_eq!(
            merged(known, &points, "CNY", now).unwrap(),
            [Hour { hour: now, values: [Some(150), None, None, Some(7)], currency: None }]
        );
        for bad in [carbon("1970-01-31 00:00", 1), carbon("1970-01-31T00:00Z", 10_001), carbon("1971-01-01T00:00Z", 1)]
        {
            assert!(merged(Vec::new(), &[bad], "CNY", now).is_err());
        }
    }
}
