//! Which of a tariff's rates applies at each minute of the week, by the local clock.

use consensus_base::time::Timestamp;
use jiff::tz::TimeZone;
use std::collections::BTreeMap;

pub(super) const DAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
pub(super) const DAY_MINUTES: u32 = 24 * 60;
const WEEK_MINUTES: u32 = 7 * DAY_MINUTES;

/// Disjoint intervals in minutes since Monday 00:00: for each start, the end and the rate. Rate 0 applies between them.
#[derive(Debug, Clone, Default)]
pub(super) struct Week(BTreeMap<u32, (u32, usize)>);

impl Week {
    /// Assigns up to a day to `rate`. If another rate has some of it, returns that rate and the first shared time.
    pub fn assign(&mut self, start: u32, minutes: u32, rate: usize) -> Result<(), (usize, String)> {
        let end = start + minutes;
        for (start, end) in [(start, end.min(WEEK_MINUTES)), (0, end.saturating_sub(WEEK_MINUTES))] {
            if let Some((&from, &(_, other))) = self.0.range(..end).find(|(_, (until, _))| start < *until) {
                let at = from.max(start);
                let day = DAYS[(at / DAY_MINUTES) as usize];
                return Err((other, format!("{day} at {:02}:{:02}", at % DAY_MINUTES / 60, at % 60)));
            }
            if start < end {
                self.0.insert(start, (end, rate));
            }
        }
        Ok(())
    }

    /// The rate at `at`, and a later time until which it certainly applies.
    pub fn rate_at(&self, zone: &TimeZone, at: Timestamp) -> (usize, Timestamp) {
        let instant = i64::try_from(at.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        let Some(instant) = instant.filter(|_| !self.0.is_empty()) else { return (0, Timestamp(u64::MAX)) };
        let local = zone.to_datetime(instant);
        let day = local.weekday().to_monday_zero_offset() as u32;
        let minute = day * DAY_MINUTES + local.hour() as u32 * 60 + local.minute() as u32;
        let (end, rate) = match self.0.range(..=minute).next_back() {
            Some((_, &(end, rate))) if minute < end => (end, rate),
            _ => (self.0.range(minute..).next().map_or(WEEK_MINUTES, |(start, _)| *start), 0),
        };
        let until = at.0 + u64::from(end - minute) * 60_000 - local.second() as u64 * 1000 - at.0 % 1000;
        let clock_change = zone.following(instant).next().map(|change| change.timestamp().as_millisecond() as u64);
        (rate, Timestamp(until.min(clock_change.unwrap_or(u64::MAX)).max(at.0 + 1)))
    }
}
