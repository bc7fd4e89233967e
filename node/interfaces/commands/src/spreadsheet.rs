//! Makes CSV files safe and readable in a spreadsheet.

use crate::CliError;

/// Puts an apostrophe before a cell that does not start with a letter or a digit, so that it is not run as a formula.
pub(crate) fn text(cell: &str) -> String {
    if cell.starts_with(|c: char| !c.is_alphanumeric()) { format!("'{cell}") } else { cell.to_owned() }
}

/// Writes a byte order mark if standard output is an empty file: without one, Excel does not read CSV as UTF-8. A program
/// that reads from a pipe gets none.
pub(crate) fn mark_utf8() -> Result<(), CliError> {
    match crate::system::stdout_metadata() {
        Ok(file) if file.is_file() && file.len() == 0 => crate::output::print_stream("\u{feff}".as_bytes()),
        _ => Ok(()),
    }
}
