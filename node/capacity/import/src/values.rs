//! Parsers for numbers, sizes, prices and choices as people type them. An error names the value and what was expected.

use crate::units::{Currency, HOUR, Thing, Unit};
use crate::{amounts, prices, quote};
use cpi::resource::{ComputeClass, Firmness};

pub(crate) const MICRO: u128 = 1_000_000;

/// Replaces full-width characters and unusual dashes with ASCII, drops invisible ones, and collapses white space.
pub fn normalize(text: &str) -> String {
    let plain = text.chars().filter_map(|c| match c {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(c as u32 - 0xfee0),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => Some('-'),
        '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => None,
        '￥' => Some('¥'),
        c => Some(c),
    });
    let text = plain.collect::<String>().split_whitespace().collect::<Vec<_>>().join(" ");
    // Spreadsheet programs mark text as `'text` or `="text"`, and a space before a quote keeps it in the cell.
    let quoted = text.strip_prefix('=').unwrap_or(&text).strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    quoted.or(text.strip_prefix('\'')).unwrap_or(&text).trim().to_owned()
}

/// Whether a cell says that there is no value.
pub(crate) fn is_blank(text: &str) -> bool {
    ["", "-", "--", "/", "无", "n/a", "na", "none", "null", "nan"].iter().any(|word| text.eq_ignore_ascii_case(word))
}

/// Reads a leading number in millionths, and returns it with the lower-case text after it. `1,024` has a thousands
/// separator if the value `is_whole` by nature, and `1.024` a decimal point if it is not; the other two are ambiguous.
pub(crate) fn number(text: &str, is_whole: impl Fn(&str) -> bool) -> Result<(u128, String), String> {
    let lower = normalize(text).to_lowercase();
    let invalid = || format!("{} is not a number, or is negative or too large", quote(text));
    if let Some(value) = lower.parse::<f64>().ok().filter(|value| lower.contains('e') && (0.0..1e15).contains(value)) {
        return Ok(((value * 1e6).round() as u128, String::new()));
    }
    let lower = lower.strip_prefix('+').unwrap_or(&lower);
    let end = lower.find(|c: char| !c.is_ascii_digit() && !".,'’ ".contains(c)).unwrap_or(lower.len());
    let (digits, unit) = (lower[..end].trim(), lower[end..].trim());
    let marks: Vec<(usize, &str)> = digits.match_indices(['.', ',']).collect();
    let point = match marks[..] {
        [(at, mark)] if digits.len() - at == 4 && (1..=3).contains(&at) && !digits.starts_with('0') => {
            match (mark, is_whole(unit)) {
                (",", true) => None,
                (".", false) => Some(at),
                _ => {
                    let (whole, fraction) = (&digits[..at], &digits[at + 1..]);
                    let decimals = fraction.strip_suffix('0').map_or_else(|| format!("{fraction}0"), str::to_owned);
                    return Err(format!("{} is ambiguous: write {whole}{fraction} or {whole}.{decimals}", quote(text)));
                }
            }
        }
        [.., (_, before), (_, last)] if before == last => None,
        [.., (at, _)] => Some(at),
        [] => None,
    };
    let (whole, fraction) = point.map_or((digits, ""), |at| (&digits[..at], &digits[at + 1..]));
    let groups: Vec<&str> = whole.split(['.', ',', '\'', '’', ' ']).collect();
    let whole = groups.concat();
    if groups[1..].iter().any(|group| group.len() != 3)
        || whole.len() + fraction.len() == 0
        || whole.len() > 15
        || !fraction.bytes().all(|byte| byte.is_ascii_digit())
    {
        return Err(invalid());
    }
    let tenths: u128 = format!("{whole}{fraction:0<7.7}").parse().map_err(|_| invalid())?;
    Ok(((tenths + 5) / 10, unit.to_owned()))
}

/// Reads a count in thousandths: `8`, `8卡`, `64 cores`, `2*32`, `0.5`.
pub fn milli(text: &str) -> Result<u64, String> {
    let plain = normalize(text).to_lowercase();
    let counted = plain.strip_suffix("g/kwh").unwrap_or(text);
    amounts::count(counted, Unit::default(), false).map(|amount| amount.value)
}

/// Reads a whole count.
pub fn count(text: &str) -> Result<u32, String> {
    let milli = milli(text)?;
    if milli % 1000 == 0 { Ok((milli / 1000) as u32) } else { Err(format!("{} is not a whole number", quote(text))) }
}

/// Reads an amount of memory in bytes. `G` and `GB` mean GiB, as on memory modules. `unit` applies if `text` has none.
pub fn memory(text: &str, unit: &str) -> Result<u64, String> {
    size(text, unit, 1024)
}

/// Reads an amount of storage in bytes. `T` and `TB` are decimal, as on disks. `unit` applies if `text` has none.
pub fn storage(text: &str, unit: &str) -> Result<u64, String> {
    size(text, unit, 1000)
}

fn size(text: &str, unit: &str, base: u128) -> Result<u64, String> {
    amounts::size(text, Unit::scan(unit).0, base).map(|amount| amount.value)
}

/// Reads a price per hour in millionths, with the currency if `text` or the header's `unit` names one. The signs
/// `$` and `¥` name none: [`HourlyPrice`] checks them too.
pub fn price(text: &str, unit: &str) -> Result<(u64, Option<String>), String> {
    let (micro, unit) = price_with_unit(text, unit)?;
    Ok((micro, unit.currency.filter(|currency| !currency.is_sign()).map(|currency| currency.0.to_owned())))
}

fn price_with_unit(text: &str, unit: &str) -> Result<(u64, Unit), String> {
    let wrong = |why: String| format!("{} {why}", quote(text));
    let (digits, own) = prices::split(text)?;
    let unit = own.and(Unit::parse(unit).map_err(wrong)?);
    let unit = unit.map_err(|[one, other]| wrong(format!("is {one}, but its unit is {other}")))?;
    if unit.period.is_some_and(|period| period != HOUR) || unit.basis() == Some(Thing::Server) {
        return Err(wrong("is not a price per hour of one core, GiB or chip".to_owned()));
    }
    let micro = u64::try_from(prices::micro(&digits, unit)?).map_err(|_| wrong("is too large for a price".into()))?;
    Ok((micro, unit))
}

/// A price per hour, with the currency or currency sign that it was written with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HourlyPrice {
    micro: u64,
    currency: Option<Currency>,
}

impl HourlyPrice {
    /// Reads `12.5`, `$12.5` or `12,5 EUR/h`. `unit` is that of the column's header, or empty.
    pub fn parse(text: &str, unit: &str) -> Result<Self, String> {
        let (micro, unit) = price_with_unit(text, unit)?;
        let plain = normalize(text);
        // Accounting formats write a negative amount as `(5)` or `5-`.
        if amounts::split_prefix(&plain).0.contains('(') || plain.ends_with(['-', '%']) {
            return Err(format!("{} is negative or a percentage: expected a price", quote(text)));
        }
        if unit.is_total || unit.is_milli || unit.size.is_some_and(|size| !size.starts_with('g')) {
            return Err(format!("{} is not a price per hour of one core, GiB or chip", quote(text)));
        }
        Ok(Self { micro, currency: unit.currency })
    }

    /// The amount in millionths. Call [`Self::check_currency`] before it is charged.
    pub fn micro(self) -> u64 {
        self.micro
    }

    /// The ISO 4217 code, `$` or `¥`, if the price states one.
    pub fn currency(self) -> Option<&'static str> {
        self.currency.map(|currency| currency.0)
    }

    /// Fails if the price states a currency that cannot be `code`, which is empty if there is none. The message continues
    /// a sentence that names the price.
    pub fn check_currency(self, code: &str) -> Result<(), String> {
        let Some(own) = self.currency else { return Ok(()) };
        if own.codes().iter().any(|known| known.eq_ignore_ascii_case(code)) {
            Ok(())
        } else if code.is_empty() {
            Err(format!("is in {}, but the pool's currency is not stated", own.0))
        } else {
            Err(format!("is in {}, but the pool's currency is {code}: amounts are not exchanged", own.0))
        }
    }
}

/// Whether free text, such as a title, has a currency's sign, code or name.
pub fn mentions_currency(text: &str) -> bool {
    Unit::scan(text).0.currency.is_some()
}

/// Reads a carbon intensity, rounded to whole grams per kWh. `unit` is that of the column's header, or empty.
pub fn carbon(text: &str, unit: &str) -> Result<u32, String> {
    let (micro, own) = number(text, |_| false)?;
    for stated in [own.as_str(), unit] {
        let plain = stated.to_lowercase().replace(' ', "").replace('₂', "2");
        if !["", "g", "g/kwh", "gco2/kwh", "gco2e/kwh", "gco2eq/kwh", "kg/mwh"].contains(&plain.as_str()) {
            return Err(format!("{} has the unit {}: expected g/kWh", quote(text), quote(stated)));
        }
    }
    u32::try_from((micro + MICRO / 2) / MICRO).map_err(|_| format!("{} is too large", quote(text)))
}

/// Reads a currency as its ISO 4217 code.
pub fn currency(text: &str) -> Result<String, String> {
    let named = Unit::parse(text).ok().filter(|unit| unit.scale.is_none() && unit.period.is_none());
    match named.and_then(|unit| unit.currency).filter(|currency| !currency.is_sign()) {
        Some(currency) => Ok(currency.0.to_owned()),
        None if text.len() == 3 && text.bytes().all(|byte| byte.is_ascii_alphabetic()) => Ok(text.to_uppercase()),
        None => Err(format!("{} is not a currency: expected a code such as CNY", quote(text))),
    }
}

/// Reads the name of a pool, a backend or a partner, in any case.
pub fn name(text: &str) -> Result<String, String> {
    let is_valid = (1..=64).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let invalid = || format!("{} is not a name: expected 1 to 64 letters a-z, digits and hyphens", quote(text));
    is_valid.then(|| text.to_lowercase()).ok_or_else(invalid)
}

/// The Latin letters and digits of a text in lower case, with a hyphen for each gap.
pub(crate) fn slug(text: &str) -> String {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_lowercase()
}

/// Reads a compute class.
pub fn compute_class(text: &str) -> Result<ComputeClass, String> {
    Ok(match text.to_lowercase().as_str() {
        "gc" | "general" | "通算" | "通用" | "通用算力" => ComputeClass::General,
        "ic" | "intelligent" | "ai" | "智算" | "智能算力" => ComputeClass::Intelligent,
        "sc" | "super" | "hpc" | "超算" | "超算算力" => ComputeClass::Super,
        "ec" | "edge" | "边缘" | "边缘算力" => ComputeClass::Edge,
        "hc" | "hybrid" | "混合" | "混合算力" => ComputeClass::Hybrid,
        _ => return Err(format!("{} is not a compute class: expected GC, IC, SC, EC or HC", quote(text))),
    })
}

/// Reads a firmness.
pub fn firmness(text: &str) -> Result<Firmness, String> {
    Ok(match text.to_lowercase().as_str() {
        "held" | "独占" => Firmness::Held,
        "reserved" | "预留" => Firmness::Reserved,
        "estimate" | "共享" => Firmness::Estimate,
        _ => return Err(format!("{} is not a firmness: expected held, reserved or estimate", quote(text))),
    })
}
