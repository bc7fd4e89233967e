//! Parsers for numbers, sizes, prices and choices as people type them. An error names the value and what was expected.

use crate::quote;
use cpi::resource::{ComputeClass, Firmness};

const MICRO: u128 = 1_000_000;
/// Words that may follow a count.
const COUNT_UNITS: &str =
    "卡 张 块 片 台 个 核 颗 节点 c core cores vcpu vcpus gpu gpus card cards pcs x server servers g/kwh";
/// Currency signs and words. `$` is that of many currencies, so it implies none.
const CURRENCY_SIGNS: &[(&str, &str)] =
    &[("人民币", "CNY"), ("美元", "USD"), ("欧元", "EUR"), ("元", "CNY"), ("rmb", "CNY"), ("€", "EUR"), ("£", "GBP")];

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
fn number(text: &str, is_whole: impl Fn(&str) -> bool) -> Result<(u128, String), String> {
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

/// Reads a number with a unit, or a product such as `2*32` or `16×64G`.
fn product(text: &str, is_whole: impl Fn(&str) -> bool) -> Result<(u128, String), String> {
    let plain = normalize(text);
    let Some((left, right)) = plain.split_once(['*', '×', 'x', 'X']).filter(|(_, right)| !right.is_empty()) else {
        return number(text, is_whole);
    };
    match (number(left, &is_whole), number(right, &is_whole)) {
        (Ok((left, unit)), Ok((right, other))) if unit.is_empty() || other.is_empty() => {
            Ok((left.saturating_mul(right) / MICRO, unit + &other))
        }
        _ => Err(format!("{} is not a number or a product such as 2*32", quote(text))),
    }
}

/// Reads a count in thousandths: `8`, `8卡`, `64 cores`, `2*32`, `0.5`.
pub fn milli(text: &str) -> Result<u64, String> {
    let (micro, unit) = product(text, |_| true)?;
    let is_known = unit.is_empty() || COUNT_UNITS.split(' ').any(|known| known == unit);
    let count =
        u64::try_from(micro / 1000).ok().filter(|milli| is_known && micro % 1000 == 0 && *milli <= 1_000_000_000);
    count.ok_or_else(|| format!("{} is not a count: expected a number up to 1000000, such as 8", quote(text)))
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

fn size(text: &str, default: &str, base: u128) -> Result<u64, String> {
    let (micro, unit) = product(text, |unit| !(if unit.is_empty() { default } else { unit }).starts_with(['t', 'p']))?;
    let (unit, rest) = unit.split_once(' ').unwrap_or((&unit, ""));
    // Words such as `SSD` or `DDR4` may follow the size, but another size would be lost.
    let is_size = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_digit()) && word.trim_end_matches(['b', 'i']).ends_with(['g', 't'])
    };
    if rest.contains(['+', '*', '×']) || rest.split(|c: char| !c.is_ascii_alphanumeric()).any(is_size) {
        return Err(format!("{} has more than one size: write their total", quote(text)));
    }
    let unit = if unit.is_empty() { default } else { unit };
    if unit.is_empty() && micro > 0 {
        return Err(format!("{} has no unit: write it as in 512G or 2T, or put (GB) in the header", quote(text)));
    }
    let factor =
        ["m", "g", "t", "p"].into_iter().zip(2..).find_map(|(prefix, power)| match unit.strip_prefix(prefix)? {
            "" | "b" => Some(base.pow(power)),
            "i" | "ib" => Some(1024_u128.pow(power)),
            _ => None,
        });
    let bytes = factor.or(unit.is_empty().then_some(0)).and_then(|factor| micro.checked_mul(factor));
    let bytes = bytes.and_then(|bytes| u64::try_from(bytes / MICRO).ok());
    bytes.ok_or_else(|| format!("{} is not a size such as 512G or 3.84T", quote(text)))
}

/// Reads a price per hour in millionths, with the currency if `text` or the header's `unit` names one.
pub fn price(text: &str, unit: &str) -> Result<(u64, Option<String>), String> {
    let plain = normalize(text);
    let (sign, rest) = plain.split_at(plain.find(|c: char| c.is_ascii_digit() || ".,-".contains(c)).unwrap_or(0));
    let (micro, suffix) = number(rest, |_| false)?;
    let mut words = format!("{sign} {suffix} {unit}").to_lowercase();
    let mut currencies = Vec::new();
    for (sign, code) in CURRENCY_SIGNS {
        if words.contains(sign) {
            words = words.replace(sign, " ");
            currencies.push((*code).to_owned());
        }
    }
    for word in words.split(|c: char| "/·.-*$¥ 每卡核小时".contains(c)).filter(|word| !word.is_empty()) {
        match word {
            "per" | "h" | "hr" | "hour" | "core" | "chip" | "gpu" | "card" | "gib" | "gb" => {}
            "cny" | "usd" | "eur" | "gbp" | "hkd" | "jpy" | "sgd" | "chf" => currencies.push(word.to_uppercase()),
            _ => return Err(format!("{} with the unit {} is not a price per hour", quote(text), quote(word))),
        }
    }
    currencies.dedup();
    match u64::try_from(micro) {
        Ok(micro) if currencies.len() <= 1 => Ok((micro, currencies.pop())),
        Ok(_) => Err(format!("{} is in {}: expected one currency", quote(text), currencies.join(" and "))),
        Err(_) => Err(format!("{} is too large for a price", quote(text))),
    }
}

/// Reads a currency as its ISO 4217 code.
pub fn currency(text: &str) -> Result<String, String> {
    match CURRENCY_SIGNS.iter().find(|(sign, _)| text.eq_ignore_ascii_case(sign)) {
        Some((_, code)) => Ok((*code).to_owned()),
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
