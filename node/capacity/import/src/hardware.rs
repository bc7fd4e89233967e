//! Reads a row's servers: how many there are, and what each one has. Converts totals and figures for parts.

use crate::amounts::{self, Amount};
use crate::columns::Column;
use crate::grid::Rows;
use crate::prices::decimal;
use crate::quote;
use crate::record::Record;
use crate::units::{Thing, Unit};
use crate::values::{self, is_blank};
use cpi::resource::{GIB, Quantity};
use cpi::units::ByteSize;

/// What the cells of models add to the row.
pub(crate) struct Models<'a> {
    /// The chips' model, without a count.
    pub(crate) chip: Option<&'a str>,
    /// The counts beside the models, in thousandths.
    pub(crate) chips: Option<u64>,
    pub(crate) sockets: Option<u64>,
}

/// A quantity as the row states it.
#[derive(Default)]
struct Figure {
    each: Option<u64>,
    /// For all the row's servers, with the column that states it.
    total: Option<(Column, u64)>,
    /// Whether the file says that `each` is for one server.
    is_explicit: bool,
}

fn show(column: Column, value: u64) -> String {
    match column {
        Column::Memory | Column::Storage => ByteSize(value).to_string(),
        _ => decimal(u128::from(value) * 1000),
    }
}

/// Parses a value of the quantity `kind`.
fn parse(kind: Column, text: &str, header: Unit) -> Result<Amount, String> {
    let amount = match kind {
        Column::Memory => return amounts::size(text, header, 1024),
        Column::Storage => return amounts::size(text, header, 1000),
        _ => amounts::count(text, header, kind == Column::Cores)?,
    };
    match (kind, amount.unit.of) {
        (_, None)
        | (Column::Servers, Some(Thing::Server | Thing::Chip))
        | (Column::Cores, Some(Thing::Core))
        | (Column::Chips, Some(Thing::Chip | Thing::Socket)) => Ok(amount),
        (_, Some(of)) => {
            let example = if kind == Column::Cores { ": write sockets times cores, as in 2*56" } else { "" };
            Err(format!("{} counts {}s, not {}{example}", quote(text), of.name(), kind.name()))
        }
    }
}

/// The column that counts the sockets, modules or disks of a quantity, and their name in a unit.
fn parts_of(kind: Column) -> Option<(Column, &'static str)> {
    match kind {
        Column::Cores => Some((Column::Sockets, "socket")),
        Column::Memory => Some((Column::Modules, "module")),
        Column::Storage => Some((Column::Disks, "disk")),
        _ => None,
    }
}

/// Reads a quantity and its total. `known` has the quantities of one server that were read before it.
fn figure(record: &mut Record<'_, '_>, kind: Column, known: &Quantity, models: &Models<'_>) -> Figure {
    let mut figure = Figure::default();
    for column in kind.total().into_iter().chain([kind]) {
        let is_stated =
            figure.total.is_some() || kind == Column::Chips && (models.chip.is_none() || models.chips.is_some());
        let Some(text) = (if is_stated { record.cell(column) } else { record.text(column) }) else { continue };
        let header = if record.cell(column).is_some() { record.header.unit(column) } else { Unit::default() };
        let Some(Amount { value, unit, is_product }) = record.check(column, parse(kind, text, header)) else {
            continue;
        };
        let parts = parts_of(kind).and_then(|(column, _)| record.value(column, values::milli));
        let times = match (unit.per, kind) {
            (None | Some(Thing::Server), _) | (Some(Thing::Thread), Column::Cores) => Some(1000),
            (Some(Thing::Socket | Thing::Cpu), Column::Cores) | (Some(Thing::Module), _) if is_product => Some(1000),
            (Some(Thing::Socket | Thing::Cpu), Column::Cores) => parts.or(models.sockets),
            (Some(Thing::Module), _) | (Some(Thing::Chip), Column::Storage) => parts,
            (Some(Thing::Chip), _) => Some(known.chip_milli),
            (Some(Thing::Core), _) => Some(known.cpu_milli),
            _ => None,
        };
        let per = unit.per.map_or("", Thing::name);
        let Some(times) = times.filter(|times| *times > 0) else {
            record.refuse(column, format!("{} is per {per}, but the row does not state their number", quote(text)));
            continue;
        };
        let value = u64::try_from(u128::from(value) * u128::from(times) / 1000).unwrap_or(u64::MAX);
        if times != 1000 || is_product && !text.contains(['*', '×']) {
            let factor = if times == 1000 {
                String::new()
            } else {
                format!(" per {per}, times {},", show(Column::Cores, times))
            };
            record.converted(column, format!("read {}{factor} as {}", quote(text), show(kind, value)));
        }
        let is_open = unit.per.is_none() && !is_product && value > 0;
        if let Some((count, (_, part))) = parts.zip(parts_of(kind)).filter(|(count, _)| is_open && *count > 1000) {
            let hints =
                ["per server".to_owned(), format!("per {part}")].map(|unit| record.header.map_hint(column, &unit));
            let doubt = format!("{} may be for a server or for one of its {} {part}s", quote(text), count / 1000);
            record.question(column, doubt, &format!("state which with {}", hints.join(" or ")));
        }
        if unit.per.is_none() && (unit.is_total || column != kind) {
            if record.is_shared(column) {
                record.refuse(column, "is a total that is merged over several rows: give each row its own");
            }
            figure.total = Some((column, value));
        } else {
            (figure.each, figure.is_explicit) = (Some(value), unit.per.is_some() || is_product);
        }
    }
    figure
}

/// The quantity of one server.
fn each(record: &mut Record<'_, '_>, kind: Column, figure: &Figure, servers: u64) -> u64 {
    let Some((column, total)) = figure.total.filter(|_| servers > 0) else { return figure.each.unwrap_or_default() };
    let (share, all, is_size) = (total / servers, show(kind, total), matches!(kind, Column::Memory | Column::Storage));
    match figure.each {
        // Totals of sizes are rounded, and often decimal.
        Some(each)
            if each.abs_diff(share) <= if is_size { each / 20 } else { 0 } && (is_size || total % servers == 0) => {}
        Some(each) => {
            record.refuse(column, format!("the total {all} is not {servers} servers times {}", show(kind, each)))
        }
        None if !is_size && servers > 1 && total % (servers * 1000) != 0 => {
            record.refuse(column, format!("the total {all} cannot be divided evenly among {servers} servers"));
        }
        None if servers > 1 => {
            record.converted(
                column,
                format!("divided the total {all} among {servers} servers: {} each", show(kind, share)),
            );
        }
        None => {}
    }
    figure.each.unwrap_or(share)
}

/// The number of servers that the row counts, directly or by their chips.
fn counted(record: &mut Record<'_, '_>, chips: &mut Figure, plain: Option<Thing>) -> Option<u64> {
    let mut column = Column::TotalChips;
    if let Some(text) = record.text(Column::Servers) {
        let header = record.header.unit(Column::Servers).or(Unit { of: plain, ..Unit::default() });
        let header = if record.cell(Column::Servers).is_some() { header } else { Unit::default() };
        let Amount { value, unit, .. } = record.check(Column::Servers, parse(Column::Servers, text, header))?;
        if unit.per.is_some() || unit.of != Some(Thing::Chip) && value % 1000 != 0 {
            record.refuse(Column::Servers, format!("{} is not a whole number of servers", quote(text)));
            return None;
        }
        if unit.of != Some(Thing::Chip) {
            return Some(value / 1000);
        }
        column = Column::Servers;
        if chips.total.replace((column, value)).is_some_and(|(_, other)| other != value) {
            record.refuse(column, format!("{} differs from the row's total of chips", quote(text)));
        }
    } else if record.text(Column::Host).is_some() {
        return None;
    }
    let (_, total) = chips.total.take()?;
    let all = show(Column::Chips, total);
    let why = match chips.each.filter(|each| *each > 0) {
        Some(each) if total % each == 0 => {
            let (servers, each) = (total / each, show(Column::Chips, each));
            record.converted(column, format!("read {all} chips as {servers} servers with {each} each"));
            return Some(servers);
        }
        Some(each) => format!("{all} chips do not fill whole servers of {}", show(Column::Chips, each)),
        None => format!("counts {all} chips, not servers: state the chips in one server, as in --set chips=8"),
    };
    record.refuse(column, why);
    None
}

/// The servers of a row. In a list of hosts, a count that spans the rows of its hosts is not added to them.
fn servers(record: &mut Record<'_, '_>, rows: &Rows, chips: &mut Figure, plain: Option<Thing>) -> u64 {
    let (host, before) = (record.text(Column::Host), record.findings.refusals);
    if record.is_shared(Column::Servers) {
        if host.is_none() {
            record.refuse(Column::Servers, "is merged over several rows: give each row its own count");
        }
        return 1;
    }
    let count = counted(record, chips, plain);
    let is_range = host.is_some_and(|host| host.contains(['[', '~', ',', '、', '至', '…']) || host.contains(".."));
    let (Some(host), Some(count)) = (host, count) else {
        if record.findings.refusals > before {
        } else if is_range {
            record.refuse(Column::Host, "names several hosts: give their number in a column `servers`");
        } else if host.is_none() && count.is_none_or(|count| count == 0) {
            let is_list = record.header.has(Column::Host) && !record.header.has(Column::Servers);
            record.refuse(if is_list { Column::Host } else { Column::Servers }, EMPTY);
        }
        return count.unwrap_or(host.is_some().into());
    };
    let (mut hosts, mut is_merged) = (1, false);
    if let Some((counts, names)) = record.header.index(Column::Servers).zip(record.header.index(Column::Host)) {
        let below =
            rows.range(record.number + 1..).map(|(_, row)| row).filter(|_| record.cell(Column::Servers).is_some());
        for row in
            below.take_while(|row| !is_blank(row.get(names)) && (row.is_merged(counts) || row.get(counts).is_empty()))
        {
            (hosts, is_merged) = (hosts + 1, is_merged || row.is_merged(counts));
        }
    }
    if count == 0 {
        record.refuse(Column::Servers, EMPTY);
    } else if hosts > 1 && count == hosts {
        record
            .converted(Column::Servers, format!("read {count} as the number of the hosts in this row and those below"));
        return 1;
    } else if is_merged || hosts > 1 && count > 1 && !is_range {
        record.refuse(Column::Servers, format!("counts {count} servers, but spans the rows of {hosts} hosts"));
    } else if count > 1 && !is_range {
        let doubt = format!("counts {count} servers for the one host {}", quote(host));
        record.question(Column::Servers, doubt, "skip the column that is wrong with --map 'HEADER=ignore'");
    }
    count
}

const EMPTY: &str = "is empty or 0: expected a value above 0";

/// Returns the number of servers and the quantities of one. `plain` is what a count without a unit counts.
pub(crate) fn read(
    record: &mut Record<'_, '_>,
    rows: &Rows,
    models: &Models<'_>,
    plain: Option<Thing>,
) -> (u32, Quantity) {
    let (mut one, start) = (Quantity::default(), record.findings.refusals);
    let mut chips = figure(record, Column::Chips, &one, models);
    if chips.each.zip(models.chips).is_some_and(|(stated, beside)| stated != beside) {
        record.refuse(Column::Chips, "differs from the number beside the chip model");
    }
    chips.each = chips.each.or(models.chips);
    let servers = servers(record, rows, &mut chips, plain);
    one.chip_milli = each(record, Column::Chips, &chips, servers);
    match models.chip {
        _ if record.findings.refusals > start => {}
        Some(model) if one.chip_milli == 0 => {
            let unknown = record.header.unknown_suffix();
            record.refuse(Column::Chips, format!("{} needs the number of chips in each server{unknown}", quote(model)));
        }
        None if one.chip_milli > 0 => {
            let unknown = record.header.unknown_suffix();
            let message =
                format!("the chips have no model: give one in a column `chip` or with --set chip=MODEL{unknown}");
            record.refuse(Column::Chip, message);
        }
        _ => {}
    }
    for kind in [Column::Cores, Column::Memory, Column::Storage] {
        let before = record.findings.refusals;
        let figure = figure(record, kind, &one, models);
        let value = each(record, kind, &figure, servers);
        let is_pending = servers == 0 && figure.total.is_some();
        if value == 0 && kind != Column::Storage && record.findings.refusals == before && !is_pending {
            record.refuse(kind, EMPTY);
        }
        match kind {
            Column::Cores => one.cpu_milli = value,
            Column::Memory => one.memory_bytes = value,
            _ => one.storage_bytes = value,
        }
    }
    if record.findings.refusals == start {
        question(record, servers, &one, &chips);
    }
    (u32::try_from(servers).unwrap_or(u32::MAX), one)
}

/// Questions servers that nobody builds. Most are totals, or figures in another unit.
fn question(record: &mut Record<'_, '_>, servers: u64, one: &Quantity, chips: &Figure) {
    let Quantity { cpu_milli, memory_bytes, storage_bytes, chip_milli } = *one;
    let is_plain = !chips.is_explicit && chips.total.is_none() && record.cell(Column::Chips).is_some();
    let is_own_name = record.header.index(Column::Chips).is_some_and(|at| record.header.cells[at] == "chips");
    let may_be_total = is_plain && !is_own_name && servers > 1 && chip_milli % (servers * 1000) == 0;
    for (kind, value, limit) in [
        (Column::Chips, chip_milli, if may_be_total { 10_000 } else { 20_000 }),
        (Column::Cores, cpu_milli, 1_024_000),
        (Column::Memory, memory_bytes, 32 * 1024 * GIB),
        (Column::Storage, storage_bytes, 2_000_000_000_000_000),
    ] {
        if value > limit {
            let doubt = format!("{} is implausibly much for one server", show(kind, value));
            let remedy = format!("if it is for all the row's servers, use {}", record.header.map_hint(kind, "total"));
            return record.question(kind, doubt, &remedy);
        }
    }
    let (cores, per_core) =
        (show(Column::Cores, cpu_milli), u128::from(memory_bytes) * 1000 / u128::from(cpu_milli.max(1)));
    if cpu_milli < chip_milli || cpu_milli <= 8000 && per_core > u128::from(64 * GIB) {
        let doubt = format!("{cores} is implausibly few for this server's chips or memory");
        record.question(Column::Cores, doubt, "if it counts sockets, write sockets times cores, as in 2*56");
    } else if per_core < u128::from(GIB / 4) {
        let doubt = format!("{} is implausibly little for {cores} cores", ByteSize(memory_bytes));
        record.question(Column::Memory, doubt, "check its unit, and that both are for one whole server");
    } else if servers > 50_000 {
        record.question(Column::Servers, format!("{servers} is implausibly many for one row"), "check what it counts");
    }
}
