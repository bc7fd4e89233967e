//! Makes CSV files safe and readable in a spreadsheet.

use crate::CliError;
use std::os::fd::AsFd as _;

/// Puts an apostrophe before a cell that does not start with a letter or a digit, so that it is not run as a formula.
pub(crate) fn text(cell: &str) -> String {
    if cell.starts_with(|c: char| !c.is_alphanumeric()) { format!("'{cell}") } else { cell.to_owned() }
}

/// Writes a byte order mark if standard output is an empty file: without one, Excel does not read CSV as UTF-8. A program
/// that reads from a pipe gets none.
pub(crate) fn mark_utf8() -> Result<(), CliError> {
    let target = std::io::stdout().as_fd().try_clone_to_owned().and_then(|fd| std::fs::File::from(fd).metadata());
    match target {
        Ok(file) if file.is_file() && file.len() == 0 => crate::output::print_stream("\u{feff}".as_bytes()),
        _ => Ok(()),
    }
}
