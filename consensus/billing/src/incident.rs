//! The share of a run's charge that a provider credits for an incident.

use crate::charging::with_record;
use crate::run::Sale;
use crate::store::{ReadError, Store};
use consensus_base::time::Timestamp;
use cpi::run::RunId;
use serde::{Deserialize, Serialize};

const PPM: u128 = 1_000_000;

/// A span of time for which a provider gives up some of its charges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// Its start.
    pub from: Timestamp,
    /// Its end.
    pub until: Timestamp,
    /// The part of the charge that is credited, in millionths.
    pub ppm: u32,
    /// Whether the credit covers all the time of each run that the incident touched.
    pub whole_runs: bool,
}

impl Incident {
    /// `None` unless the span is not empty and the part is above 0 and at most the whole.
    pub fn new(from: Timestamp, until: Timestamp, ppm: u32, whole_runs: bool) -> Option<Self> {
        (from < until && (1..=PPM).contains(&ppm.into())).then_some(Self { from, until, ppm, whole_runs })
    }

    /// The credit for a sale that costs `amount_micro` for the first `billed_ms` of its running time, rounded down. It is
    /// what the time in the incident cost, or its share of the amount if the run has no record of its rates.
    pub fn credit(
        &self,
        store: &impl Store,
        (run, sale): (RunId, &Sale),
        now: Timestamp,
        (billed_ms, amount_micro): (u64, u64),
    ) -> Result<u64, ReadError> {
        let end = sale.metered_until(now);
        if end <= self.from {
            return Ok(0);
        }
        if let Some(micro) = with_record(store, run, sale)?.cost_within(self.from..self.until, billed_ms) {
            return Ok(self.part_of(if self.whole_runs && micro > 0 { amount_micro } else { micro.min(amount_micro) }));
        }
        let usage = sale.usage(end);
        let paused_ms = usage.frozen_ms + usage.unmetered_ms;
        let start = end.0.saturating_sub(usage.running_ms + paused_ms);
        Ok(self.share(start, billed_ms + paused_ms, amount_micro))
    }

    fn part_of(&self, micro: u64) -> u64 {
        (u128::from(micro) * u128::from(self.ppm) / PPM) as u64
    }

    fn share(&self, start: u64, span_ms: u64, amount_micro: u64) -> u64 {
        let overlap_ms = (start + span_ms).min(self.until.0).saturating_sub(start.max(self.from.0));
        let credited_ms = if self.whole_runs && overlap_ms > 0 { span_ms } else { overlap_ms };
        let charge = u128::from(amount_micro) * u128::from(credited_ms) / u128::from(span_ms.max(1));
        self.part_of(charge as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_credit_is_the_part_of_the_charge_that_falls_in_the_incident() {
        let credit = |from, until, ppm, whole_runs| {
            Incident::new(Timestamp(from), Timestamp(until), ppm, whole_runs).unwrap().share(1_000, 400, 8_000)
        };
        assert_eq!(credit(1_100, 1_200, 1_000_000, false), 2_000);
        assert_eq!(credit(0, 1_100, 500_000, false), 1_000);
        assert_eq!(credit(0, 9_000, 1_000_000, false), 8_000);
        assert_eq!(credit(1_399, 9_000, 1_000_000, true), 8_000);
        assert_eq!([credit(1_400, 9_000, 1_000_000, true), credit(0, 1_000, 1_000_000, true)], [0, 0]);
        assert_eq!(Incident::new(Timestamp(1), Timestamp(2), 1_000_001, false), None);
    }
}
