//! Reads xlsx cell by cell, so that a sparse sheet costs only what it holds.

use crate::formats::Format;
use crate::grid::{Grid, NO_RESULT};
use crate::header::likeliest;
use crate::options::Rules;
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
/// Limits the number of cell styles times the longest tag or text in their part.
const STYLE_COPIES_BYTES_MAX: usize = 16 << 20;
/// Limits the workbook's distinct texts, each of which costs some 50 bytes however short it is.
const STRINGS_MAX: usize = 400_000;
/// Limits one tag or text, which the parser holds several times over.
const TAG_BYTES_MAX: usize = 1 << 20;

type Workbook<'a> = Xlsx<Cursor<&'a [u8]>>;

fn damaged(error: impl std::fmt::Display) -> Problem {
    Problem::of_file(format!(
        "is not a readable xlsx workbook ({}): save it as .xlsx or CSV",
        quote(&error.to_string())
    ))
}

pub(crate) fn read(bytes: &[u8], wanted: Option<&str>, rules: &Rules) -> Result<Grid, Problem> {
    check_expansion(bytes)?;
    let mut workbook: Workbook<'_> = Xlsx::new(Cursor::new(bytes)).map_err(damaged)?;
    let sheets = workbook.sheets_metadata().iter().filter(|sheet| sheet.typ == SheetType::WorkSheet);
    let sheets =
        sheets.filter(|sheet| wanted.map_or(sheet.visible == SheetVisible::Visible, |name| sheet.name == name));
    let names: Vec<String> = sheets.map(|sheet| sheet.name.clone()).collect();
    if names.len() > SHEETS_MAX {
        return Err(Problem::of_file(format!("has more than {SHEETS_MAX} sheets: choose one with --sheet")));
    }
    // The sheet with the most known headers, and their number.
    let mut best: Option<(Grid, usize)> = None;
    for name in &names {
        let grid = read_sheet(&mut workbook, name)?;
        let known = likeliest(&grid.rows, rules).map_or(0, |(_, known)| known);
        match &best {
            Some((other, most)) if known.min(*most) >= 3 => {
                let (one, other) = (quote(&other.name), quote(name));
                return Err(Problem::of_file(format!(
                    "has pools in sheets {one} and {other}: choose one with --sheet"
                )));
            }
            Some((other, most)) if known <= *most && !other.rows.is_empty() => {}
            _ => best = Some((grid, known)),
        }
    }
    let missing = || Problem::of_file(format!("has no sheet {}", wanted.map_or("that is visible".to_owned(), quote)));
    best.map(|(grid, _)| grid).ok_or_else(missing)
}

/// Refuses a zip bomb. It expands every part, because the sizes that an archive declares may be false.
fn check_expansion(bytes: &[u8]) -> Result<(), Problem> {
    let mut archive = zip::ZipArchive::new(Cursor::new(bytes)).map_err(damaged)?;
    if archive.len() > PARTS_MAX {
        return Err(Problem::of_file(format!("has more than {PARTS_MAX} parts: save the sheet as CSV")));
    }
    let (mut left, mut chunk) = (EXPANDED_BYTES_MAX, vec![0; 64 << 10]);
    for index in 0..archive.len() {
        let mut part = archive.by_index(index).map_err(damaged)?;
        let name = String::from_utf8_lossy(part.name_raw()).to_lowercase();
        let (is_styles, is_strings) = (name.ends_with("styles.xml"), name.ends_with("sharedstrings.xml"));
        let (mut size, mut items, mut tag, mut longest) = (0, 0_usize, 0, 0);
        while let read @ 1.. = part.read(&mut chunk).map_err(damaged)? {
            let too_large =
                || Problem::of_file("expands to more than 32 MiB: remove what is not needed, or save as CSV");
            (left, size) = (left.checked_sub(read).ok_or_else(too_large)?, size + read);
            let chunk = &chunk[..read];
            if is_styles {
                items += chunk.windows(2).filter(|pair| *pair == b"xf").count();
                longest = chunk.split(|byte| *byte == b'<').map(<[u8]>::len).fold(longest, usize::max);
            } else if is_strings {
                items += chunk.windows(3).filter(|end| *end == b"si>").count();
            }
            tag = if chunk.contains(&b'<') { 0 } else { tag + read };
            longest = longest.max(tag);
        }
        let copies = |bytes: usize| items.saturating_mul(bytes);
        if is_styles && (copies(size) > STYLE_BYTES_MAX || copies(longest) > STYLE_COPIES_BYTES_MAX)
            || name.contains("workbook.xml") && size > WORKBOOK_PART_BYTES_MAX
        {
            return Err(Problem::of_file("has too many cell styles, sheets or names: save the sheet as CSV"));
        }
        if is_strings && items > 2 * STRINGS_MAX || name.ends_with(".xml") && longest > TAG_BYTES_MAX {
            return Err(Problem::of_file("has too many texts, or one that is too long: save the sheet as CSV"));
        }
    }
    Ok(())
}

fn read_sheet(workbook: &mut Workbook<'_>, name: &str) -> Result<Grid, Problem> {
    let mut grid = Grid::default();
    name.clone_into(&mut grid.name);
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    let codes = cells.styles().iter().map(|style| style.number_format.as_ref().map_or("", |one| &one.format_code));
    let (formats, plain): (Vec<Format>, _) = (codes.map(Format::parse).collect(), Format::default());
    while let Some((cell, style)) = cells.next_cell_with_style_id().map_err(damaged)? {
        let ((row, column), format) = (cell.get_position(), formats.get(style).unwrap_or(&plain));
        let mut set = |text: &str| grid.set(row as usize + 1, column as usize, text);
        match cell.get_value() {
            DataRef::Empty => Ok(()),
            DataRef::SharedString(text) => set(&format.text(text)),
            DataRef::String(text) => set(&format.text(text)),
            DataRef::Int(number) => set(&format.number(*number as f64)),
            DataRef::Float(number) => set(&format.number(*number)),
            DataRef::Bool(value) => set(&value.to_string()),
            DataRef::Error(error) => set(&error.to_string()),
            DataRef::DateTime(_) | DataRef::DateTimeIso(_) | DataRef::DurationIso(_) => set("#DATE"),
        }?;
    }
    drop(cells);
    // The library reports either a cell's style or its formula, so this takes a second pass.
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(damaged)? {
        if cell.formula.is_some() && cell.value == DataRef::Empty {
            grid.set(cell.pos.0 as usize + 1, cell.pos.1 as usize, NO_RESULT)?;
        }
    }
    drop(cells);
    for range in workbook.merge_cells_by_sheet_name(name).map_err(damaged)? {
        grid.merge_down(range.start.0 as usize + 1, range.end.0 as usize + 1, range.start.1 as usize)?;
    }
    Ok(grid)
}
