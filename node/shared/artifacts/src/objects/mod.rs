//! Stored chunks. Each is one encrypted object, in `objects/<2>/<hex>` or in the region's storage engine. All methods
//! block.
//!
//! Layouts, transfers and runs keep objects with a [`Hold`]. The counts are in memory, and are rebuilt from the layouts
//! at startup. An object that no layout names may be torn by a crash, so it counts as absent until it is read or written.

mod damage;
mod index;
mod names;
mod upkeep;
mod waiting;
mod window;

pub(crate) use damage::SavedDamage;
pub(crate) use index::Hold;
pub(crate) use names::{ID_BYTES, ObjectId, ObjectKeys, Salt};
pub(crate) use window::Loan;

use crate::room::Promise;
use crate::upkeep::Proceed;
use adapter_files::buffers;
use adapter_files::chunks::CHUNK_BYTES_MAX;
use adapter_files::store::{Chunk, ChunkKey, Direct, OBJECT_OVERHEAD_BYTES, ReadError, ReadFault, for_each};
use index::{Fault, Index, State};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use node_storage::encrypted::keys::NodeKeys;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use waiting::Waiting;
use window::Window;

/// Concurrent requests of one operation to the engine, or to the disk's journal. A transfer may borrow more (`window`).
pub(crate) const THREADS: usize = 8;
/// The objects that are deleted from the engine together, and repeated together after a failure.
pub(crate) const DELETION_BATCH: usize = 256;
/// For more objects than this, one sync of the whole file system is cheaper, although it waits for others' writes too.
const SYNCED_FILES_MAX: usize = 16 << 10;

/// A store of immutable objects outside the node's disk. Names have the form `ab/<40 hexadecimal digits>`.
///
/// Only an object that is certainly absent is `NotFound`. No other error counts as a loss.
pub trait ObjectStore: Send + Sync + Debug {
    /// Creates or replaces an object, atomically and durably.
    fn put(&self, name: &str, object: Vec<u8>) -> io::Result<()>;

    /// Reads a whole object.
    fn get(&self, name: &str) -> io::Result<Vec<u8>>;

    /// Deletes those of the objects that exist.
    fn delete_all(&self, names: &[String]) -> io::Result<()>;

    /// The full names of the objects in a folder such as `ab`.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;

    /// Where a rank can write this object, and no other.
    fn upload_address(&self, name: &str, object_bytes: u64) -> Option<String>;

    /// Where a rank can read this object, and no other.
    fn download_address(&self, name: &str) -> Option<String>;

    /// Whether it takes no new objects, and those that it has are to be copied to the node's disk.
    fn is_retiring(&self) -> bool {
        false
    }

    /// Whether a retiring store may have objects that the disk lacks.
    fn is_needed(&self) -> bool {
        true
    }

    /// The disk has every readable object of a retiring store that anything holds.
    fn retire(&self, _proceed: Proceed<'_>) -> io::Result<()> {
        Ok(())
    }

    /// Whether the disk keeps its objects once they are copied here.
    fn keeps_disk(&self) -> bool {
        false
    }

    /// Everything on the disk has been copied here.
    fn note_disk_copied(&self) {}

    /// Whether another node is known to own it.
    fn is_foreign(&self) -> bool {
        false
    }

    /// Whether this node has just been confirmed as its owner.
    fn may_delete(&self) -> bool {
        true
    }

    /// Whether it responded when it was last probed.
    fn is_readable(&self) -> bool {
        true
    }

    /// Whether a write has found it full since the last call.
    fn take_shortage(&self) -> bool {
        false
    }

    /// Counts the times that it may have lost objects, as in a rollback.
    fn doubts(&self) -> u64 {
        0
    }

    /// Its objects were listed when [`Self::doubts`] had this value.
    fn checked(&self, _doubts: u64) {}
}

pub(crate) struct Objects {
    root: PathBuf,
    pub keys: ObjectKeys,
    pub engine: OnceLock<Arc<dyn ObjectStore>>,
    index: Arc<Index>,
    /// Whether objects may be on the disk that belong in the engine, or the reverse.
    has_misplaced: AtomicBool,
    /// Whether objects were copied to the engine and left on the disk.
    has_kept: AtomicBool,
    /// The [`ObjectStore::doubts`] that the index reflects.
    doubts: AtomicU64,
    pub waiting: Waiting,
    pub window: Window,
}

impl Debug for Objects {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Objects").field("root", &self.root).finish_non_exhaustive()
    }
}

impl Objects {
    pub fn open(artifacts_dir: &Path, keys: &NodeKeys) -> io::Result<Self> {
        Ok(Self {
            root: artifacts_dir.join("objects"),
            keys: ObjectKeys::new(keys),
            engine: OnceLock::new(),
            index: Arc::default(),
            has_misplaced: true.into(),
            has_kept: false.into(),
            doubts: 0.into(),
            waiting: Waiting::load(artifacts_dir.join("waiting"))?,
            window: Window::default(),
        })
    }

    pub fn hold(&self) -> Hold {
        Hold::new(&self.index)
    }

    /// The engine, if new objects go there.
    pub fn active_engine(&self) -> Option<&Arc<dyn ObjectStore>> {
        self.engine.get().filter(|engine| !engine.is_retiring())
    }

    pub fn path(&self, id: ObjectId) -> PathBuf {
        self.root.join(id.name())
    }

    /// False once the object is deleted.
    pub fn is_indexed(&self, id: ObjectId) -> bool {
        self.index.state(id).is_some()
    }

    /// Whether an object can stand in for a `chunk` that is not sent. Never asks the engine.
    pub fn has(&self, id: ObjectId, chunk: &Chunk) -> bool {
        self.apply_doubts();
        match self.index.state(id) {
            Some(State::Unsynced | State::Durable) => self.engine.get().is_some() || self.is_on_disk(id, chunk),
            Some(State::Unchecked) => self.is_on_disk(id, chunk),
            Some(State::Unwritten | State::Lost(_)) | None => false,
        }
    }

    /// Like [`Self::has`], for a caller that needs the bytes now.
    pub fn can_read(&self, id: ObjectId, chunk: &Chunk) -> bool {
        self.has(id, chunk) && (self.is_engine_readable() || self.is_on_disk(id, chunk))
    }

    pub fn is_engine_readable(&self) -> bool {
        self.engine.get().is_none_or(|engine| engine.is_readable())
    }

    fn is_on_disk(&self, id: ObjectId, chunk: &Chunk) -> bool {
        self.path(id).metadata().is_ok_and(|file| file.len() == object_bytes(chunk))
    }

    /// Makes all objects unchecked if the engine may have lost some since the last call. Returns its count of doubts.
    pub fn apply_doubts(&self) -> u64 {
        let doubts = self.engine.get().map_or(0, |engine| engine.doubts());
        if self.doubts.fetch_max(doubts, Ordering::SeqCst) < doubts {
            for (id, _) in (0..=u8::MAX).flat_map(|folder| self.index.in_folder(folder)) {
                self.index.advance(id, State::Durable, State::Unchecked);
            }
        }
        doubts
    }

    /// Stores a chunk that the caller has verified, unless the stored one is read and found equal. It is durable after
    /// [`Self::sync`].
    pub fn write(&self, chunk: &Chunk, bytes: &[u8], hold: &Hold, space: &Promise) -> io::Result<ObjectId> {
        self.write_consuming(chunk, Cow::Borrowed(bytes), hold, space)
    }

    /// Like [`Self::write`]. Owned bytes are encrypted where they are.
    pub fn write_consuming(
        &self,
        chunk: &Chunk,
        bytes: Cow<'_, [u8]>,
        hold: &Hold,
        space: &Promise,
    ) -> io::Result<ObjectId> {
        let id = self.keys.shared_id(chunk);
        hold.add(id, chunk.size_bytes);

        let _turn = self.index.take_turn(id);
        if self.can_read(id, chunk) && self.fetch(id).is_ok_and(|(stored, _)| buffers::share(stored) == *bytes) {
            space.redeem(chunk.size_bytes);
            return Ok(id);
        }

        let key = self.keys.key_of(id)?;
        if let Some(engine) = self.active_engine() {
            let object = key.encrypt(&bytes)?;
            match self.window.time(|| engine.put(&id.name(), object)) {
                Ok(()) => {
                    remove_file(&self.path(id))?;
                    self.index.set_state(id, State::Durable);
                    return Ok(id);
                }
                Err(error) => tracing::debug!(%error, "the storage engine refused a chunk; keeping it on the disk"),
            }
        }

        space.cover(chunk.size_bytes)?;
        let object = match bytes {
            Cow::Borrowed(bytes) => key.encrypt(bytes)?,
            Cow::Owned(bytes) => key.encrypt_in_place(bytes)?,
        };
        self.write_file(id, &object)?;
        buffers::recycle(object);

        space.redeem(chunk.size_bytes);
        self.index.set_state(id, State::Unsynced);
        if self.active_engine().is_some() {
            self.has_misplaced.store(true, Ordering::SeqCst);
        }
        Ok(id)
    }

    /// The caller has the object's turn.
    fn write_file(&self, id: ObjectId, object: &[u8]) -> io::Result<()> {
        let path = self.path(id);
        let draft = self.draft_path(id);
        let create = || File::options().write(true).create(true).truncate(true).mode(0o600).open(&draft);
        let mut file = create().or_else(|_| {
            std::fs::create_dir_all(self.root.join(id.folder()))?;
            create()
        })?;

        let written = file.write_all(object).and_then(|()| std::fs::rename(&draft, &path));
        written.inspect_err(|_| drop(std::fs::remove_file(&draft)))?;

        // This starts the write-back, so that the sync has little left to wait for.
        let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
        // Writes of the records wait for all new files, so chunks must not get far ahead of the standby.
        adapter_files::mirror::flush(&path)
    }

    fn draft_path(&self, id: ObjectId) -> PathBuf {
        self.root.join(id.folder()).join(format!(".{}", id.hex()))
    }

    /// Makes held objects durable.
    pub fn sync(&self, ids: &[ObjectId]) -> io::Result<()> {
        let is_unsynced = |id: &ObjectId| self.index.state(*id) == Some(State::Unsynced);
        let unsynced: Vec<ObjectId> = ids.iter().copied().filter(is_unsynced).collect();

        if unsynced.len() > SYNCED_FILES_MAX {
            nix::unistd::syncfs(File::open(&self.root)?)?;
        } else if !unsynced.is_empty() {
            for_each(&unsynced, THREADS, &|id| match sync_path(&self.path(*id)) {
                Err(error) if is_unsynced(id) => {
                    // The kernel reports a failed write only once.
                    self.index.set_fault(*id, Fault::Damaged);
                    Err(error)
                }
                // It may have moved to the engine meanwhile.
                _ => Ok(()),
            })?;

            let folders: BTreeSet<String> = unsynced.iter().map(|id| id.folder()).collect();
            for_each(&Vec::from_iter(folders), THREADS, &|folder| sync_path(&self.root.join(folder)))?;
            sync_path(&self.root)?;
        }

        unsynced.into_iter().for_each(|id| self.index.advance(id, State::Unsynced, State::Durable));
        Ok(())
    }

    /// Reads a held object, and records whether it is intact.
    ///
    /// # Errors
    /// Always a [`ReadError`].
    pub fn read(&self, id: ObjectId, chunk: &Chunk) -> io::Result<Vec<u8>> {
        let unavailable = |error: io::Error| ReadError::new(ReadFault::Unavailable, error.to_string()).into();
        if self.index.is_stored(id) {
            match self.fetch_verified(id, chunk) {
                Ok((bytes, _)) => return Ok(bytes),
                Err(error) if Fault::of(&error).is_none() => return Err(unavailable(error)),
                Err(_) => {}
            }
        }

        // Only a result that no move or repair has overlapped is recorded.
        let _turn = self.index.take_turn(id);
        match self.fetch_verified(id, chunk) {
            Ok((bytes, state)) => {
                self.index.set_state(id, state);
                Ok(bytes)
            }
            Err(error) => {
                let Some(fault) = Fault::of(&error) else { return Err(unavailable(error)) };
                self.index.set_fault(id, fault);

                let detail = format!("the stored chunk {} is missing or damaged: {error}", id.name());
                Err(ReadError::new(ReadFault::Lost, detail).into())
            }
        }
    }

    /// The chunk that an object of [`Self::write`] has. `None` if it cannot be read.
    pub fn identify(&self, id: ObjectId) -> Option<Chunk> {
        let (bytes, _) = self.fetch(id).ok()?;
        Some(Chunk::of(&bytes)).filter(|chunk| self.keys.shared_id(chunk) == id)
    }

    /// An object on the disk with its key, if this node encrypted it after verifying `chunk`. It may be damaged.
    pub fn read_encrypted(&self, id: ObjectId, chunk: &Chunk) -> Option<(Vec<u8>, ChunkKey)> {
        if !self.index.is_stored(id) || id != self.keys.shared_id(chunk) {
            return None;
        }
        let object = read_file(&self.path(id)).ok().filter(|object| object.len() as u64 == object_bytes(chunk))?;
        Some((object, self.keys.key_of(id).ok()?))
    }

    /// Also returns the state that the object is in at least.
    fn fetch(&self, id: ObjectId) -> io::Result<(Vec<u8>, State)> {
        let key = self.keys.key_of(id)?;
        let on_disk = read_file(&self.path(id)).and_then(|object| key.decrypt(object));

        match (on_disk, self.engine.get()) {
            (Err(error), Some(engine)) if Fault::of(&error).is_some() => {
                Ok((key.decrypt(self.window.time(|| engine.get(&id.name()))?)?, State::Durable))
            }
            (on_disk, _) => Ok((on_disk?, State::Unsynced)),
        }
    }

    fn fetch_verified(&self, id: ObjectId, chunk: &Chunk) -> io::Result<(Vec<u8>, State)> {
        let (bytes, state) = self.fetch(id)?;

        // Decryption proves the content only if no rank could have written the object.
        if state == State::Durable || id != self.keys.shared_id(chunk) || bytes.len() as u64 != chunk.size_bytes {
            chunk.verify(&bytes)?;
        }
        Ok((bytes, state))
    }

    /// Lets a rank write a held object that is not stored yet.
    pub fn upload_address(&self, id: ObjectId, chunk: &Chunk) -> Option<Direct> {
        // This waits for a deletion that began before the object was held.
        let _turn = self.index.take_turn(id);
        let engine = self.active_engine().filter(|_| !self.has(id, chunk))?;
        let address = engine.upload_address(&id.name(), object_bytes(chunk))?;
        Some(Direct { address, key: self.keys.key_of(id).ok()? })
    }

    /// Records that a held object is durable, as a rank or a stored layout states.
    pub fn confirm(&self, id: ObjectId) {
        self.index.set_state(id, State::Durable);
    }

    pub fn download_address(&self, id: ObjectId) -> Option<Direct> {
        let engine = self.engine.get().filter(|_| !self.path(id).exists())?;
        Some(Direct { address: engine.download_address(&id.name())?, key: self.keys.key_of(id).ok()? })
    }

    /// The disk space that dropping all of `holds` would free.
    pub fn bytes_held_only_by(&self, holds: &[&Hold]) -> u64 {
        if self.active_engine().is_some() { 0 } else { self.index.bytes_held_only_by(holds) }
    }
}

/// Whether a read has failed on a missing or damaged chunk. Its artifacts count as absent until it is written again.
pub(crate) fn is_chunk_lost(error: &io::Error) -> bool {
    ReadError::fault_of(error) == Some(ReadFault::Lost)
}

fn object_bytes(chunk: &Chunk) -> u64 {
    chunk.size_bytes + OBJECT_OVERHEAD_BYTES
}

/// Reports an unreadable sector as damage.
fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let read = || {
        let mut file = File::open(path)?;
        let mut object = buffers::take(file.metadata()?.len().min(CHUNK_BYTES_MAX as u64) as usize);
        file.read_to_end(&mut object).map(|_| object)
    };

    read().map_err(|error| match error.raw_os_error() {
        Some(nix::libc::EIO) => io::Error::new(io::ErrorKind::InvalidData, error),
        _ => error,
    })
}

pub(crate) fn sync_path(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Succeeds if the file is gone already.
pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    if_found(std::fs::remove_file(path)).map(drop)
}

pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
