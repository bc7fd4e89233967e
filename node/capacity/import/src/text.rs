//! Reads CSV field by field, and detects the delimiter.

use crate::Problem;
use crate::grid::{CELL_BYTES_MAX, COLUMNS_MAX, Grid, too_long};
use crate::header::{TITLE_ROWS_MAX, likeliest};
use crate::options::Rules;
use csv_core::ReadFieldResult;

/// A last line that is added to the text. If it does not arrive as a record, a quote is still open.
const END: &str = "\u{1}";
/// The delimiter is chosen by this much of the text.
const SAMPLE_BYTES: usize = 256 << 10;

pub(crate) fn read(bytes: &[u8], rules: &Rules) -> Result<Grid, Problem> {
    let mut text = decode(bytes)?.replace("\r\n", "\n").replace('\r', "\n");
    text.extend(["\n", END]);
    let score = |delimiter: &u8| {
        let mut grid = Grid::default();
        // An error only ends the sample.
        let _ = fields(&text.as_bytes()[..text.len().min(SAMPLE_BYTES)], *delimiter, |row, column, cell| {
            let is_wanted = column < COLUMNS_MAX && (grid.rows.len() < TITLE_ROWS_MAX || grid.rows.contains_key(&row));
            if is_wanted { grid.set(row, column, cell) } else { Ok(()) }
        });
        likeliest(&grid.rows, rules).map(|(row, known)| (known, grid.rows[&row].filled().count()))
    };
    // Of equal scores, the last wins.
    let delimiter = b"|\t;,".iter().copied().max_by_key(score).unwrap_or(b',');
    let mut grid = Grid::default();
    fields(text.as_bytes(), delimiter, |row, column, cell| match cell {
        END if column == 0 => Ok(()),
        _ if cell.ends_with(END) => Err(Problem::of_row(row, "has an opening quote that is never closed")),
        _ => grid.set(row, column, cell),
    })?;
    Ok(grid)
}

/// Calls `visit` with the row, column and text of each field that is not empty. A record is never held whole, because
/// it can have millions of fields.
fn fields(
    mut text: &[u8],
    delimiter: u8,
    mut visit: impl FnMut(usize, usize, &str) -> Result<(), Problem>,
) -> Result<(), Problem> {
    let mut reader = csv_core::ReaderBuilder::new().delimiter(delimiter).build();
    let (mut cell, mut length, mut row, mut column) = (vec![0; CELL_BYTES_MAX + 1], 0, 1, 0);
    loop {
        if column == 0 && length == 0 {
            // The reader skips empty lines, each of which is a row of the sheet.
            row += text.iter().take_while(|byte| **byte == b'\n').count();
        }
        let (result, read, written) = reader.read_field(text, &mut cell[length..]);
        (text, length) = (&text[read..], length + written);
        match result {
            ReadFieldResult::InputEmpty => {}
            ReadFieldResult::OutputFull => return Err(too_long(row)),
            ReadFieldResult::End => return Ok(()),
            ReadFieldResult::Field { record_end } => {
                if length > 0 {
                    visit(row, column, &String::from_utf8_lossy(&cell[..length]))?;
                }
                (length, row, column) = if record_end { (0, row + 1, 0) } else { (0, row, column + 1) };
            }
        }
    }
}

/// Decodes UTF-8, UTF-16 with or without a byte order mark, GB18030 or Windows-1252.
pub fn decode(bytes: &[u8]) -> Result<String, Problem> {
    let text = cpi::text::decode_or_western(bytes);
    if text.contains('\0') || (text.contains(char::REPLACEMENT_CHARACTER) && cpi::text::decode(bytes).is_err()) {
        return Err(Problem::of_file("is neither an xlsx workbook nor text in UTF-8, UTF-16 or GB18030"));
    }
    Ok(text)
}
