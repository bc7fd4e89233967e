//! Billing months, and how a run's cumulative receipt is divided among them.
//!
//! A receipt states the run's totals at the end of each earlier month ([`Mark`]). What a run costs in a month therefore
//! depends only on its latest receipt, so parties that missed different interim receipts still get the same figures.

use crate::rating::{FreeReason, Usage};
use crate::receipt::Receipt;
use consensus_base::time::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// Maximum number of earlier months in a receipt.
pub const MARKS_MAX: usize = 240;
const YEARS: RangeInclusive<u32> = 1969..=9000;

/// A calendar month, written as in `2026-01`. Decoding checks the range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct Period(u32);

/// Not a month.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a year and a month, as in 2026-01")]
pub struct PeriodError;

impl Period {
    /// The first month that can be written.
    pub const MIN: Self = Self(*YEARS.start() * 12);
    /// The last one.
    pub const MAX: Self = Self(*YEARS.end() * 12 + 11);

    /// The following month.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1).min(Self::MAX)
    }

    /// The year, and the month from 1 to 12.
    pub fn year_month(self) -> (i16, i8) {
        ((self.0 / 12) as i16, (self.0 % 12 + 1) as i8)
    }

    /// An encoding that preserves the order.
    pub fn to_bytes(self) -> [u8; 4] {
        self.0.to_be_bytes()
    }
}

impl TryFrom<u32> for Period {
    type Error = PeriodError;

    fn try_from(months: u32) -> Result<Self, PeriodError> {
        if YEARS.contains(&(months / 12)) { Ok(Self(months)) } else { Err(PeriodError) }
    }
}

impl From<Period> for u32 {
    fn from(period: Period) -> Self {
        period.0
    }
}

impl FromStr for Period {
    type Err = PeriodError;

    fn from_str(text: &str) -> Result<Self, PeriodError> {
        let (year, month) = text.split_once('-').ok_or(PeriodError)?;
        match (year.parse::<u16>(), month.parse::<u8>()) {
            (Ok(year), Ok(month @ 1..=12)) => (u32::from(year) * 12 + u32::from(month) - 1).try_into(),
            _ => Err(PeriodError),
        }
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (year, month) = self.year_month();
        write!(f, "{year}-{month:02}")
    }
}

/// The months of one time zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Calendar(pub TimeZone);

impl Default for Calendar {
    fn default() -> Self {
        Self(TimeZone::UTC)
    }
}

impl Calendar {
    /// The month that contains `at`.
    pub fn period_of(&self, at: Timestamp) -> Period {
        let instant = i64::try_from(at.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        let Some(local) = instant.map(|instant| self.0.to_datetime(instant)) else { return Period::MAX };
        Period(local.year() as u32 * 12 + local.month() as u32 - 1).min(Period::MAX)
    }

    /// The first instant of a month.
    pub fn start(&self, period: Period) -> Timestamp {
        let (year, month) = period.year_month();
        let start =
            jiff::civil::date(year, month, 1).to_zoned_datetime(self.0.clone()).expect("every period is in range");
        Timestamp(start.timestamp().as_millisecond().max(0) as u64)
    }

    /// The first instant after a month.
    pub fn end(&self, period: Period) -> Timestamp {
        self.start(period.next())
    }
}

/// A run's totals from its start to the end of one month.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The month.
    pub period: Period,
    /// The end of the time covered.
    pub until: Timestamp,
    /// The meter's reading.
    pub usage: Usage,
    /// The amount, in millionths.
    pub amount_micro: u64,
}

/// Charged and free time with its amount. Charged time and amount are negative if they revise an earlier month.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sums {
    /// The number of runs.
    pub runs: i128,
    /// The time that is charged.
    pub billed_ms: i128,
    /// The free time, in the order of [`FreeReason::ALL`].
    pub free_ms: [i128; 5],
    /// The amount, in millionths.
    pub amount_micro: i128,
}

impl Sums {
    fn of(mark: &Mark) -> Self {
        let mut free_ms = [0; 5];
        mark.usage.free().for_each(|(reason, ms)| free_ms[reason as usize] += i128::from(ms));
        Self { runs: 0, billed_ms: mark.usage.billed_ms().into(), free_ms, amount_micro: mark.amount_micro.into() }
    }

    /// Adds `other` times `factor`.
    pub fn add(&mut self, other: &Self, factor: i128) {
        self.runs += other.runs * factor;
        self.billed_ms += other.billed_ms * factor;
        self.amount_micro += other.amount_micro * factor;
        self.free_ms.iter_mut().zip(other.free_ms).for_each(|(sum, ms)| *sum += ms * factor);
    }

    /// The free time, for the reasons that have any.
    pub fn free(&self) -> impl Iterator<Item = (FreeReason, i128)> + use<> {
        FreeReason::ALL.into_iter().zip(self.free_ms).filter(|(_, ms)| *ms != 0)
    }

    pub(crate) fn is_bounded(&self) -> bool {
        let mut figures = [self.runs, self.billed_ms, self.amount_micro].into_iter().chain(self.free_ms);
        figures.all(|figure| i64::try_from(figure).is_ok())
    }
}

/// What one run costs in one month.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Charge {
    /// The month whose statement includes it.
    pub period: Period,
    /// The start of the time covered.
    pub from: Timestamp,
    /// Its end.
    pub until: Timestamp,
    /// The time and the amount.
    pub sums: Sums,
    /// Whether it only revises what an earlier month charged.
    pub is_revision: bool,
}

impl Receipt {
    /// The run's totals at the end of each of its months. The last are those of the receipt itself.
    pub fn marks(&self) -> impl Iterator<Item = Mark> {
        let own = Mark { period: self.period, until: self.until, usage: self.usage, amount_micro: self.amount.micro() };
        self.earlier.iter().copied().chain([own])
    }

    /// The receipt's amount by month, oldest first. The charges sum to the amount.
    pub fn charges(&self) -> impl Iterator<Item = Charge> {
        self.marks().scan(None, |previous: &mut Option<Mark>, mark| {
            let mut sums = Sums { runs: 1, ..Sums::of(&mark) };
            let before = previous.replace(mark);
            before.iter().for_each(|before| sums.add(&Sums::of(before), -1));
            // The final receipt can move some milliseconds from staging to running.
            sums.free_ms = sums.free_ms.map(|ms| ms.max(0));
            let from = before.map_or(Timestamp(mark.until.0.saturating_sub(mark.usage.total_ms())), |mark| mark.until);
            let is_revision = before.is_some() && sums.billed_ms <= 0 && sums.amount_micro != 0;
            Some(Charge { period: mark.period, from: from.min(mark.until), until: mark.until, sums, is_revision })
        })
    }

    /// Whether the receipt leaves the months up to `closed` as the `agreed` receipt has them.
    pub(crate) fn preserves(&self, closed: Option<Period>, agreed: Option<&Self>) -> bool {
        let is_closed = |mark: &Mark| Some(mark.period) <= closed;
        self.marks().take_while(is_closed).eq(agreed.into_iter().flat_map(Self::marks).take_while(is_closed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn months_are_parsed_and_printed() {
        for text in ["1970-01", "2026-12", "9000-12"] {
            assert_eq!(text.parse::<Period>().unwrap().to_string(), text);
        }
        assert_eq!("2026-12".parse::<Period>().unwrap().next(), "2027-1".parse().unwrap());
        for text in ["", "2026", "2026-00", "2026-13", "26-01", "2026-01-01", "99999-01"] {
            assert_eq!(text.parse::<Period>(), Err(PeriodError), "{text}");
        }
    }

    #[test]
    fn month_ends_follow_the_time_zone() {
        // Asunción had no midnight on 1 October 2023.
        let cases = [
            ("Asia/Shanghai", "2026-01", "2026-01-31T16:00:00Z"),
            ("Europe/Berlin", "2026-03", "2026-03-31T22:00:00Z"),
            ("America/Asuncion", "2023-09", "2023-10-01T04:00:00Z"),
        ];
        for (zone, period, end) in cases {
            let (calendar, period) = (Calendar(TimeZone::get(zone).unwrap()), period.parse().unwrap());
            let end = end.parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64;
            assert_eq!(calendar.end(period), Timestamp(end));
            assert_eq!([end - 1, end].map(|at| calendar.period_of(Timestamp(at))), [period, period.next()]);
        }
        assert_eq!(Calendar::default().period_of(Timestamp(u64::MAX)), Period::MAX);
    }
}
