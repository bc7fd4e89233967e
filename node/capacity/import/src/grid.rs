//! The cells of a sheet that are not empty, normalized and within limits.

use crate::header::TITLE_ROWS_MAX;
use crate::values::normalize;
use crate::{Problem, ROWS_MAX};
use std::collections::BTreeMap;

pub(crate) const COLUMNS_MAX: usize = 64;
/// Holds the 32,767 characters that spreadsheet programs allow.
pub(crate) const CELL_BYTES_MAX: usize = 128 << 10;
/// Limits the text of all cells. A workbook can refer to one long string from every cell.
const TEXT_BYTES_MAX: usize = 16 << 20;

/// Stands for a formula whose result the workbook does not hold.
pub(crate) const NO_RESULT: &str = "#FORMULA";
/// Stands for a number whose cell format shows it in a unit that depends on its value.
pub(crate) const NO_UNIT: &str = "#FORMAT";

/// The cells of a row in one string, so that a cell costs four bytes more than its text. The last is never empty.
#[derive(Debug, Default)]
pub(crate) struct Row {
    text: String,
    ends: Vec<u32>,
    /// By column: whether the cell is merged with the one above.
    merged: u64,
}

impl Row {
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    fn range(&self, column: usize) -> std::ops::Range<usize> {
        column.checked_sub(1).map_or(0, |before| self.ends[before] as usize)..self.ends[column] as usize
    }

    pub(crate) fn get(&self, column: usize) -> &str {
        if column < self.len() { &self.text[self.range(column)] } else { "" }
    }

    pub(crate) fn cells(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|column| self.get(column))
    }

    pub(crate) fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells().filter(|cell| !cell.is_empty())
    }

    pub(crate) fn is_merged(&self, column: usize) -> bool {
        self.merged >> column & 1 == 1
    }

    pub(crate) fn set(&mut self, column: usize, text: &str) {
        self.ends.resize(self.len().max(column + 1), self.text.len() as u32);
        let old = self.range(column);
        self.ends[column..].iter_mut().for_each(|end| *end = (*end as usize - old.len() + text.len()) as u32);
        self.text.replace_range(old, text);
    }
}

/// Rows by number, counted from 1.
pub(crate) type Rows = BTreeMap<usize, Row>;

#[derive(Default)]
pub(crate) struct Grid {
    /// The name of a workbook's sheet.
    pub(crate) name: String,
    pub(crate) rows: Rows,
    text_bytes: usize,
}

pub(crate) fn too_many_rows() -> Problem {
    Problem::of_file(format!("has more than {ROWS_MAX} rows: split it"))
}

pub(crate) fn too_long(row: usize) -> Problem {
    Problem::of_row(row, "has a cell of more than 128 KiB, or an opening quote that is never closed")
}

impl Grid {
    /// Sets a cell, unless `text` is blank. `column` counts from 0.
    pub(crate) fn set(&mut self, row: usize, column: usize, text: &str) -> Result<(), Problem> {
        self.text_bytes += text.len();
        if self.text_bytes > TEXT_BYTES_MAX {
            return Err(Problem::of_file("has more than 16 MiB of text in its cells"));
        }
        if text.len() > CELL_BYTES_MAX {
            return Err(too_long(row));
        }
        let text = normalize(text);
        if text.is_empty() {
            return Ok(());
        }
        if column >= COLUMNS_MAX {
            return Err(Problem::of_row(row, format!("has a value beyond the first {COLUMNS_MAX} columns")));
        }
        self.rows.entry(row).or_default().set(column, &text);
        if self.rows.len() > ROWS_MAX + TITLE_ROWS_MAX { Err(too_many_rows()) } else { Ok(()) }
    }

    /// Copies a cell into the rows below it, up to `last`, and marks the copies.
    pub(crate) fn merge_down(&mut self, first: usize, last: usize, column: usize) -> Result<(), Problem> {
        let text = self.rows.get(&first).map(|row| row.get(column).to_owned()).unwrap_or_default();
        if text.is_empty() || first >= last {
            return Ok(());
        }
        for number in self.rows.range(first + 1..=last).map(|(number, _)| *number).collect::<Vec<_>>() {
            self.set(number, column, &text)?;
            self.rows.entry(number).or_default().merged |= 1 << column;
        }
        Ok(())
    }
}
