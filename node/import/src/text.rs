//! Reads CSV: detects the encoding and the delimiter.

use crate::Problem;
use crate::columns::{TITLE_ROWS_MAX, known_columns};
use crate::grid::{Grid, Rows};
use crate::values::normalize;
use encoding_rs::{Encoding, GB18030, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// A last line that is added to the text. If it does not arrive as a record, a quote is still open.
const END: &str = "\u{1}";

pub(crate) fn read(bytes: &[u8]) -> Result<Rows, Problem> {
    let text = decode(bytes)?.replace("\r\n", "\n").replace('\r', "\n");
    let text = format!("{}\n{END}", text.trim_end_matches('\u{1a}'));
    // Of equal scores, the last wins.
    let delimiter = b"|\t;,".iter().copied().max_by_key(|delimiter| header_score(&text, *delimiter)).unwrap_or(b',');
    let (mut grid, mut row) = (Grid::default(), 0);
    for record in reader(&text, delimiter).records() {
        let record = record.map_err(|error| Problem::of_file(format!("is not CSV: {error}")))?;
        // A record's position precedes the empty lines before it, each of which is a row of the sheet.
        let start = record.position().map_or(0, |position| position.byte() as usize);
        row += 1 + text.as_bytes()[start..].iter().take_while(|byte| **byte == b'\n').count();
        if record.len() == 1 && &record[0] == END {
            continue;
        }
        for (column, cell) in record.iter().enumerate() {
            if cell.ends_with(END) {
                return Err(Problem::of_row(row, "has an opening quote that is never closed"));
            }
            grid.set(row, column, cell)?;
        }
    }
    Ok(grid.rows)
}

fn reader(text: &str, delimiter: u8) -> csv::Reader<&[u8]> {
    csv::ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes())
}

/// The most known headers in any of the first rows.
fn header_score(text: &str, delimiter: u8) -> usize {
    let score = |record: csv::StringRecord| known_columns(&record.iter().take(64).map(normalize).collect::<Vec<_>>());
    let records = reader(text, delimiter).into_records().flatten();
    records.filter(|record| !record.as_slice().is_empty()).take(TITLE_ROWS_MAX).map(score).max().unwrap_or(0)
}

fn decode(bytes: &[u8]) -> Result<String, Problem> {
    let zeros = |first: usize| bytes.iter().take(4096).skip(first).step_by(2).filter(|byte| **byte == 0).count();
    let (encodings, body): (Vec<&'static Encoding>, _) = match Encoding::for_bom(bytes) {
        Some((encoding, length)) => (vec![encoding], &bytes[length..]),
        None if zeros(1) > zeros(0) => (vec![UTF_16LE], bytes),
        None if zeros(0) > 0 => (vec![UTF_16BE], bytes),
        None => (vec![UTF_8, GB18030, WINDOWS_1252], bytes),
    };
    let text = encodings.into_iter().find_map(|one| one.decode_without_bom_handling_and_without_replacement(body));
    let unknown = || Problem::of_file("is neither an xlsx workbook nor text in UTF-8, UTF-16 or GB18030");
    Ok(text.filter(|text| !text.contains('\0')).ok_or_else(unknown)?.into_owned())
}
