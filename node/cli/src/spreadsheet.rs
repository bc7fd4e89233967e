//! Keeps names from being run as formulas when a CSV file is opened in a spreadsheet.

/// Puts an apostrophe before a cell that does not start with a letter or a digit.
pub(crate) fn text(cell: &str) -> String {
    if cell.starts_with(|c: char| !c.is_alphanumeric()) { format!("'{cell}") } else { cell.to_owned() }
}
