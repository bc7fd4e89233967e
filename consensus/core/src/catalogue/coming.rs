//! The rates that a pool will have, so that a buyer's quote can cover them.
//!
//! A quote needs only the highest rate until some time. So each server class lists its current rate, and then only the
//! first time of each rate that exceeds all earlier ones in some respect. The times are absolute: the list, and with it
//! the catalogue's hash, stays the same until the current rate changes.

use super::supply::ClassEntry;
use crate::negotiation::ClassPrice;
use consensus_base::time::Timestamp;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;

/// Maximum number of rates for one class. Further ones are merged into the last.
const STEPS_MAX: usize = 24;

/// The public prices of a server class at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClassRate {
    pub price: ClassPrice,
    /// The price of one GiB of results, in millionths.
    pub egress_gib_micro: u64,
    /// Whether that price also applies to checkpoints.
    pub charges_checkpoints: bool,
    /// The share of the price that a spot run pays, in permille. 0 if no spot capacity is sold.
    pub spot_permille: u32,
}

impl ClassRate {
    /// The higher of each part.
    pub fn max(self, other: Self) -> Self {
        let higher = |part: fn(&ClassPrice) -> u64| part(&self.price).max(part(&other.price));
        let price = ClassPrice {
            cpu_core_hour_micro: higher(|price| price.cpu_core_hour_micro),
            memory_gib_hour_micro: higher(|price| price.memory_gib_hour_micro),
            chip_hour_micro: higher(|price| price.chip_hour_micro),
            server_hour_micro: higher(|price| price.server_hour_micro),
            storage_tib_hour_micro: higher(|price| price.storage_tib_hour_micro),
        };

        Self {
            price,
            egress_gib_micro: self.egress_gib_micro.max(other.egress_gib_micro),
            charges_checkpoints: self.charges_checkpoints || other.charges_checkpoints,
            spot_permille: self.spot_permille.max(other.spot_permille),
        }
    }
}

/// For each server class of a pool, its rising rates with the time at which each first applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ComingRates(BTreeMap<SmolStr, Vec<(Timestamp, ClassRate)>>);

impl ComingRates {
    /// Adds the rate that `class` has from `at`. Call it in the order of time, first with the current rate.
    pub fn push(&mut self, class: &str, at: Timestamp, rate: ClassRate) {
        let steps = self.0.entry(class.into()).or_default();
        if steps.iter().any(|(_, earlier)| earlier.max(rate) == *earlier) {
            return;
        }

        match steps.len() {
            0 => steps.push((Timestamp(0), rate)),
            STEPS_MAX => steps[STEPS_MAX - 1].1 = steps[STEPS_MAX - 1].1.max(rate),
            _ => steps.push((at, rate)),
        }
    }

    /// The rates of `class` among which the highest until `end` is.
    pub fn until(&self, class: &str, end: Timestamp) -> impl Iterator<Item = ClassRate> + use<'_> {
        let steps = self.0.get(class).map_or(&[][..], Vec::as_slice);
        steps.iter().filter(move |(from, _)| *from <= end).map(|(_, rate)| *rate)
    }

    /// Whether a peer's list is within the limits for a pool with these classes.
    pub(super) fn is_valid(&self, classes: &[ClassEntry]) -> bool {
        let are_valid = |steps: &Vec<(Timestamp, ClassRate)>| {
            steps.len() <= STEPS_MAX && steps.iter().all(|(_, rate)| rate.spot_permille <= 1000)
        };

        self.0.len() <= classes.len() && self.0.values().all(are_valid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_cores(prices: impl IntoIterator<Item = (u64, u64)>) -> ComingRates {
        let mut rates = ComingRates::default();
        for (at, cpu_core_hour_micro) in prices {
            let price = ClassPrice { cpu_core_hour_micro, ..ClassPrice::default() };
            rates.push("s", Timestamp(at), ClassRate { price, ..ClassRate::default() });
        }
        rates
    }

    fn highest(rates: &ComingRates, end: u64) -> Option<u64> {
        rates.until("s", Timestamp(end)).map(|rate| rate.price.cpu_core_hour_micro).max()
    }

    #[test]
    fn only_rises_are_listed_and_the_list_does_not_depend_on_the_present_time() {
        let rates = of_cores([(5, 2), (10, 1), (20, 3), (30, 2), (40, 3)]);

        assert_eq!(rates, of_cores([(7, 2), (20, 3)]));
        assert_eq!([highest(&rates, 19), highest(&rates, 20)], [Some(2), Some(3)]);
    }

    #[test]
    fn a_long_list_is_cut_without_losing_its_highest_rate() {
        let rates = of_cores((0..100).map(|step| (step, step)));

        assert_eq!(rates.0["s"].len(), STEPS_MAX);
        assert!((0..100).all(|end| highest(&rates, end) >= Some(end)));
    }

    #[test]
    fn a_peers_list_beyond_the_limits_is_invalid() {
        let classes = [ClassEntry { name: "s".into(), chip: None, per_server: Default::default(), servers: 1 }];
        let of = |rate: ClassRate, count: usize| ComingRates([("s".into(), vec![(Timestamp(0), rate); count])].into());

        assert!(of(ClassRate::default(), STEPS_MAX).is_valid(&classes));
        assert!(!of(ClassRate::default(), STEPS_MAX + 1).is_valid(&classes));
        assert!(!of(ClassRate::default(), 1).is_valid(&[]));
        assert!(!of(ClassRate { spot_permille: 1001, ..ClassRate::default() }, 1).is_valid(&classes));
    }
}
