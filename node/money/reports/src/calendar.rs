//! Hours, days and months in a time zone.
//!
//! A period is a number: for an hour, the Unix time of its start in seconds; for a day or month, that of its first date's
//! midnight in UTC. Days and months therefore keep their dates if the zone is changed.

use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};
use node_api::reports::{Interval, PeriodView};

pub(crate) const HOUR_S: u64 = 3_600;
pub(crate) const DAY_S: u64 = 86_400;
/// Times are limited to the years 1971 to 8999, in which no calculation here can fail. Providers date their receipts.
const RANGE_S: (u64, u64) = (365 * DAY_S, 221_845_000_000);

fn instant(at_s: u64) -> Timestamp {
    Timestamp::from_second(at_s.cast_signed()).unwrap_or(Timestamp::MAX)
}

fn seconds(at: Timestamp) -> u64 {
    at.as_second().max(0).cast_unsigned()
}

fn date_of(period: u64) -> Date {
    TimeZone::UTC.to_datetime(instant(period)).date()
}

#[derive(Clone)]
pub(crate) struct Calendar(pub TimeZone);

impl Calendar {
    /// The period that contains the Unix time `at_s`.
    pub fn period(&self, interval: Interval, at_s: u64) -> u64 {
        let at_s = at_s.clamp(RANGE_S.0, RANGE_S.1);
        let offset = self.0.to_offset(instant(at_s));
        let local_s = at_s.saturating_add_signed(offset.seconds().into());
        let day = local_s - local_s % DAY_S;
        match interval {
            Interval::Hour => at_s - local_s % HOUR_S,
            Interval::Day => day,
            Interval::Month => day - (date_of(day).day() as u64 - 1) * DAY_S,
        }
    }

    /// The period `count` periods after `period`.
    pub fn shift(interval: Interval, period: u64, count: i64) -> u64 {
        let by_s = match interval {
            Interval::Hour => count * HOUR_S.cast_signed(),
            Interval::Day => count * DAY_S.cast_signed(),
            Interval::Month => date_of(period).saturating_add(count.months()).duration_since(date_of(period)).as_secs(),
        };
        period.saturating_add_signed(by_s)
    }

    fn start(&self, interval: Interval, period: u64) -> Timestamp {
        match interval {
            Interval::Hour => instant(period),
            _ => self.0.to_timestamp(date_of(period).into()).unwrap_or(Timestamp::MAX),
        }
    }

    /// Describes the periods from `first` to `last` by the name of the first.
    pub fn view(&self, interval: Interval, first: u64, last: u64) -> PeriodView {
        let name = match interval {
            Interval::Hour => {
                instant(first).to_zoned_datetime(self.0.clone()).strftime("%Y-%m-%dT%H:%M%:z").to_string()
            }
            Interval::Day => date_of(first).to_string(),
            Interval::Month => date_of(first).strftime("%Y-%m").to_string(),
        };
        let [start, end] = [first, Self::shift(interval, last, 1)].map(|at| self.start(interval, at).to_string());
        PeriodView { name, start, end }
    }

    /// Reads a month, a date or a time. Returns its first and its last second, in Unix time.
    pub fn parse(&self, text: &str) -> Option<(u64, u64)> {
        let local = |at: DateTime| self.0.to_timestamp(at).ok().map(seconds);
        let dates = |first: Date, last: Date| {
            Some((local(first.into())?, local(last.tomorrow().ok()?.into())?.saturating_sub(1)))
        };
        match text.len() {
            7 => format!("{text}-01").parse().ok().and_then(|first: Date| dates(first, first.last_of_month())),
            8 | 10 => text.parse().ok().and_then(|date| dates(date, date)),
            _ => text.parse().ok().map(seconds).or_else(|| local(text.parse().ok()?)).map(|at_s| (at_s, at_s)),
        }
    }
}
