//! Incomplete transfers. The chunks are stored as they arrive, and a journal in `partial/` lists their objects in order.
//!
//! A journal holds its objects across a restart. Nothing is synced, so they are read again before they count.

use crate::objects::{Hold, ID_BYTES, ObjectId, remove_file};
use crate::store::ArtifactStore;
use adapter_contract::sync::lock;
use adapter_files::store::Chunk;
use cpi::ids::ContentDigest;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

pub(crate) const JOURNAL: &str = "journal";
/// An object's id, and its chunk's length as a big-endian 32-bit number.
const RECORD_BYTES: usize = ID_BYTES + 4;

pub(crate) type Journals = Mutex<BTreeMap<PathBuf, Arc<Journal>>>;

#[derive(Debug)]
pub(crate) struct Journal {
    pub path: PathBuf,
    pub hold: Hold,
    bytes: AtomicU64,
}

impl Journal {
    /// The objects with their chunks' lengths. An unreadable journal has none.
    pub fn records(&self) -> Vec<(ObjectId, u64)> {
        let decode = |record: &[u8; RECORD_BYTES]| {
            let [id @ .., a, b, c, d] = *record;
            (ObjectId(id), u64::from(u32::from_be_bytes([a, b, c, d])))
        };
        std::fs::read(&self.path).unwrap_or_default().as_chunks::<RECORD_BYTES>().0.iter().map(decode).collect()
    }

    /// Keeps only the first `count` records, whose chunks have `bytes`.
    pub fn truncate(&self, count: usize, bytes: u64) -> io::Result<()> {
        self.bytes.store(bytes, Ordering::Relaxed);
        if count == 0 {
            return remove_file(&self.path);
        }
        File::options().write(true).open(&self.path)?.set_len((count * RECORD_BYTES) as u64)
    }

    pub fn append(&self, rows: &[(Chunk, ObjectId)]) -> io::Result<()> {
        let mut records = Vec::new();
        for (chunk, id) in rows {
            self.hold.add(*id, chunk.size_bytes);
            records.extend_from_slice(&id.0);
            records.extend_from_slice(&(chunk.size_bytes as u32).to_be_bytes());
        }

        File::options().append(true).create(true).open(&self.path)?.write_all(&records)?;
        self.bytes.fetch_add(rows.iter().map(|(chunk, _)| chunk.size_bytes).sum(), Ordering::Relaxed);
        Ok(())
    }
}

/// The journal of an incomplete transfer.
pub(crate) struct Partial {
    pub digest: ContentDigest,
    pub path: PathBuf,
    pub bytes: u64,
}

impl ArtifactStore {
    /// Opens a journal, whose file is created with its first record. Blocking.
    pub(crate) fn journal(&self, path: PathBuf) -> Arc<Journal> {
        let mut journals = lock(&self.inner.journals);
        let journal = journals.entry(path.clone()).or_insert_with(|| {
            let journal = Journal { path, hold: self.objects().hold(), bytes: 0.into() };
            for (id, size_bytes) in journal.records() {
                journal.hold.add(id, size_bytes);
                journal.bytes.fetch_add(size_bytes, Ordering::Relaxed);
            }
            Arc::new(journal)
        });
        Arc::clone(journal)
    }

    /// Gives up an incomplete transfer. Blocking.
    pub(crate) fn remove_partial(&self, path: &Path) {
        let _ = std::fs::remove_file(path);
        let journal = lock(&self.inner.journals).remove(path);
        drop(journal);
    }

    /// The journals that no transfer has open, and that were last written before `limit`. Blocking.
    pub(crate) fn idle_journals(&self, limit: SystemTime) -> Vec<Arc<Journal>> {
        let is_recent = |path: &Path| path.metadata().and_then(|file| file.modified()).is_ok_and(|at| at >= limit);
        let journals = lock(&self.inner.journals);
        journals.values().filter(|it| Arc::strong_count(it) == 1 && !is_recent(&it.path)).cloned().collect()
    }

    /// The incomplete transfers of a member or project. Blocking.
    pub(crate) fn partials_of(&self, owner: &str) -> Vec<Partial> {
        let partial = |entry: std::fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let (hex, _) = name.split('.').next()?.split_once('-').filter(|(_, found)| *found == owner)?;
            let digest = format!("sha256:{hex}").parse().ok()?;

            let path = entry.path();
            let in_chunks = lock(&self.inner.journals).get(&path).map(|it| it.bytes.load(Ordering::Relaxed));
            Some(Partial { digest, path, bytes: in_chunks.unwrap_or(entry.metadata().ok()?.len()) })
        };
        std::fs::read_dir(self.root().join("partial")).into_iter().flatten().flatten().filter_map(partial).collect()
    }

    /// The bytes that an incomplete transfer has already. Blocking.
    pub(crate) fn partial_bytes(&self, owner: &str, digest: &ContentDigest) -> u64 {
        self.partials_of(owner).iter().filter(|partial| partial.digest == *digest).map(|partial| partial.bytes).sum()
    }
}
