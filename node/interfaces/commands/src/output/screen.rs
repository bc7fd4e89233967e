//! Tables for a person at a terminal: they fit its width, and show names instead of dictionary codes.

use super::{Column, Format, Output, cell, table};
use adapter_contract::dictionary;
use comfy_table::{ColumnConstraint, ContentArrangement, Table};
use serde_json::Value;

/// Columns of sentences are wrapped, down to this width. Others stay whole, so that their values can be copied.
const WRAPPED_WIDTH_MIN: usize = 24;
const PADDING: usize = 2;
/// The columns that are left out first, and last.
const SECONDARY: [&str; 9] =
    ["ACCESS", "CLASS", "FIRMNESS", "ANSWERED", "RTT", "LARGEST FIT", "SERVERS", "MEMORY FREE", "CORES FREE"];
const ESSENTIAL: [&str; 9] = ["NAME", "STATE", "COST", "REASON", "REGION", "PRICE/H", "MAX COST", "START", "AGE"];

/// The width of standard output, if it is a terminal. Golden tests must not depend on where they are run.
pub(super) fn width() -> Option<u16> {
    Table::new().width().filter(|width| *width > 0 && !cfg!(test))
}

/// A chip's name in the dictionary, or else its code.
pub(crate) fn chip_name(code: &str) -> String {
    dictionary::active().chips.get(code).map_or_else(|| code.to_owned(), |chip| chip.code.name.clone())
}

fn familiar(column: &Column, text: String) -> String {
    let name = match (column.title, column.path) {
        ("CHIP", _) | (_, "cpu_model") => Some(chip_name(&text)),
        ("CITY", _) => dictionary::active().cities.get(&text).map(|city| city.code.name.clone()),
        (_, "pool.class" | "pool.access_mode") => match text.as_str() {
            "GC" => Some("general"),
            "IC" => Some("AI"),
            "SC" => Some("HPC"),
            "deep_integration" => Some("direct"),
            "cloud_native" => Some("dials in"),
            "static_flow" => Some("work orders"),
            _ => None,
        }
        .map(str::to_owned),
        _ => None,
    };
    name.unwrap_or(text)
}

/// Leaves out columns until the table fits, and names them below it unless they are empty.
pub(super) fn render(columns: &[Column], items: &[Value], output: &Output, width: u16) -> String {
    let mut columns = columns.to_vec();
    if columns.iter().any(|column| column.path == "short_id") && items.iter().all(|item| item["short_id"].is_string()) {
        columns.retain(|column| column.path != "short_id");
        columns.iter_mut().filter(|column| column.path == "id").for_each(|column| column.path = "short_id");
    }
    let text = |item: &Value, column: &Column| familiar(column, cell(item, column, Format::Table, output.now));
    let mut table = table(&columns, items, output, text);
    let (mut needs, mut constraints, mut is_empty) = (Vec::new(), Vec::new(), Vec::new());
    for (column, whole) in columns.iter().zip(table.column_max_content_widths()) {
        let (whole, cells) = (usize::from(whole), || items.iter().map(|item| text(item, column)));
        let wraps = whole > WRAPPED_WIDTH_MIN && cells().any(|cell| cell.contains(' ') || !cell.is_ascii());
        needs.push(PADDING + if wraps { WRAPPED_WIDTH_MIN } else { whole });
        constraints.push((!wraps).then_some(ColumnConstraint::ContentWidth));
        is_empty.push(cells().all(|cell| cell.is_empty()));
    }

    // What all rows have in common does not tell them apart.
    let is_uniform = |column: &Column| items.windows(2).all(|pair| text(&pair[0], column) == text(&pair[1], column));
    let tells_apart: Vec<bool> = columns.iter().map(|column| !is_uniform(column)).collect();

    let mut order: Vec<usize> = (1..columns.len()).rev().collect();
    order.sort_by_key(|&at| {
        let secondary = SECONDARY.iter().position(|title| *title == columns[at].title);
        let is_essential = ESSENTIAL.contains(&columns[at].title);
        let is_kept_long = tells_apart[at] || ["STATE", "REASON"].contains(&columns[at].title) && items.len() > 1;
        (!is_empty[at], secondary.unwrap_or(usize::MAX), is_kept_long, is_essential)
    });
    // The last column's padding is trimmed.
    let width = width.saturating_add(PADDING as u16);
    let mut hidden = Vec::new();
    for at in order {
        if needs.iter().sum::<usize>() > usize::from(width) {
            (needs[at], constraints[at]) = (0, Some(ColumnConstraint::Hidden));
            hidden.extend((!is_empty[at]).then_some(columns[at].title));
        }
    }
    for (column, constraint) in table.column_iter_mut().zip(constraints) {
        if let Some(constraint) = constraint {
            column.set_constraint(constraint);
        }
    }
    table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width).style_text_only();
    let footer = if hidden.is_empty() { String::new() } else { format!("(-o wide adds {})\n", hidden.join(", ")) };
    format!("{}\n{footer}", table.trim_fmt())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{Kind, column};

    #[test]
    fn a_table_fits_and_names_what_it_leaves_out() {
        let columns = [
            ("ID", "id"),
            ("CLASS", "class"),
            ("CHIP", "chip"),
            ("CITY", "city"),
            ("EXIT", "exit"),
            ("WHY", "why"),
            ("SHORT ID", "short_id"),
        ];
        let columns = columns.map(|(title, path)| column(title, path, Kind::Text));
        let items = [serde_json::json!({
            "id": "01KBTASK0000000000000000A1", "short_id": "000000A1", "class": "h800-8", "chip": "NVH800S80",
            "city": "G110100", "why": "The region has no chip of the asked model.",
        })];
        let output = crate::tests::output(Format::Table);
        let narrow = [
            "ID        CHIP            CITY     WHY",
            "000000A1  H800 SXM5 80GB  Beijing  The region has no chip of",
            "                                   the asked model.",
            "(-o wide adds CLASS)\n",
        ];
        assert_eq!(render(&columns, &items, &output, 61), narrow.join("\n"));
        assert_eq!(render(&columns, &items, &output, 200).lines().count(), 2);
        for width in 8..100 {
            let text = render(&columns, &items, &output, width);
            assert!(text.lines().all(|line| line.starts_with('(') || line.len() <= width.into()), "{width}\n{text}");
        }
    }
}
