//! The terms by which a run is charged, and the record that a task's holder keeps for the buyer's check.
//!
//! A provider signs [`ChargingTerms`] with its offer and its acceptance. Their presence is the agreement that an
//! interrupted run is charged up to its last saved checkpoint, and in full if the buyer's side ended it.

use super::outcome::RunOutcome;
use crate::custody::Binding;
use consensus_base::time::Timestamp;
use cpi::reason::Fault;
use cpi::resource::GIB;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Maximum number of periods: seven changes of rate a day, for 90 days and the time that a run may be delayed.
pub(super) const PERIODS_MAX: usize = 768;
/// Maximum number of different rates.
const RATES_MAX: usize = 64;

/// What a provider charges for one run, in addition to the highest hourly price in its offer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChargingTerms {
    from: Timestamp,
    /// Hourly prices of the whole lease, in millionths.
    rates: Vec<u64>,
    /// Consecutive periods from `from`, each as its length in ms and an index into `rates`.
    periods: Vec<(u64, u8)>,
    egress_gib_micro: u64,
    egress_bytes_max: u64,
    #[serde(default)]
    has_declared_chips: bool,
    /// Whether checkpoints count as egress. Billing's rows have no place for it, so only [`whole`] encodes it.
    #[serde(skip)]
    pub(super) charges_checkpoints: bool,
}

impl ChargingTerms {
    /// Terms that are offered at `from`, with one rate and free egress.
    pub fn new(from: Timestamp) -> Self {
        Self { from, ..Self::default() }
    }

    /// Prices at most `bytes_max` of results that leave the provider's region.
    #[must_use]
    pub fn with_egress(self, gib_micro: u64, bytes_max: u64) -> Self {
        Self { egress_gib_micro: gib_micro, egress_bytes_max: bytes_max, ..self }
    }

    /// States whether the run's chips are only declared.
    #[must_use]
    pub fn with_declared_chips(self, has_declared_chips: bool) -> Self {
        Self { has_declared_chips, ..self }
    }

    /// Whether the run's chips are only declared: they are counted and charged, but it gets no device.
    pub fn has_declared_chips(&self) -> bool {
        self.has_declared_chips
    }

    /// Appends a period. Returns false if there is no room for it.
    pub fn push_period(&mut self, ms: u64, hour_micro: u64) -> bool {
        let index = self.rates.iter().position(|rate| *rate == hour_micro).unwrap_or(self.rates.len());
        if let Some((length, _)) = self.periods.last_mut().filter(|(_, last)| usize::from(*last) == index) {
            *length = length.saturating_add(ms);
            return true;
        }
        if self.periods.len() == PERIODS_MAX || index == RATES_MAX {
            return false;
        }
        self.rates.extend((index == self.rates.len()).then_some(hour_micro));
        self.periods.push((ms, index as u8));
        true
    }

    /// Whether the terms are within the limits for peer input.
    pub(super) fn is_bounded(&self) -> bool {
        self.periods.len() <= PERIODS_MAX && self.rates.len() <= RATES_MAX
    }

    /// Makes the price of egress also apply to checkpoints.
    #[must_use]
    pub fn with_checkpoint_egress(self, charges_checkpoints: bool) -> Self {
        Self { charges_checkpoints, ..self }
    }

    /// The time of the offer, by the provider's clock.
    pub fn offered_at(&self) -> Timestamp {
        self.from
    }

    /// Divides all time, in ms by the provider's clock, into periods with their hourly prices. `highest` is the price in
    /// the offer. It limits every rate, and applies after the last period.
    pub fn periods(&self, highest: u64) -> impl Iterator<Item = (Range<u64>, u64)> {
        let rate = move |index: u8| self.rates.get(usize::from(index)).map_or(highest, |rate| highest.min(*rate));
        let listed = self.periods.iter().map(move |(ms, index)| (*ms, rate(*index)));
        listed.chain([(u64::MAX, highest)]).scan((0, self.from.0), |(start, end), (ms, rate)| {
            *end = end.saturating_add(ms);
            Some((std::mem::replace(start, *end)..*end, rate))
        })
    }

    /// The price of one GiB of results, in millionths.
    pub fn egress_gib_micro(&self) -> u64 {
        self.egress_gib_micro
    }

    /// The most bytes of results that are charged: the storage of the lease.
    pub fn egress_bytes_max(&self) -> u64 {
        self.egress_bytes_max
    }

    /// The most that the results of the run can cost.
    pub fn egress_micro_max(&self) -> u64 {
        self.egress_micro(self.egress_bytes_max)
    }

    /// The charge for sending `bytes`, rounded up to a millionth.
    pub fn egress_micro(&self, bytes: u64) -> u64 {
        let product = u128::from(bytes) * u128::from(self.egress_gib_micro);
        u64::try_from(product.div_ceil(GIB.into())).unwrap_or(u64::MAX)
    }
}

/// Encodes the terms of an offer, an acceptance or a lease together with `charges_checkpoints`.
pub(super) mod whole {
    use super::ChargingTerms;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Whole<Terms> {
        terms: Terms,
        charges_checkpoints: bool,
    }

    pub fn serialize<S: Serializer>(terms: &Option<ChargingTerms>, serializer: S) -> Result<S::Ok, S::Error> {
        terms
            .as_ref()
            .map(|terms| Whole { terms, charges_checkpoints: terms.charges_checkpoints })
            .serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<ChargingTerms>, D::Error> {
        let whole = Option::<Whole<ChargingTerms>>::deserialize(deserializer)?;
        Ok(whole.map(|whole| whole.terms.with_checkpoint_egress(whole.charges_checkpoints)))
    }
}

/// One checkpoint of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointMark {
    /// Counts the run's checkpoints from 1.
    pub sequence: u64,
    /// When the provider took it, by the provider's clock.
    pub at: Timestamp,
}

impl CheckpointMark {
    /// The checkpoint `sequence`, taken at `at`.
    pub fn new(sequence: u64, at: Timestamp) -> Self {
        Self { sequence, at }
    }

    /// Whether it is later than `known`. A provider that has restarted offers its last one again, with a later time.
    pub fn follows(self, known: Option<Self>) -> bool {
        known.is_none_or(|known| self.sequence > known.sequence)
    }
}

/// How a run ended, as far as that decides its charge. Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunEnding {
    /// Its results were collected, and it did not fail through its provider's fault.
    Collected {
        /// The size of its outputs and logs.
        result_bytes: u64,
    },
    /// It was lost through a cancellation or an outage of the buyer's side.
    ByBuyer,
    /// It was lost or failed for any other reason.
    Interrupted,
}

impl From<&RunOutcome> for RunEnding {
    fn from(outcome: &RunOutcome) -> Self {
        if outcome.reason.as_ref().is_some_and(|reason| reason.code.fault() == Fault::Provider) {
            return Self::Interrupted;
        }
        let files = outcome.outputs.iter().chain(&outcome.logs);
        Self::Collected { result_bytes: files.fold(0, |sum, file| sum.saturating_add(file.size_bytes)) }
    }
}

/// The holder's record of a run with [`ChargingTerms`]. It is replicated with the task, so the origin learns what
/// happened while a custodian held it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChargedRun {
    /// The award.
    pub binding: Binding,
    /// The terms in the acceptance.
    pub terms: ChargingTerms,
    /// Its last checkpoint that a custodian stored.
    pub checkpoint: Option<CheckpointMark>,
    /// When and how it ended. For a run that was given up after its cancellation, the time is that of the cancellation.
    pub end: Option<(Timestamp, RunEnding)>,
}

impl ChargedRun {
    /// A run that was just bound.
    pub fn new(binding: Binding, terms: ChargingTerms) -> Self {
        Self { binding, terms, checkpoint: None, end: None }
    }

    /// Records a stored checkpoint, unless a later one is known.
    pub fn note_checkpoint(&mut self, checkpoint: CheckpointMark) {
        if checkpoint.follows(self.checkpoint) {
            self.checkpoint = Some(checkpoint);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_cover_all_time_and_never_exceed_the_offered_price() {
        let mut terms = ChargingTerms::new(Timestamp(100));
        assert_eq!(terms.periods(9).collect::<Vec<_>>(), [(0..u64::MAX, 9)]);
        assert!([(10, 4), (5, 4), (10, 20), (10, 4)].into_iter().all(|(ms, rate)| terms.push_period(ms, rate)));
        assert_eq!(
            terms.periods(9).collect::<Vec<_>>(),
            [(0..115, 4), (115..125, 9), (125..135, 4), (135..u64::MAX, 9)]
        );
    }

    #[test]
    fn the_largest_terms_stay_small() {
        let mut terms = ChargingTerms::new(Timestamp(u64::MAX)).with_egress(u64::MAX, u64::MAX);
        terms.charges_checkpoints = true;
        let pushed = (0..).take_while(|n| terms.push_period(12 * 3_600_000, u64::MAX - n % 64)).count();
        assert_eq!(pushed, PERIODS_MAX);
        assert!(consensus_base::codec::encode(1, &terms).unwrap().len() < 5_300);

        let facts = crate::negotiation::LeaseFacts { charging: Some(terms), ..Default::default() };
        let json = serde_json::to_vec(&facts).unwrap();
        assert!(json.len() < 13_000);
        assert_eq!(serde_json::from_slice(&json).ok(), Some(facts));
    }
}
