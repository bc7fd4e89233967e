//! Builds pools from the rows below the header. Each row is a group of identical servers.

use crate::columns::{Column, Header, letter};
use crate::grid::{Rows, too_many_rows};
use crate::models::{Match, Models};
use crate::{Import, PROBLEMS_MAX, Pool, Problem, ROWS_MAX, Settings, quote, values};
use cpi::resource::{ChipModel, Quantity, ServerClass};
use std::collections::BTreeMap;

/// First cells of rows that sum up others.
const TOTALS: &[&str] = &["total", "totals", "subtotal", "grand total", "sum", "合计", "总计", "小计"];

pub(crate) fn read(rows: &Rows, models: &Models) -> Result<Import, Vec<Problem>> {
    let mut notes = Vec::new();
    let header = Header::of(rows, &mut notes).map_err(|problem| vec![problem])?;
    read_below(header, rows, models, notes)
}

pub(crate) fn read_below(
    header: Header<'_>,
    rows: &Rows,
    models: &Models,
    notes: Vec<String>,
) -> Result<Import, Vec<Problem>> {
    let body = rows.range(header.row + 1..);
    if body.clone().count() > ROWS_MAX {
        return Err(vec![too_many_rows()]);
    }
    let (problems, found, hosts, pools) = Default::default();
    let mut reader = Reader { header, models, row: 0, cells: &[], notes, problems, found, hosts, pools };
    let mut count = 0;
    for (row, cells) in body {
        (reader.row, reader.cells) = (*row, cells);
        if reader.header.is_form || reader.is_data() {
            reader.read_row();
            count += 1;
        }
        if reader.problems.len() >= PROBLEMS_MAX {
            reader.problems.truncate(PROBLEMS_MAX);
            break;
        }
    }
    if count == 0 {
        reader.problems.push(Problem::of_file("has no rows below its header"));
    }
    if !reader.problems.is_empty() {
        return Err(reader.problems);
    }
    let pools = reader.pools.into_iter().map(|(name, PoolRows { row, settings, classes })| Pool {
        name,
        row,
        settings,
        classes: classes.into_values().map(|(_, class)| class).collect(),
    });
    Ok(Import { pools: pools.collect(), rows: count, notes: reader.notes })
}

#[derive(Default)]
struct PoolRows {
    row: usize,
    settings: Settings,
    /// Each class with its first row.
    classes: BTreeMap<String, (usize, ServerClass)>,
}

struct Reader<'a> {
    header: Header<'a>,
    models: &'a Models,
    row: usize,
    cells: &'a [String],
    notes: Vec<String>,
    problems: Vec<Problem>,
    /// Caches the lookups of models.
    found: BTreeMap<(Column, &'a str), Result<Match, String>>,
    /// The row of each host.
    hosts: BTreeMap<&'a str, usize>,
    pools: BTreeMap<String, PoolRows>,
}

impl<'a> Reader<'a> {
    fn note(&mut self, note: String) {
        if self.notes.len() < PROBLEMS_MAX && !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    fn refuse(&mut self, column: Column, message: impl Into<String>) {
        self.problems.push(self.header.problem(self.row, column, message));
    }

    /// Whether the row describes servers, rather than being a repeated header, a total or a remark.
    fn is_data(&mut self) -> bool {
        let filled: Vec<&String> = self.cells.iter().filter(|cell| !cell.is_empty()).collect();
        let first = filled[0].trim_end_matches(':').to_lowercase();
        let is_total = TOTALS.contains(&first.as_str());
        let is_remark = filled.len() == 1 && values::name(&first).is_err() || first.starts_with("# ");
        if is_total || is_remark {
            self.note(format!("row {}: skipped {}", self.row, quote(filled[0])));
        }
        !is_total && !is_remark && self.cells != self.header.cells
    }

    fn text(&self, column: Column) -> Option<&'a str> {
        let (index, _) = self.header.columns.get(&column)?;
        self.cells.get(*index).map(String::as_str).filter(|text| !values::is_blank(text))
    }

    /// Parses a cell, given its text and the unit in its header. `None` if it is blank or invalid.
    fn value<T>(&mut self, column: Column, parse: impl FnOnce(&str, &str) -> Result<T, String>) -> Option<T> {
        let parsed = parse(self.text(column)?, &self.header.columns[&column].1);
        parsed.map_err(|message| self.refuse(column, message)).ok()
    }

    fn positive(&mut self, column: Column, parse: impl FnOnce(&str, &str) -> Result<u64, String>) -> u64 {
        let value = self.value(column, parse);
        if value == Some(0) || self.text(column).is_none() {
            self.refuse(column, "is empty or 0: expected a value above 0");
        }
        value.unwrap_or_default()
    }

    fn model(&mut self, column: Column, text: &'a str) -> Result<ChipModel, String> {
        let models = self.models;
        let find = || if column == Column::Chip { models.chip(text) } else { models.cpu(text) };
        let Match { model, note } = self.found.entry((column, text)).or_insert_with(find).clone()?;
        note.into_iter().for_each(|note| self.note(note));
        Ok(model)
    }

    fn read_row(&mut self) {
        let before = self.problems.len();
        if let Some(last) = self.cells.last().filter(|_| self.cells.len() > self.header.cells.len()) {
            let (value, column) = (quote(last), letter(self.cells.len() - 1));
            let message = format!("has {value} in column {column}, which has no header: quote values with commas");
            return self.problems.push(Problem::of_row(self.row, message));
        }
        if self.text(Column::Pool).is_none() {
            self.refuse(Column::Pool, "is empty: every row must name its pool");
        }
        let name = self.value(Column::Pool, |text, _| values::name(text));
        let class = self.server_class();
        let mut pool = name.as_ref().and_then(|name| self.pools.remove(name)).unwrap_or_default();
        if pool.row == 0 {
            pool.row = self.row;
        }
        self.settings(&mut pool.settings);
        if self.problems.len() == before {
            self.add_class(&mut pool, class);
        }
        self.pools.extend(name.map(|name| (name, pool)));
    }

    fn server_class(&mut self) -> ServerClass {
        let host = self.text(Column::Host);
        if let Some((host, row)) = host.and_then(|host| Some((host, self.hosts.insert(host, self.row)?))) {
            self.refuse(Column::Host, format!("{} is also in row {row}", quote(host)));
        }
        let servers = match self.text(Column::Servers) {
            None if host.is_some() => 1,
            None if !self.header.columns.contains_key(&Column::Servers) => {
                self.refuse(Column::Host, "is empty: expected the server's name");
                0
            }
            _ => self.positive(Column::Servers, |text, _| values::count(text).map(u64::from)) as u32,
        };
        let cpu_model = self.text(Column::CpuModel).and_then(|text| {
            let found = self.model(Column::CpuModel, split_count(text).0);
            found.map_err(|why| self.note(format!("left a CPU model unstated: {why}"))).ok()
        });
        let cpu_milli = self.positive(Column::Cores, |text, _| values::milli(text));
        let memory_bytes = self.positive(Column::Memory, values::memory);
        let storage_bytes = self.value(Column::Storage, values::storage).unwrap_or_default();
        let (chip, chip_milli) = self.chips();
        let name = self.text(Column::ServerClass).map(str::to_owned).unwrap_or_else(|| {
            let chips = chip.as_ref().map(|chip| format!("{}x{}-", chip.model.to_lowercase(), chip_milli / 1000));
            format!("{}{}c-{}g", chips.unwrap_or_default(), cpu_milli / 1000, memory_bytes >> 30)
        });
        if name.len() > 64 || name.contains(char::is_control) || name.starts_with('#') {
            self.refuse(Column::ServerClass, format!("{} is not a name of at most 64 bytes", quote(&name)));
        }
        let per_server = Quantity { cpu_milli, memory_bytes, storage_bytes, chip_milli };
        ServerClass { name, cpu_model: cpu_model.map(|cpu| cpu.model).unwrap_or_default(), chip, per_server, servers }
    }

    fn chips(&mut self) -> (Option<ChipModel>, u64) {
        let stated = self.value(Column::Chips, |text, _| values::milli(text));
        let Some((text, within)) = self.text(Column::Chip).filter(|text| *text != "0").map(split_count) else {
            if stated.is_some_and(|milli| milli > 0) {
                self.refuse(Column::Chip, "the chips have no model: expected one such as A100-80G in column `chip`");
            }
            return (None, 0);
        };
        let chip = self.model(Column::Chip, text).map_err(|message| self.refuse(Column::Chip, message)).ok();
        match (stated, within) {
            (Some(stated), Some(within)) if stated != within => {
                self.refuse(Column::Chips, "differs from the number beside the chip model");
            }
            (None, _) if self.text(Column::Chips).is_some() => {}
            (None | Some(0), None | Some(0)) => {
                self.refuse(Column::Chips, format!("{} needs the number of chips in each server", quote(text)));
            }
            _ => {}
        }
        (chip, stated.or(within).unwrap_or_default())
    }

    /// Adds what the row states about its pool. Rows may leave it blank, but must not disagree.
    fn settings(&mut self, settings: &mut Settings) {
        self.merge(Column::Backend, &mut settings.backend, |text| Ok(text.to_lowercase()));
        self.merge(Column::Partner, &mut settings.partner, values::name);
        self.merge(Column::ComputeClass, &mut settings.class, values::compute_class);
        self.merge(Column::Firmness, &mut settings.firmness, values::firmness);
        self.merge(Column::Currency, &mut settings.currency, values::currency);
        self.merge(Column::Carbon, &mut settings.carbon_g_per_kwh, values::count);
        for (column, price) in [
            (Column::CorePrice, &mut settings.cpu_core_hour_micro),
            (Column::MemoryPrice, &mut settings.memory_gib_hour_micro),
            (Column::ChipPrice, &mut settings.chip_hour_micro),
        ] {
            if let Some((micro, currency)) = self.value(column, values::price) {
                self.merge(column, price, |_| Ok(micro));
                currency.into_iter().for_each(|code| self.merge(column, &mut settings.currency, |_| Ok(code)));
            }
        }
    }

    fn merge<T: PartialEq>(
        &mut self,
        column: Column,
        kept: &mut Option<T>,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) {
        match self.value(column, |text, _| parse(text)) {
            Some(value) if kept.as_ref().is_some_and(|kept| *kept != value) => {
                let text = quote(self.text(column).unwrap_or_default());
                self.refuse(column, format!("{text} differs from the pool's earlier value: a pool has only one"));
            }
            Some(value) => *kept = Some(value),
            None => {}
        }
    }

    fn add_class(&mut self, pool: &mut PoolRows, class: ServerClass) {
        let Some((row, known)) = pool.classes.get_mut(&class.name) else {
            pool.classes.insert(class.name.clone(), (self.row, class));
            return;
        };
        let (name, has_host) = (quote(&class.name), self.text(Column::Host).is_some());
        if *known != (ServerClass { servers: known.servers, ..class.clone() }) {
            let message = format!("class {name} has other hardware in row {row}: give each its own `server_class`");
            self.refuse(Column::ServerClass, message);
        } else if !has_host && self.text(Column::ServerClass).is_some() {
            self.refuse(Column::ServerClass, format!("class {name} is also in row {row}: keep one row"));
        } else {
            known.servers = known.servers.saturating_add(class.servers);
            if !has_host {
                self.note(format!("added up the rows that have the same hardware as row {row}"));
            }
        }
    }
}

/// Separates the count from a model: `8*A100`, `8x A100`, `8卡A100`, `A100 × 8`.
fn split_count(text: &str) -> (&str, Option<u64>) {
    let leading = text.split_once(['*', '×', 'x', 'X', '卡']).map(|(count, model)| (model, count));
    let trailing = text.rsplit_once(['*', '×']).or(text.rsplit_once(" x"));
    let counted = |(model, count): (&'_ str, &str)| {
        values::milli(count).ok().filter(|milli| *milli <= 64_000 && !model.is_empty())
    };
    let found =
        [leading, trailing].into_iter().flatten().find_map(|parts| Some((parts.0.trim(), Some(counted(parts)?))));
    found.unwrap_or((text, None))
}
