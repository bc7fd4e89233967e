//! Requests and responses of the artifact routes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A stored artifact.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct StoredView {
    /// `sha256:` and 64 hexadecimal digits.
    pub digest: String,
    /// Size in bytes.
    pub size_bytes: u64,
}

/// The most digests in a [`DigestList`].
pub const DIGESTS_MAX: usize = 1000;

/// In the header `Prefer` of a download: it does not count as received until the client reports that.
pub const EXPLICIT_RECEIPT: &str = "explicit-receipt";

/// Artifacts that a client intends to use, or has received.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DigestList {
    /// At most 1,000, such as `sha256:2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824`.
    pub digests: Vec<String>,
}

/// The artifacts that are not stored, or that the caller may not use without uploading them.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MissingArtifacts {
    /// In the order of the request, such as `sha256:2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824`.
    pub missing: Vec<String>,
    /// Always true: a large file may be uploaded under its list name.
    #[serde(default)]
    pub takes_list_names: bool,
}

/// The chunks of a list from `from` up to, but not including, `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChunkRange {
    /// The index of the first.
    pub from: u64,
    /// The index after the last.
    pub to: u64,
}

impl ChunkRange {
    /// The range `from..to`.
    pub fn new(from: u64, to: u64) -> Self {
        Self { from, to }
    }
}

/// The state of an upload in chunks.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct UploadView {
    /// Whether the artifact is stored, so that nothing more is to be sent.
    pub is_stored: bool,
    /// The index of the chunk with which to continue.
    pub next_chunk: u64,
    /// In the response to a list: the chunks to send. The node has the others.
    pub missing: Vec<ChunkRange>,
}

/// The files that travel between regions for a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransferView {
    /// The region that receives them, such as `beijing`. Absent if nothing travels.
    pub region: Option<String>,
    /// Their size.
    pub total_bytes: u64,
    /// How much of it the region has.
    pub done_bytes: u64,
    /// How much of that it took from the project's earlier files.
    pub reused_bytes: u64,
    /// The mean of the last 15 seconds.
    pub bytes_per_second: u64,
    /// At that rate. Absent while nothing moves.
    pub seconds_left: Option<u64>,
}
