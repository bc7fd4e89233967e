//! Records which members are known to have an artifact's content, as one empty file per artifact and member.
//!
//! The files are not synced: losing one costs a proof or a transfer. Artifacts of older releases have none.

use crate::store::ArtifactStore;
use cpi::ids::{ContentDigest, MemberId};
use std::io;
use std::path::PathBuf;

impl ArtifactStore {
    fn holder_path(&self, member: MemberId, digest: &ContentDigest) -> PathBuf {
        self.root().join("holders").join(format!("{}.{member}", digest.hex()))
    }

    /// Records that `member` has the content of a stored artifact, or is entitled to it. Blocking.
    pub fn add_holder(&self, member: MemberId, digest: &ContentDigest) {
        if let Err(error) = std::fs::write(self.holder_path(member, digest), []) {
            tracing::warn!(%member, %digest, %error, "failed to record the holder of an artifact");
        }
    }

    /// Whether the artifact is stored and may be reused for `member`.
    pub fn has_for(&self, member: MemberId, digest: &ContentDigest) -> bool {
        self.is_holder(member, digest) && self.has(digest)
    }

    /// Like [`Self::has_for`], also for a damaged artifact.
    pub(super) fn is_holder(&self, member: MemberId, digest: &ContentDigest) -> bool {
        self.holder_path(member, digest).exists()
    }

    /// Removes the records of artifacts that are no longer stored. Blocking.
    pub(super) fn clear_stale_holders(&self) -> io::Result<()> {
        for entry in std::fs::read_dir(self.root().join("holders"))? {
            let path = entry?.path();
            let digest = format!("sha256:{}", path.file_stem().unwrap_or_default().to_string_lossy()).parse();
            if digest.is_ok_and(|digest| self.size(&digest).is_none()) {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}
