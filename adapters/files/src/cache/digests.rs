//! The SHA-256 of a cached folder's large files, as its source states them. They save hashing those files again when the
//! folder is sent to a worker or a runner, which checks them. All calls block.

use super::tree::LARGE_BYTES;
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

/// The file in a folder's `parts`.
const NAME: &str = "digests";

/// Tells a file from one that an archive has put in its place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Identity {
    inode: u64,
    size_bytes: u64,
    created: SystemTime,
}

impl Identity {
    fn of(meta: &Metadata) -> Option<Self> {
        Some(Self { inode: meta.ino(), size_bytes: meta.len(), created: meta.created().ok()? })
    }
}

/// By the files' paths in the folder.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct FileDigests(BTreeMap<String, (Identity, ContentDigest)>);

impl FileDigests {
    /// Adds a file that was just written to `draft`.
    pub(super) fn add(&mut self, draft: &Path, path: &str, sha256: ContentDigest) {
        let meta = draft.join(path).symlink_metadata().ok().filter(|meta| meta.len() >= LARGE_BYTES);
        if let Some(identity) = meta.as_ref().and_then(Identity::of) {
            self.0.insert(path.to_owned(), (identity, sha256));
        }
    }

    /// Adds a file that is a link to the one at the same `path` of another folder.
    pub(super) fn inherit(&mut self, other: &Self, path: &str) {
        self.0.extend(other.0.get(path).map(|known| (path.to_owned(), known.clone())));
    }

    /// Stores them for the folder that `draft` becomes. They are not synced: without them the files are hashed.
    pub(super) fn save(&self, draft: &Path) -> io::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }

        let parts = draft.with_extension("parts");
        fs::create_dir_all(&parts)?;
        fs::write(parts.join(NAME), serde_json::to_vec(self)?)
    }

    pub(super) fn load(parts: &Path) -> Self {
        let json = fs::read(parts.join(NAME)).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    pub(super) fn get(&self, path: &str, meta: &Metadata) -> Option<ContentDigest> {
        let (identity, sha256) = self.0.get(path)?;
        (Identity::of(meta)? == *identity).then_some(*sha256)
    }
}
