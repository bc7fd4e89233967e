//! Collects the content digests of a task's inputs, outputs and logs, for residency records and audits.

use crate::negotiation::TaskEntry;
use adapter_files::log::is_stream;
use consensus_core::negotiation::FileRef;
use node_api::tasks::places::TaskData;
use serde_json::Value;

/// Parses a task's document as untyped JSON, because a newer release may have accepted fields that this one rejects.
pub(crate) fn document(task: &TaskEntry) -> Value {
    serde_json::from_slice(&task.record.document).unwrap_or_default()
}

/// Returns the content digests of `task`, given its parsed `document`.
pub(crate) fn data_of(task: &TaskEntry, document: &Value) -> TaskData {
    let digest = |file: &FileRef| file.digest.to_string();
    let inputs = document["inputs"].as_array().into_iter().flatten();
    let outcome = task.custody.end.as_ref().and_then(|end| end.outcome.as_ref());
    // A run has two logs. Ignore extras, so a provider cannot make the record too long to sign.
    let earlier =
        task.past_runs.iter().flat_map(|run| run.logs.iter().flatten().filter(|log| is_stream(&log.path)).take(2));
    let last = outcome.iter().flat_map(|outcome| &outcome.logs).filter(|log| is_stream(&log.path));
    let named = inputs.flat_map(|input| [&input["digest"], &input["dataset"]["digest"]]);
    let resumed = &document["env"][crate::checkpoints::RESUMED_DIGEST_VARIABLE];
    TaskData {
        inputs: named.chain([resumed]).filter_map(Value::as_str).map(str::to_owned).collect(),
        outputs: outcome.iter().flat_map(|outcome| &outcome.outputs).map(digest).collect(),
        logs: last.chain(earlier).map(digest).collect(),
    }
}
