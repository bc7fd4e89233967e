//! Finds the header row, and the position and unit of each column.

use crate::columns::{Column, Heading, mentions_money, recognize, split_unit};
use crate::grid::{Row, Rows};
use crate::options::{Mapping, Rules, is_same, option_problem};
use crate::units::Unit;
use crate::values::is_blank;
use crate::{Problem, quote};
use std::collections::BTreeMap;

/// The header is among this many first rows that are not empty.
pub(crate) const TITLE_ROWS_MAX: usize = 30;

const SUPPLY: &str = "name a header's column with --map 'HEADER=COLUMN', or give a value with --set 'COLUMN=VALUE'";

/// The first row with the most known headers, or else with the most cells, and the number of those headers.
pub(crate) fn likeliest(rows: &Rows, rules: &Rules) -> Option<(usize, usize)> {
    let is_known = |cell: &&str| {
        let is_number = cell.starts_with(|c: char| c.is_ascii_digit());
        rules.mappings.iter().any(|one| is_same(&one.header, cell)) || !is_number && recognize(cell).is_some()
    };
    let scored = rows.iter().take(TITLE_ROWS_MAX).map(|(number, row)| (*number, row.filled().filter(is_known).count()));
    let cells = |number: usize, known: usize| if known < 2 { rows[&number].filled().count() } else { usize::MAX };
    scored.min_by_key(|(number, known)| std::cmp::Reverse((cells(*number, *known), *known)))
}

pub(crate) struct Header {
    pub(crate) row: usize,
    /// Its second row if it has two, or else `row`.
    pub(crate) last_row: usize,
    pub(crate) cells: Vec<String>,
    /// Whether the rows are the server classes of a form, counted from 1.
    pub(crate) is_form: bool,
    /// The position and unit of each column.
    pub(crate) columns: BTreeMap<Column, (usize, Unit)>,
    /// The headers that are ignored because they are unknown.
    pub(crate) unknown: Vec<String>,
}

/// Joins a header with the row below, if that holds units or the second half of headers: `GPU` above `型号` and `数量`.
fn joined(upper: &Row, lower: &Row) -> Option<Vec<String>> {
    let (mut cells, mut group, mut is_header) = (Vec::new(), "", false);
    for index in 0..upper.len().max(lower.len()) {
        let (own, below) = (upper.get(index), lower.get(index));
        group = if own.is_empty() { group } else { own };
        if below.is_empty() || below == own {
            cells.push(own.to_owned());
            continue;
        }
        let both = [format!("{group} {below}"), format!("{group}({below})")];
        let is_clear =
            |text: &&String| recognize(text).is_some_and(|one| one.column.has_unit() && one.unknown.is_none());
        let clear = both.iter().find(is_clear).filter(|_| !is_blank(below));
        is_header |= clear.is_some();
        cells.push(clear.unwrap_or(&both[0]).clone());
    }
    (is_header && !lower.cells().any(|cell| cell.contains(char::is_numeric))).then_some(cells)
}

/// A mapped header keeps the unit that it states, as far as the mapping states no other.
fn mapped(header: &str, mapping: &Mapping) -> Heading {
    let is_price = |column| Column::PRICES.contains(&column);
    let own = recognize(header).filter(|own| own.column == mapping.column || is_price(own.column));
    let (mut unit, unknown) = own.map_or_else(
        || {
            let (name, unit) = split_unit(header);
            let (stated, unknown) = Unit::scan(unit);
            let name = recognize(name).map_or_else(|| Unit::scan(name).0, |known| known.unit);
            // `CPU` mapped to `cores` says nothing more.
            let of = name.of.filter(|_| mapping.column == Column::Servers || is_price(mapping.column));
            (stated.or(Unit { of, ..name }), unknown)
        },
        |own| (own.unit, own.unknown),
    );
    if let Some(given) = mapping.unit {
        let is_replaced = is_price(mapping.column) && given.basis().is_some();
        unit = given.or(if is_replaced { Unit { of: None, per: None, ..unit } } else { unit });
    }
    Heading { column: mapping.column, unit, unknown: unknown.filter(|_| mapping.unit.is_none()) }
}

impl Header {
    pub(crate) fn find(rows: &Rows, rules: &Rules) -> Result<Self, Vec<Problem>> {
        let (row, known) =
            likeliest(rows, rules).ok_or_else(|| vec![Problem::of_file("has no header row: it is empty")])?;
        let two = rows.get(&(row + 1)).and_then(|lower| joined(&rows[&row], lower));
        let last_row = row + usize::from(two.is_some());
        let cells = two.unwrap_or_else(|| rows[&row].cells().map(str::to_owned).collect());
        let mut header = Self { row, last_row, cells, is_form: false, columns: BTreeMap::new(), unknown: Vec::new() };
        let mut problems: Vec<Problem> = rules.misnamed(&header.cells).into_iter().collect();
        let mut mappings = BTreeMap::new();
        for mapping in &rules.mappings {
            match header.position("map", &mapping.header) {
                Ok(index) => drop(mappings.insert(index, mapping)),
                Err(problem) => problems.push(problem),
            }
        }
        for (index, cell) in header.cells.clone().iter().enumerate() {
            let is_empty = || rows.range(last_row + 1..).all(|(_, row)| is_blank(row.get(index)));
            let heading = mappings.get(&index).map(|mapping| mapped(cell, mapping)).or_else(|| recognize(cell));
            let why = match heading.map(Heading::settled) {
                Some(Heading { column: Column::Price, .. }) if is_empty() => None,
                Some(heading) => header.add(index, heading).err(),
                // Ignoring it would offer the pool for free.
                None if mentions_money(cell) && !is_empty() => Some(format!(
                    "may be a price: state what it is for and its period, as in --map '{0}=price(per server per month)' \
                     or '{0}=price(per chip per hour)', or skip it with --map '{0}=ignore'",
                    letter(index)
                )),
                None => {
                    header.unknown.extend((!cell.is_empty() && cell != "#").then(|| cell.clone()));
                    None
                }
            };
            problems.extend(why.map(|message| Problem { place: place(row, index, cell), message }));
        }
        if known < 2 {
            let cells: Vec<String> = rows[&row].filled().map(quote).collect();
            let message = format!(
                "has no header row with two known headers; row {row} has {}: {SUPPLY}. The columns are {}",
                cells.join(", "),
                Column::names()
            );
            return Err(vec![Problem::of_file(message)]);
        }
        problems.extend(header.missing(rules));
        problems.truncate(crate::PROBLEMS_MAX);
        if problems.is_empty() { Ok(header) } else { Err(problems) }
    }

    fn add(&mut self, index: usize, Heading { column, unit, unknown }: Heading) -> Result<(), String> {
        let own = letter(index);
        match (column, self.columns.get(&column)) {
            // A host name and a serial number identify the same server.
            (Column::Ignored, _) | (Column::Host | Column::Remark, Some(_)) => return Ok(()),
            (_, Some((other, _))) => {
                return Err(format!(
                    "means the same as column {}: skip one, as in --map '{own}=ignore'",
                    letter(*other)
                ));
            }
            _ => self.columns.insert(column, (index, unit)),
        };
        match unknown.filter(|_| column.has_unit()) {
            Some(word) => Err(format!(
                "has {} in its unit, which is unknown or contradicts the rest: convert the values, or state their unit \
                 with --map '{own}={}(UNIT)'",
                quote(&word),
                column.name()
            )),
            None => Ok(()),
        }
    }

    fn missing(&self, rules: &Rules) -> Option<Problem> {
        let required: [&[Column]; 4] = [
            &[Column::Pool],
            &[Column::Servers, Column::Host, Column::TotalChips],
            &[Column::Cores, Column::TotalCores],
            &[Column::Memory, Column::TotalMemory],
        ];
        let missing = required.iter().filter(|any| !any.iter().any(|one| self.has(*one) || rules.sets(*one)));
        let names: Vec<String> = missing.map(|any| format!("`{}`", any[0].name())).collect();
        let message = format!("has no column {}: {SUPPLY}{}", names.join(", "), self.unknown_suffix());
        (!names.is_empty()).then(|| Problem::of_row(self.row, message))
    }

    /// The end of a message that the unknown headers may explain.
    pub(crate) fn unknown_suffix(&self) -> String {
        if self.unknown.is_empty() { String::new() } else { format!("; not recognized: {}", self.unknown_in_words()) }
    }

    pub(crate) fn unknown_in_words(&self) -> String {
        self.unknown.iter().map(|cell| quote(cell)).collect::<Vec<_>>().join(", ")
    }

    /// The column that an option names by its header or its letter.
    pub(crate) fn position(&self, option: &str, name: &str) -> Result<usize, Problem> {
        let all = || 0..self.cells.len();
        let named: Vec<usize> = all().filter(|index| is_same(&self.cells[*index], name)).collect();
        match named[..] {
            [index] => Ok(index),
            [] => all().find(|index| letter(*index) == name).ok_or_else(|| {
                let cells: Vec<String> = self.cells.iter().map(|cell| quote(cell)).collect();
                option_problem(option, name, &format!("is not among the headers {}", cells.join(", ")))
            }),
            _ => Err(option_problem(option, name, "is the header of several columns: name one by its letter")),
        }
    }

    /// The header of a form with these fields.
    pub(crate) fn of_form(cells: Vec<String>) -> Self {
        let columns = cells.iter().enumerate().filter_map(|(index, cell)| {
            let column = Column::named(cell)?;
            let size = matches!(column, Column::Memory | Column::Storage).then_some("gb");
            Some((column, (index, Unit { size, ..Unit::default() })))
        });
        Self { row: 0, last_row: 0, is_form: true, columns: columns.collect(), cells, unknown: Vec::new() }
    }

    pub(crate) fn has(&self, column: Column) -> bool {
        self.columns.contains_key(&column)
    }

    pub(crate) fn index(&self, column: Column) -> Option<usize> {
        self.columns.get(&column).map(|(index, _)| *index)
    }

    pub(crate) fn unit(&self, column: Column) -> Unit {
        self.columns.get(&column).map(|(_, unit)| *unit).unwrap_or_default()
    }

    /// The option that states the unit of a column.
    pub(crate) fn map_hint(&self, column: Column, unit: &str) -> String {
        format!("--map '{}={}({unit})'", self.index(column).map_or("HEADER".to_owned(), letter), column.name())
    }

    pub(crate) fn place(&self, row: usize, column: Column) -> String {
        let Some(index) = self.index(column) else { return format!("row {row}, {}", column.name()) };
        let name = &self.cells[index];
        match self.is_form {
            true if crate::form::POOL_FIELDS.contains(&name.as_str()) => name.clone(),
            true => format!("classes.{}.{name}", row - 1),
            false => place(row, index, name),
        }
    }
}

/// Names a cell. The header is the user's text, so it is shortened and escaped.
fn place(row: usize, index: usize, header: &str) -> String {
    format!("row {row}, column {} ({})", letter(index), quote(header).replace('"', ""))
}

/// The name of a column in a spreadsheet program.
pub(crate) fn letter(index: usize) -> String {
    let last = char::from(b'A' + (index % 26) as u8);
    if index < 26 { last.to_string() } else { format!("{}{last}", letter(index / 26 - 1)) }
}
