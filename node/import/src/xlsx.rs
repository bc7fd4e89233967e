//! Reads xlsx cell by cell, so that a sparse sheet costs only what it holds.

use crate::columns::find_header;
use crate::grid::{Grid, Rows};
use crate::{Problem, quote};
use calamine::{DataRef, Reader as _, SheetType, SheetVisible, Xlsx};
use std::io::{Cursor, Read as _};

const EXPANDED_BYTES_MAX: usize = 32 << 20;
const PARTS_MAX: usize = 1_000;
const SHEETS_MAX: usize = 32;
/// Limits the list of sheets and the paths that each entry copies.
const WORKBOOK_PART_BYTES_MAX: usize = 64 << 10;
/// Limits the number of cell styles times the size of their part, because each style copies text from that part.
const STYLE_BYTES_MAX: usize = 1 << 28;

type Workbook<'a> = Xlsx<Cursor<&'a [u8]>>;

fn damaged(error: impl std::fmt::Display) -> Problem {
    Problem::of_file(format!(
        "is not a readable xlsx workbook ({}): save it as .xlsx or CSV",
        quote(&error.to_string())
    ))
}

pub(crate) fn read(bytes: &[u8], wanted: Option<&str>) -> Result<Rows, Problem> {
    check_expansion(bytes)?;
    let mut workbook: Workbook<'_> = Xlsx::new(Cursor::new(bytes)).map_err(damaged)?;
    let sheets = workbook.sheets_metadata().iter().filter(|sheet| sheet.typ == SheetType::WorkSheet);
    let sheets =
        sheets.filter(|sheet| wanted.map_or(sheet.visible == SheetVisible::Visible, |name| sheet.name == name));
    let names: Vec<String> = sheets.map(|sheet| sheet.name.clone()).collect();
    if names.len() > SHEETS_MAX {
        return Err(Problem::of_file(format!("has more than {SHEETS_MAX} sheets: choose one with --sheet")));
    }
    let (mut found, mut first): (Option<(&String, Rows)>, _) = (None, None);
    for name in &names {
        let rows = read_sheet(&mut workbook, name)?;
        if find_header(&rows).is_none() {
            first.get_or_insert(rows);
        } else if let Some((other, _)) = found.replace((name, rows)) {
            let (one, other) = (quote(other), quote(name));
            return Err(Problem::of_file(format!("has pools in sheets {one} and {other}: choose one with --sheet")));
        }
    }
    let missing = || Problem::of_file(format!("has no sheet {}", wanted.map_or("that is visible".to_owned(), quote)));
    found.map(|(_, rows)| rows).or(first).ok_or_else(missing)
}

/// Refuses a zip bomb. It expands every part, because the sizes that an archive declares may be false.
fn check_expansion(bytes: &[u8]) -> Result<(), Problem> {
    let mut archive = zip::ZipArchive::new(Cursor::new(bytes)).map_err(damaged)?;
    if archive.len() > PARTS_MAX {
        return Err(Problem::of_file(format!("has more than {PARTS_MAX} parts: save the sheet as CSV")));
    }
    let (mut left, mut content) = (EXPANDED_BYTES_MAX, Vec::new());
    for index in 0..archive.len() {
        let part = archive.by_index(index).map_err(damaged)?;
        let name = String::from_utf8_lossy(part.name_raw()).to_lowercase();
        content.clear();
        part.take(left as u64 + 1).read_to_end(&mut content).map_err(damaged)?;
        let too_large = || Problem::of_file("expands to more than 32 MiB: remove what is not needed, or save as CSV");
        left = left.checked_sub(content.len()).ok_or_else(too_large)?;
        let styles = || content.windows(2).filter(|pair| *pair == b"xf").count();
        if name.ends_with("styles.xml") && styles().saturating_mul(content.len()) > STYLE_BYTES_MAX
            || name.contains("workbook.xml") && content.len() > WORKBOOK_PART_BYTES_MAX
        {
            return Err(Problem::of_file("has too many cell styles, sheets or names: save the sheet as CSV"));
        }
    }
    Ok(())
}

fn read_sheet(workbook: &mut Workbook<'_>, name: &str) -> Result<Rows, Problem> {
    let mut grid = Grid::default();
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    while let Some(cell) = cells.next_cell().map_err(damaged)? {
        let (row, column) = cell.get_position();
        let mut set = |text: &str| grid.set(row as usize + 1, column as usize, text);
        match cell.get_value() {
            DataRef::Empty => Ok(()),
            DataRef::SharedString(text) => set(text),
            DataRef::String(text) => set(text),
            DataRef::Int(number) => set(&number.to_string()),
            DataRef::Float(number) if number.fract() == 0.0 => set(&number.to_string()),
            // Nine decimals hide binary rounding, and cannot be taken for a group of thousands.
            DataRef::Float(number) => set(&format!("{number:.9}")),
            DataRef::Bool(value) => set(&value.to_string()),
            DataRef::Error(error) => set(&error.to_string()),
            DataRef::DateTime(_) | DataRef::DateTimeIso(_) | DataRef::DurationIso(_) => set("#DATE"),
        }?;
    }
    drop(cells);
    // A cell that is merged downwards applies to each of its rows.
    for range in workbook.merge_cells_by_sheet_name(name).map_err(damaged)? {
        let (first, last, column) = (range.start.0 as usize + 1, range.end.0 as usize + 1, range.start.1 as usize);
        let text = grid.rows.get(&first).and_then(|cells| cells.get(column)).filter(|text| !text.is_empty()).cloned();
        if let Some(text) = text.filter(|_| first < last) {
            for row in grid.rows.range(first + 1..=last).map(|(row, _)| *row).collect::<Vec<_>>() {
                grid.set(row, column, &text)?;
            }
        }
    }
    Ok(grid.rows)
}
