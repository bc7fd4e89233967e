//! A task's checkpoints, and the request to run it again from one.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A saved checkpoint: a tar archive of the contents of the task's checkpoint folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskCheckpointView {
    /// The fence of the run that saved it, as `epoch.member.attempt`. Its epoch is 0 if another task saved it.
    pub fence: String,
    /// Counts that run's checkpoints from 1.
    pub sequence: u64,
    /// The region where it was saved.
    pub region: String,
    /// When it was saved, by that region's clock; RFC 3339 UTC.
    pub saved_at: String,
    /// `sha256:` and 64 hexadecimal digits. Download the archive from `/v1/artifacts/{digest}`.
    pub digest: String,
    /// Size of the archive, in bytes.
    pub size_bytes: u64,
}

/// The checkpoints that are kept of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskCheckpointList {
    /// Newest first.
    pub items: Vec<TaskCheckpointView>,
    /// Why the task's progress is not being saved.
    pub warning: Option<String>,
    /// The id of the task whose checkpoint this one started from.
    pub resumed_from: Option<String>,
    /// The id of the task that a retry made of this one.
    pub retried_as: Option<String>,
    /// The newest checkpoint in the store of the region that saved it. It survives the loss of a machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_provider: Option<CheckpointTierView>,
    /// The newest that was copied to another region. It survives the loss of the provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_other_region: Option<CheckpointTierView>,
}

/// The newest checkpoint in one place.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckpointTierView {
    /// Its number.
    pub sequence: u64,
    /// The region that stores it, such as `dalian`.
    pub region: String,
    /// When the run wrote it; RFC 3339 UTC.
    pub saved_at: String,
    /// The seconds since then.
    pub age_s: u64,
}

/// What to change when a task runs again. In an array, the changes apply to each element that starts from then on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RetryRequest {
    /// The time limit, as in `48h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_runtime: Option<String>,
    /// Memory, as in `64 GiB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<String>,
    /// Scratch storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<String>,
    /// The number or digest of the checkpoint to start from. Default: the latest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<String>,
    /// Start without a checkpoint.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fresh: bool,
}
