//! Reads the task document that records and messages carry as JSON text.

use cpi::task::TaskSpec;
use cpi::task::job::TaskDocument;

/// Parses a stored or received task document.
///
/// # Errors
/// If the text is corrupt or was written by a newer release.
pub fn read_document(json: &[u8]) -> serde_json::Result<TaskDocument> {
    // Validate UTF-8 once for the whole document instead of once per JSON string.
    let text = str::from_utf8(json).map_err(serde::de::Error::custom)?;
    // Most documents have no job options, and a `TaskSpec` parses without an intermediate tree.
    match serde_json::from_str::<TaskSpec>(text) {
        Ok(spec) if spec.inputs.iter().all(|input| input.from.is_none()) => Ok(spec.into()),
        _ => serde_json::from_str(text),
    }
}

/// Total size of the uploaded files and folders that declare one.
pub fn input_bytes(task: &TaskDocument) -> u64 {
    task.job.folders.iter().map(|folder| folder.size_bytes).fold(super::need::stated_bytes(task), u64::saturating_add)
}
