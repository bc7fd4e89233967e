//! The cells of a sheet that are not empty, normalized and within limits.

use crate::columns::TITLE_ROWS_MAX;
use crate::values::normalize;
use crate::{Problem, ROWS_MAX};
use std::collections::BTreeMap;

const COLUMNS_MAX: usize = 64;
/// Limits the text of all cells. A workbook can refer to one long string from every cell.
const TEXT_BYTES_MAX: usize = 16 << 20;

/// Cells by row number, counted from 1. The last cell of a row is never empty.
pub(crate) type Rows = BTreeMap<usize, Vec<String>>;

#[derive(Default)]
pub(crate) struct Grid {
    pub(crate) rows: Rows,
    text_bytes: usize,
}

pub(crate) fn too_many_rows() -> Problem {
    Problem::of_file(format!("has more than {ROWS_MAX} rows: split it"))
}

impl Grid {
    /// Sets a cell, unless `text` is blank. `column` counts from 0.
    pub(crate) fn set(&mut self, row: usize, column: usize, text: &str) -> Result<(), Problem> {
        self.text_bytes += text.len();
        if self.text_bytes > TEXT_BYTES_MAX {
            return Err(Problem::of_file("has more than 16 MiB of text in its cells"));
        }
        let text = normalize(text);
        if text.is_empty() {
            return Ok(());
        }
        if column >= COLUMNS_MAX {
            return Err(Problem::of_row(row, format!("has a value beyond the first {COLUMNS_MAX} columns")));
        }
        let cells = self.rows.entry(row).or_default();
        cells.resize(cells.len().max(column + 1), String::new());
        cells[column] = text;
        if self.rows.len() > ROWS_MAX + TITLE_ROWS_MAX { Err(too_many_rows()) } else { Ok(()) }
    }
}
