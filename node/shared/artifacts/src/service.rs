//! The artifact store as the routes use it: enforces upload limits and maps errors to API problems.

use crate::intake::StreamName;
use crate::{ArtifactStore, PutError};
use bytes::Bytes;
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use futures::stream::BoxStream;
use node_api::problem::{ApiError, Code};
use node_api::storage::FULL_STORE_ADVICE;
use node_storage::encrypted::content::Content;

/// The artifact store with its upload limits.
pub struct Artifacts {
    /// The underlying store.
    pub store: ArtifactStore,
    /// Maximum size of one artifact.
    pub object_bytes_max: u64,
    /// Maximum total size of all artifacts.
    pub total_bytes_max: u64,
}

impl Artifacts {
    /// Stores a stream and returns its digest and length.
    pub async fn put(
        &self,
        mut content: BoxStream<'static, std::io::Result<Bytes>>,
        name: StreamName,
    ) -> Result<(ContentDigest, u64), ApiError> {
        let left = self.total_bytes_max.saturating_sub(self.store.stats().bytes);
        let full = || {
            let detail = format!("the artifact store is full: {left} bytes are left of `artifacts.total_bytes_max`");
            ApiError::new(Code::DiskFull, detail).hint(FULL_STORE_ADVICE)
        };
        if left == 0 {
            return Err(full());
        }
        let stored = match self.store.put_as(&mut content, name, self.object_bytes_max.min(left)).await {
            Err(PutError::TooLarge { .. }) if left < self.object_bytes_max => return Err(full()),
            stored => stored?,
        };
        Ok((stored.digest, stored.size_bytes))
    }

    /// The length of an artifact, if it is stored locally.
    pub fn size(&self, digest: &ContentDigest) -> Option<u64> {
        // Report a corrupt artifact as absent, so that clients upload it again.
        self.store.size(digest).filter(|_| self.store.is_intact(digest))
    }

    /// Opens an artifact, if it is stored locally.
    pub async fn open(&self, digest: &ContentDigest) -> Result<Option<Content>, ApiError> {
        let failed = |error: std::io::Error| {
            self.store.note_failure(digest, &error);
            crate::reads::problem(&digest.to_string(), &crate::reads::classify(&error))
        };
        self.store.open_content(digest).await.map_err(failed)
    }
}

impl From<PutError> for ApiError {
    fn from(error: PutError) -> Self {
        let detail = error.to_string();
        match error {
            PutError::DiskFull { .. } | PutError::StoreFull { .. } => {
                Self::new(Code::DiskFull, detail).reason(ReasonCode::DiskFull).hint(FULL_STORE_ADVICE)
            }
            PutError::TooLarge { .. } => Self::new(Code::TooLarge, detail),
            PutError::Mismatch { .. } => Self::new(Code::Invalid, detail).reason(ReasonCode::InputCorrupt),
            PutError::Source(_) => Self::new(Code::MalformedBody, detail),
            PutError::Disk(_) => Self::new(Code::DiskFull, detail).reason(ReasonCode::DiskFull),
        }
    }
}
