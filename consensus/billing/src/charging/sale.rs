//! The provider's side of the rule: when the run's time was metered, what it costs, and going back to a checkpoint.

use super::rates::Rates;
use crate::meter::Phase;
use crate::money::{Money, MoneyError};
use crate::observation::{Ending, Outcome};
use crate::rating::{FreeReason, HOUR_MS, Usage};
use crate::receipt::Receipt;
use crate::run::Sale;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{ChargingTerms, CheckpointMark};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Spans kept for one run. The oldest is added to the base.
const SPANS_MAX: usize = 256;
/// A buyer's record may lack the last saved checkpoint, or those of this long a time.
const RECORD_LAG_MS: u64 = 3_600_000;

/// The start of a time in which the run was metered as running. It lasts for the running time up to the next span.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    at: Timestamp,
    /// The meter's reading at `at`.
    usage: Usage,
}

/// What a provider keeps of a run with charging terms.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SaleCharging {
    pub(super) terms: ChargingTerms,
    spans: Vec<Span>,
    /// The amount for the running time before the first span, in millionths.
    base_micro: u64,
    saved: Option<CheckpointMark>,
    /// An objection that names an earlier checkpoint than this time is a dispute.
    floor: Timestamp,
    /// The run last stopped running because this node was down.
    is_stopped_by_outage: bool,
    /// The lease ended without an outcome.
    pub(super) is_superseded: bool,
    /// When the meter had stopped, before it went back to a checkpoint.
    pub(super) interrupted_at: Option<Timestamp>,
}

impl SaleCharging {
    pub fn new(terms: ChargingTerms) -> Box<Self> {
        Box::new(Self { terms, ..Self::default() })
    }

    pub fn note_saved(&mut self, checkpoint: CheckpointMark) {
        if checkpoint.follows(self.saved) {
            let previous = self.saved.replace(checkpoint).map_or(0, |previous| previous.at.0);
            self.floor = Timestamp(previous.min(checkpoint.at.0.saturating_sub(RECORD_LAG_MS)));
        }
    }

    fn saved_at(&self) -> Timestamp {
        self.saved.map_or(Timestamp(0), |saved| saved.at)
    }

    /// The meter's times at `at`, given that its running time has reached `running_ms`.
    fn reading(&self, at: Timestamp, running_ms: u64) -> Usage {
        let index = self.spans.partition_point(|span| span.at <= at).saturating_sub(1);
        let Some(span) = self.spans.get(index) else { return Usage::default() };
        let most_ms = self.spans.get(index + 1).map_or(running_ms, |next| next.usage.running_ms.min(running_ms));
        Usage {
            running_ms: span.usage.running_ms.saturating_add(at.0).saturating_sub(span.at.0).min(most_ms),
            ..span.usage
        }
    }

    /// The sum for the first `ms` of running time.
    fn sum(&self, rates: Rates<'_>, ms: u64) -> u128 {
        let base_ms = self.spans.first().map_or(0, |first| first.usage.running_ms);
        let base =
            (u128::from(self.base_micro) * HOUR_MS).saturating_mul(ms.min(base_ms).into()) / u128::from(base_ms.max(1));
        let ends = self.spans.iter().skip(1).map(|next| next.usage.running_ms.min(ms)).chain([ms]);
        let spans = self.spans.iter().zip(ends);
        let sums = spans.map(|(span, end)| rates.sum(span.at.0, end.saturating_sub(span.usage.running_ms)));
        sums.fold(base, u128::saturating_add)
    }
}

impl Sale {
    /// The amount for a reading of the run's meter. Every receipt but a correction gets its amount here.
    pub fn rate(&self, usage: &Usage) -> Result<Money, MoneyError> {
        let Some(charging) = &self.charging else { return self.terms.rate(usage) };
        let (rates, ms) = (Rates(&self.terms, &charging.terms), usage.billed_ms());
        let egress_bytes = usage.charged_bytes(&charging.terms, charging.interrupted_at.is_some(), self.streamed.bytes);
        rates.amount(charging.sum(rates, ms), ms, egress_bytes)
    }

    /// What the part of the first `billed_ms` of running time that lies in `span` costs, in millionths. `None` if it is
    /// not known when the run ran.
    pub(crate) fn cost_within(&self, span: Range<Timestamp>, billed_ms: u64) -> Option<u64> {
        let charging = self.charging.as_ref()?;
        let first = charging.spans.first()?;
        if first.usage.running_ms > 0 && span.start < first.at {
            return None;
        }
        let sum = |at| charging.sum(Rates(&self.terms, &charging.terms), charging.reading(at, billed_ms).running_ms);
        u64::try_from(sum(span.end).saturating_sub(sum(span.start)) / HOUR_MS).ok()
    }

    /// Applies the terms of the lease. Only the first call does anything.
    pub(crate) fn apply_terms(&mut self, terms: ChargingTerms) {
        if self.charging.is_none() {
            self.charging = Some(SaleCharging::new(terms));
            self.restart_spans(self.terms.price(self.meter.usage.running_ms).map_or(0, |amount| amount.micro()));
        }
    }

    /// Changes the meter's phase, as the backend reports it.
    pub(crate) fn enter(&mut self, at: Timestamp, phase: Phase) {
        self.meter.enter(at, phase);
        if let Some(charging) = self.charging.as_mut().filter(|_| phase == Phase::Running) {
            charging.is_stopped_by_outage = false;
        }
        self.note_span();
    }

    /// Marks a time in which this node was down.
    pub(crate) fn skip(&mut self, from: Timestamp, to: Timestamp) {
        self.meter.skip(from, to);
        if let Some(charging) = self.charging.as_mut().filter(|_| self.meter.phase == Phase::Running) {
            charging.is_stopped_by_outage = true;
        }
        self.note_span();
    }

    /// Begins a span if the meter is running, but has not been since the last one began.
    fn note_span(&mut self) {
        let Some(charging) = self.charging.as_mut().filter(|_| self.meter.phase == Phase::Running) else { return };
        let span = Span { at: self.meter.read_at, usage: self.meter.usage };
        let continues = |last: &Span| last.at.0 + span.usage.running_ms == span.at.0 + last.usage.running_ms;
        if !charging.spans.last().is_some_and(continues) {
            charging.spans.push(span);
        }
        if charging.spans.len() > SPANS_MAX {
            let sum = charging.sum(Rates(&self.terms, &charging.terms), charging.spans[1].usage.running_ms);
            charging.base_micro = u64::try_from(sum / HOUR_MS).unwrap_or(u64::MAX);
            charging.spans.remove(0);
        }
    }

    /// Forgets when the running time so far was metered. It cost `micro`.
    fn restart_spans(&mut self, micro: u64) {
        let Some(charging) = &mut self.charging else { return };
        let span =
            (self.meter.usage.running_ms > 0).then_some(Span { at: self.meter.read_at, usage: self.meter.usage });
        (charging.base_micro, charging.spans) = (micro, Vec::from_iter(span));
        self.note_span();
    }

    /// Continues from a receipt that the meter was just set to, after a restore. Any checkpoint up to its end may have
    /// been saved; the buyer knows which.
    pub(crate) fn continue_from(&mut self, receipt: &Receipt) {
        self.restart_spans(receipt.amount.micro());
        if let Some(charging) = self.charging.as_mut().filter(|_| !receipt.is_closing()) {
            let sequence = charging.saved.map_or(0, |saved| saved.sequence);
            charging.saved = Some(CheckpointMark::new(sequence, charging.saved_at().max(receipt.until)));
            (charging.interrupted_at, self.meter.usage.waived) = (None, None);
        }
    }

    /// Stops the meter with the run's outcome.
    pub(crate) fn finish(&mut self, at: Timestamp, outcome: &Outcome) {
        let (before, is_exact) = (self.meter.reading(at), !self.meter.was_interrupted());
        self.meter.finish(at, outcome);
        let Some(charging) = &mut self.charging else { return };
        let usage = &mut self.meter.usage;
        if let late_ms @ 1.. = usage.running_ms.saturating_sub(before.running_ms) {
            // The start was reported late, or not at all.
            let seen_at = charging.spans.first().map_or(self.meter.read_at, |first| first.at);
            let usage = Usage { running_ms: 0, ..*usage };
            (charging.base_micro, charging.spans) =
                (0, vec![Span { at: Timestamp(seen_at.0.saturating_sub(late_ms)), usage }]);
        } else if let Some((wall_ms, first)) = outcome.wall_ms.zip(charging.spans.first())
            && !is_exact
            && first.usage.running_ms == 0
        {
            // The elapsed time includes frozen time, which must not make room for the time in which results were stored.
            let ran_ms = charging.reading(Timestamp(first.at.0.saturating_add(wall_ms)), usage.running_ms).running_ms;
            usage.staging_ms += usage.running_ms - ran_ms;
            usage.running_ms = ran_ms;
        }
        if outcome.is_provider_fault {
            let saved_at = charging.saved_at();
            self.rewind(saved_at, u64::MAX, FreeReason::ProviderFault);
        }
    }

    /// Does not charge the running time in `span`, in which the buyer's cancellation had not arrived. The meter has stopped.
    pub(crate) fn waive(&mut self, span: Range<Timestamp>) {
        let Some(charging) = &self.charging else { return };
        let usage = &mut self.meter.usage;
        let running_ms = |at| charging.reading(at, usage.running_ms).running_ms;
        let waived_ms = running_ms(span.end).saturating_sub(running_ms(span.start));

        usage.running_ms -= waived_ms;
        usage.unmetered_ms += waived_ms;
    }

    /// Stops the meter of a run whose lease ended without an outcome.
    pub(crate) fn supersede(&mut self, at: Timestamp) {
        self.forget_results();
        self.meter.enter(at, Phase::Stopped);
        let Some(charging) = &mut self.charging else {
            self.meter.usage.waived = Some(FreeReason::Superseded);
            return;
        };
        charging.is_superseded = true;
        if charging.is_stopped_by_outage || self.meter.usage.running_ms == 0 {
            let saved_at = charging.saved_at();
            self.rewind(saved_at, u64::MAX, FreeReason::Superseded);
        }
    }

    /// Answers a buyer that has lost the run, and keeps the work up to `kept`. Returns whether the claim is now lower.
    pub(crate) fn concede(&mut self, kept: Option<Ending>) -> bool {
        let before = self.meter;
        let Some(charging) = &self.charging else {
            if self.may_be_lost {
                self.meter.usage.waived.get_or_insert(FreeReason::Superseded);
            }
            return self.meter != before;
        };
        let was_whole = charging.interrupted_at.is_none();
        if was_whole && !self.may_be_lost && !charging.is_superseded {
            return false;
        }
        let (mut at, mut ms_max) = match kept {
            Some(Ending { at, wall_ms: Some(ms @ 1..), .. }) => (at, ms),
            _ => (Timestamp(0), 0),
        };
        // A buyer without charging terms objects to any charge.
        if !was_whole && at >= before.read_at && ms_max >= before.usage.running_ms {
            (at, ms_max) = (Timestamp(0), 0);
        }
        if at < charging.floor {
            (at, ms_max) = (charging.saved_at(), u64::MAX);
        }
        self.rewind(at, ms_max, FreeReason::Superseded);
        was_whole || self.meter != before
    }

    /// Sets a stopped meter back to `at`, and to at most `ms_max`. If nothing is left, the run is free for `reason`.
    fn rewind(&mut self, at: Timestamp, ms_max: u64, reason: FreeReason) {
        let (Some(charging), meter) = (&mut self.charging, &mut self.meter) else { return };
        charging.interrupted_at.get_or_insert(meter.read_at);
        let Usage { running_ms, staging_ms, frozen_ms, unmetered_ms, .. } =
            charging.reading(at, meter.usage.running_ms);
        let running_ms = running_ms.min(ms_max);
        if running_ms == 0 {
            meter.usage.waived.get_or_insert(reason);
            return;
        }
        meter.usage = Usage { running_ms, staging_ms, frozen_ms, unmetered_ms, waived: None, ..meter.usage };
        meter.read_at = meter.read_at.min(at);
        self.drop_marks_after(at);
    }

    /// Forgets the months that end after the time to which the meter went back.
    pub(crate) fn drop_marks_after(&mut self, at: Timestamp) {
        let kept = self.marks.partition_point(|mark| mark.until <= at);
        self.period = self.marks.get(kept).map_or(self.period, |dropped| dropped.period);
        self.marks.truncate(kept);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn golden_rows() {
        golden::binary::<consensus_core::negotiation::ChargedRun>("billing/charged-run", 1);
        golden::binary::<super::SaleCharging>("billing/sale-charging", 1);
    }
}
