//! The day on which a ledger entry is booked.

use consensus_base::time::Timestamp;
use consensus_billing::ledger::{Entry, Source};
use consensus_billing::period::Calendar;
use consensus_billing::run::Side;
use consensus_billing::store::{self, ReadError, Store};
use jiff::civil::Date;

/// The most by which two time zones differ.
const ZONES_APART_MS: u64 = 26 * 3_600_000;

/// The entry's day in this region. A provider's month may end at another hour; its charges then stay in that month.
pub(crate) fn booking_date(store: &impl Store, calendar: &Calendar, entry: &Entry) -> Result<Date, ReadError> {
    let mut at = entry.effective_at;
    let [earlier, later] = [at.0.saturating_sub(ZONES_APART_MS), at.0.saturating_add(ZONES_APART_MS)];
    if calendar.period_of(Timestamp(earlier)) != calendar.period_of(Timestamp(later))
        && let Source::Run(run, Some(_)) = entry.source
        && let Some(purchase) = store::run(store, (run, Side::Buyer))?
        && let Some(mark) = purchase.receipts().agreed().and_then(|it| it.marks().find(|mark| mark.until >= at))
    {
        let within = at.0.min(calendar.end(mark.period).0.saturating_sub(1)).max(calendar.start(mark.period).0);
        // A month that was closed early is further away, and its usage keeps its date.
        if (earlier..=later).contains(&within) {
            at = Timestamp(within);
        }
    }
    let instant = i64::try_from(at.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    Ok(calendar.0.to_datetime(instant.unwrap_or(jiff::Timestamp::MAX)).date())
}
