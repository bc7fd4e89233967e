//! Stores a small artifact as one file. It is encrypted into a draft, which is renamed once it is complete and synced.

use crate::error::PutError;
use crate::store::ArtifactStore;
use adapter_files::chunks::Chunk;
use cpi::ids::ContentDigest;

/// A stored artifact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stored {
    /// Its content digest.
    pub digest: ContentDigest,
    /// Its plaintext length.
    pub size_bytes: u64,
}

impl ArtifactStore {
    /// Stores `bytes` as one file. Fails if `expected` is given and the content digest differs. Blocking.
    pub(super) fn put_whole(&self, bytes: &[u8], expected: Option<ContentDigest>) -> Result<Stored, PutError> {
        // Only a key can verify a bundle.
        let name = expected.filter(adapter_files::sealed::is_encrypted_name);
        let Chunk { digest, size_bytes } =
            name.map_or_else(|| Chunk::of(bytes), |name| Chunk::new(name, bytes.len() as u64));
        if let Some(expected) = expected.filter(|expected| *expected != digest) {
            return Err(PutError::Mismatch { found: digest, expected });
        }

        // If the artifact is already stored, just restart its grace period.
        if self.touch_verified(&digest) {
            self.await_standby(&digest).map_err(PutError::Disk)?;
            return Ok(Stored { digest, size_bytes });
        }

        let draft = self.draft_path("draft");
        self.write_encrypted(&draft, &digest, &[bytes])
            .and_then(|file| file.sync_all())
            .and_then(|()| self.name(&draft, &digest, None))
            .inspect_err(|_| drop(std::fs::remove_file(&draft)))
            .map_err(PutError::disk)?;
        Ok(Stored { digest, size_bytes })
    }
}
