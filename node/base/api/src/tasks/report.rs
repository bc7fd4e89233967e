//! The response of `/v1/tasks/{id}/reports`.

use super::ArtifactView;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The `path` of the archive of the files that a task's last run left behind. An earlier run's ends in `-` and its number.
pub const LEFT_BEHIND: &str = "left-behind";

/// What an ended run did not deliver as asked, which limits it hit, and what it left behind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunReportView {
    /// Run number, from 1.
    pub run: u32,
    /// The region where it ran.
    pub region: String,
    /// Outputs that were not delivered as the task asked.
    pub outputs: Vec<OutputNoteView>,
    /// The limits that the run hit.
    pub limits: Vec<LimitHitView>,
    /// The processes that were still running when the command ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub killed: Option<KilledProcessesView>,
    /// New and changed files that are no declared output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_behind: Option<LeftBehindView>,
    /// Archives that move from `region` to the origin. Request one with `fetch` before its download.
    pub kept: Vec<ArtifactView>,
    /// When `kept` expires; RFC 3339 UTC. Absent while it waits for its download.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<String>,
}

/// An output that was not delivered as asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutputNoteView {
    /// The output.
    pub path: String,
    /// `entry_skipped`: it lacks one entry. `not_uploaded`: it is among the task's artifacts instead of in its object
    /// store. `not_returned`: it could not be collected. `unchanged`: it is an input that the run did not touch, and was
    /// not returned. `has_inputs`: it was returned with such inputs. `ranks_differ`: ranks wrote different versions,
    /// which are under `.causeway-ranks/RANK/`. More kinds may be added.
    pub kind: String,
    /// The cause.
    pub detail: String,
}

/// A limit that a run hit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitHitView {
    /// Such as `memory`, `storage`, `processes` or `time`.
    pub limit: String,
    /// The limit in bytes, in ms or as a count, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<u64>,
    /// A sentence that names the flag or field to raise.
    pub message: String,
}

/// The processes that a command left running when it ended by itself, and that were killed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KilledProcessesView {
    /// How many there were, on all ranks.
    pub count: u64,
    /// Up to 10 distinct command lines, shortened and without secrets.
    pub commands: Vec<String>,
}

/// The files that a run left behind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeftBehindView {
    /// How many there were.
    pub files: u64,
    /// Their total length.
    pub size_bytes: u64,
    /// How many of them are in the task's checkpoint folder.
    #[serde(default)]
    pub checkpoint_files: u64,
    /// The total length of those.
    #[serde(default)]
    pub checkpoint_bytes: u64,
    /// How many were kept.
    pub kept_files: u64,
    /// The total length of those.
    pub kept_bytes: u64,
    /// The most that could be kept of this run.
    pub bytes_max: u64,
    /// The 20 largest, in descending order. Those outside the checkpoint folder are preferred.
    pub largest: Vec<LeftFileView>,
    /// A failure that prevented files from being kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A file that a run left behind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeftFileView {
    /// Relative to the run's directory. Temporary files are below `.causeway-tmp`, `.causeway-var-tmp` or `.causeway-tmpdir`.
    pub path: String,
    /// Its length.
    pub size_bytes: u64,
    /// Whether it was kept.
    pub kept: bool,
}
