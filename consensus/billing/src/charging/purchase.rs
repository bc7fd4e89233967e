//! The buyer's side of the rule: its own figure for a run, and the most that it accepts.

use super::rates::Rates;
use crate::estimate::Due;
use crate::money::{Money, MoneyError};
use crate::observation::{Award, Ending};
use crate::receipt::Receipt;
use crate::run::Purchase;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{ChargedRun, RunEnding};

/// The longest time from an offer to its acceptance. A plan's offer is held for a minute.
const OFFER_AGE_MS_MAX: u64 = 120_000;

impl Purchase {
    /// Whether the run's work after its last checkpoint is lost through no fault of the buyer. Without charging terms, that
    /// is so for every lost run.
    pub(crate) fn is_interrupted(&self) -> bool {
        let recorded = self.charging.as_ref().and_then(|charged| charged.end);
        self.ending.is_some_and(|ending| ending.is_lost)
            && recorded.is_none_or(|(_, end)| end == RunEnding::Interrupted)
    }

    fn charged(&self) -> Option<(&Award, &ChargedRun)> {
        self.award.as_ref().zip(self.charging.as_deref())
    }

    /// The start of the program by the provider's clock, roughly.
    fn start_at_provider(&self, award: &Award, charged: &ChargedRun) -> u64 {
        let staging_ms = self.started_at.map_or(0, |at| at.0.saturating_sub(award.at.0));
        charged.terms.offered_at().0.saturating_add(staging_ms)
    }

    /// The time from the run's start to its last checkpoint. The buyer cannot tell how long a lost run went on after it.
    pub(crate) fn checkpointed_ms(&self) -> u64 {
        let span = |(award, charged): (&Award, &ChargedRun)| {
            let ms = charged.checkpoint?.at.0.saturating_sub(self.start_at_provider(award, charged));
            Some(ms.min(self.ending?.at.0.saturating_sub(award.at.0)))
        };
        self.charged().and_then(span).unwrap_or(0)
    }

    /// The time and the amount that are charged if the run is interrupted: those up to its last saved checkpoint.
    pub(crate) fn saved(&self) -> Due {
        let saved_ms = |(award, charged): (&Award, &ChargedRun)| {
            let at = charged.checkpoint?.at.0;
            let elapsed_ms = at.saturating_sub(self.start_at_provider(award, charged));

            // A receipt leaves out the time in which the run was frozen.
            let metered = |receipt: &Receipt| receipt.usage.billed_ms() + at.saturating_sub(receipt.until.0);
            Some(self.receipts.agreed().map_or(elapsed_ms, |receipt| metered(receipt).min(elapsed_ms)))
        };

        let ms = self.charged().and_then(saved_ms).unwrap_or(0);
        Due { micro: self.rated(ms).map_or(0, |cost| cost.micro()), ms }
    }

    /// What the run will be charged. Unlike [`Self::cost`], this leaves out what interim receipts have charged after an
    /// interrupted run's last checkpoint, because its final receipt takes that back.
    pub fn due(&self, now: Timestamp) -> Due {
        let last = self.receipts.agreed().filter(|receipt| receipt.is_closing());
        let whole = Due {
            micro: self.cost(now).map_or(0, |cost| cost.micro()),
            ms: last.map_or_else(|| self.estimated_ms(now), |receipt| receipt.usage.billed_ms()),
        };

        if last.is_none() && self.is_interrupted() { self.saved().min(whole) } else { whole }
    }

    /// The cost of `ms` without a pause from the run's start, and of its egress. `None` without charging terms.
    pub fn rated(&self, ms: u64) -> Option<Money> {
        let (award, charged) = self.charged()?;
        let rates = Rates(&award.terms, &charged.terms);
        let bytes = if let Some((_, RunEnding::Collected { result_bytes })) = charged.end { result_bytes } else { 0 };
        let streamed_bytes = if ms > 0 { self.streamed.bytes } else { 0 };
        let bytes = bytes.min(charged.terms.egress_bytes_max()).saturating_add(streamed_bytes);
        rates.amount(rates.sum(self.start_at_provider(award, charged), ms), ms, bytes).ok()
    }

    /// The most that the time and the results in `receipt` can cost, if the run took place within `span_ms` of its
    /// award. `None` without charging terms.
    pub(crate) fn amount_max(&self, receipt: &Receipt, span_ms: u64) -> Option<Result<Money, MoneyError>> {
        let (award, charged) = self.charged()?;
        let (rates, from, ms) =
            (Rates(&award.terms, &charged.terms), charged.terms.offered_at().0, receipt.usage.billed_ms());
        let streamed_bytes = self.streamed.bytes_max();
        let claimed_bytes = receipt.usage.charged_bytes(&charged.terms, self.is_interrupted(), streamed_bytes);
        let egress_bytes = match charged.end {
            _ if !receipt.is_closing() => claimed_bytes.min(streamed_bytes),
            Some((_, RunEnding::Collected { result_bytes })) => {
                claimed_bytes.min(result_bytes.saturating_add(streamed_bytes))
            }
            // The buyer has no results of a run that was lost.
            Some(_) => claimed_bytes.min(streamed_bytes),
            None => claimed_bytes,
        };
        let span = from..from.saturating_add(span_ms).saturating_add(OFFER_AGE_MS_MAX);
        // One more millisecond covers the rounding of a provider that continues from a receipt.
        let sum = rates.highest_sum(span, ms.saturating_add(1)).saturating_add(crate::rating::HOUR_MS);
        Some(rates.amount(sum, ms, egress_bytes))
    }

    /// For a run that was given up because its provider did not answer a cancellation, the time from its award to that.
    fn ms_until_cancellation(&self, tolerance_ms: u64) -> Option<u64> {
        let (award, charged) = self.charged()?;
        let (at, end) = charged.end?;
        let is_unanswered = end == RunEnding::ByBuyer && at.0.saturating_add(tolerance_ms) < self.ending?.at.0;

        is_unanswered.then(|| at.0.saturating_sub(award.at.0))
    }

    /// For a lost run with charging terms, how much of it may be charged: up to `at` by the provider's clock, and for at
    /// most `wall_ms`. An objection states it.
    pub(crate) fn chargeable(&self, span_ms: u64, tolerance_ms: u64) -> Option<Ending> {
        let (ending, charged) = self.ending.filter(|ending| ending.is_lost).zip(self.charging.as_ref())?;
        let from = charged.terms.offered_at().0;
        let (at, ms) = match charged.checkpoint {
            _ if !self.is_interrupted() => {
                (Timestamp(from.saturating_add(span_ms)), self.ms_until_cancellation(tolerance_ms).unwrap_or(span_ms))
            }
            Some(last) => (last.at, last.at.0.saturating_sub(from).saturating_add(tolerance_ms).min(span_ms)),
            None => (ending.at, 0),
        };
        Some(Ending { at, wall_ms: Some(ms), is_lost: true })
    }
}
