//! The client's cache of digests, which spares it reading unchanged files again, as Git's index does.
//!
//! There is one file for each source. It maps the *fingerprint* of a part, which covers the names and the
//! [versions](super::version) of all its files, to what hashing that part gave. A part whose files could still change
//! without getting a new version is not stored. The file ends with its SHA-256, so a torn one counts as empty.

use super::version::{FileSystems, Trust};
use crate::chunks::ChunkList;
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Part of each file's name. Raise it if the same files would give other parts or chunks.
const FORMAT: u32 = 1;
/// Less is hashed faster than a cache is written.
const SAVED_BYTES_MIN: u64 = 1 << 20;
/// The cache of a source that has not been sent for this long is deleted.
const UNUSED_MAX: Duration = Duration::from_secs(90 * 86_400);

/// What reading a part gave.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Hashed {
    pub digest: ContentDigest,
    pub size_bytes: u64,
    /// Only large content has them.
    pub chunks: Option<ChunkList>,
    /// The digests of an archive's files, in order, if they were asked for.
    pub files: Vec<ContentDigest>,
    /// The least among its files.
    pub trust: Trust,
}

type Parts = BTreeMap<ContentDigest, Hashed>;

/// The digests of one source's parts. The default value knows none, and stores none. All methods block.
#[derive(Debug, Default)]
pub struct DigestCache {
    path: Option<PathBuf>,
    /// The stored parts that have not been asked for yet.
    unused: Parts,
    used: Parts,
    has_new: bool,
    pub(super) file_systems: FileSystems,
}

impl DigestCache {
    /// Opens the cache of the file or folder `source` in `folder`. Each `selection` of its files has a cache of its own.
    pub fn open(folder: &Path, source: &Path, selection: &str) -> Self {
        let Ok(source) = source.canonicalize() else { return Self::default() };
        let name = [format!("{FORMAT} {selection}\0").as_bytes(), source.as_os_str().as_encoded_bytes()].concat();
        let path = folder.join(ContentDigest::of(&name).hex());

        let unused = fs::read(&path).ok().and_then(|bytes| decode(&bytes)).unwrap_or_default();
        Self { path: Some(path), unused, ..Self::default() }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.path.is_some()
    }

    pub(super) fn get(&mut self, fingerprint: ContentDigest) -> Option<Hashed> {
        self.used.extend(self.unused.remove_entry(&fingerprint));
        self.used.get(&fingerprint).cloned()
    }

    pub(super) fn insert(&mut self, fingerprint: ContentDigest, hashed: &Hashed) {
        if hashed.trust != Trust::None {
            self.used.insert(fingerprint, hashed.clone());
            self.has_new = true;
        }
    }

    /// Stores the parts that were used since [`Self::open`]. After a failure, they are hashed again the next time.
    pub fn save(self) {
        let Some(path) = &self.path else { return };
        if self.used.values().map(|part| part.size_bytes).sum::<u64>() < SAVED_BYTES_MIN {
            return;
        }

        let _ = if self.has_new {
            write(path, &self.used)
        } else {
            File::open(path).and_then(|file| file.set_modified(SystemTime::now()))
        };
    }
}

fn decode(bytes: &[u8]) -> Option<Parts> {
    let (encoded, digest) = bytes.split_last_chunk::<32>()?;
    if ContentDigest::of(encoded).0 != *digest {
        return None;
    }

    let (parts, _) = bincode::serde::decode_from_slice(encoded, bincode::config::standard()).ok()?;
    Some(parts)
}

fn write(path: &Path, parts: &Parts) -> io::Result<()> {
    let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    adapter_contract::platform::create_private_folder(folder)?;

    for entry in fs::read_dir(folder)?.flatten() {
        let unused = entry.metadata().ok().and_then(|meta| meta.modified().ok()?.elapsed().ok());
        if unused.is_some_and(|unused| unused > UNUSED_MAX) {
            // Another command may be removing it too.
            let _ = fs::remove_file(entry.path());
        }
    }

    let encoded = bincode::serde::encode_to_vec(parts, bincode::config::standard()).map_err(io::Error::other)?;
    let mut file = File::create(path)?;
    file.write_all(&encoded)?;
    file.write_all(&ContentDigest::of(&encoded).0)
}
