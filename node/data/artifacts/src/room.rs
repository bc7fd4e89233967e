//! Checks that a write fits the store's limit and the disk, evicts what no task needs if it does not, and remembers the
//! results that still wait for space.

use crate::error::PutError;
use crate::store::ArtifactStore;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_api::storage::StorageView;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A refused result counts as waiting for this long. Its writer tries again every few seconds.
const REFUSAL_KEPT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Refusal {
    at: Instant,
    cause: String,
}

/// By the task, if the writer names it, and the artifact.
type RefusalMap = BTreeMap<(Option<TaskId>, ContentDigest), Refusal>;

/// The results that were refused lately for lack of space.
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<RefusalMap>);

impl Refusals {
    pub fn lock(&self) -> MutexGuard<'_, RefusalMap> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Disk space that a transfer will still take. Other transfers do not count on it.
pub(super) struct Promise {
    store: ArtifactStore,
    bytes: AtomicU64,
}

impl Promise {
    /// Records that `bytes` were written.
    pub fn redeem(&self, bytes: u64) {
        let rest = |left: u64| Some(left.saturating_sub(bytes));
        let before = self.bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, rest).unwrap_or(0);
        self.store.inner.promised_bytes.fetch_sub(before.min(bytes), Ordering::Relaxed);
    }
}

impl Drop for Promise {
    fn drop(&mut self) {
        self.redeem(u64::MAX);
    }
}

impl ArtifactStore {
    /// Sets aside the space for an artifact of `bytes`, of which `written` are on disk already. Blocking.
    pub(super) fn promise(&self, bytes: u64, written: u64) -> Result<Promise, PutError> {
        let (left, promised) = (bytes.saturating_sub(written), &self.inner.promised_bytes);
        self.check_limit(bytes)?;
        // The first check bounds the sum.
        self.check_space_for(left)?;
        let others = promised.fetch_add(left, Ordering::Relaxed);
        let promise = Promise { store: self.clone(), bytes: left.into() };
        self.check_space_for(others.saturating_add(left))?;
        Ok(promise)
    }

    /// Checks, before any of them is fetched, that these artifacts of `member` fit, and `extra_bytes` outside the store.
    /// Those that are stored or begun count only with what they lack. Blocking.
    pub fn check_room_for(
        &self,
        member: MemberId,
        artifacts: &BTreeMap<ContentDigest, u64>,
        extra_bytes: u64,
    ) -> Result<(), PutError> {
        let absent = artifacts.iter().filter(|(digest, _)| !self.has(digest));
        let bytes = absent.map(|(_, size_bytes)| *size_bytes).fold(0, u64::saturating_add);
        let partials = self.partials_of(&member.to_string());
        let written = partials.iter().filter(|it| artifacts.contains_key(&it.digest)).map(|it| it.bytes).sum::<u64>();
        self.check_limit(bytes)?;
        self.check_space_for(bytes.saturating_sub(written).saturating_add(extra_bytes))
    }

    /// Fails if free disk space is below the configured minimum.
    ///
    /// # Errors
    /// [`PutError::DiskFull`].
    pub fn check_space(&self) -> Result<(), PutError> {
        self.check_space_for(0)
    }

    /// Whether new work can be stored: the disk has its minimum of free space, and the store is below its size limit.
    pub fn has_room(&self) -> bool {
        self.check_room(1).is_ok()
    }

    /// Checks that `bytes` more fit both the store's limit and the disk.
    pub fn check_room(&self, bytes: u64) -> Result<(), PutError> {
        self.check_limit(bytes)?;
        self.check_space_for(bytes)
    }

    pub(super) fn total_bytes_max(&self) -> u64 {
        self.inner.total_bytes_max.load(Ordering::Relaxed)
    }

    pub(super) fn check_limit(&self, bytes: u64) -> Result<(), PutError> {
        let bytes_max = self.total_bytes_max();
        let lacking = || bytes.saturating_sub(bytes_max.saturating_sub(self.totals().1));
        self.evict(lacking());
        if lacking() > 0 { Err(PutError::StoreFull { bytes, bytes_max }) } else { Ok(()) }
    }

    pub(super) fn check_space_for(&self, bytes: u64) -> Result<(), PutError> {
        let (free_bytes_min, mut free_bytes) = (self.free_bytes_min.saturating_add(bytes), self.free_bytes()?);
        if free_bytes < free_bytes_min {
            self.evict(free_bytes_min - free_bytes);
            free_bytes = self.free_bytes()?;
        }
        if free_bytes < free_bytes_min { Err(PutError::DiskFull { free_bytes, free_bytes_min }) } else { Ok(()) }
    }

    fn free_bytes(&self) -> Result<u64, PutError> {
        let disk = nix::sys::statvfs::statvfs(self.root()).map_err(|error| PutError::Disk(error.into()))?;
        Ok(disk.blocks_available() * disk.fragment_size())
    }

    /// Tries to free `bytes`: first cached copies, then expendable artifacts if they suffice.
    fn evict(&self, bytes: u64) {
        if bytes > 0
            && let Err(error) = self.evict_cached(bytes).and_then(|lacking| self.evict_expendable(lacking))
        {
            tracing::warn!(%error, "failed to evict artifacts");
        }
    }

    /// Returns the bytes that are still lacking.
    fn evict_cached(&self, mut bytes: u64) -> io::Result<u64> {
        while bytes > 0 {
            let mut pins = self.pins();
            let Some(digest) = pins.cached.pop_first() else { break };
            bytes = bytes.saturating_sub(self.remove_unused(pins, &digest)?);
        }
        Ok(bytes)
    }

    fn evict_expendable(&self, mut bytes: u64) -> io::Result<()> {
        let candidates = self.pins().expendable();
        if candidates.iter().filter_map(|digest| self.size(digest)).sum::<u64>() < bytes {
            return Ok(());
        }
        for digest in &candidates {
            if bytes == 0 {
                break;
            }
            let mut pins = self.pins();
            let owners: Vec<_> = pins.pinning(digest).filter(|owner| pins.is_expendable(*owner, digest)).collect();
            for owner in owners {
                self.unpin_one(&mut pins, owner, digest)?;
            }
            bytes = bytes.saturating_sub(self.remove_unused(pins, digest)?);
        }
        Ok(())
    }

    /// Checks that a result of `bytes` fits, of which `written` are on disk already, and remembers a refusal.
    pub(super) fn admit(
        &self,
        task: Option<TaskId>,
        digest: ContentDigest,
        bytes: u64,
        written: u64,
    ) -> Result<(), PutError> {
        let checked = self.check_limit(bytes).and_then(|()| self.check_space_for(bytes.saturating_sub(written)));
        self.note_refusal(task, digest, checked.as_ref().err());
        checked
    }

    /// Records that a result waits for space because of `error`, or no longer waits.
    pub(super) fn note_refusal(&self, task: Option<TaskId>, digest: ContentDigest, error: Option<&PutError>) {
        let mut refusals = self.inner.refusals.lock();
        match error {
            Some(error) => refusals.insert((task, digest), Refusal { at: Instant::now(), cause: error.to_string() }),
            None => refusals.remove(&(task, digest)),
        };
    }

    /// The results of `task` that wait for space.
    pub fn waiting_results(&self, task: TaskId) -> Vec<ContentDigest> {
        let all = (Some(task), ContentDigest([0; 32]))..=(Some(task), ContentDigest([u8::MAX; 32]));
        self.inner.refusals.lock().range(all).map(|((_, digest), _)| *digest).collect()
    }

    /// The store's size and, if it takes no new work or results wait for space, the cause. Blocking.
    pub fn status(&self) -> StorageView {
        let mut view = StorageView::default();
        view.full = self.check_room(1).err().map(|error| error.to_string());
        (view.used_bytes, view.limit_bytes) = (self.totals().1, self.total_bytes_max());
        view.free_bytes = self.free_bytes().unwrap_or(0);
        let mut refusals = self.inner.refusals.lock();
        refusals.retain(|_, refusal| refusal.at.elapsed() < REFUSAL_KEPT);
        if let Some(Refusal { cause, .. }) = refusals.values().next() {
            view.full = Some(format!("results wait for space: {cause}"));
        }
        view
    }
}
