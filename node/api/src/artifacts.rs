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

/// Artifacts that a client intends to use.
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
}
