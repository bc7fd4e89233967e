//! Reads counts and sizes together with what they count: `64卡`, `2颗*56核`, `112C/224T`, `64G 32条`.

use crate::quote;
use crate::units::{Thing, Unit};
use crate::values::{MICRO, normalize, number};

/// A count in thousandths, or a size in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Amount {
    pub(crate) value: u64,
    pub(crate) unit: Unit,
    /// Whether the text already multiplies sockets or modules.
    pub(crate) is_product: bool,
}

/// Splits a text into the words before its number, and the rest.
pub(crate) fn split_prefix(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| c.is_ascii_digit() || ".,-+".contains(c)).unwrap_or(0))
}

/// The cores of `112C/224T`, `112核224线程` or `112/224`.
fn without_threads(text: &str) -> Option<&str> {
    let lower = text.trim_end_matches(')');
    let marked = ["t", "线程", "threads", "vcpu", "vcpus"].iter().find_map(|word| lower.strip_suffix(word));
    let counted = marked.unwrap_or(lower).trim_end();
    let before = counted.trim_end_matches(|c: char| c.is_ascii_digit());
    let cores = before.trim_end_matches(['/', '(', ',', ' ']);
    let (first, word) = cores.split_at(cores.find(|c: char| !c.is_ascii_digit()).unwrap_or(cores.len()));
    let (count, threads) = (first.parse::<u64>().ok()?, counted[before.len()..].parse::<u64>().ok()?);
    let is_pair = if word.is_empty() { before.ends_with('/') } else { Unit::parse(word).ok()?.of == Some(Thing::Core) };
    let fits = Some(threads) == count.checked_mul(2) || marked.is_some() && threads >= count;
    (is_pair && fits).then_some(cores)
}

/// Reads a count. What the text does not state is taken from `header`.
pub(crate) fn count(text: &str, header: Unit, is_cores: bool) -> Result<Amount, String> {
    let lower = normalize(text).to_lowercase();
    let plain = without_threads(&lower).filter(|_| is_cores).unwrap_or(&lower);
    let invalid = || format!("{} is not a count: expected a number up to 1000000, such as 8", quote(text));
    let term = |part: &str| {
        let (prefix, rest) = split_prefix(part);
        let (micro, suffix) = number(rest, |_| true).map_err(|why| why.replace(&quote(rest), &quote(text)))?;
        let unit = Unit::parse(&format!("{prefix} {suffix}")).map_err(|why| format!("{} {why}", quote(text)))?;
        Ok::<_, String>((micro, unit))
    };
    let has_digit = |part: &str| part.contains(|c: char| c.is_ascii_digit());
    let factors = plain.split_once(['*', '×', 'x']).filter(|(left, right)| has_digit(left) && has_digit(right));
    let (micro, unit) = match factors {
        None => term(plain)?,
        Some((left, right)) => {
            let ((left, one), (right, other)) = (term(left)?, term(right)?);
            let named = |unit: Unit| unit.of.filter(|of| !(is_cores && matches!(of, Thing::Socket | Thing::Cpu)));
            if named(one).is_some() && named(other).is_some() {
                return Err(format!("{} has two units: give each number its own column", quote(text)));
            }
            (left.saturating_mul(right) / MICRO, Unit { of: named(one).or(named(other)), ..one.or(other) })
        }
    };
    let unit = unit.or(header);
    let micro = micro.saturating_mul(unit.scale.unwrap_or(1).into()) / if unit.is_milli { 1000 } else { 1 };
    let is_count = !unit.is_money && unit.period.is_none() && unit.size.is_none() && micro % 1000 == 0;
    let value = u64::try_from(micro / 1000).ok().filter(|milli| is_count && *milli <= 1_000_000_000);
    Ok(Amount { value: value.ok_or_else(invalid)?, unit, is_product: factors.is_some() })
}

/// Words after the number of modules or disks.
const MODULES: &str = "条 块 根 个 片 盘 颗 pcs pc dimm dimms module modules stick sticks disk disks drive drives";
/// Words after a speed or a form factor.
const RATINGS: &str = "mhz mt mts rpm k 转 寸 英 inch \"";

/// A number in the text of a size.
struct Term<'a> {
    before: &'a str,
    digits: &'a str,
    /// The Latin word or the other character that follows.
    word: &'a str,
    after: &'a str,
}

/// The numbers that are not part of a word such as `DDR4` or `U.2`.
fn terms(text: &str) -> Vec<Term<'_>> {
    let (mut found, mut at) = (Vec::new(), 0);
    let run =
        |from: usize, test: fn(char) -> bool| text[from..].find(|c| !test(c)).map_or(text.len(), |end| from + end);
    while let Some(first) = text[at..].chars().next() {
        if first.is_ascii_alphabetic() {
            at = run(at, |c| c.is_ascii_alphanumeric() || c == '.');
        } else if first.is_ascii_digit() || first == '.' {
            let mut end = run(at, |c| c.is_ascii_digit() || ".,'’".contains(c));
            while text[end..].starts_with(' ') && run(end + 1, |c| c.is_ascii_digit()) == end + 4 {
                end = run(end + 1, |c| c.is_ascii_digit() || ".,".contains(c));
            }
            let start = run(end, |c| c == ' ');
            let other = text[start..].chars().next().filter(|c| !c.is_ascii() || *c == '"').map_or(0, char::len_utf8);
            let stop = run(start, |c| c.is_ascii_alphabetic()).max(start + other);
            let (before, after) = (text[..at].trim_end(), text[stop..].trim_start());
            found.push(Term { before, digits: &text[at..end], word: &text[start..stop], after });
            at = stop;
        } else {
            at += first.len_utf8();
        }
    }
    found
}

/// Writes every sign of multiplication as `*`.
fn with_stars(text: &str) -> String {
    let is_times = |at: usize| {
        let (before, after) = (text[..at].trim_end(), &text[at + 1..]);
        let is_digit = |c: char| c.is_ascii_digit();
        after.trim_start().starts_with(is_digit)
            || before.ends_with(is_digit) && !after.starts_with(char::is_alphabetic)
    };
    text.char_indices().map(|(at, c)| if c == '×' || c == 'x' && is_times(at) { '*' } else { c }).collect()
}

fn factor(unit: &str, base: u128) -> Option<u128> {
    ["m", "g", "t", "p"].into_iter().zip(2..).find_map(|(prefix, power)| match unit.strip_prefix(prefix)? {
        "" | "b" => Some(base.pow(power)),
        "i" | "ib" => Some(1024_u128.pow(power)),
        _ => None,
    })
}

/// Reads a size, which may be that of a module times their number. `base` is the step between `G` and `T`.
pub(crate) fn size(text: &str, header: Unit, base: u128) -> Result<Amount, String> {
    let lower = normalize(text).to_lowercase();
    let default = header.size.unwrap_or_default();
    let read = |part: &str| bytes(part, default, base);
    // `2T (32*64G)` states one size twice.
    let restated = lower.split_once('(').and_then(|(left, right)| Some((read(left).ok()?.0, read(right).ok()?.0)));
    let (value, is_product) = match restated {
        Some((left, right)) if left == right => (left, true),
        _ => read(&lower).map_err(|why| format!("{} {why}", quote(text)))?,
    };
    let Unit { per, is_total, currency, .. } = Unit::scan(&lower).0;
    if currency.is_some() || header.scale.is_some() {
        return Err(format!("{} {NO_SIZE}", quote(text)));
    }
    Ok(Amount { value, unit: Unit { per, is_total, ..Unit::default() }.or(header), is_product })
}

const NO_SIZE: &str = "is not a size such as 512G, 3.84T or 32*64G";

fn bytes(text: &str, default: &str, base: u128) -> Result<(u64, bool), String> {
    let starred = with_stars(text.strip_prefix('+').unwrap_or(text));
    let is_in = |list: &str, word: &str| list.split(' ').any(|known| known == word);
    let is_exponent = text.contains('e') && text.parse::<f64>().is_ok();
    let all = if is_exponent { vec![Term { before: "", digits: text, word: "", after: "" }] } else { terms(&starred) };
    let (mut sizes, mut counts, mut others) = (Vec::new(), Vec::new(), Vec::new());
    for term in &all {
        let is_version = ["raid", "pcie", "gen", "sata"].iter().any(|word| term.before.ends_with(word));
        let is_speed = starred.contains("ddr") && term.digits.len() == 4 && all.len() > 1;
        let is_factor = term.before.ends_with('*') || term.word.is_empty() && term.after.starts_with('*');
        if factor(term.word, base).is_some() {
            sizes.push((term.digits, term.word));
        } else if is_in(MODULES, term.word) {
            counts.push(term.digits);
        } else if is_in(RATINGS, term.word) || is_version || is_speed {
        } else if is_factor {
            others.insert(0, (term, true));
        } else {
            others.push((term, false));
        }
    }
    for (term, is_factor) in others {
        match is_factor {
            _ if sizes.is_empty() && term.word.is_empty() => sizes.push((term.digits, default)),
            true => counts.push(term.digits),
            false => return Err(NO_SIZE.to_owned()),
        }
    }
    if sizes.len() > 1 || !is_exponent && starred.contains('+') {
        return Err("has more than one size: write their total".to_owned());
    }
    // `PCIe x4` and `2Rx4` count lanes and ranks.
    let has_lanes = starred.contains('*') && ["pcie", "gen", "r*"].iter().any(|word| starred.contains(word));
    let is_unclear = text.starts_with('-') || has_lanes || text.contains(|c| "两双二三四五六七八九十".contains(c));
    let (&[(digits, unit)], 0..=1, false) = (&sizes[..], counts.len(), is_unclear) else { return Err(NO_SIZE.into()) };
    let parse = |digits: &str, is_whole: bool| {
        let (micro, _) = number(digits, |_| is_whole).map_err(|why| why.replace(&format!("{} ", quote(digits)), ""))?;
        Ok::<_, String>(micro)
    };
    let micro = parse(digits, !unit.starts_with(['t', 'p']))?;
    let times = counts.first().map_or(Ok(MICRO), |digits| parse(digits, true))?;
    if unit.is_empty() && micro > 0 {
        return Err("has no unit: write it as in 512G or 2T, or put its unit in the header".to_owned());
    }
    let factor = factor(unit, base).or(unit.is_empty().then_some(0));
    let all = factor.and_then(|factor| (micro.checked_mul(times)? / MICRO).checked_mul(factor));
    Ok((all.and_then(|all| u64::try_from(all / MICRO).ok()).ok_or(NO_SIZE)?, !counts.is_empty()))
}
