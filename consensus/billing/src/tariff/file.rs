//! The TOML file of a tariff. Values are checked while they are read, so that an error names its line.

use super::week::{DAY_MINUTES, DAYS, Week};
use super::{Rate, Tariff, TariffError, WHOLE};
use crate::money::{Currency, decimal, parse_micro};
use consensus_core::time::Timestamp;
use cpi::resource::PriceList;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use serde::{Deserialize, Deserializer, de::Error as _};
use std::collections::{BTreeMap, BTreeSet};
use toml::Value;

/// Maximum size of a file.
pub const FILE_BYTES_MAX: usize = 32 << 10;
/// The highest unit price, in millionths.
pub const PRICE_MICRO_MAX: u64 = 1_000_000_000_000_000;
const RATES_MAX: usize = 48;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    name: Name,
    pool: String,
    currency: Code,
    time_zone: Option<Zone>,
    first_day: Day,
    last_day: Option<Day>,
    price: Prices,
    #[serde(default)]
    rate: Vec<TimedRate>,
    #[serde(default)]
    discount_percent: BTreeMap<String, Percent>,
    #[serde(default)]
    rebate: Vec<Rebate>,
}

/// All three are required, so that nothing is free by omission.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Prices {
    cpu_core_hour: Price,
    memory_gib_hour: Price,
    chip_hour: Price,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TimedRate {
    name: Name,
    days: Option<Vec<Weekday>>,
    from: Option<Minute>,
    to: Option<Minute>,
    cpu_core_hour: Option<Price>,
    memory_gib_hour: Option<Price>,
    chip_hour: Option<Price>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rebate {
    above_per_month: Amount,
    percent: Percent,
}

/// Defines a value that may be written with or without quotes, and is parsed from its text.
macro_rules! scalar {
    ($name:ident($inner:ty), $parse:expr) => {
        struct $name($inner);

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let parse: fn(&str) -> Result<$inner, String> = $parse;
                let text = text_of(Value::deserialize(deserializer)?).map_err(D::Error::custom)?;
                parse(text.trim()).map(Self).map_err(D::Error::custom)
            }
        }
    };
}

fn text_of(value: Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Integer(number) => Ok(number.to_string()),
        // Up to 15 digits, the shortest decimal form of a float is the number that was written.
        Value::Float(number) if number.is_finite() && number.to_string().trim_start_matches('0').len() > 16 => {
            Err("a number with more than 15 digits must be written in quotes".to_owned())
        }
        Value::Float(number) => Ok(number.to_string()),
        Value::Datetime(time) => Ok(time.to_string()),
        other => Err(format!("expected a number or a text, found {}", other.type_str())),
    }
}

fn up_to(text: &str, most: u64) -> Result<u64, String> {
    let micro = parse_micro(text).map_err(|error| error.to_string())?;
    let too_high = || format!("expected at most {}", decimal(most.into()).trim_end_matches(".000000"));
    (micro <= most).then_some(micro).ok_or_else(too_high)
}

scalar!(Amount(u64), |text| up_to(text, u64::MAX));
scalar!(Price(u64), |text| up_to(text, PRICE_MICRO_MAX));
scalar!(Percent(u64), |text| up_to(text.trim_end_matches(['%', ' ']), WHOLE));
scalar!(Code(Currency), |text| Currency::parse(text).map_err(str::to_owned));
scalar!(Zone(TimeZone), |text| {
    let known = TimeZone::get(text).ok().filter(|zone| zone.iana_name().is_some());
    known.ok_or_else(|| "expected an IANA time zone, such as Asia/Shanghai".to_owned())
});
scalar!(Name(String), |text| {
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "._-".contains(c));
    let is_name = is_plain && text.starts_with(char::is_alphanumeric) && text.len() <= 63;
    is_name
        .then(|| text.to_owned())
        .ok_or_else(|| "expected 1 to 63 bytes of letters, digits, `.`, `_` and `-`".to_owned())
});
scalar!(Day(Date), |text| {
    let day = text.parse::<Date>().ok().filter(|day| text.len() <= 10 && (1970..9000).contains(&day.year()));
    day.ok_or_else(|| "expected a date from 1970 to 8999 without a time, as in 2027-01-31".to_owned())
});
scalar!(Weekday(u32), |text| {
    let day = DAYS.iter().position(|day| text.len() >= 3 && day.starts_with(&text.to_lowercase()));
    day.map(|day| day as u32).ok_or_else(|| "expected mon, tue, wed, thu, fri, sat or sun".to_owned())
});
scalar!(Minute(u32), |text| match text.split(':').map(|part| part.parse::<u8>().ok()).collect::<Vec<_>>()[..] {
    [Some(hour), Some(minute)] | [Some(hour), Some(minute), Some(0)] if minute < 60 && (hour, minute) <= (24, 0) => {
        Ok(u32::from(hour) * 60 + u32::from(minute))
    }
    _ => Err("expected a time from \"00:00\" to \"24:00\"".to_owned()),
});

impl TimedRate {
    /// Its start as a minute of the day, and its length.
    fn hours(&self) -> Result<(u32, u32), String> {
        match (&self.from, &self.to) {
            (Some(Minute(from)), Some(Minute(to))) if from < to => Ok((*from, to - from)),
            (Some(Minute(from)), Some(Minute(to))) if to < from && *from < DAY_MINUTES => {
                Ok((*from, to + DAY_MINUTES - from))
            }
            (None, None) if self.days.is_some() => Ok((0, DAY_MINUTES)),
            _ => Err(format!("rate {}: give two different times as `from` and `to`, or only `days`", self.name.0)),
        }
    }
}

/// The standard rate, the other rates, and when each applies.
fn rates_of(prices: &Prices, timed: &[TimedRate]) -> Result<(Vec<Rate>, Week), String> {
    if timed.len() > RATES_MAX {
        return Err(format!("a tariff has at most {RATES_MAX} rates, found {}", timed.len()));
    }
    let standard = [&prices.cpu_core_hour, &prices.memory_gib_hour, &prices.chip_hour];
    let rate = |name: &str, given: [Option<&Price>; 3]| {
        let [cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro] =
            [0, 1, 2].map(|at| given[at].unwrap_or(standard[at]).0);
        let price = PriceList { currency: String::new(), cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro };
        Rate { name: name.to_owned(), price }
    };
    let (mut rates, mut week) = (vec![rate("standard", [None; 3])], Week::default());
    for one in timed {
        let (name, (start, minutes)) = (&one.name.0, one.hours()?);
        let given = [&one.cpu_core_hour, &one.memory_gib_hour, &one.chip_hour].map(Option::as_ref);
        let days: BTreeSet<u32> =
            one.days.as_ref().map_or_else(|| (0..7).collect(), |days| days.iter().map(|day| day.0).collect());
        if days.is_empty() || given.iter().all(Option::is_none) {
            return Err(format!("rate {name} needs at least one day and one price"));
        }
        rates.push(rate(name, given));
        for day in days {
            week.assign(day * DAY_MINUTES + start, minutes, rates.len() - 1)
                .map_err(|(other, time)| format!("rates {} and {name} overlap on {time}", rates[other].name))?;
        }
    }
    Ok((rates, week))
}

fn tariff_of(file: File, default_zone: &TimeZone) -> Result<Tariff, String> {
    let zone = file.time_zone.map_or_else(|| default_zone.clone(), |zone| zone.0);
    let (first_day, last_day) = (file.first_day.0, file.last_day.map(|day| day.0));
    if let Some(last_day) = last_day.filter(|last_day| *last_day < first_day) {
        return Err(format!("`last_day` {last_day} is before `first_day` {first_day}"));
    }
    let start_of = |day: Date| {
        let start = day.to_zoned_datetime(zone.clone()).expect("the year is in range");
        Timestamp(start.timestamp().as_millisecond().max(0) as u64)
    };
    let end = last_day.and_then(|day| day.tomorrow().ok()).map_or(Timestamp(u64::MAX), start_of);
    let span = start_of(first_day)..end;
    let (rates, week) = rates_of(&file.price, &file.rate)?;
    let rebates: BTreeMap<_, _> = file.rebate.iter().map(|tier| (tier.above_per_month.0, tier.percent.0)).collect();
    if rebates.len() < file.rebate.len() {
        return Err("two rebates have the same `above_per_month`".to_owned());
    }
    let discounts = file.discount_percent.into_iter().map(|(partner, percent)| (partner, percent.0)).collect();
    let (name, pool, currency) = (file.name.0, file.pool, file.currency.0);
    Ok(Tariff { name, pool, currency, zone, first_day, last_day, span, rates, discounts, rebates, week })
}

impl Tariff {
    /// Reads a tariff's file. `default_zone` applies unless the file names a time zone.
    pub fn parse(text: &str, default_zone: &TimeZone) -> Result<Self, TariffError> {
        if text.len() > FILE_BYTES_MAX {
            return Err(TariffError::File(format!(
                "a tariff has at most {FILE_BYTES_MAX} bytes, found {}",
                text.len()
            )));
        }
        let text = text.trim_start_matches('\u{feff}');
        let located = |error: toml::de::Error| match error.span().filter(|span| span.end > 0) {
            Some(span) => {
                let number = text.bytes().take(span.start).filter(|byte| *byte == b'\n').count();
                let line = text.lines().nth(number).unwrap_or_default().trim();
                let line: String = line.chars().filter(|c| !c.is_control()).take(60).collect();
                format!("line {}, `{line}`: {}", number + 1, error.message())
            }
            None => error.message().to_owned(),
        };
        toml::from_str(text).map_err(located).and_then(|file| tariff_of(file, default_zone)).map_err(TariffError::File)
    }
}
