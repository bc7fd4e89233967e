//! The registry's state on disk. A pointer file names the current generation (a RocksDB folder). A snapshot is a
//! RocksDB checkpoint of it, and installing a snapshot creates a new generation.
//!
//! Writes are atomic and skip the write-ahead log. Each includes the applied index, so writes lost in a crash are
//! reapplied from the Raft log. A checkpoint flushes first, so the Raft log may be purged up to it.

use crate::{StoreError, options};
use consensus_registry::Catalog;
use consensus_registry::kv::KvRead;
use rocksdb::checkpoint::Checkpoint as RocksCheckpoint;
use rocksdb::{DB, FlushOptions, IteratorMode, ReadOptions, WriteBatch, WriteOptions};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

const POINTER: &str = "CURRENT_GENERATION";
const SNAPSHOTS: &str = "snapshots";
const INCOMING: &str = "incoming";
/// Extension of an incomplete snapshot. RocksDB uses it while creating a checkpoint, and `discard` while removing one.
const INCOMPLETE_EXTENSION: &str = "tmp";
/// Size of a write batch's header. `ROW_BYTES` is the maximum overhead per row.
const HEAD_BYTES: usize = 12;
const ROW_BYTES: usize = 12;
/// A snapshot is unpinned after this long without a read. The delay lets a reader install it before its next request.
const PIN_TIMEOUT: Duration = Duration::from_secs(120);
/// The memtable is sized for bursts. It is also flushed at this age, or a trickle of writes would fill it over an hour.
const FLUSH_AFTER: Duration = Duration::from_secs(300);

/// The state database; follows the current generation. Cheap to clone.
#[derive(Clone)]
pub struct StateDb {
    root: Arc<PathBuf>,
    current: Arc<RwLock<StateReader>>,
    cache_bytes: usize,
    /// Serializes checkpoints, because each new one removes older, unpinned ones.
    making: Arc<Mutex<()>>,
    /// Pinned snapshots that peers are reading in chunks, with the time of the last read.
    read: Arc<Mutex<BTreeMap<PathBuf, Instant>>>,
    /// The next write from this time on starts a flush.
    flush_due: Arc<Mutex<Instant>>,
}

/// A read handle for one generation. It stays valid after a newer generation is installed.
#[derive(Clone)]
pub struct StateReader {
    // Declared before `folder` so that the database is closed first on drop.
    db: Arc<DB>,
    generation: u64,
    folder: Arc<Folder>,
    catalog: Arc<Catalog>,
}

/// A generation's folder. RocksDB opens files lazily, so a replaced generation is deleted only when its last reader is
/// dropped.
struct Folder {
    path: PathBuf,
    replaced: AtomicBool,
}

impl Folder {
    fn new(path: PathBuf) -> Arc<Self> {
        Arc::new(Self { path, replaced: AtomicBool::new(false) })
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.replaced.load(Ordering::Acquire) {
            // Leftovers are removed at the next start.
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// A snapshot in a folder of its own.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    /// The folder with the snapshot's files.
    pub path: PathBuf,
}

/// One file of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointFile {
    /// File name within the snapshot's folder.
    pub name: String,
    /// File size.
    pub size_bytes: u64,
}

fn generation_path(root: &Path, generation: u64) -> PathBuf {
    root.join(format!("{generation:08}"))
}

fn sync_folder(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn write_pointer(root: &Path, generation: u64) -> io::Result<()> {
    let temporary = root.join(format!("{POINTER}.new"));
    let mut file = File::create(&temporary)?;
    writeln!(file, "{generation}")?;
    file.sync_all()?;
    std::fs::rename(&temporary, root.join(POINTER))?;
    sync_folder(root)
}

fn is_whole(snapshot: &Path) -> bool {
    snapshot.extension().is_none_or(|end| end != INCOMPLETE_EXTENSION) && snapshot.join("CURRENT").exists()
}

/// Removes a snapshot. Renames it first, so that a partly deleted snapshot is never taken for a complete one.
fn discard(snapshot: &Path) -> io::Result<()> {
    let half = snapshot.with_extension(INCOMPLETE_EXTENSION);
    if half != snapshot {
        let _ = std::fs::remove_dir_all(&half);
        std::fs::rename(snapshot, &half)?;
    }
    std::fs::remove_dir_all(half)
}

impl StateDb {
    /// Opens the current generation under `root`, or creates the first, and removes leftovers of an interrupted
    /// install. `cache_bytes` sizes the in-memory caches.
    pub fn open(root: &Path, cache_bytes: usize) -> Result<Self, StoreError> {
        let folder = |error: &io::Error| StoreError::folder(root, error);
        std::fs::create_dir_all(root).map_err(|error| folder(&error))?;
        let generation = match std::fs::read_to_string(root.join(POINTER)) {
            Ok(text) => text.trim().parse().map_err(|_| StoreError::Damaged {
                path: root.join(POINTER),
                cause: "a generation number was expected".to_owned(),
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                write_pointer(root, 1).map_err(|error| folder(&error))?;
                1
            }
            Err(error) => return Err(folder(&error)),
        };
        for entry in std::fs::read_dir(root).map_err(|error| folder(&error))?.flatten() {
            let name = entry.file_name();
            let stale =
                name == INCOMING || name.to_str().and_then(|n| n.parse::<u64>().ok()).is_some_and(|n| n != generation);
            if stale {
                std::fs::remove_dir_all(entry.path()).map_err(|error| folder(&error))?;
            }
        }
        let reader = open_generation(root, generation, cache_bytes)?;
        let (root, current) = (Arc::new(root.to_owned()), Arc::new(RwLock::new(reader)));
        let flush_due = Arc::new(Mutex::new(Instant::now() + FLUSH_AFTER));
        Ok(Self { root, current, cache_bytes, making: Arc::default(), read: Arc::default(), flush_due })
    }

    /// Returns a read handle for the current generation.
    pub fn reader(&self) -> StateReader {
        self.current.read().expect("no writer panics while it holds the lock").clone()
    }

    /// Writes `changes` atomically. A `None` value deletes the key.
    pub fn write(&self, changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>) -> Result<(), StoreError> {
        let bytes: usize =
            changes.iter().map(|(key, value)| ROW_BYTES + key.len() + value.as_ref().map_or(0, Vec::len)).sum();
        let mut batch = WriteBatch::with_capacity_bytes(HEAD_BYTES + bytes);
        for (key, value) in &changes {
            match value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
        let reader = self.reader();
        let mut memory_only = WriteOptions::default();
        memory_only.disable_wal(true);
        reader
            .db
            .write_opt(batch, &memory_only)
            .map_err(|error| StoreError::rocks(&generation_path(&self.root, reader.generation), &error))?;
        reader.catalog.record(&changes);
        self.flush_if_due(&reader)
    }

    fn flush_if_due(&self, reader: &StateReader) -> Result<(), StoreError> {
        let (mut due, now) = (self.flush_due.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        if now < *due {
            return Ok(());
        }
        *due = now + FLUSH_AFTER;
        let mut in_background = FlushOptions::default();
        in_background.set_wait(false);
        reader.db.flush_opt(&in_background).map_err(|error| StoreError::rocks(&reader.folder.path, &error))
    }

    /// Creates a snapshot of the current generation under `name`, using hard links, and removes older unpinned
    /// snapshots. A name must identify one state: if a snapshot with that name exists, it is returned unchanged.
    pub fn checkpoint(&self, name: &str) -> Result<Checkpoint, StoreError> {
        let _alone = self.making.lock().unwrap_or_else(PoisonError::into_inner);
        let snapshots = self.root.join(SNAPSHOTS);
        let path = snapshots.join(name);
        let folder = |error: io::Error| StoreError::folder(&path, &error);
        std::fs::create_dir_all(&snapshots).map_err(folder)?;
        if !is_whole(&path) {
            if path.exists() {
                discard(&path).map_err(folder)?;
            }
            let reader = self.reader();
            RocksCheckpoint::new(&reader.db)
                .and_then(|checkpoint| checkpoint.create_checkpoint(&path))
                .map_err(|error| StoreError::rocks(&path, &error))?;
            sync_folder(&snapshots).map_err(folder)?;
        }
        // Pinned snapshots are checked again at the next checkpoint.
        let read: Vec<PathBuf> = self.readers().keys().cloned().collect();
        for old in std::fs::read_dir(&snapshots).map_err(folder)?.flatten().map(|entry| entry.path()) {
            if old != path && !read.contains(&old) {
                let _ = discard(&old);
            }
        }
        Ok(Checkpoint { path })
    }

    /// Writes the changes held in memory to disk, so that the folder is current without the Raft log.
    pub fn flush(&self) -> Result<(), StoreError> {
        let reader = self.reader();
        reader.db.flush().map_err(|error| StoreError::rocks(&generation_path(&self.root, reader.generation), &error))
    }

    /// Pins a snapshot that a peer is reading. The pin expires two minutes after the last call.
    pub fn keep_for_reader(&self, snapshot: &Checkpoint) {
        self.readers().insert(snapshot.path.clone(), Instant::now());
    }

    /// Whether any snapshot is pinned by a reader.
    pub fn is_read(&self) -> bool {
        !self.readers().is_empty()
    }

    fn readers(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Instant>> {
        let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        read.retain(|_, last| last.elapsed() < PIN_TIMEOUT);
        read
    }

    /// Copies the current generation into `root`, the folder of another state database. Uses hard links if possible.
    pub fn copy_to(&self, root: &Path) -> Result<(), StoreError> {
        let path = generation_path(root, 1);
        std::fs::create_dir_all(root).map_err(|error| StoreError::folder(root, &error))?;
        RocksCheckpoint::new(&self.reader().db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(&path))
            .map_err(|error| StoreError::rocks(&path, &error))?;
        sync_folder(root).map_err(|error| StoreError::folder(root, &error))
    }

    /// Lists the complete snapshots, sorted by name.
    pub fn checkpoints(&self) -> Result<Vec<Checkpoint>, StoreError> {
        let path = self.root.join(SNAPSHOTS);
        let entries = match std::fs::read_dir(&path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(StoreError::folder(&path, &error)),
        };
        let whole = entries.flatten().map(|entry| entry.path()).filter(|path| is_whole(path));
        let mut found: Vec<_> = whole.map(|path| Checkpoint { path }).collect();
        found.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(found)
    }

    /// Creates an empty folder for an incoming snapshot.
    pub fn begin_incoming(&self) -> Result<PathBuf, StoreError> {
        let path = self.root.join(INCOMING);
        let folder = |error: io::Error| StoreError::folder(&path, &error);
        if path.exists() {
            std::fs::remove_dir_all(&path).map_err(folder)?;
        }
        std::fs::create_dir_all(&path).map_err(folder)?;
        Ok(path)
    }

    /// Installs the files in `incoming` as the new generation. The database is opened before the pointer file changes,
    /// so a corrupt snapshot changes nothing.
    ///
    /// # Errors
    /// On failure the old generation stays in use.
    pub fn install(&self, incoming: &Path) -> Result<(), StoreError> {
        let folder = |error: io::Error| StoreError::folder(incoming, &error);
        let old = self.reader();
        let generation = old.generation + 1;
        let path = generation_path(&self.root, generation);
        if path.exists() {
            std::fs::remove_dir_all(&path).map_err(folder)?;
        }
        for entry in std::fs::read_dir(incoming).map_err(folder)?.flatten() {
            File::open(entry.path()).and_then(|file| file.sync_all()).map_err(folder)?;
        }
        std::fs::rename(incoming, &path).map_err(folder)?;
        let reader = open_generation(&self.root, generation, self.cache_bytes)?;
        write_pointer(&self.root, generation).map_err(folder)?;
        *self.current.write().expect("no writer panics while it holds the lock") = reader;
        old.folder.replaced.store(true, Ordering::Release);
        Ok(())
    }
}

fn open_generation(root: &Path, generation: u64, cache_bytes: usize) -> Result<StateReader, StoreError> {
    let path = generation_path(root, generation);
    let db = options::open(&path, &options::state(cache_bytes))?;
    Ok(StateReader { db: Arc::new(db), generation, folder: Folder::new(path), catalog: Arc::default() })
}

impl Checkpoint {
    /// Whether the snapshot still exists; a newer one may have replaced it.
    pub fn is_there(&self) -> bool {
        is_whole(&self.path)
    }

    /// Lists the snapshot's files, sorted by name.
    pub fn files(&self) -> io::Result<Vec<CheckpointFile>> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = entry.file_name().into_string().map_err(|_| io::Error::from(io::ErrorKind::InvalidData))?;
            files.push(CheckpointFile { name, size_bytes: entry.metadata()?.len() });
        }
        files.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(files)
    }

    /// Copies the snapshot into `root` as the first generation of a new state database.
    pub fn copy_to(&self, root: &Path) -> Result<(), StoreError> {
        let path = generation_path(root, 1);
        let copy = || {
            std::fs::create_dir_all(&path)?;
            for file in self.files()?.iter().filter(|file| file.name != "LOCK") {
                std::fs::copy(self.path.join(&file.name), path.join(&file.name))?;
                File::open(path.join(&file.name))?.sync_all()?;
            }
            sync_folder(&path)?;
            sync_folder(root)
        };
        copy().map_err(|error: io::Error| StoreError::folder(&path, &error))
    }

    /// Opens the snapshot read-only and in place, for inspection.
    pub fn read(&self) -> Result<StateReader, StoreError> {
        let db = DB::open_for_read_only(&options::options(), &self.path, false)
            .map_err(|error| StoreError::rocks(&self.path, &error))?;
        Ok(StateReader {
            db: Arc::new(db),
            generation: 0,
            folder: Folder::new(self.path.clone()),
            catalog: Arc::default(),
        })
    }
}

impl KvRead for StateReader {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.db.get(key).unwrap_or_else(|error| stop(&error))
    }

    fn scan(&self, from: &[u8], until: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        if from >= until {
            return;
        }
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(until.to_vec());
        let mut rows = self.db.raw_iterator_opt(options);
        rows.seek(from);
        while let Some((key, value)) = rows.item() {
            if !visit(key, value) {
                return;
            }
            rows.next();
        }
        rows.status().unwrap_or_else(|error| stop(&error));
    }

    fn last(&self, from: &[u8], until: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        if from >= until {
            return None;
        }
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(until.to_vec());
        options.set_iterate_lower_bound(from.to_vec());
        let (key, value) =
            self.db.iterator_opt(IteratorMode::End, options).next()?.unwrap_or_else(|error| stop(&error));
        Some((key.into_vec(), value.into_vec()))
    }

    fn catalog(&self) -> Option<&Catalog> {
        Some(&self.catalog)
    }
}

/// Panics, because a replica that cannot read its state must not serve requests.
fn stop(error: &rocksdb::Error) -> ! {
    tracing::error!(%error, "failed to read the registry state; stopping the node");
    panic!("failed to read the registry state: {error}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_snapshots_are_ignored_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDb::open(dir.path(), 1 << 20).unwrap();
        state.write(BTreeMap::from([(b"a".to_vec(), Some(b"1".to_vec()))])).unwrap();
        let first = state.checkpoint("1").unwrap();
        // Leftovers of two crashes: during a checkpoint and during a removal.
        let snapshots = dir.path().join(SNAPSHOTS);
        for left in ["2.tmp", "3"] {
            std::fs::create_dir(snapshots.join(left)).unwrap();
        }
        let there = || state.checkpoints().unwrap().into_iter().map(|one| one.path).collect::<Vec<_>>();
        assert_eq!(there(), [first.path]);
        let second = state.checkpoint("2").unwrap();
        assert_eq!(there(), std::slice::from_ref(&second.path));
        assert_eq!(second.read().unwrap().get(b"a").as_deref(), Some(&b"1"[..]));
        assert_eq!(std::fs::read_dir(snapshots).unwrap().count(), 1, "nothing of the others is left");
    }

    #[test]
    fn a_reader_stays_valid_after_its_generation_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDb::open(dir.path(), 1 << 20).unwrap();
        state.write(BTreeMap::from([(b"a".to_vec(), Some(b"1".to_vec()))])).unwrap();
        let (snapshot, incoming) = (state.checkpoint("1").unwrap(), state.begin_incoming().unwrap());
        for file in snapshot.files().unwrap() {
            std::fs::copy(snapshot.path.join(&file.name), incoming.join(&file.name)).unwrap();
        }
        let (reader, old) = (state.reader(), generation_path(dir.path(), 1));
        state.install(&incoming).unwrap();
        assert!(old.exists());
        assert_eq!(reader.get(b"a").as_deref(), Some(&b"1"[..]));
        drop(reader);
        assert!(!old.exists(), "it is removed with its last reader");
        assert_eq!(state.reader().get(b"a").as_deref(), Some(&b"1"[..]));
    }

    #[test]
    fn a_snapshot_stays_while_it_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDb::open(dir.path(), 1 << 20).unwrap();
        state.write(BTreeMap::from([(b"a".to_vec(), Some(b"1".to_vec()))])).unwrap();
        let first = state.checkpoint("1").unwrap();
        assert!(!state.is_read());
        state.keep_for_reader(&first);
        let second = state.checkpoint("2").unwrap();
        assert!(state.is_read() && first.is_there() && second.is_there());
        // The reader has finished.
        state.readers().clear();
        let third = state.checkpoint("3").unwrap();
        assert!(!first.is_there() && !second.is_there() && third.is_there());
    }

    #[test]
    fn a_trickle_of_writes_is_flushed_by_age() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDb::open(dir.path(), 8 << 20).unwrap();
        let in_memtable = || state.reader().db.property_int_value("rocksdb.num-entries-active-mem-table").unwrap();
        state.write(BTreeMap::from([(b"a".to_vec(), Some(vec![1]))])).unwrap();
        assert_eq!(in_memtable(), Some(1));
        *state.flush_due.lock().unwrap() = Instant::now();
        state.write(BTreeMap::from([(b"b".to_vec(), Some(vec![2]))])).unwrap();
        assert_eq!((in_memtable(), state.reader().get(b"b")), (Some(0), Some(vec![2])));
    }
}
