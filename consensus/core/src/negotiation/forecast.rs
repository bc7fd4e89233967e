//! Hourly series of prices and carbon intensity, and their forecast.
//!
//! The forecast for an hour is the mean of that hour of the day over 14 days, plus the deviation of the last known value
//! from its own mean, which fades by 7 % an hour.

use super::provider::Signal;
use consensus_base::time::Timestamp;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;

/// The resolution of a series.
pub const HOUR_MS: u64 = 3_600_000;
/// How many hours of a series' past are used. A series without a newer point no longer applies.
pub const HISTORY_HOURS: u64 = 14 * 24;
/// How many hours are forecast, including the current one.
pub(super) const HORIZON_HOURS: usize = 48;

/// A pool's known values, by hours since 1970. A value holds until the next one; the last holds for an hour.
pub type Series = BTreeMap<u64, Signal>;

/// What a pool's provider expects of the coming hours. It is advice for origins, which receive it by position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outlook {
    /// The hour of the first values, since 1970.
    pub hour: u64,
    /// Grams of CO2 per kWh in each hour. Empty if they do not change.
    pub carbon_g_per_kwh: Vec<u32>,
    /// By server class.
    pub classes: BTreeMap<SmolStr, ClassOutlook>,
}

/// The part of an [`Outlook`] that concerns one server class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassOutlook {
    /// The price of a whole server in each hour, in millionths. Empty if it does not change.
    pub server_hour_micro: Vec<u64>,
    /// The share that guaranteed runs have used in the last three days, in permille.
    pub busy_permille: u32,
}

/// A series' values from one hour on, known or forecast.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Forecast {
    pub hour: u64,
    /// One for each of [`HORIZON_HOURS`], then the mean, which applies from then on.
    values: Vec<Signal>,
}

impl Forecast {
    /// The forecast of `series` at `hour`.
    pub fn of(series: &Series, hour: u64) -> Self {
        let field = |value: fn(&Signal) -> Option<u64>| {
            project(&series.iter().filter_map(|(at, signal)| Some((*at, value(signal)?))).collect(), hour)
        };
        let carbon = field(|signal| signal.carbon_g_per_kwh.map(u64::from));
        let (core, chip) = (field(|signal| signal.cpu_core_hour_micro), field(|signal| signal.chip_hour_micro));
        let memory = field(|signal| signal.memory_gib_hour_micro);
        let value = |at: usize| Signal {
            carbon_g_per_kwh: carbon[at].map(|grams| u32::try_from(grams).unwrap_or(u32::MAX)),
            cpu_core_hour_micro: core[at],
            memory_gib_hour_micro: memory[at],
            chip_hour_micro: chip[at],
        };
        Self { hour, values: (0..=HORIZON_HOURS).map(value).collect() }
    }

    /// The values at a time, and until when they hold.
    pub fn at(&self, at: Timestamp) -> (Signal, Timestamp) {
        let ahead = (at.0 / HOUR_MS).saturating_sub(self.hour);
        if ahead < HORIZON_HOURS as u64 {
            (self.values[ahead as usize], Timestamp((self.hour + ahead + 1) * HOUR_MS))
        } else {
            (self.values[HORIZON_HOURS], Timestamp(u64::MAX))
        }
    }

    /// The values of the current hour.
    pub fn current(&self) -> Signal {
        self.values[0]
    }

    /// The values of the current hour and the later ones within the horizon.
    pub fn coming(&self) -> Series {
        (self.hour..).zip(self.values[..HORIZON_HOURS].iter().copied()).collect()
    }

    /// Whether it sets any price.
    pub fn has_prices(&self) -> bool {
        self.values
            .iter()
            .any(|it| it.cpu_core_hour_micro.or(it.memory_gib_hour_micro).or(it.chip_hour_micro).is_some())
    }
}

/// The values of [`Forecast::values`] for one quantity. Hours before the first known one have none.
fn project(known: &BTreeMap<u64, u64>, hour: u64) -> Vec<Option<u64>> {
    let end = hour + HORIZON_HOURS as u64;
    let held = |at: u64| known.range(..=at).next_back().map(|(_, value)| *value);
    let last = known.last_key_value().map_or(0, |(last, _)| *last).min(end - 1);
    let (mut by_hour, mut all) = ([(0_i128, 0_i128); 24], (0_i128, 0_i128));
    for at in hour.saturating_sub(HISTORY_HOURS)..=last {
        let Some(value) = held(at) else { continue };
        for (sum, count) in [&mut by_hour[(at % 24) as usize], &mut all] {
            (*sum, *count) = (*sum + i128::from(value), *count + 1);
        }
    }
    let mean = |(sum, count): (i128, i128)| sum.checked_div(count);
    let Some((overall, latest)) = mean(all).zip(held(last)) else { return vec![None; HORIZON_HOURS + 1] };
    let usual = |at: u64| mean(by_hour[(at % 24) as usize]).unwrap_or(overall);
    let expected = |at: u64| {
        let deviation_milli = (last..at).fold((i128::from(latest) - usual(last)) * 1000, |rest, _| rest * 93 / 100);
        u64::try_from(usual(at) + deviation_milli / 1000).unwrap_or(0)
    };
    let values = (hour..end).map(|at| if at <= last { held(at) } else { Some(expected(at)) });
    values.chain([u64::try_from(overall).ok()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 24 * 1000;

    #[test]
    fn a_daily_pattern_repeats_and_a_deviation_fades() {
        let usual = |hour: u64| if hour % 24 < 12 { 100 } else { 500 };
        let mut known: BTreeMap<u64, u64> = (NOW - HISTORY_HOURS..=NOW).map(|hour| (hour, usual(hour))).collect();
        let values = project(&known, NOW);
        assert!((0..48).all(|ahead| values[ahead] == Some(usual(ahead as u64))), "{values:?}");
        known.insert(NOW, 400);
        let values = project(&known, NOW);
        assert_eq!([values[0], values[1], values[47]], [Some(400), Some(360), Some(509)]);
    }

    #[test]
    fn known_values_hold_until_the_next_and_an_old_series_expires() {
        let known = BTreeMap::from([(NOW + 1, 7), (NOW + 3, 9)]);
        assert_eq!(project(&known, NOW)[..4], [None, Some(7), Some(7), Some(9)]);
        assert!(project(&known, NOW + 3 + HISTORY_HOURS).iter().all(Option::is_some));
        assert!(project(&known, NOW + 4 + HISTORY_HOURS).iter().all(Option::is_none));
        assert!(project(&BTreeMap::new(), 0).iter().all(Option::is_none));
        assert!(project(&[(NOW + 48, 1)].into(), NOW).iter().all(Option::is_none));
    }
}
