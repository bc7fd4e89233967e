//! Reads a row's prices, and converts each to an hour of one core, GiB or chip.

use crate::amounts::split_prefix;
use crate::columns::{Column, mentions_money};
use crate::quote;
use crate::record::Record;
use crate::remarks::Remarks;
use crate::units::{Currency, HOUR, Thing, Unit};
use crate::values::{normalize, number};
use cpi::resource::Quantity;

/// The columns of the three prices that a pool has, and what each is for.
pub(crate) const KINDS: [(Column, &str); 3] =
    [(Column::CorePrice, "core"), (Column::MemoryPrice, "GiB"), (Column::ChipPrice, "chip")];
pub(crate) const CORE: usize = 0;
pub(crate) const MEMORY: usize = 1;
pub(crate) const CHIP: usize = 2;

/// Millionths an hour, in the order of [`KINDS`].
pub(crate) type Prices = [Option<u64>; 3];

/// One price of a row.
pub(crate) struct Price {
    pub(crate) column: Column,
    pub(crate) currency: Option<Currency>,
    kind: usize,
    micro: u64,
    is_per_server: bool,
}

/// Splits a price into its number and its unit.
pub(crate) fn split(text: &str) -> Result<(String, Unit), String> {
    let plain = normalize(text);
    if plain == "免费" || plain.eq_ignore_ascii_case("free") {
        return Ok(("0".to_owned(), Unit::default()));
    }
    if plain.parse::<f64>().is_ok() || !plain.contains(|c: char| c.is_ascii_digit()) {
        return Ok((plain, Unit::default()));
    }
    let (prefix, rest) = split_prefix(&plain);
    let end = rest.find(|c: char| !c.is_ascii_digit() && !".,'’ ".contains(c)).filter(|end| *end > 0);
    let (digits, suffix) = rest.split_at(end.unwrap_or(rest.len()));
    let unit = Unit::parse(&format!("{prefix} {suffix}")).map_err(|why| format!("{} {why}", quote(text)))?;
    Ok((digits.to_owned(), unit))
}

/// The amount in millionths. A comma in a price for a day or more separates thousands.
pub(crate) fn micro(digits: &str, unit: Unit) -> Result<u128, String> {
    let is_whole = unit.scale.is_none() && unit.period.is_some_and(|period| period.seconds > HOUR.seconds);
    match number(digits, |_| is_whole)? {
        (micro, rest) if rest.is_empty() => Ok(micro * u128::from(unit.scale.unwrap_or(1))),
        _ => Err(format!("{} is not a number", quote(digits))),
    }
}

pub(crate) fn decimal(micro: u128) -> String {
    format!("{}.{:06}", micro / 1_000_000, micro % 1_000_000).trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// The row's `unit`. The header `单位` also means an organization, so other text is ignored.
pub(crate) fn row_unit(record: &mut Record<'_, '_>) -> Unit {
    let parse = |text: &str| match Unit::parse(text) {
        Err(why) if text.chars().count() <= 2 || text.contains(['/', '·']) || mentions_money(text) => {
            Err(format!("{} {why}", quote(text)))
        }
        unit => Ok(unit.unwrap_or_default()),
    };
    record.value(Column::Unit, parse).unwrap_or_default()
}

/// Reads the prices of a row with these servers.
pub(crate) fn read(
    record: &mut Record<'_, '_>,
    each: &Quantity,
    row_unit: Unit,
    sheet: &Remarks,
) -> (Prices, Vec<Price>) {
    let (mut prices, mut stated, mut remarks) = (Prices::default(), Vec::new(), None);
    for column in Column::PRICES {
        let is_idle = column == Column::ChipPrice && each.chip_milli == 0;
        let Some(text) = (if is_idle { record.cell(column) } else { record.text(column) }) else { continue };
        let remarks = remarks.get_or_insert_with(|| {
            let mut all = sheet.clone();
            record.text(Column::Remark).into_iter().for_each(|remark| all.read(remark));
            all
        });
        let price = unit_of(record, column, text, row_unit, remarks)
            .and_then(|(digits, unit)| convert(record, column, text, micro(&digits, unit)?, unit, each));
        let Some(price) = record.check(column, price) else { continue };
        if prices[price.kind].replace(price.micro).is_some_and(|other| other != price.micro) {
            record.refuse(column, format!("is a second price per {}: skip one column", KINDS[price.kind].1));
        }
        stated.push(price);
    }
    let whole = stated.iter().find(|price| price.is_per_server);
    if let Some(whole) = whole.filter(|_| prices.iter().flatten().filter(|micro| **micro > 0).count() > 1) {
        record
            .refuse(whole.column, "is the price of a whole server, but the row also prices its parts: skip one column");
    }
    if whole.is_some() || stated.iter().any(|price| price.column == Column::Price) {
        // The row takes no other price from its pool.
        prices[CORE].get_or_insert(0);
        prices[MEMORY].get_or_insert(0);
        prices[CHIP] = prices[CHIP].or((each.chip_milli > 0).then_some(0));
    }
    (prices, stated)
}

/// Joins all that the file states about the unit of a price. Free text counts only where the rest leaves a gap.
fn unit_of(
    record: &mut Record<'_, '_>,
    column: Column,
    text: &str,
    row_unit: Unit,
    remarks: &Remarks,
) -> Result<(String, Unit), String> {
    let join = |unit: Unit, outer: Unit, source: &str| {
        unit.and(outer).map_err(|[own, other]| format!("{} is {own}, but {source} says {other}", quote(text)))
    };
    let (digits, own) = split(text)?;
    let mut unit =
        if record.cell(column).is_some() { join(own, record.header.unit(column), "its header")? } else { own };
    let given = record.text(Column::PriceUnit);
    if let Some(given) = given {
        let parsed = Unit::parse(given).map_err(|why| format!("the price unit {} {why}", quote(given)))?;
        unit = join(unit, parsed, "the price unit")?;
    }
    let lacks_basis = |unit: Unit| column == Column::Price && unit.basis().is_none();
    // A plain `台` is the unit of the count, and of a price only if that has no other.
    if row_unit.is_money || row_unit.period.is_some() || lacks_basis(unit) {
        unit = join(unit, row_unit, "the row's unit")?;
    }
    let is_complete = unit.currency.is_some() && unit.period.is_some() && !lacks_basis(unit);
    if let Some((stated, phrase)) = &remarks.price {
        unit = if is_complete {
            Unit { has_tax: unit.has_tax || stated.has_tax, ..unit }
        } else {
            join(unit, *stated, phrase)?
        };
    }
    if let Some((hinted, phrase)) = remarks.unclear.as_ref().filter(|_| !is_complete && given.is_none()) {
        let plain =
            if record.header.unit(column).period.is_some() { Unit { period: None, ..*hinted } } else { *hinted };
        let matters = plain.currency.is_some() || plain.scale.is_some() || plain.period.is_some();
        if matters || plain.per.is_some() && unit.basis().is_none() {
            return Err(format!(
                "may have the unit that {phrase} mentions: state the currency, basis and period with --set 'price_unit=UNIT'"
            ));
        }
    }
    Ok((digits, unit))
}

fn convert(
    record: &mut Record<'_, '_>,
    column: Column,
    text: &str,
    amount: u128,
    unit: Unit,
    each: &Quantity,
) -> Result<Price, String> {
    let wrong = |why: &str| format!("{} {why}", quote(text));
    let unstated = |what: &str, examples: &str| {
        wrong(&format!(
            "does not state {what}: add it with {}, such as {examples}",
            record.header.map_hint(column, "UNIT")
        ))
    };
    let per_gib = |size: &str| match size.as_bytes().first() {
        Some(b'g') => Ok(1000),
        Some(b't') => Ok(1_024_000),
        _ => Err(wrong("is not a price per GB or TB")),
    };
    // The kind of price, and how many thousandths of that kind the amount pays for.
    let (kind, milli) = match (column, unit.basis(), unit.size) {
        _ if unit.is_total => return Err(wrong("is a total: give the price of one server, chip or core")),
        (Column::MemoryPrice, None, size) => (MEMORY, size.map_or(Ok(1000), per_gib)?),
        (_, _, Some(_)) => return Err(wrong("is a price per size, which only `memory_price` can be")),
        (Column::ChipPrice, None, _) | (Column::ChipPrice | Column::Price, Some(Thing::Chip), _) => (CHIP, 1000),
        (Column::CorePrice, None | Some(Thing::Cpu), _) | (Column::CorePrice | Column::Price, Some(Thing::Core), _) => {
            (CORE, 1000)
        }
        (Column::ChipPrice | Column::Price, Some(Thing::Server), _) if each.chip_milli > 0 => (CHIP, each.chip_milli),
        (Column::CorePrice | Column::ChipPrice | Column::Price, Some(Thing::Server), _) => (CORE, each.cpu_milli),
        (Column::Price, None, _) if amount == 0 => (CORE, 1000),
        (Column::Price, None, _) => return Err(unstated("what it is for", "per server, per chip or per core")),
        (_, basis, _) => {
            let basis = basis.map_or("", Thing::name);
            return Err(wrong(&format!("is a price per {basis}, which `{}` cannot be", column.name())));
        }
    };
    let period = match unit.period {
        None if column == Column::Price && amount > 0 => return Err(unstated("its period", "per hour or per month")),
        period => period.unwrap_or(HOUR),
    };
    let divisor = u128::from(period.seconds) * u128::from(milli.max(1));
    let hourly = (amount * 3_600_000 + divisor / 2) / divisor;
    let micro = u64::try_from(hourly).map_err(|_| wrong("is too large for a price"))?;
    if micro == 0 && amount > 0 {
        return Err(wrong("is less than a millionth an hour"));
    }
    let (name, is_per_server) = (KINDS[kind].1, unit.basis() == Some(Thing::Server));
    if hourly != amount || is_per_server {
        let currency = unit.currency.map(|currency| format!(" {}", currency.0)).unwrap_or_default();
        let basis = match (is_per_server, milli) {
            (true, _) => format!("server of {} {name}s", decimal(u128::from(milli) * 1000)),
            (false, 1000) => name.to_owned(),
            (false, _) => "TiB".to_owned(),
        };
        let hours = period.seconds / HOUR.seconds;
        let hours = if hours > 1 { format!(" of {hours} hours") } else { String::new() };
        let (amount, hourly, period) = (decimal(amount), decimal(hourly), period.name);
        let from = format!("{amount}{currency} per {basis} and {period}{hours}");
        record.converted(column, format!("converted {from} to {hourly}{currency} per {name}-hour"));
    }
    if unit.has_tax {
        record.note(column, "includes tax and is taken as it is, but invoices add this region's tax to it".to_owned());
    }
    let code = unit.currency.map(|currency| currency.codes()[0]).or(record.text(Column::Currency));
    let usual_max = match code.or(record.rules.currency.as_deref()) {
        Some("CNY") => 2000,
        Some("USD" | "EUR" | "GBP" | "CHF") => 300,
        _ => u64::MAX,
    };
    if unit.period.is_none() && micro / 1_000_000 >= usual_max {
        let remedy = format!("state its period, as in {}", record.header.map_hint(column, "per month"));
        record.question(column, wrong(&format!("is implausibly high for an hour of one {name}")), &remedy);
    }
    Ok(Price { column, currency: unit.currency, kind, micro, is_per_server })
}
