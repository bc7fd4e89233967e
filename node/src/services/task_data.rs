//! The data of a task by their digests: what its record of places names, and what an audit looks for.

use crate::drivers::negotiation::BoardTask;
use consensus::negotiation::FileRef;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// The content that a task had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskData {
    /// Digests of its inputs, as in `sha256:…`.
    pub inputs: BTreeSet<String>,
    /// Digests of the outputs of the run that counts, as in `sha256:…`.
    pub outputs: BTreeSet<String>,
    /// Digests of the logs of its runs that ended, as in `sha256:…`.
    pub logs: BTreeSet<String>,
}

impl TaskData {
    /// The data of `task`, whose document is `document`.
    pub(super) fn of(task: &BoardTask, document: &Value) -> Self {
        let digest = |file: &FileRef| file.digest.to_string();
        let inputs = document["inputs"].as_array().into_iter().flatten();
        let outcome = task.custody.end.as_ref().and_then(|end| end.outcome.as_ref());
        // a run has two logs: a region that names more must not make the record too long to be signed
        let earlier = task.past_runs.iter().flat_map(|run| run.logs.iter().flatten().take(2));
        Self {
            inputs: inputs.filter_map(|input| input["digest"].as_str()).map(str::to_owned).collect(),
            outputs: outcome.iter().flat_map(|outcome| &outcome.outputs).map(digest).collect(),
            logs: outcome.iter().flat_map(|outcome| &outcome.logs).chain(earlier).map(digest).collect(),
        }
    }

    /// As what the task had this content: `input`, `output`, `log`. Empty where it did not.
    pub fn uses(&self, digest: &str) -> Vec<&'static str> {
        let all = [("input", &self.inputs), ("output", &self.outputs), ("log", &self.logs)];
        all.into_iter().filter(|(_, digests)| digests.contains(digest)).map(|(name, _)| name).collect()
    }
}

/// A task's document as plain JSON: one that a later release took in may have fields that this one would refuse.
pub(super) fn document(task: &BoardTask) -> Value {
    serde_json::from_slice(&task.record.document).unwrap_or_default()
}
