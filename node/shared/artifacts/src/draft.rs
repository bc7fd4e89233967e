//! Stores a small artifact as one file. It is encrypted into a draft, which is renamed once it is complete and synced.

use crate::error::PutError;
use crate::store::ArtifactStore;
use adapter_files::chunks::Chunk;
use adapter_files::sealed::is_encrypted_name;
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
        let digest = Chunk::of(bytes).digest;
        if let Some(expected) = expected.filter(|expected| *expected != digest) {
            return Err(PutError::Mismatch { found: digest, expected });
        }
        self.put_unverified(bytes, digest)
    }

    /// Like [`Self::put_whole`], for what a task's member has sent. That may be a bundle, which only a key can verify.
    pub(super) fn put_file_or_bundle(&self, bytes: &[u8], name: ContentDigest) -> Result<Stored, PutError> {
        if is_encrypted_name(&name) { self.put_unverified(bytes, name) } else { self.put_whole(bytes, Some(name)) }
    }

    fn put_unverified(&self, bytes: &[u8], digest: ContentDigest) -> Result<Stored, PutError> {
        let size_bytes = bytes.len() as u64;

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
