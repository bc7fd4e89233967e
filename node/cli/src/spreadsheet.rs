//! Keeps names from being run as formulas when a CSV file is opened in a spreadsheet.

use std::borrow::Cow;

/// Puts an apostrophe before a cell that does not start with a letter or a digit.
pub(crate) fn text(cell: &str) -> Cow<'_, str> {
    if cell.is_empty() || cell.starts_with(char::is_alphanumeric) { cell.into() } else { format!("'{cell}").into() }
}
