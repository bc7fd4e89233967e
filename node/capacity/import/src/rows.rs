//! Walks the rows below the header. Each is a group of identical servers, another price for them, a total or a remark.

use crate::columns::Column;
use crate::findings::Findings;
use crate::grid::{Grid, NO_RESULT, NO_UNIT, Row, too_many_rows};
use crate::header::{Header, letter};
use crate::models::{Match, Models, split_count};
use crate::options::{Rules, is_same};
use crate::pools::{Line, PoolRows};
use crate::record::Record;
use crate::remarks::Remarks;
use crate::values::{self, is_blank, slug};
use crate::{Import, Problem, ROWS_MAX, Reading, hardware, prices, quote};
use cpi::ids::ContentDigest;
use cpi::resource::{ChipModel, ServerClass};
use std::collections::{BTreeMap, BTreeSet};

/// First cells of rows that sum up others.
const TOTALS: &[&str] = &["total", "totals", "subtotal", "grand total", "sum"];
/// The same, in any cell.
const TOTALS_ZH: &[&str] = &["合计", "总计", "小计"];
/// What spreadsheet programs show in place of a value.
const ERRORS: &[&str] = &["#REF!", "#N/A", "#VALUE!", "#DIV/0!", "#NAME?", "#NUM!", "#NULL!", "#SPILL!"];
/// Limits the lookups in the dictionary, which are slow.
const MODELS_MAX: usize = 200;

pub(crate) fn read(header: &Header, grid: &Grid, rules: &Rules, models: &Models) -> Result<Reading, Vec<Problem>> {
    let body = || grid.rows.range(header.last_row + 1..);
    if body().count() > ROWS_MAX {
        return Err(vec![too_many_rows()]);
    }
    let mut only: BTreeMap<usize, Vec<&str>> = BTreeMap::new();
    for (name, value) in &rules.only {
        only.entry(header.position("only", name).map_err(|problem| vec![problem])?).or_default().push(value);
    }
    let (mut findings, mut remarks) = (Findings::new(header.is_form), Remarks::default());
    if !header.unknown.is_empty() {
        findings.note(String::new(), format!("ignored the unknown columns {}", header.unknown_in_words()));
    }
    let titles = grid.rows.range(..header.row).map(|(_, row)| row);
    for row in titles.chain(body().map(|(_, row)| row).filter(|row| !header.is_form && is_remark(row))) {
        remarks.read(&row.filled().collect::<Vec<_>>().join(":"));
    }
    remarks.read(&grid.name);
    let mut reader =
        Reader { grid, models, remarks, found: BTreeMap::new(), hosts: BTreeMap::new(), pools: BTreeMap::new() };
    // The last row that describes servers, and whether they were taken.
    let (mut base, mut count, mut unselected): (Option<(usize, &Row, bool)>, _, _) = (None, 0, 0);
    for (number, row) in body() {
        if !header.is_form && (is_remark(row) || is_total(header, row)) {
            findings
                .note(format!("row {number}"), format!("skipped {}", quote(row.filled().next().unwrap_or_default())));
            continue;
        }
        if (header.row..=header.last_row).any(|at| grid.rows.get(&at).is_some_and(|own| own.cells().eq(row.cells()))) {
            continue;
        }
        let above = base.filter(|_| is_another_price(header, row));
        let findings = &mut findings;
        let mut record = Record { header, rules, number: *number, row, above: above.map(|(_, row, _)| row), findings };
        let is_selected = only.iter().all(|(index, any)| any.iter().any(|value| is_same(value, record.at(*index))));
        base =
            Some(above.map_or((*number, row, is_selected), |(at, row, is_taken)| (at, row, is_taken || is_selected)));
        match above {
            _ if !is_selected => unselected += 1,
            Some((first, _, true)) => {
                let message =
                    format!("is another price for the servers of row {first}: choose rows with --only 'HEADER=VALUE'");
                record.findings.refuse(None, format!("row {number}"), message);
            }
            _ => {
                reader.read_row(&mut record);
                count += 1;
            }
        }
    }
    if unselected > 0 {
        findings.note(String::new(), format!("rows that --only left out: {unselected}"));
    }
    if count == 0 {
        let which = if unselected > 0 { "that --only selects" } else { "below its header" };
        findings.refuse(None, "file".to_owned(), format!("has no rows {which}"));
    }
    let mut reading = finish(reader.pools, header, rules, &mut findings);
    reading.import.rows = count;
    reading.import.notes = [findings.finish()?, rules.unused()].concat();
    Ok(reading)
}

fn is_remark(row: &Row) -> bool {
    let first = row.filled().next().unwrap_or_default();
    let is_label =
        row.filled().count() == 2 && (first.ends_with(':') || ["注", "备注", "说明", "单位"].contains(&first));
    row.filled().count() == 1 && values::name(first).is_err() || first.starts_with("# ") || is_label
}

fn is_total(header: &Header, row: &Row) -> bool {
    let is_own = |(index, cell): &(usize, &str)| {
        !cell.is_empty() && !row.is_merged(*index) && header.index(Column::Remark) != Some(*index)
    };
    let own = || row.cells().enumerate().filter(is_own).map(|(_, cell)| cell.trim_end_matches(':'));
    own().next().is_some_and(|first| TOTALS.iter().any(|total| is_same(total, first)))
        || own().any(|cell| TOTALS_ZH.iter().any(|total| cell.ends_with(total)))
}

/// Whether a row has a price of its own, but leaves its servers to the row above.
fn is_another_price(header: &Header, row: &Row) -> bool {
    let is_own = |index: usize| !row.is_merged(index) && !row.get(index).is_empty();
    let servers = [Column::Servers, Column::Host, Column::Cores, Column::Memory, Column::Chip, Column::Chips];
    let mut servers =
        servers.into_iter().chain([Column::TotalChips]).filter_map(|column| header.index(column)).peekable();
    !header.is_form
        && servers.peek().is_some()
        && !servers.any(is_own)
        && Column::PRICES.into_iter().filter_map(|column| header.index(column)).any(is_own)
}

/// Divides the pools by price. The result lacks the number of rows and the notes.
fn finish(all: BTreeMap<String, PoolRows>, header: &Header, rules: &Rules, findings: &mut Findings) -> Reading {
    let mut attributes = BTreeMap::new();
    let (mut pools, mut other_names, is_whole) = (BTreeMap::new(), BTreeSet::new(), findings.refusals == 0);
    for (name, mut rows) in all {
        rows.settle_currency(header, rules.currency.as_deref(), findings);
        // A row that was refused may hold the price that another lacks.
        if !is_whole {
            continue;
        }
        rows.settle_prices(header, findings);
        other_names.extend(rows.possible_names(&name));
        let stated = std::mem::take(&mut rows.attributes);
        let parts = rows.into_pools(&name);
        attributes.extend(parts.iter().map(|pool| (pool.name.clone(), stated.clone())));
        if parts.len() > 1 {
            let names: Vec<&str> = parts.iter().take(20).map(|pool| pool.name.as_str()).collect();
            let message = format!("pool {name} has {} price lists, and becomes a pool for each", parts.len());
            if header.is_form {
                findings.refuse(None, "chip_price".to_owned(), "differs between the server classes".to_owned());
            }
            findings.note(String::new(), format!("{message}: {}", names.join(", ")));
        }
        for pool in parts {
            let (place, own) = (header.place(pool.row, Column::Pool), pool.name.clone());
            if own.len() > 64 || pools.insert(own.clone(), pool).is_some() {
                let message =
                    format!("dividing a pool by price needs the name {}, which is taken or too long", quote(&own));
                findings.refuse(Some(Column::Pool), place, message);
            }
        }
    }
    other_names.retain(|name| !pools.contains_key(name));

    let import = Import { pools: pools.into_values().collect(), ..Import::default() };
    Reading { import, other_names, unknown_headers: header.unknown.clone(), attributes }
}

/// Makes a valid name of any text. If letters are lost, a digest of the text keeps names apart.
fn pool_name(text: &str) -> String {
    let latin = slug(text);
    if text.is_ascii() && (1..=64).contains(&latin.len()) {
        return latin;
    }
    let digest = ContentDigest::of(text.to_lowercase().as_bytes()).to_string();
    let stem = if latin.is_empty() { "pool" } else { latin[..latin.len().min(24)].trim_end_matches('-') };
    format!("{stem}-{}", &digest[digest.len() - 6..])
}

struct Reader<'a> {
    grid: &'a Grid,
    models: &'a Models,
    remarks: Remarks,
    /// Caches the lookups of models.
    found: BTreeMap<(Column, &'a str), Result<Match, String>>,
    /// The row of each host.
    hosts: BTreeMap<&'a str, usize>,
    pools: BTreeMap<String, PoolRows>,
}

impl<'a> Reader<'a> {
    fn read_row(&mut self, record: &mut Record<'a, '_>) {
        let before = record.findings.refusals;
        check_cells(record);
        if record.findings.refusals > before {
            return;
        }
        let name = self.name(record);
        if let Some((host, row)) =
            record.text(Column::Host).and_then(|host| Some((host, self.hosts.insert(host, record.number)?)))
        {
            record.refuse(Column::Host, format!("{} is also in row {row}", quote(host)));
        }
        let row_unit = prices::row_unit(record);
        let plain = row_unit.of.filter(|_| !row_unit.is_money).or(self.remarks.counted);
        let (cpu, sockets) = record.text(Column::CpuModel).map(split_count).unzip();
        let cpu_model = cpu.and_then(|text| {
            let found = self.model(record, Column::CpuModel, text);
            found.map_err(|why| record.findings.note(String::new(), format!("left a CPU model unstated: {why}"))).ok()
        });
        let (chip_text, chips) = chip_text(record).map(split_count).unzip();
        let beside = hardware::Models { chip: chip_text, chips: chips.flatten(), sockets: sockets.flatten() };
        let unread = record.findings.refusals;
        let (servers, per_server) = hardware::read(record, &self.grid.rows, &beside, plain);
        let is_read = record.findings.refusals == unread;
        let chip = chip_text.and_then(|text| {
            let found = self.model(record, Column::Chip, record.rules.replaced(Column::Chip, text));
            record.check(Column::Chip, found)
        });
        let class_name = record.text(Column::ServerClass).unwrap_or_default().to_owned();
        if class_name.len() > 64 || class_name.contains(char::is_control) || class_name.starts_with('#') {
            record.refuse(Column::ServerClass, format!("{} is not a name of at most 64 bytes", quote(&class_name)));
        }
        // The price of a server cannot be converted without its parts, so any will do to check the rest of it.
        let parts = if is_read { per_server } else { cpi::resource::Quantity { cpu_milli: 1000, ..per_server } };
        let (prices, stated) = prices::read(record, &parts, row_unit, &self.remarks);
        let mut unnamed = PoolRows::default();
        let pool = name.and_then(|name| self.pools.get_mut(&name)).unwrap_or(&mut unnamed);
        pool.add_settings(record, &stated);
        if record.findings.refusals == before {
            let model = match (&chip, chip_text) {
                (Some(chip), Some(text)) if chip.model.starts_with("GEN") => pool_name(text).chars().take(24).collect(),
                (chip, _) => chip.as_ref().map_or("cpu".to_owned(), |chip| slug(&chip.model)),
            };
            let cpu_model = cpu_model.map(|cpu| cpu.model).unwrap_or_default();
            let class = ServerClass { name: class_name, cpu_model, chip, per_server, servers };
            pool.add_line(record, Line { row: record.number, class, model, prices });
        }
    }

    /// The name of the row's pool, which then exists.
    fn name(&mut self, record: &mut Record<'a, '_>) -> Option<String> {
        let Some(text) = record.text(Column::Pool) else {
            record.refuse(Column::Pool, "is empty: every row must name its pool");
            return None;
        };
        let name = match values::name(text) {
            Err(_) if !record.header.is_form => pool_name(text),
            name => record.check(Column::Pool, name)?,
        };
        let (pool, written) = (self.pools.entry(name.clone()).or_default(), text.to_lowercase());
        if pool.row == 0 {
            if name != written {
                record.converted(
                    Column::Pool,
                    format!("named {} {name}; choose a name with --map 'OLD=NEW'", quote(text)),
                );
            }
            (pool.row, pool.written) = (record.number, written);
        } else if pool.written != written {
            record
                .refuse(Column::Pool, format!("{} and the pool of row {} would both be {name}", quote(text), pool.row));
        }
        Some(name)
    }

    fn model(&mut self, record: &mut Record<'a, '_>, column: Column, text: &'a str) -> Result<ChipModel, String> {
        if let Some(found) = self.found.get(&(column, text)) {
            return found.clone().map(|found| found.model);
        }
        if self.found.len() >= MODELS_MAX {
            return Err(format!("the file names more than {MODELS_MAX} models"));
        }
        let found = match record.header.index(column) {
            _ if column == Column::CpuModel => self.models.cpu(text),
            _ if record.header.is_form => self.models.chip(text),
            index => self.models.chip_or_generic(text, index.map_or("", |index| &record.header.cells[index])),
        };
        self.found.insert((column, text), found.clone());
        let Match { model, note } = found?;
        note.into_iter().for_each(|note| record.findings.note(String::new(), note));
        Ok(model)
    }
}

/// The row's chip model. One that was set applies to the rows that count chips, or to all if the file has no such column.
fn chip_text<'a>(record: &Record<'a, '_>) -> Option<&'a str> {
    let counts = [Column::Chips, Column::TotalChips];
    let has_chips = counts.iter().filter_map(|column| record.cell(*column)).any(|text| values::milli(text) != Ok(0));
    let is_silent = !counts.iter().chain(&[Column::Chip]).any(|column| record.header.has(*column));
    (if has_chips || is_silent { record.text(Column::Chip) } else { record.cell(Column::Chip) })
        .filter(|text| *text != "0")
}

/// Refuses cells that have no header, or no value that can be known.
fn check_cells(record: &mut Record<'_, '_>) {
    let (header, last) = (record.header, record.row.len().saturating_sub(1));
    if last >= header.cells.len() && !is_blank(record.row.get(last)) {
        let (value, column) = (quote(record.row.get(last)), letter(last));
        let message = format!("has {value} in column {column}, which has no header: quote values with commas");
        record.findings.refuse(None, format!("row {}", record.number), message);
    }
    for column in header.columns.keys().filter(|column| **column != Column::Remark) {
        match record.cell(*column).unwrap_or_default() {
            NO_RESULT => record.refuse(*column, "is a formula without a saved result: open the workbook and save it"),
            NO_UNIT => {
                record.refuse(*column, "has a cell format that rescales its number: type the value with its unit")
            }
            text if ERRORS.contains(&text) => record.refuse(*column, format!("is the error {text} of a formula")),
            _ => {}
        }
    }
}
