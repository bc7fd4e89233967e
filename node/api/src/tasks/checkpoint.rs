//! The response of `/v1/tasks/{id}/checkpoint`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A saved checkpoint: a tar archive of the contents of the task's checkpoint folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskCheckpointView {
    /// The fence of the run that saved it, as `epoch.member.attempt`.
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
