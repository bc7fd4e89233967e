//! Prices spans of time by the periods in a run's terms. Sums are exact, and an amount is rounded up once.

use crate::money::{Money, MoneyError};
use crate::rating::{HOUR_MS, Terms, Usage};
use consensus_core::negotiation::ChargingTerms;
use std::cmp::Reverse;
use std::ops::Range;

/// The rates of one run. Its sums are in millionths times milliseconds per hour.
#[derive(Clone, Copy)]
pub(super) struct Rates<'a>(pub &'a Terms, pub &'a ChargingTerms);

impl Rates<'_> {
    /// The time of `span` in each period, with the period's rate.
    fn parts(self, span: Range<u64>) -> impl Iterator<Item = (u64, u64)> {
        let Range { start, end } = span;
        let periods = self.1.periods(self.0.price_hour_micro).take_while(move |(period, _)| period.start < end);
        periods.map(move |(period, rate)| (period.end.min(end).saturating_sub(period.start.max(start)), rate))
    }

    /// The sum for running `ms` from `from`.
    pub fn sum(self, from: u64, ms: u64) -> u128 {
        self.parts(from..from.saturating_add(ms)).map(|(ms, rate)| u128::from(ms) * u128::from(rate)).sum()
    }

    /// The highest sum for running `ms` at any times within `span`.
    pub fn highest_sum(self, span: Range<u64>, mut ms: u64) -> u128 {
        let mut parts: Vec<_> = self.parts(span).collect();
        parts.sort_unstable_by_key(|(_, rate)| Reverse(*rate));
        let spend = |(length, rate): (u64, u64)| {
            let spent = length.min(ms);
            ms -= spent;
            u128::from(spent) * u128::from(rate)
        };
        parts.into_iter().chain([(u64::MAX, self.0.price_hour_micro)]).map(spend).sum()
    }

    /// The amount for `ms` whose sum is `sum`, and for `egress_bytes`. The time never costs more than at the highest rate.
    pub fn amount(self, sum: u128, ms: u64, egress_bytes: u64) -> Result<Money, MoneyError> {
        let time = sum.min(u128::from(self.0.price_hour_micro) * u128::from(ms)).div_ceil(HOUR_MS);
        let micro = time + u128::from(self.1.egress_micro(egress_bytes));
        Money::new(i128::try_from(micro).map_err(|_| MoneyError::Overflow)?, self.0.currency.clone())
    }
}

impl Usage {
    /// The egress that is charged, of which streams sent at most `streamed_bytes`. What was sent twice counts once, and
    /// the results of an interrupted run are free.
    pub(super) fn charged_bytes(&self, terms: &ChargingTerms, is_interrupted: bool, streamed_bytes: u64) -> u64 {
        let results_max = if is_interrupted { 0 } else { terms.egress_bytes_max() };
        let bytes_max = if self.waived.is_some() { 0 } else { results_max.saturating_add(streamed_bytes) };
        self.egress_bytes.min(self.result_bytes).min(bytes_max)
    }
}
