//! The residency record of a task: which regions had which of its data.

use serde::Deserialize;
use serde::Serialize;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// Content digests of a task's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskData {
    /// Digests of its inputs, as in `sha256:…`.
    pub inputs: BTreeSet<String>,
    /// Digests of the outputs of the accepted run, as in `sha256:…`.
    pub outputs: BTreeSet<String>,
    /// Digests of the logs of its runs that ended, as in `sha256:…`.
    pub logs: BTreeSet<String>,
}

impl TaskData {
    /// Returns how the task used this content: `input`, `output`, `log`. Empty if it did not.
    pub fn uses(&self, digest: &str) -> Vec<&'static str> {
        let all = [("input", &self.inputs), ("output", &self.outputs), ("log", &self.logs)];
        all.into_iter().filter(|(_, digests)| digests.contains(digest)).map(|(name, _)| name).collect()
    }
}

/// A region that held a task or part of its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskPlace {
    /// The region's name.
    pub region: String,
    /// The member's id, as in `m7`.
    pub member: String,
    /// ISO 3166 country at that time, or the registry's current value if it was not recorded.
    pub country: Option<String>,
    /// ISO 3166-2 province, if the city code implies one.
    pub province: Option<String>,
    /// City code at that time, or the registry's current value if it was not recorded.
    pub city: Option<String>,
    /// Determines which data the region held. `origin`: the document, inputs and results. `executor`: the same, for its
    /// run. `custodian`: the document and the copies of inputs, checkpoints and results. `asked`: the task's
    /// requirements and, if it was the first choice, the document, which allowed it to read the inputs.
    pub role: String,
    /// Start of the period, RFC 3339 UTC. Null if unknown.
    pub from: Option<String>,
    /// End of the period: the end of the run, the last message exchanged with an `asked` region, or the loss of a
    /// custodian's slot.
    pub until: Option<String>,
    /// Fence of the run, for an `executor`.
    pub fence: Option<String>,
}

/// One region's record of where a task's data has been.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResidencyRecord {
    /// The task.
    pub task: String,
    /// The region that issued the record.
    pub stated_by: String,
    /// That region's member id, as in `m7`.
    // Nodes always send `member`, `cleared` and `data`, but a record saved from an earlier release may lack them.
    #[serde(default)]
    #[schema(required = true)]
    pub member: String,
    /// Time of issue, RFC 3339 UTC.
    pub at: String,
    /// Countries and provinces that the task allows; empty for all.
    pub residency: Vec<String>,
    /// The task's classification.
    pub classification: Option<String>,
    /// Members within the allowed residency that were cleared for the task when it was accepted, as in `m7`.
    #[serde(default)]
    #[schema(required = true)]
    pub cleared: Vec<String>,
    /// Content digests of the task's data.
    #[serde(default)]
    #[schema(required = true)]
    pub data: TaskData,
    /// True if no place can be missing: this region accepted the task, managed it throughout and has its full history.
    pub complete: bool,
    /// The places, in the order origin, custodians, executors, asked regions.
    pub places: Vec<TaskPlace>,
}

/// A residency record with its signature.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlacesView {
    /// The record that was signed.
    pub record: ResidencyRecord,
    /// The signed statement in Base64. Its body is the JSON text of `record`; the key is one of `signing_keys` of the member.
    pub statement: String,
}

/// A page of the tasks that used a given content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DatumPlacesView {
    /// The content digest.
    pub digest: String,
    /// Describes which tasks were searched and which were not.
    pub scope: String,
    /// The signed record of each task, newest first.
    pub items: Vec<PlacesView>,
    /// Token of the next page; absent on the last one. An empty page may still have a next page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}
