//! Working hours in a time zone, with holidays, and arithmetic in working time. Times are Unix milliseconds.

use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};

const DAY_NAMES: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const DAY_MINUTES: u16 = 1_440;
/// Calculations look no further ahead than this: ten years.
const DAYS_MAX: usize = 3_660;
const HOLIDAYS_MAX: usize = 1_000;
const HOURS_BYTES_MAX: usize = 1_024;

/// Sorted, disjoint periods of a day, in minutes from midnight.
type Shifts = Vec<(u16, u16)>;

/// When people work. The default is around the clock.
#[derive(Debug, Clone, PartialEq)]
pub struct WorkingHours {
    /// From Monday.
    week: [Shifts; 7],
    zone: TimeZone,
    /// First and last days.
    holidays: Vec<(Date, Date)>,
    /// Days that are worked although the week or a holiday has them off.
    extra_days: Vec<(Date, Date)>,
}

/// An invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct HoursError {
    /// `working_hours`, `time_zone` or `holidays`.
    pub field: &'static str,
    /// The value, and what was expected.
    pub message: String,
}

impl Default for WorkingHours {
    fn default() -> Self {
        let week = std::array::from_fn(|_| vec![(0, DAY_MINUTES)]);
        Self { week, zone: TimeZone::UTC, holidays: Vec::new(), extra_days: Vec::new() }
    }
}

impl WorkingHours {
    /// Parses the three settings.
    ///
    /// - `hours`: empty or `24x7`, or as in `Mon-Fri 09:00-12:00 13:00-18:00; Sat 09:00-12:00`.
    /// - `time_zone`: an IANA name or an offset such as `+08:00`; empty for UTC.
    /// - `holidays`: `2027-01-01` or `2027-02-06..2027-02-12`. With a leading `+`, the days are worked.
    pub fn parse(hours: &str, time_zone: &str, holidays: &[String]) -> Result<Self, HoursError> {
        let error = |field| move |message| HoursError { field, message };
        let mut parsed = Self { zone: zone(time_zone.trim()).map_err(error("time_zone"))?, ..Self::default() };
        if !matches!(hours.trim(), "" | "24x7") {
            parsed.week = week(hours).map_err(error("working_hours"))?;
        }
        if holidays.len() > HOLIDAYS_MAX {
            return Err(error("holidays")(format!("expected at most {HOLIDAYS_MAX} entries")));
        }
        for text in holidays.iter().map(|text| text.trim()) {
            match text.strip_prefix('+') {
                Some(text) => parsed.extra_days.push(dates(text).map_err(error("holidays"))?),
                None => parsed.holidays.push(dates(text).map_err(error("holidays"))?),
            }
        }
        Ok(parsed)
    }

    /// The moment at which `working_ms` of working time have passed since `from_ms`; at most ten years later.
    pub fn add(&self, from_ms: u64, working_ms: u64) -> u64 {
        let mut left = working_ms;
        for (start, end) in self.periods(from_ms) {
            if left <= end - start {
                return start + left;
            }
            left -= end - start;
        }
        from_ms.saturating_add(DAYS_MAX as u64 * 86_400_000)
    }

    /// The working time between two moments.
    pub fn between(&self, from_ms: u64, to_ms: u64) -> u64 {
        let periods = self.periods(from_ms).take_while(|(start, _)| *start < to_ms);
        periods.map(|(start, end)| end.min(to_ms) - start).sum()
    }

    /// The working periods from `from_ms` on, in order.
    fn periods(&self, from_ms: u64) -> impl Iterator<Item = (u64, u64)> {
        let from = i64::try_from(from_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let first = from.map(|from| self.zone.to_datetime(from).date());
        let days = first.into_iter().flat_map(|first| first.series(1.day()).take(DAYS_MAX));
        let periods = days.flat_map(move |day| {
            let moments = move |(start, end): &(u16, u16)| Some((self.moment(day, *start)?, self.moment(day, *end)?));
            self.shifts(day).iter().filter_map(moments)
        });
        periods.map(move |(start, end)| (start.max(from_ms), end)).filter(|(start, end)| start < end)
    }

    fn shifts(&self, day: Date) -> &[(u16, u16)] {
        let is_in = |spans: &[(Date, Date)]| spans.iter().any(|(first, last)| (*first..=*last).contains(&day));
        let usual = &self.week[day.weekday().to_monday_zero_offset() as usize];
        if is_in(&self.extra_days) {
            // A day that is usually off gets the hours of the week's first working day.
            std::iter::once(usual).chain(&self.week).find(|shifts| !shifts.is_empty()).unwrap_or(usual)
        } else if is_in(&self.holidays) {
            &[]
        } else {
            usual
        }
    }

    fn moment(&self, day: Date, minutes: u16) -> Option<u64> {
        let local = day.at(0, 0, 0, 0).checked_add(i32::from(minutes).minutes()).ok()?;
        u64::try_from(self.zone.to_timestamp(local).ok()?.as_millisecond()).ok()
    }
}

fn zone(text: &str) -> Result<TimeZone, String> {
    if text.is_empty() {
        return Ok(TimeZone::UTC);
    }
    jiff::fmt::temporal::DateTimeParser::new()
        .parse_time_zone(text)
        .map_err(|_| format!("{text:?} is not a time zone: expected a name such as Asia/Shanghai, or +08:00"))
}

fn week(text: &str) -> Result<[Shifts; 7], String> {
    const EXAMPLE: &str = "as in `Mon-Fri 09:00-12:00 13:00-18:00; Sat 09:00-12:00`";
    if text.len() > HOURS_BYTES_MAX {
        return Err(format!("expected at most {HOURS_BYTES_MAX} bytes"));
    }
    let text = text.to_lowercase().replace(['–', '—', '~', '～'], "-").replace('：', ":").replace(" - ", "-");
    let mut week: [Shifts; 7] = Default::default();
    // The days that the next times apply to, and whether they have any yet.
    let (mut days, mut has_times) = (Vec::new(), false);
    let words = text.split(|c: char| c.is_whitespace() || ",;，；".contains(c)).filter(|word| !word.is_empty());
    for word in words {
        if word.starts_with(|c: char| c.is_ascii_digit()) && !days.is_empty() {
            let shift = shift(word).ok_or_else(|| {
                format!("{word:?} is not a period within one day: expected 09:00-18:00; split a night shift at 24:00")
            })?;
            days.iter().for_each(|day: &usize| week[*day].push(shift));
            has_times = true;
        } else {
            if std::mem::take(&mut has_times) {
                days.clear();
            }
            days.extend(weekdays(word).ok_or_else(|| format!("{word:?} is not a weekday: expected days {EXAMPLE}"))?);
        }
    }
    if !has_times {
        return Err(format!("expected times after the days, {EXAMPLE}"));
    }
    for shifts in &mut week {
        shifts.sort_unstable();
        shifts.dedup_by(|next, merged| {
            let overlaps = next.0 <= merged.1;
            if overlaps {
                merged.1 = merged.1.max(next.1);
            }
            overlaps
        });
    }
    Ok(week)
}

/// `mon`, `monday` or `sun-thu`.
fn weekdays(word: &str) -> Option<Vec<usize>> {
    let day = |name: &str| DAY_NAMES.iter().position(|full| name.len() >= 3 && full.starts_with(name));
    let (first, last) = word.split_once('-').unwrap_or((word, word));
    let (first, last) = (day(first)?, day(last)?);
    Some((0..=(last + 7 - first) % 7).map(|step| (first + step) % 7).collect())
}

fn shift(word: &str) -> Option<(u16, u16)> {
    let minutes = |time: &str| {
        let (hour, minute) = time.split_once(':').unwrap_or((time, "0"));
        let (hour, minute): (u8, u8) = (hour.parse().ok()?, minute.parse().ok()?);
        Some(u16::from(hour) * 60 + u16::from(minute)).filter(|total| minute < 60 && *total <= DAY_MINUTES)
    };
    let (start, end) = word.split_once('-')?;
    Some((minutes(start)?, minutes(end)?)).filter(|(start, end)| start < end)
}

fn dates(text: &str) -> Result<(Date, Date), String> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let span = first.trim().parse::<Date>().ok().zip(last.trim().parse::<Date>().ok());
    span.filter(|(first, last)| first <= last)
        .ok_or_else(|| format!("{text:?} is not a day or a range: expected 2027-01-01 or 2027-02-06..2027-02-12"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn at(text: &str) -> u64 {
        text.parse::<Timestamp>().unwrap().as_millisecond() as u64
    }

    fn office(holidays: &[&str]) -> WorkingHours {
        let holidays: Vec<String> = holidays.iter().map(ToString::to_string).collect();
        WorkingHours::parse("Mon-Fri 09:00-12:00 13:00-18:00", "Asia/Shanghai", &holidays).unwrap()
    }

    #[test]
    fn work_pauses_for_lunch_nights_weekends_and_holidays() {
        let friday = at("2027-02-05T17:00+08:00");
        assert_eq!(office(&[]).add(friday, HOUR), at("2027-02-05T18:00+08:00"));
        assert_eq!(office(&[]).add(friday, 5 * HOUR), at("2027-02-08T14:00+08:00"));
        assert_eq!(office(&["2027-02-06..2027-02-12"]).add(friday, 2 * HOUR), at("2027-02-15T10:00+08:00"));
        let made_up = office(&["2027-02-06..2027-02-12", "+2027-02-14"]);
        assert_eq!(made_up.add(friday, 2 * HOUR), at("2027-02-14T10:00+08:00"));
        assert_eq!(office(&[]).add(at("2027-02-06T11:00+08:00"), 0), at("2027-02-08T09:00+08:00"));
        assert_eq!(WorkingHours::default().add(friday, 100 * HOUR), friday + 100 * HOUR);
    }

    #[test]
    fn a_change_of_clocks_shortens_the_day() {
        let sundays = WorkingHours::parse("Sun 00:00-24:00", "Europe/Berlin", &[]).unwrap();
        assert_eq!(sundays.between(at("2027-03-27T00:00Z"), at("2027-03-30T00:00Z")), 23 * HOUR);
    }

    #[test]
    fn between_is_the_inverse_of_add() {
        let hours = office(&["2027-02-06..2027-02-12", "+2027-02-14"]);
        for step in 0..500 {
            let (from, working) = (at("2027-01-25T00:00Z") + step * 4_999_999, step * 7_919 % 200 * 1_234_567);
            assert_eq!(hours.between(from, hours.add(from, working)), working, "{from} + {working}");
        }
        assert_eq!(hours.between(5, 1), 0);
        assert_eq!(hours.add(u64::MAX, 1), u64::MAX);
    }

    #[test]
    fn hours_can_be_written_in_several_ways() {
        for text in ["monday–friday 9-12，13：00 - 18:00;", "Mon,Tue 9-12 13-18; Wed-Fri 13-17 9-12 15-18"] {
            assert_eq!(WorkingHours::parse(text, " Asia/Shanghai", &[]), Ok(office(&[])), "{text}");
        }
        assert!(WorkingHours::parse("Sun-Thu 8-16", "+03:00", &[]).is_ok());
    }

    #[test]
    fn errors_name_the_field_and_the_value() {
        for (hours, zone, holiday, field, value) in [
            ("Mon 22:00-06:00", "", "2027-01-01", "working_hours", "22:00-06:00"),
            ("Mon 9-25", "", "2027-01-01", "working_hours", "9-25"),
            ("Mo 9-17", "", "2027-01-01", "working_hours", "mo"),
            ("Mon 9-17; Tue", "", "2027-01-01", "working_hours", "times"),
            ("", "Mars/Olympus", "2027-01-01", "time_zone", "Mars/Olympus"),
            ("", "", "2027-02-30", "holidays", "2027-02-30"),
            ("", "", "2027-02-02..2027-02-01", "holidays", "2027-02-02"),
        ] {
            let error = WorkingHours::parse(hours, zone, &[holiday.to_owned()]).unwrap_err();
            assert!(error.field == field && error.message.contains(value), "{error:?}");
        }
    }
}
