//! Carries a rank's warning about the fabric out of its sandbox, through a file in the run's folder.

use crate::command::fabric::{WARNING_SHOWN_FOR, warnings};
use crate::command::variables::Variables;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;

const FILE: &str = "fabric-warning";

/// Call this before entering the sandbox.
pub(super) fn create(folder: &Path) -> Option<File> {
    File::create(folder.join(FILE)).ok()
}

/// Writes all warnings to standard error and the first to `file`, which is closed before the task's code runs.
pub(super) fn write(mut file: Option<File>, variables: &Variables) {
    for warning in warnings(variables) {
        eprintln!("causeway: warning: {warning}");
        if let Some(mut file) = file.take() {
            let _ = file.write_all(warning.as_bytes());
        }
    }
}

/// The warning, while it is recent.
pub(super) fn read(folder: &Path) -> Option<String> {
    let path = folder.join(FILE);
    let age = path.metadata().ok()?.modified().ok()?.elapsed().unwrap_or_default();
    std::fs::read_to_string(path).ok().filter(|text| !text.is_empty() && age < WARNING_SHOWN_FOR)
}
