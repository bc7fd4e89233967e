//! The TOML file of a tariff. Values are checked while they are read, so that an error names its line.

use super::prices::{Item, PriceKey, RatePrices, Stated};
use super::week::{DAY_MINUTES, DAYS, Week};
use super::{Rate, Tariff, TariffError, WHOLE};
use crate::money::{Currency, decimal, parse_micro};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::SpotTerms;
use cpi::units::DurationText;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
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
    first_day: Option<Day>,
    last_day: Option<Day>,
    #[serde(default)]
    egress_includes_checkpoints: bool,
    price: Table<STANDARD>,
    #[serde(default)]
    class: Classes,
    #[serde(default)]
    rate: Vec<Table<RATE>>,
    #[serde(default)]
    discount_percent: BTreeMap<String, Percent>,
    #[serde(default)]
    rebate: Vec<Rebate>,
    spot: Option<Spot>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Spot {
    discount_percent: Percent,
    notice: Option<Time>,
    min_runtime: Option<Time>,
}

impl Spot {
    fn terms(&self) -> Result<SpotTerms, String> {
        let ms = |time: &Option<Time>| time.as_ref().map(|time| time.0);
        let permille = (self.discount_percent.0 / (WHOLE / 1000)) as u32;
        let notice_ms = ms(&self.notice).unwrap_or(SpotTerms::DEFAULT_NOTICE_MS);
        SpotTerms::new(permille, notice_ms, ms(&self.min_runtime).unwrap_or(0)).map_err(|error| error.to_string())
    }
}

/// The kinds of [`Table`]: `[price]`, `[class.NAME]` and `[[rate]]`.
const STANDARD: u8 = 0;
const CLASS: u8 = 1;
const RATE: u8 = 2;

type Classes = BTreeMap<String, Table<CLASS>>;

/// A table with prices. Only a rate has the other fields.
#[derive(Default)]
struct Table<const KIND: u8> {
    prices: Stated,
    name: Option<Name>,
    days: Option<Vec<Weekday>>,
    from: Option<Minute>,
    to: Option<Minute>,
    class: Classes,
}

enum Key<const KIND: u8> {
    Price(PriceKey),
    Name,
    Days,
    From,
    To,
    Class,
}

impl<'de, const KIND: u8> Deserialize<'de> for Key<KIND> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let key = String::deserialize(deserializer)?;
        match (KIND, key.as_str(), PriceKey::parse(&key)) {
            (RATE | CLASS, _, Some(PriceKey { item: Item::Egress, .. })) => {
                Err(D::Error::custom("egress has one price, in `[price]`"))
            }
            (_, _, Some(price)) => Ok(Self::Price(price)),
            (RATE, "name", _) => Ok(Self::Name),
            (RATE, "days", _) => Ok(Self::Days),
            (RATE, "from", _) => Ok(Self::From),
            (RATE, "to", _) => Ok(Self::To),
            (RATE, "class", _) => Ok(Self::Class),
            _ => Err(D::Error::custom(format!(
                "unknown field `{}`, expected {}a price: `cpu_core`, `memory_gib`, `chip`, `server` or `storage_tb`, \
                followed by `_hour`, `_day` or `_month`{}",
                key.escape_debug(),
                if KIND == RATE { "`name`, `days`, `from`, `to`, `class` or " } else { "" },
                if KIND == STANDARD { "; or `egress_gb`" } else { "" },
            ))),
        }
    }
}

impl<'de, const KIND: u8> Deserialize<'de> for Table<KIND> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de, const KIND: u8> Visitor<'de> for Table<KIND> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a table of prices")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(key) = map.next_key::<Key<KIND>>()? {
            match key {
                Key::Price(key) => {
                    if self.prices.0.insert(key.item, key.convert(map.next_value::<Price>()?.0)).is_some() {
                        let item = format!("{:?}", key.item).to_lowercase();
                        return Err(A::Error::custom(format!("the {item} price is given twice, in different units")));
                    }
                }
                Key::Name => self.name = Some(map.next_value()?),
                Key::Days => self.days = Some(map.next_value()?),
                Key::From => self.from = Some(map.next_value()?),
                Key::To => self.to = Some(map.next_value()?),
                Key::Class => self.class = map.next_value()?,
            }
        }
        match KIND {
            STANDARD => self.prices.over(&Stated::default()).map_err(A::Error::custom).map(|_| self),
            CLASS if self.prices.0.is_empty() => Err(A::Error::custom("a server class needs at least one price")),
            RATE if self.name.is_none() => Err(A::Error::missing_field("name")),
            _ => Ok(self),
        }
    }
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
scalar!(Time(u64), |text| {
    let ms = if matches!(text, "0" | "0s") { Some(0) } else { text.parse::<DurationText>().ok().map(|time| time.ms) };
    ms.ok_or_else(|| "expected a time such as \"90s\" or \"10m\"".to_owned())
});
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

impl Table<RATE> {
    fn name(&self) -> &str {
        self.name.as_ref().map_or("standard", |name| &name.0)
    }

    /// Its prices for each class. Later tables win: `[price]`, the rate, `[class.NAME]`, the rate's `class.NAME`.
    fn resolve(&self, file: &File) -> Result<RatePrices, String> {
        let others = self.prices.over(&file.price.prices).map_err(|error| format!("rate {}: {error}", self.name()))?;
        let of_class = |class: &String| {
            let mut tables = [&file.class, &self.class].into_iter().filter_map(|classes| classes.get(class));
            let prices = tables.try_fold(others.clone(), |below, table| table.prices.over(&below));
            let prices = prices.map_err(|error| format!("class {class:?} at the rate {}: {error}", self.name()))?;
            Ok((class.clone(), prices.class_price()))
        };
        let classes = file.class.keys().chain(self.class.keys()).map(of_class).collect::<Result<_, String>>()?;
        Ok(RatePrices { others: others.class_price(), classes })
    }

    /// Its start as a minute of the day, and its length.
    fn hours(&self) -> Result<(u32, u32), String> {
        match (&self.from, &self.to) {
            (Some(Minute(from)), Some(Minute(to))) if from < to => Ok((*from, to - from)),
            (Some(Minute(from)), Some(Minute(to))) if to < from && *from < DAY_MINUTES => {
                Ok((*from, to + DAY_MINUTES - from))
            }
            (None, None) if self.days.is_some() => Ok((0, DAY_MINUTES)),
            _ => Err(format!("rate {}: give two different times as `from` and `to`, or only `days`", self.name())),
        }
    }
}

/// The standard rate and the other rates, their prices by class, and when each applies.
fn rates_of(file: &File) -> Result<(Vec<Rate>, Vec<RatePrices>, Week), String> {
    if file.rate.len() > RATES_MAX {
        return Err(format!("a tariff has at most {RATES_MAX} rates, found {}", file.rate.len()));
    }
    let (standard, mut week) = (Table::<RATE>::default(), Week::default());
    let tables: Vec<_> = [&standard].into_iter().chain(&file.rate).collect();
    for (index, one) in tables.iter().enumerate().skip(1) {
        let (name, (start, minutes)) = (one.name(), one.hours()?);
        let days: BTreeSet<u32> =
            one.days.as_ref().map_or_else(|| (0..7).collect(), |days| days.iter().map(|day| day.0).collect());
        if days.is_empty() || (one.prices.0.is_empty() && one.class.is_empty()) {
            return Err(format!("rate {name} needs at least one day and one price"));
        }
        for day in days {
            week.assign(day * DAY_MINUTES + start, minutes, index)
                .map_err(|(other, time)| format!("rates {} and {name} overlap on {time}", tables[other].name()))?;
        }
    }
    let prices = tables.iter().map(|table| table.resolve(file)).collect::<Result<Vec<_>, _>>()?;
    let rates =
        tables.iter().zip(&prices).map(|(table, it)| Rate { name: table.name().to_owned(), price: it.others.units() });
    Ok((rates.collect(), prices, week))
}

/// Replaces what word processors, web pages and Chinese input methods put in place of ASCII. Lines keep their numbers.
fn as_ascii(text: &str) -> String {
    let plain = |c: char| match c {
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => None,
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - 0xfee0),
        '“' | '”' | '„' => Some('"'),
        '‘' | '’' => Some('\''),
        '‐'..='—' | '−' => Some('-'),
        '【' => Some('['),
        '】' => Some(']'),
        c if c.is_whitespace() && !c.is_ascii() => Some(' '),
        c => Some(c),
    };
    text.chars().filter_map(plain).collect()
}

fn tariff_of(file: File, default_zone: &TimeZone, default_start: Option<Timestamp>) -> Result<Tariff, String> {
    let (rates, prices, week) = rates_of(&file)?;
    let egress_gib_micro = file.price.prices.get(Item::Egress);
    if file.egress_includes_checkpoints && egress_gib_micro == 0 {
        return Err("`egress_includes_checkpoints` needs a price such as `egress_gb` in `[price]`".to_owned());
    }
    let spot = file.spot.as_ref().map(Spot::terms).transpose()?;
    let zone = file.time_zone.map_or_else(|| default_zone.clone(), |zone| zone.0);
    let day_of = |at: Timestamp| {
        let instant = jiff::Timestamp::from_millisecond(at.0 as i64).unwrap_or_default();
        zone.to_datetime(instant).date()
    };
    let stated_day = file.first_day.map(|day| day.0);
    let first_day = stated_day.or_else(|| default_start.map(day_of)).ok_or("missing field `first_day`")?;
    let last_day = file.last_day.map(|day| day.0);
    if let Some(last_day) = last_day.filter(|last_day| *last_day < first_day) {
        return Err(format!("`last_day` {last_day} is before `first_day` {first_day}"));
    }
    let start_of = |day: Date| {
        let start = day.to_zoned_datetime(zone.clone()).expect("the year is in range");
        Timestamp(start.timestamp().as_millisecond().max(0) as u64)
    };
    let end = last_day.and_then(|day| day.tomorrow().ok()).map_or(Timestamp(u64::MAX), start_of);
    let span = start_of(first_day)..end;
    let rebates: BTreeMap<_, _> = file.rebate.iter().map(|tier| (tier.above_per_month.0, tier.percent.0)).collect();
    if rebates.len() < file.rebate.len() {
        return Err("two rebates have the same `above_per_month`".to_owned());
    }
    let discounts = file.discount_percent.into_iter().map(|(partner, percent)| (partner, percent.0)).collect();
    let (name, pool, currency) = (file.name.0, file.pool.trim().to_owned(), file.currency.0);
    Ok(Tariff {
        name,
        pool,
        currency,
        zone,
        first_day,
        last_day,
        span,
        rates,
        discounts,
        rebates,
        week,
        prices,
        egress_gib_micro,
        egress_includes_checkpoints: file.egress_includes_checkpoints,
        spot,
    })
}

impl Tariff {
    /// Reads a file that has a first day. `default_zone` applies unless the file names a time zone.
    pub fn parse(text: &str, default_zone: &TimeZone) -> Result<Self, TariffError> {
        tariff_of(File::parse(text)?, default_zone, None).map_err(TariffError::File)
    }

    /// Like [`Self::parse`], but without a first day the tariff begins on the day of `default_start` in its zone. Also
    /// returns the file with that day written into it, so that it means the same whenever it is read again.
    pub fn complete(
        text: &str,
        default_zone: &TimeZone,
        default_start: Timestamp,
    ) -> Result<(Self, String), TariffError> {
        let file = File::parse(text)?;
        let is_complete = file.first_day.is_some();
        let tariff = tariff_of(file, default_zone, Some(default_start)).map_err(TariffError::File)?;
        if is_complete {
            return Ok((tariff, text.to_owned()));
        }

        // The added line may take the file over its limit.
        let completed = format!("first_day = {}\n{}", tariff.first_day, text.trim_start_matches('\u{feff}'));
        check_size(&completed)?;
        Ok((tariff, completed))
    }
}

fn check_size(text: &str) -> Result<(), TariffError> {
    if text.len() > FILE_BYTES_MAX {
        return Err(TariffError::File(format!("a tariff has at most {FILE_BYTES_MAX} bytes, found {}", text.len())));
    }
    Ok(())
}

impl File {
    fn parse(text: &str) -> Result<Self, TariffError> {
        check_size(text)?;

        let text = text.trim_start_matches('\u{feff}');
        let located = |error: toml::de::Error, text: &str| match error.span().filter(|span| span.end > 0) {
            Some(span) => {
                let number = text.bytes().take(span.start).filter(|byte| *byte == b'\n').count();
                let line = text.lines().nth(number).unwrap_or_default().trim();
                let line: String = line.chars().filter(|c| !c.is_control()).take(60).collect();
                format!("line {}, `{line}`: {}", number + 1, error.message())
            }
            None => error.message().to_owned(),
        };
        // A file that is valid as it stands is not altered, because its names may contain such characters.
        let file = toml::from_str(text).or_else(|_| {
            let text = as_ascii(text);
            toml::from_str(&text).map_err(|error| located(error, &text))
        });
        file.map_err(TariffError::File)
    }
}
