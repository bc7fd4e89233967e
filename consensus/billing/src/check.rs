//! The buyer's check of a receipt against the award and its own record of the run.

use crate::observation::Ending;
use crate::period::{Calendar, Period};
use crate::receipt::{Ground, Receipt};
use crate::run::Purchase;
use crate::settlement::CALENDAR_SKEW_MS;
use consensus_base::time::Timestamp;

/// Besides the configured tolerance, clocks may run at rates that differ by one part in this many.
const DRIFT: u64 = 1000;

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finding {
    Correct,
    /// The buyer's record is not complete yet.
    TooEarly,
    Wrong(Ground),
}

pub(crate) fn check(purchase: &Purchase, receipt: &Receipt, now: Timestamp, tolerance_ms: u64) -> Finding {
    let is_free = receipt.amount.micro() == 0;
    let Some(award) = &purchase.award else {
        return if is_free { Finding::Correct } else { Finding::Wrong(Ground::UnknownRun) };
    };
    if receipt.is_closing() && purchase.ending.is_none() {
        return Finding::TooEarly;
    }
    if receipt.is_correction() {
        return check_correction(purchase, receipt, now);
    }
    if receipt.terms != award.terms || award.quantity.is_some_and(|quantity| quantity != receipt.quantity) {
        return Finding::Wrong(Ground::Terms);
    }
    // The final receipt decides on streams that the buyer has not counted yet.
    if !receipt.is_closing() && purchase.prices_egress() && receipt.usage.result_bytes > purchase.streamed.bytes_max() {
        return Finding::TooEarly;
    }

    let limit = span_ms(purchase, now, tolerance_ms);
    let is_priced_right = match purchase.amount_max(receipt, limit) {
        Some(most) => most.is_ok_and(|most| most.checked_sub(&receipt.amount).is_ok()),
        // A region may miss the terms of a run that another custodian placed with it. It need not object to its own
        // discount.
        None if receipt.provider == receipt.buyer => {
            award.terms.rate(&receipt.usage).is_ok_and(|most| most.checked_sub(&receipt.amount).is_ok())
        }
        None => award.terms.rate(&receipt.usage).as_ref() == Ok(&receipt.amount),
    };
    let is_chargeable = match purchase.chargeable(limit, tolerance_ms) {
        Some(Ending { at, wall_ms, .. }) => {
            let ends_in_time = !purchase.is_interrupted() || receipt.until <= at && is_priced_right;
            ends_in_time && Some(receipt.usage.billed_ms()) <= wall_ms
        }
        None => !purchase.is_interrupted(),
    };
    if !is_priced_right && (is_chargeable || purchase.charging.is_none()) {
        return Finding::Wrong(Ground::Amount);
    }
    if !is_chargeable && !is_free {
        return if receipt.is_closing() { Finding::Wrong(Ground::RunLost) } else { Finding::TooEarly };
    }
    // The provider has signed the reported time itself, so no tolerance applies. An interim receipt may exceed it by the
    // time in which results were stored.
    let reported = purchase.ending.and_then(|ending| ending.wall_ms).filter(|_| receipt.is_closing());
    if receipt.usage.billed_ms() > reported.map_or(limit, |wall_ms| wall_ms.min(limit)) {
        return Finding::Wrong(Ground::Time);
    }
    Finding::Correct
}

/// The longest that the run can have taken: the time from its award to its end, with the tolerances.
pub(crate) fn span_ms(purchase: &Purchase, now: Timestamp, tolerance_ms: u64) -> u64 {
    let awarded_at = purchase.award.as_ref().map_or(now, |award| award.at);
    let ms = purchase.ending.map_or(now, |ending| ending.at).0.saturating_sub(awarded_at.0);
    ms.saturating_add(ms / DRIFT).saturating_add(tolerance_ms)
}

/// Whether the receipt charges only months from the award to now, and no open one more than the whole run. A provider
/// that has closed the current month early charges the next.
pub(crate) fn has_plausible_months(
    purchase: &Purchase,
    receipt: &Receipt,
    closed: Option<Period>,
    calendar: &Calendar,
    now: Timestamp,
) -> bool {
    let awarded_at = purchase.award.as_ref().map_or(0, |award| award.at.0);
    let first = calendar.period_of(Timestamp(awarded_at.saturating_sub(CALENDAR_SKEW_MS)));
    let last = calendar.period_of(Timestamp(now.0 + CALENDAR_SKEW_MS)).next();
    let mut open = receipt.marks().filter(|mark| Some(mark.period) > closed);
    open.all(|mark| (first..=last).contains(&mark.period) && mark.amount_micro <= receipt.amount.micro())
}

/// A correction needs no approval up to the agreed total or, without one, the buyer's own estimate.
fn check_correction(purchase: &Purchase, receipt: &Receipt, now: Timestamp) -> Finding {
    let agreed = purchase.receipts.agreed().filter(|agreed| agreed.is_closing());
    match agreed.map(|agreed| agreed.amount.clone()).or_else(|| purchase.estimate(now)) {
        Some(limit) if limit.checked_sub(&receipt.amount).is_ok() => Finding::Correct,
        _ => Finding::Wrong(Ground::NeedsApproval),
    }
}
