//! An artifact being written as one file, because it is small or its sender has no chunks. It is hashed and encrypted
//! into a temporary file, then renamed once it is complete and synced.

use crate::error::PutError;
use crate::store::ArtifactStore;
use adapter_files::store::Hasher;
use cpi::ids::{ContentDigest, MemberId};
use node_storage::encrypted::cipher::{HEAD_BYTES, PIECE_BYTES, SEALED_PIECE_BYTES, Seal, offset_of};
use node_storage::encrypted::keys::NodeKeys;
use std::fs::File;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::OwnedMutexGuard;

/// Free disk space is checked after this many bytes are written.
const SPACE_CHECK_BYTES: u64 = 16 << 20;
/// A background sync starts after this many pieces (32 MiB), so that the final one has little left to wait for.
const WRITE_BACK_PIECES: u64 = 256;

/// A stored artifact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stored {
    /// Its content digest.
    pub digest: ContentDigest,
    /// Its plaintext length.
    pub size_bytes: u64,
}

/// Exclusive lock on an artifact's partial file. The draft holds it until dropped, even if the writer's caller has been
/// cancelled.
pub(super) type DraftLock = Arc<OwnedMutexGuard<()>>;

/// An artifact being encrypted and written. Dropping an unfinished draft deletes its file, unless it can be resumed.
pub(super) struct Draft {
    file: File,
    path: Option<PathBuf>,
    seal: Seal,
    /// Number of encrypted pieces in the file.
    pieces: u64,
    /// Buffered plaintext, at most one piece. It is held back until we know whether it is the last piece.
    piece: Vec<u8>,
    hash: Hasher,
    size: u64,
    unseen: u64,
    /// The last background sync. The kernel reports a write error only once, so its result must not be lost.
    write_back: Option<JoinHandle<std::io::Result<()>>>,
    store: ArtifactStore,
    /// Whether to keep the partial file on drop.
    resumable: bool,
    _turn: Option<DraftLock>,
}

impl Draft {
    /// Starts an empty draft at `path`.
    pub fn begin(store: &ArtifactStore, path: PathBuf) -> Result<Self, PutError> {
        // A process that crashed just before the rename leaves a read-only file, so remove it first.
        let _ = std::fs::remove_file(&path);
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&path);
        Ok(Self::of(store, path, file.map_err(PutError::disk)?, Seal::new(store.keys())))
    }

    /// Resumes the partial file of a transfer from `from`, even one of an earlier process, or starts a new one.
    pub fn resume(
        store: &ArtifactStore,
        from: MemberId,
        digest: &ContentDigest,
        turn: DraftLock,
    ) -> Result<Self, PutError> {
        let path = store.partial_path(from, digest);
        let mut draft = match PartialFile::read(&path, store.keys(), digest) {
            Some(PartialFile { file, seal, hash, pieces }) => {
                let mut draft = Self::of(store, path, file, seal);
                (draft.pieces, draft.hash, draft.size) = (pieces, hash, pieces * PIECE_BYTES);
                draft
            }
            None => {
                let draft = Self::begin(store, path)?;
                draft.file.write_all_at(&draft.seal.head(digest), 0).map_err(PutError::disk)?;
                draft
            }
        };
        draft.resumable = true;
        draft._turn = Some(turn);
        Ok(draft)
    }

    fn of(store: &ArtifactStore, path: PathBuf, file: File, seal: Seal) -> Self {
        Self {
            file,
            path: Some(path),
            seal,
            pieces: 0,
            piece: Vec::new(),
            hash: Hasher::default(),
            size: 0,
            unseen: 0,
            write_back: None,
            store: store.clone(),
            resumable: false,
            _turn: None,
        }
    }

    /// Plaintext bytes received so far.
    pub fn size_bytes(&self) -> u64 {
        self.size
    }

    /// Appends `bytes`, up to a total of `bytes_max`. After a failure the draft is not resumable, because keeping it
    /// would keep a full disk full.
    pub fn write(&mut self, bytes: &[u8], bytes_max: u64) -> Result<(), PutError> {
        let resumable = std::mem::replace(&mut self.resumable, false);
        self.add(bytes, bytes_max)?;
        self.resumable = resumable;
        Ok(())
    }

    fn add(&mut self, mut bytes: &[u8], bytes_max: u64) -> Result<(), PutError> {
        self.size += bytes.len() as u64;
        if self.size > bytes_max {
            return Err(PutError::TooLarge { bytes_max });
        }
        self.unseen += bytes.len() as u64;
        if self.unseen > SPACE_CHECK_BYTES {
            self.unseen = 0;
            self.store.check_space()?;
        }
        self.hash.update(bytes);
        while !bytes.is_empty() {
            if self.piece.len() as u64 == PIECE_BYTES {
                self.write_piece(false)?;
            }
            let (now, later) = bytes.split_at(bytes.len().min(PIECE_BYTES as usize - self.piece.len()));
            self.piece.extend_from_slice(now);
            bytes = later;
        }
        Ok(())
    }

    fn write_piece(&mut self, is_last: bool) -> Result<(), PutError> {
        self.seal.close(self.pieces, is_last, &mut self.piece).map_err(PutError::Disk)?;
        self.file.write_all_at(&self.piece, offset_of(self.pieces)).map_err(PutError::disk)?;
        self.pieces += 1;
        self.piece.clear();
        if self.pieces.is_multiple_of(WRITE_BACK_PIECES) && self.write_back.as_ref().is_none_or(JoinHandle::is_finished)
        {
            self.await_write_back()?;
            let file = self.file.try_clone().map_err(PutError::disk)?;
            // Without a thread, the final sync does all the work.
            self.write_back = std::thread::Builder::new().spawn(move || file.sync_data()).ok();
        }
        Ok(())
    }

    fn await_write_back(&mut self) -> Result<(), PutError> {
        let Some(thread) = self.write_back.take() else { return Ok(()) };
        thread.join().expect("a sync does not panic").map_err(PutError::disk)
    }

    /// Moves the draft to its final path. Fails if `expected` is given and the content digest differs.
    pub fn finish(mut self, store: &ArtifactStore, expected: Option<ContentDigest>) -> Result<Stored, PutError> {
        // From here on, the draft is either complete or useless.
        self.resumable = false;
        let digest = std::mem::take(&mut self.hash).finish();
        if let Some(expected) = expected.filter(|expected| *expected != digest) {
            return Err(PutError::Mismatch { found: digest, expected });
        }
        let stored = Stored { digest, size_bytes: self.size };
        // If the artifact is already stored, just restart its grace period.
        if store.touch_verified(&digest) {
            store.await_standby(&digest).map_err(PutError::Disk)?;
            return Ok(stored);
        }
        self.write_piece(true)?;
        self.file.write_all_at(&self.seal.head(&digest), 0).map_err(PutError::disk)?;
        self.await_write_back()?;
        self.file.sync_all().map_err(PutError::disk)?;
        let path = self.path.take().expect("a draft is finished once");
        store.name(&path, &digest, None).map_err(|error| {
            let _ = std::fs::remove_file(&path);
            PutError::disk(error)
        })?;
        Ok(stored)
    }

    /// Deletes the draft, including a resumable file.
    pub fn discard(mut self) {
        self.resumable = false;
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if let Some(path) = &self.path
            && !(self.resumable && self.pieces > 0)
        {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// A verified partial file from an earlier transfer.
struct PartialFile {
    file: File,
    seal: Seal,
    hash: Hasher,
    pieces: u64,
}

impl PartialFile {
    /// Returns `None` if any piece fails to decrypt, even just a torn last one. Encrypting different bytes under the
    /// same piece number would reuse the nonce and reveal both, so the caller must start over with a new key.
    fn read(path: &Path, keys: &NodeKeys, digest: &ContentDigest) -> Option<Self> {
        let file = File::options().read(true).write(true).open(path).ok()?;
        let mut head = [0; HEAD_BYTES as usize];
        file.read_exact_at(&mut head, 0).ok()?;
        let seal = Seal::of_file(keys, &head, digest)?;
        let sealed = file.metadata().ok()?.len().checked_sub(HEAD_BYTES)?;
        let (mut hash, mut piece, mut pieces) = (Hasher::default(), Vec::new(), 0);
        while pieces < sealed / SEALED_PIECE_BYTES {
            piece.resize(SEALED_PIECE_BYTES as usize, 0);
            file.read_exact_at(&mut piece, offset_of(pieces)).ok()?;
            if seal.open(pieces, false, &mut piece).is_err() {
                break;
            }
            hash.update(&piece);
            pieces += 1;
        }
        (sealed == pieces * SEALED_PIECE_BYTES).then_some(Self { file, seal, hash, pieces })
    }
}
