//! Reads pools from a CSV or xlsx spreadsheet, as people save and type them. Pure: bytes in, pools or problems out.
//!
//! `text` and `xlsx` turn a file into a `grid`, and `header` finds its `columns`. `rows` reads each row's `hardware` and
//! `prices`, and `pools` gathers them. Every word beside a number goes through `units`, so that it is converted or
//! refused. Whether a pool is valid on a node is left to the caller.

mod amounts;
mod columns;
mod findings;
pub mod form;
mod formats;
mod grid;
mod hardware;
mod header;
mod models;
mod options;
mod pools;
mod prices;
mod record;
mod remarks;
mod rows;
#[cfg(test)]
mod tests;
mod text;
mod totals;
mod units;
pub mod values;
mod xlsx;

pub use models::{Match, Models};
pub use options::Options;
pub use text::decode;
pub use totals::{ImportTotals, ImportedChips};

use cpi::dictionary::Dictionary;
use cpi::resource::{ComputeClass, Firmness, ServerClass};
use std::collections::{BTreeMap, BTreeSet};

/// A valid example.
pub const TEMPLATE: &str = include_str!("../template.csv");
/// The largest file.
pub const FILE_BYTES_MAX: usize = 4 << 20;
/// The most rows that are not empty, apart from the header.
pub const ROWS_MAX: usize = 20_000;
/// The most problems that are listed.
pub const PROBLEMS_MAX: usize = 100;

/// Something wrong with the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Where it is, such as `row 3, column D (memory)`, or `file`.
    pub place: String,
    /// What is wrong, and what was expected.
    pub message: String,
}

impl Problem {
    fn of_file(message: impl Into<String>) -> Self {
        Self { place: "file".to_owned(), message: message.into() }
    }

    /// A problem of a whole row, counted from 1.
    pub fn of_row(row: usize, message: impl Into<String>) -> Self {
        Self { place: format!("row {row}"), message: message.into() }
    }
}

/// The settings of a pool. Each is `None` if no row of the pool states it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    pub backend: Option<String>,
    pub partner: Option<String>,
    pub class: Option<ComputeClass>,
    pub firmness: Option<Firmness>,
    pub currency: Option<String>,
    pub cpu_core_hour_micro: Option<u64>,
    pub memory_gib_hour_micro: Option<u64>,
    pub chip_hour_micro: Option<u64>,
    pub carbon_g_per_kwh: Option<u32>,
}

/// What a pool's rows state for its identifiers, as written. Each is `None` if no row states it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attributes {
    /// A list of service types.
    pub services: Option<String>,
    /// The external bandwidth.
    pub bandwidth: Option<String>,
    /// The computing address.
    pub address: Option<String>,
}

/// A pool as the file describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pool {
    /// Its name.
    pub name: String,
    /// Its first row.
    pub row: usize,
    /// What its rows state about the whole pool.
    pub settings: Settings,
    /// Its server classes, by name.
    pub classes: Vec<ServerClass>,
}

/// The content of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Import {
    /// The pools, by name.
    pub pools: Vec<Pool>,
    /// The number of rows that describe servers.
    pub rows: usize,
    /// What was skipped or assumed.
    pub notes: Vec<String>,
}

/// The content of a file, with what a node needs to check it against earlier imports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reading {
    /// The content.
    pub import: Import,
    /// The names that the file's pools would have if their prices divided them differently.
    pub other_names: BTreeSet<String>,
    /// The headers that were ignored because they are unknown.
    pub unknown_headers: Vec<String>,
    /// The attributes of each pool.
    pub attributes: BTreeMap<String, Attributes>,
}

/// Reads a file. `sheet` selects a sheet of a workbook in which several have a header row.
///
/// # Errors
/// Up to [`PROBLEMS_MAX`] problems, in the order of the rows.
pub fn read(bytes: &[u8], sheet: Option<&str>, dictionary: &Dictionary) -> Result<Import, Vec<Problem>> {
    let options = Options { sheet: sheet.map(str::to_owned), ..Options::default() };
    read_with(bytes, &options, dictionary).map(|reading| reading.import)
}

/// Reads a file with options.
///
/// # Errors
/// Up to [`PROBLEMS_MAX`] problems. One that repeats is listed a few times, and then counted.
pub fn read_with(bytes: &[u8], options: &Options, dictionary: &Dictionary) -> Result<Reading, Vec<Problem>> {
    let rules = options::Rules::parse(options).map_err(|problem| vec![problem])?;
    let grid = match bytes {
        _ if bytes.len() > FILE_BYTES_MAX => Err(Problem::of_file("is larger than 4 MiB: split it")),
        [b'P', b'K', 3, 4, ..] => xlsx::read(bytes, options.sheet.as_deref(), &rules),
        [0xd0, 0xcf, 0x11, 0xe0, ..] => {
            Err(Problem::of_file("is an old .xls workbook or has a password: save it as .xlsx or CSV, without one"))
        }
        _ => text::read(bytes, &rules),
    };
    let grid = grid.map_err(|problem| vec![problem])?;
    rows::read(&header::Header::find(&grid.rows, &rules)?, &grid, &rules, &Models::new(dictionary))
}

/// Quotes a user's text for a message: shortened, and with control characters escaped.
pub fn quote(text: &str) -> String {
    let short: String = text.chars().take(60).collect();
    format!("{short:?}{}", if short.len() < text.len() { "…" } else { "" })
}
