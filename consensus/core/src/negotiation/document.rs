//! Reads the task document that records and messages carry as JSON text.

use bytes::Bytes;
use cpi::task::job::{Amount, TaskDocument};
use cpi::task::{Resources, TaskSpec};
use serde_json::{Map, Value};

/// Names the hosts that a platform should not use for a run, separated by commas.
pub(crate) const AVOID_HOSTS_VARIABLE: &str = "CAUSEWAY_AVOID_HOSTS";

/// Parses a stored or received task document.
///
/// # Errors
/// If the text is corrupt or was written by a newer release.
pub fn read_document(json: &[u8]) -> serde_json::Result<TaskDocument> {
    // Validate UTF-8 once for the whole document instead of once per JSON string.
    let text = str::from_utf8(json).map_err(serde::de::Error::custom)?;
    // Most documents have no job options, and a `TaskSpec` parses without an intermediate tree.
    match serde_json::from_str::<TaskSpec>(text) {
        Ok(spec) if spec.inputs.iter().all(|input| input.from.is_none()) && !may_omit_amounts(&spec) => Ok(spec.into()),
        _ => serde_json::from_str(text),
    }
}

/// A document with its top-level fields changed. One that cannot be parsed stays as it is.
pub(super) fn edit_document(json: &[u8], edit: impl FnOnce(&mut Map<String, Value>)) -> Bytes {
    let Ok(mut fields) = serde_json::from_slice(json) else { return Bytes::copy_from_slice(json) };
    edit(&mut fields);
    Value::Object(fields).to_string().into()
}

/// Whether a variant with chips has a default amount. Only a [`TaskDocument`] records whether it was written.
fn may_omit_amounts(spec: &TaskSpec) -> bool {
    let may_omit = |resources: &Resources| {
        (resources.chips.is_some() || resources.compute.is_some())
            && Amount::ALL.iter().any(|amount| amount.is_default(resources))
    };
    may_omit(&spec.resources) || spec.variants.iter().any(|variant| may_omit(&variant.resources))
}

/// Total size of the uploaded files and folders that declare one, and of the datasets and models.
pub fn input_bytes(task: &TaskDocument) -> u64 {
    let datasets = task.job.pinned_datasets().map(|dataset| dataset.size_bytes);
    task.job
        .folders
        .iter()
        .map(|folder| folder.size_bytes)
        .chain(datasets)
        .chain(task.job.pinned_models().map(|(_, bytes)| bytes))
        .fold(super::need::stated_bytes(task), u64::saturating_add)
}
