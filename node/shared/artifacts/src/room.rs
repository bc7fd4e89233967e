//! Checks that a write fits the store's limit and the disk's ledger, and remembers the results that still wait for space.

use crate::error::PutError;
use crate::store::ArtifactStore;
use adapter_contract::sync::lock;
use adapter_files::chunks::CHUNKED_BYTES_MIN;
use adapter_files::space::{Claim, Ledger, NoSpace};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_api::storage::StorageView;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A refused result counts as waiting for this long. Its writer tries again every few seconds.
const REFUSAL_KEPT: Duration = Duration::from_secs(60);
/// A chunk without a claim needs room for this many, since several threads write at once.
const UNCLAIMED_FACTOR: u64 = crate::objects::THREADS as u64;

#[derive(Debug)]
pub(super) struct Refusal {
    at: Instant,
    cause: String,
    size_bytes: u64,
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

/// Disk space for the chunks of one writer. Other writers do not count on it.
pub(super) struct Promise {
    ledger: Ledger,
    /// The claim, and how much of it is left.
    claim: Mutex<Option<(Claim, u64)>>,
}

impl Promise {
    /// Call this before writing `bytes`. Checks the disk for what was not set aside. Blocking.
    pub fn cover(&self, bytes: u64) -> Result<(), NoSpace> {
        let is_claimed = lock(&self.claim).as_ref().is_some_and(|(_, left)| *left >= bytes);
        // Programs claim nothing, and may have filled the disk all the same.
        self.ledger.check(if is_claimed { 0 } else { bytes.saturating_mul(UNCLAIMED_FACTOR) })
    }

    /// Records that `bytes` were written, or need not be.
    pub fn redeem(&self, bytes: u64) {
        if let Some((claim, left)) = &mut *lock(&self.claim) {
            claim.written(bytes);
            *left = left.saturating_sub(bytes);
        }
    }
}

impl ArtifactStore {
    /// Sets aside the space for new chunks of `bytes`, unless they go to an engine. Blocking.
    pub(super) fn promise(&self, bytes: u64) -> Result<Promise, NoSpace> {
        let ledger = self.ledger_for(bytes);
        let mut claim = None;
        if bytes > 0 && self.objects().active_engine().is_none() {
            self.objects().purge();
            claim = Some((ledger.reserve(bytes)?, bytes));
        }
        Ok(Promise { ledger, claim: Mutex::new(claim) })
    }

    /// For a writer that does not know how much is new.
    pub(super) fn promise_as_needed(&self) -> Promise {
        Promise { ledger: self.inner.ledger.clone(), claim: Mutex::default() }
    }

    /// Only a small write may use a handle's lower floor. A large one would close the region.
    fn ledger_for(&self, bytes: u64) -> Ledger {
        let ledger = &self.inner.ledger;
        if bytes < CHUNKED_BYTES_MIN { ledger.keeping(self.free_bytes_min) } else { ledger.clone() }
    }

    /// The most that an artifact of `size_bytes` takes on the disk.
    pub(super) fn disk_bytes(&self, size_bytes: u64) -> u64 {
        if size_bytes >= CHUNKED_BYTES_MIN && self.objects().active_engine().is_some() { 0 } else { size_bytes }
    }

    /// Whether a second copy of an artifact would leave as much again for other writers, without any eviction.
    pub(super) fn can_spare(&self, size_bytes: u64) -> bool {
        let ledger = &self.inner.ledger;
        ledger.free_bytes().unwrap_or(0).saturating_sub(ledger.floor()) / 2 >= self.disk_bytes(size_bytes)
    }

    /// Checks, before any of them is fetched, that these artifacts of `member` fit, and `extra_bytes` outside the store.
    /// Those that are stored or begun count only with what they lack. Blocking.
    pub fn check_room_for(
        &self,
        member: MemberId,
        artifacts: &BTreeMap<ContentDigest, u64>,
        extra_bytes: u64,
    ) -> Result<(), PutError> {
        let absent: Vec<u64> =
            artifacts.iter().filter(|(digest, _)| !self.has(digest)).map(|(_, size)| *size).collect();
        let bytes = absent.iter().copied().fold(0, u64::saturating_add);
        let disk_bytes = absent.iter().map(|size_bytes| self.disk_bytes(*size_bytes)).fold(0, u64::saturating_add);

        let partials = self.partials_of(&member.to_string());
        let written = partials.iter().filter(|it| artifacts.contains_key(&it.digest)).map(|it| it.bytes).sum::<u64>();
        self.check_limit(bytes)?;
        self.check_space_for(disk_bytes.saturating_sub(written).saturating_add(extra_bytes))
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
        self.check_space_for(self.disk_bytes(bytes))
    }

    pub(super) fn total_bytes_max(&self) -> u64 {
        self.inner.total_bytes_max.load(Ordering::Relaxed)
    }

    pub(super) fn check_limit(&self, bytes: u64) -> Result<(), PutError> {
        let bytes_max = self.total_bytes_max();
        let lacking = || bytes.saturating_sub(bytes_max.saturating_sub(self.totals().1));
        if lacking() > 0 {
            self.evict_for_limit(&lacking);
        }
        if lacking() > 0 { Err(PutError::StoreFull { bytes, bytes_max }) } else { Ok(()) }
    }

    pub(super) fn check_space_for(&self, bytes: u64) -> Result<(), PutError> {
        self.ledger_for(bytes).check(bytes).map_err(PutError::no_space)
    }

    /// Checks that a result of `bytes` fits, of which `written` are on disk already, and remembers a refusal.
    pub(super) fn admit(
        &self,
        task: Option<TaskId>,
        digest: ContentDigest,
        bytes: u64,
        written: u64,
    ) -> Result<(), PutError> {
        let unwritten = self.disk_bytes(bytes).saturating_sub(written);
        let checked = self.check_limit(bytes).and_then(|()| self.check_space_for(unwritten));
        self.note_refusal(task, digest, checked.as_ref().err());
        if let Some(refusal) = self.inner.refusals.lock().get_mut(&(task, digest)) {
            refusal.size_bytes = bytes;
        }
        checked
    }

    /// Records that a result waits for space because of `error`, or no longer waits.
    pub(super) fn note_refusal(&self, task: Option<TaskId>, digest: ContentDigest, error: Option<&PutError>) {
        let mut refusals = self.inner.refusals.lock();
        let refusal = |error: &PutError| Refusal { at: Instant::now(), cause: error.to_string(), size_bytes: 0 };
        match error {
            Some(error) => refusals.insert((task, digest), refusal(error)),
            None => refusals.remove(&(task, digest)),
        };
    }

    /// The results of `task` that wait for space.
    pub fn waiting_results(&self, task: TaskId) -> Vec<ContentDigest> {
        let all = (Some(task), ContentDigest([0; 32]))..=(Some(task), ContentDigest([u8::MAX; 32]));
        self.inner.refusals.lock().range(all).map(|((_, digest), _)| *digest).collect()
    }

    /// The size of each result that waits for space, with its task if the writer has named it.
    pub fn waiting_bytes(&self) -> Vec<(Option<TaskId>, u64)> {
        let refusals = self.inner.refusals.lock();
        let current = refusals.iter().filter(|(_, refusal)| refusal.at.elapsed() < REFUSAL_KEPT);
        current.map(|((task, _), refusal)| (*task, refusal.size_bytes)).filter(|(_, bytes)| *bytes > 0).collect()
    }

    /// The store's size and, if it takes no new work or results wait for space, the cause. Blocking.
    pub fn status(&self) -> StorageView {
        let mut view =
            StorageView { full: self.check_room(1).err().map(|error| error.to_string()), ..Default::default() };
        (view.used_bytes, view.limit_bytes) = (self.totals().1, self.total_bytes_max());
        view.free_bytes = self.inner.ledger.free_bytes().unwrap_or(0);
        let mut refusals = self.inner.refusals.lock();
        refusals.retain(|_, refusal| refusal.at.elapsed() < REFUSAL_KEPT);
        if let Some(Refusal { cause, .. }) = refusals.values().next() {
            view.full = Some(format!("results wait for space: {cause}"));
        }
        view
    }
}
