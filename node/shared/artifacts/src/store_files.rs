//! The store as a backup sees it: which artifacts it needs, and their encrypted files. All methods block.
//!
//! [`StoreFiles`] changes nothing, so another process can use it while the node runs.

use crate::layout::Table;
use crate::objects::{ObjectId, ObjectKeys, ObjectStore, if_found};
use crate::projects::ProjectArtifacts;
use crate::store::{digest_at, stored_files};
use adapter_files::store::OBJECT_OVERHEAD_BYTES;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_storage::encrypted::keys::NodeKeys;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// What tells a region's objects from those of others in a shared engine.
pub fn engine_owner(federation: &[u8], member: MemberId) -> String {
    let mut owner = ContentDigest::of(&[federation, &member.0.to_be_bytes()[..]].concat()).hex();
    owner.truncate(32);
    owner
}

impl ProjectArtifacts {
    /// Returns the sizes of the artifacts that a backup must take, and the others. An artifact is needed unless all of its
    /// pins `can_spare` it. One without a pin is a cached copy, unless a project has uploaded it.
    pub fn divide_for_backup(
        &self,
        can_spare: &dyn Fn(TaskId, ContentDigest) -> bool,
    ) -> (BTreeMap<ContentDigest, u64>, BTreeSet<ContentDigest>) {
        let mut needed = BTreeMap::new();
        let mut spared = BTreeSet::new();

        let files = stored_files(self.store.root()).unwrap_or_default();
        for digest in files.iter().filter_map(|path| digest_at(path)) {
            let pins: Vec<TaskId> = self.store.pins().pinning(&digest).map(|owner| owner.task()).collect();
            let is_spared = if pins.is_empty() {
                self.uploaders(&digest).is_ok_and(|projects| projects.is_empty())
            } else {
                pins.into_iter().all(|pin| can_spare(pin, digest))
            };

            if is_spared {
                spared.insert(digest);
            } else {
                needed.extend(self.store.size(&digest).map(|size| (digest, size)));
            }
        }
        (needed, spared)
    }
}

/// A chunk as it is stored, on the disk or in an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredChunk {
    id: ObjectId,
    /// Its encrypted size.
    pub object_bytes: u64,
}

impl StoredChunk {
    /// Its name in an engine, and its path below `objects`.
    pub fn name(&self) -> String {
        self.id.name()
    }
}

/// Reads the files of a store.
pub struct StoreFiles {
    root: PathBuf,
    keys: NodeKeys,
    object_keys: ObjectKeys,
}

impl StoreFiles {
    /// Returns `None` if no node has opened the store.
    pub fn open(root: &Path, key: &Path) -> io::Result<Option<Self>> {
        if !root.join("sha256").try_exists()? {
            return Ok(None);
        }

        let keys = NodeKeys::open(key, true).map_err(io::Error::other)?;
        Ok(Some(Self { root: root.to_owned(), object_keys: ObjectKeys::new(&keys), keys }))
    }

    /// Lists the artifacts.
    pub fn digests(&self) -> io::Result<BTreeSet<ContentDigest>> {
        Ok(stored_files(&self.root)?.iter().filter_map(|path| digest_at(path)).collect())
    }

    /// Opens an artifact's file, and returns it with its path below the store's folder.
    pub fn open_artifact(&self, digest: &ContentDigest) -> io::Result<Option<(PathBuf, File)>> {
        let hex = digest.hex();

        // In this order, because a layout may replace a whole file at any moment.
        for extension in [crate::store::SEALED, "", crate::store::LAYOUT] {
            let name = Path::new("sha256").join(&hex[..2]).join(&hex).with_extension(extension);
            if let Some(file) = if_found(File::open(self.root.join(&name)))? {
                return Ok(Some((name, file)));
            }
        }
        Ok(None)
    }

    /// The distinct chunks of what [`Self::open_artifact`] has returned. A whole file has none.
    pub fn chunks_of(&self, digest: &ContentDigest, name: &Path, file: &File) -> io::Result<BTreeSet<StoredChunk>> {
        if name.extension().is_none_or(|extension| extension != crate::store::LAYOUT) {
            return Ok(BTreeSet::new());
        }

        let rows = Table::of_file(file.try_clone()?, &self.keys, digest)?.rows.into_iter();
        Ok(rows.map(|(chunk, id)| StoredChunk { id, object_bytes: chunk.size_bytes + OBJECT_OVERHEAD_BYTES }).collect())
    }

    fn path_of(&self, chunk: &StoredChunk) -> PathBuf {
        self.root.join("objects").join(chunk.name())
    }

    /// Whether the node's disk has it.
    pub fn is_on_disk(&self, chunk: &StoredChunk) -> bool {
        self.path_of(chunk).exists()
    }

    /// Reads an encrypted chunk. The error is `NotFound` or `InvalidData` only if it is certainly missing or damaged.
    pub fn read_chunk(&self, chunk: &StoredChunk, engine: Option<&dyn ObjectStore>) -> io::Result<Vec<u8>> {
        let key = self.object_keys.key_of(chunk.id)?;
        let verified = |object: Vec<u8>| -> io::Result<Vec<u8>> {
            if object.len() as u64 != chunk.object_bytes {
                return Err(io::ErrorKind::InvalidData.into());
            }
            key.decrypt(object.clone()).map(|_| object)
        };
        let from_disk = || std::fs::read(self.path_of(chunk)).and_then(verified);

        // It may be moving in either direction.
        match (from_disk(), engine) {
            (Err(_), Some(engine)) => {
                engine.get(&chunk.name()).and_then(verified).or_else(|error| from_disk().map_err(|_| error))
            }
            (on_disk, _) => on_disk,
        }
    }
}
