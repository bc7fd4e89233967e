//! Plain copies of inputs that are written while their chunks arrive, which saves reading and decrypting them afterwards.
//!
//! They are not synced, so none outlives its process: the store removes them from `partial/` when it opens.

use crate::store::ArtifactStore;
use adapter_contract::sync::lock;
use cpi::ids::ContentDigest;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

/// How long a shared copy waits for the next run.
const SHARED_IDLE_MAX: Duration = Duration::from_secs(5);

/// Collects the copies of one run for [`ArtifactStore::lay_out_from`]. The last clone deletes those that are left.
#[derive(Debug, Clone, Default)]
pub struct PlainCopies(Arc<Copies>);

#[derive(Debug, Default)]
struct Copies(Mutex<BTreeMap<ContentDigest, Arc<PlainCopy>>>);

impl Drop for Copies {
    fn drop(&mut self) {
        // Deleting a large file is slow.
        let left = std::mem::take(&mut *lock(&self.0));
        if let Ok(runtime) = tokio::runtime::Handle::try_current()
            && !left.is_empty()
        {
            runtime.spawn_blocking(move || drop(left));
        }
    }
}

impl PlainCopies {
    /// Adds the copy of a verified artifact, unless a write has failed. Blocking.
    pub(crate) fn add(&self, digest: ContentDigest, copy: Arc<PlainCopy>) {
        if copy.close() {
            lock(&self.0.0).insert(digest, copy);
        }
    }

    pub(crate) fn take(&self, digest: &ContentDigest) -> Option<Arc<PlainCopy>> {
        lock(&self.0.0).remove(digest)
    }
}

/// Whole copies that the elements of an array get as hard links, each with the time of its last use. All methods block.
#[derive(Debug, Default)]
pub(crate) struct SharedCopies(Mutex<BTreeMap<ContentDigest, (PlainCopy, Instant)>>);

impl SharedCopies {
    /// Creates `path` as a link to the copy of `digest`. Returns false if there is none.
    pub fn link(&self, digest: &ContentDigest, path: &Path) -> bool {
        let source = lock(&self.0).get_mut(digest).map(|(copy, used)| {
            *used = Instant::now();
            copy.path.clone()
        });
        source.is_some_and(|source| std::fs::hard_link(source, path).is_ok())
    }

    /// Keeps the file at `path` as the copy of `digest`. Nobody may change it.
    pub fn keep(&self, store: &ArtifactStore, digest: ContentDigest, path: &Path) {
        let copy = PlainCopy { path: store.draft_path("plain"), start: 0, file: RwLock::default() };
        if std::fs::hard_link(path, &copy.path).is_ok() {
            let replaced = lock(&self.0).insert(digest, (copy, Instant::now()));
            drop(replaced);
        }
    }

    pub fn drop_idle(&self) {
        // Deleting a large file is slow, so it happens after the lock is released.
        let idle: Vec<_> = lock(&self.0).extract_if(.., |_, (_, used)| used.elapsed() > SHARED_IDLE_MAX).collect();
        drop(idle);
    }
}

/// The content of an artifact from `start` on. Dropping it deletes its file, unless that was moved.
#[derive(Debug)]
pub(crate) struct PlainCopy {
    pub path: PathBuf,
    /// Where its transfer began or resumed.
    pub start: u64,
    file: RwLock<Option<File>>,
}

impl PlainCopy {
    /// Blocking.
    pub fn create(store: &ArtifactStore, start: u64) -> Option<Self> {
        let path = store.draft_path("plain");
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path).ok()?;
        Some(Self { path, start, file: RwLock::new(Some(file)) })
    }

    /// Writes a verified chunk. After a failure the copy is given up, and the input is decrypted from the store. Blocking.
    pub fn write(&self, bytes: &[u8], offset: u64) {
        let file = self.file.read().unwrap_or_else(PoisonError::into_inner);
        let has_failed = file.as_ref().is_some_and(|file| file.write_all_at(bytes, offset).is_err());
        drop(file);
        if has_failed && self.close() {
            let _ = std::fs::remove_file(&self.path);
        }
    }

    /// Ends all writing, also that of a chunk which a second member delivers late. Returns whether it was open.
    fn close(&self) -> bool {
        self.file.write().unwrap_or_else(PoisonError::into_inner).take().is_some()
    }
}

impl Drop for PlainCopy {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}
