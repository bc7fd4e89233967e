//! The client side of transfers: fetches an artifact from another member, resumes after interruptions, and verifies its
//! digest. This module decides whether a transfer is needed, and `chunked` carries it out.

mod opener;

pub use opener::{ByteStream, StreamOpener};

use crate::bundles::OpenedBundles;
use crate::chunked::request::Response;
use crate::error::PutError;
use crate::plain::PlainCopies;
use crate::progress::{FileProgress, Progress};
use crate::protocol::{Answer, Check, Transfer, TransferAck};
use crate::store::ArtifactStore;
use adapter_files::chunks::CHUNKED_BYTES_MIN;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{OwnedMutexGuard, Semaphore, SemaphorePermit};

/// Maximum concurrent fetches across all members. Each has its own flow-control window, and a member serves only a few
/// at once. This leaves a bulk stream of each link for acknowledgements. Chunks do not count.
const FETCHES_MAX: usize = 7;
/// A stream that delivers nothing for this long is reopened.
pub(super) const STALL: Duration = Duration::from_secs(20);
/// Maximum consecutive attempts without progress.
pub(super) const TRIES: u32 = 6;
/// Initial retry delay; doubles up to 5 s.
pub(super) const BACK_OFF: Duration = Duration::from_millis(100);

/// An artifact to fetch.
#[derive(Debug, Clone)]
pub struct Wanted {
    pub(super) task: TaskId,
    pub(super) digest: ContentDigest,
    pub(super) size_bytes_max: u64,
    pub(super) also_from: BTreeSet<MemberId>,
    pub(super) project: Option<String>,
    pub(super) plain: Option<PlainCopies>,
    progress: Option<Progress>,
}

impl Wanted {
    /// `digest`, which its holders have pinned for `task`.
    pub fn new(task: TaskId, digest: ContentDigest, size_bytes_max: u64) -> Self {
        Self { task, digest, size_bytes_max, also_from: BTreeSet::new(), project: None, plain: None, progress: None }
    }

    /// Also takes chunks from those of `members` that have it and confirm that the origin may read it.
    #[must_use]
    pub fn also_from(mut self, members: impl IntoIterator<Item = MemberId>) -> Self {
        self.also_from.extend(members);
        self
    }

    /// Reuses the chunks of `project`, named as in [`ArtifactStore::set_task_projects`], instead of the task's.
    #[must_use]
    pub fn in_project(self, project: String) -> Self {
        Self { project: Some(project), ..self }
    }

    /// Also writes it to `copies`, if it travels in chunks.
    #[must_use]
    pub fn decrypting_into(self, copies: &PlainCopies) -> Self {
        Self { plain: Some(copies.clone()), ..self }
    }

    /// Counts into `progress` instead of the task's.
    #[must_use]
    pub fn reporting(self, progress: &Progress) -> Self {
        Self { progress: Some(progress.clone()), ..self }
    }
}

/// Why an artifact could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The member does not have the artifact.
    #[error("{member} does not have {digest}")]
    Missing {
        /// The member that was asked.
        member: MemberId,
        /// The requested artifact.
        digest: ContentDigest,
    },
    /// The member denied access.
    #[error("{member} denied this region access to {digest}")]
    Denied {
        /// The member that was asked.
        member: MemberId,
        /// The requested artifact.
        digest: ContentDigest,
    },
    /// The received bytes failed verification, or the announced size was too large.
    #[error("{member} sent content that does not match {digest}")]
    Corrupt {
        /// The sender.
        member: MemberId,
        /// The requested artifact.
        digest: ContentDigest,
    },
    /// The stream failed too many times without progress.
    #[error("{member} cannot be reached for {digest}")]
    Unreachable {
        /// The member that was asked.
        member: MemberId,
        /// The requested artifact.
        digest: ContentDigest,
        /// The last failure.
        #[source]
        source: io::Error,
    },
    /// The local store rejected the artifact.
    #[error("the content cannot be stored")]
    Store(#[from] PutError),
}

/// Fetches artifacts into this node's store.
#[derive(Clone)]
pub struct ArtifactFetcher {
    pub(super) me: MemberId,
    pub(super) store: ArtifactStore,
    /// Limit on the total size of stored and in-flight artifacts.
    bytes_max: u64,
    coming: Arc<AtomicU64>,
    pub(super) opener: Arc<dyn StreamOpener>,
    slots: Arc<Semaphore>,
    running: Arc<Mutex<TransferLocks>>,
    pub(super) opened: Arc<OpenedBundles>,
}

/// One lock per sender and artifact, so concurrent callers wait for a single transfer.
type TransferLocks = BTreeMap<(MemberId, ContentDigest), Arc<tokio::sync::Mutex<()>>>;

/// One of the [`TransferLocks`]. The writer of a journal holds it until it stops, even if its caller has been cancelled.
pub(super) type TransferLock = Arc<OwnedMutexGuard<()>>;

/// Store capacity reserved for an in-flight artifact; released on drop.
pub(super) struct SpaceReservation {
    coming: Arc<AtomicU64>,
    bytes: u64,
}

impl Drop for SpaceReservation {
    fn drop(&mut self) {
        self.coming.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl ArtifactFetcher {
    /// Creates a fetcher for member `me` that writes to `store` and opens streams with `opener`.
    pub fn new(me: MemberId, store: ArtifactStore, opener: Arc<dyn StreamOpener>) -> Self {
        let slots = Arc::new(Semaphore::new(FETCHES_MAX));
        Self {
            me,
            store,
            bytes_max: u64::MAX,
            coming: Arc::default(),
            opener,
            slots,
            running: Arc::default(),
            opened: Arc::default(),
        }
    }

    /// Refuses fetches that would take the store's total size above `bytes_max`.
    #[must_use]
    pub fn bounded(self, bytes_max: u64) -> Self {
        Self { bytes_max, ..self }
    }

    /// The member whose store this is.
    pub fn member(&self) -> MemberId {
        self.me
    }

    /// The destination store.
    pub fn store(&self) -> &ArtifactStore {
        &self.store
    }

    /// Fetches `digest` for `task` from `member`. On success it is verified and on disk, and `member` has shown that it
    /// has the content: a stored copy saves the transfer only if `member` is a known holder or proves possession. If
    /// `member` is this node, a pin of `task` must name the artifact.
    ///
    /// If the member announces a size above `size_bytes_max`, nothing is written. Returns the size and duration of the
    /// stream that completed the transfer, or zero if none was needed.
    ///
    /// # Errors
    /// After an interrupted transfer of a large artifact, its chunks are kept and the next call resumes it.
    pub async fn fetch(
        &self,
        member: MemberId,
        task: TaskId,
        digest: ContentDigest,
        size_bytes_max: u64,
    ) -> Result<Transfer, FetchError> {
        self.fetch_for(member, member, task, digest, size_bytes_max).await
    }

    /// Like [`Self::fetch`], for a result whose caller tries again until there is space. One that does not fit is refused
    /// before `member` sends anything, and counts as waiting.
    pub async fn fetch_result(
        &self,
        member: MemberId,
        task: TaskId,
        digest: ContentDigest,
        size_bytes: u64,
    ) -> Result<Transfer, FetchError> {
        if !self.store.has(&digest) && member != self.me {
            let store = self.store.clone();
            let admit = move || {
                let written = store.partial_bytes(&member.to_string(), &digest);
                store.admit(Some(task), digest, size_bytes, written)
            };
            spawn_blocking(admit).await.map_err(broken_task)??;
        }
        let fetched = self.fetch(member, task, digest, size_bytes).await;
        let refusal = if let Err(FetchError::Store(error)) = &fetched { Some(error) } else { None };
        self.store.note_refusal(Some(task), digest, refusal);
        fetched
    }

    /// Like [`Self::fetch`], for a run of `origin`. If `member` is not the origin, it must first confirm that the origin
    /// may read the artifact, because an origin can name any member as a custodian.
    pub async fn fetch_for(
        &self,
        origin: MemberId,
        member: MemberId,
        task: TaskId,
        digest: ContentDigest,
        size_bytes_max: u64,
    ) -> Result<Transfer, FetchError> {
        self.fetch_wanted(origin, member, &Wanted::new(task, digest, size_bytes_max)).await
    }

    /// Fetches what `member` has under the wanted name, be it a plain file or a bundle.
    pub(crate) async fn fetch_as_named(
        &self,
        origin: MemberId,
        member: MemberId,
        wanted: &Wanted,
    ) -> Result<Transfer, FetchError> {
        let (task, digest) = (wanted.task, wanted.digest);
        if member != origin {
            self.vouch(origin, member, task, digest).await?;
        }

        let progress = wanted.progress.clone().unwrap_or_else(|| self.progress(task)).of_file(digest);
        let transfer = self.obtain((origin, member), wanted, &progress).await?;
        let size_bytes = self.store.size(&digest).unwrap_or(0);
        progress.begin(size_bytes, size_bytes);
        Ok(transfer)
    }

    /// The progress into which every fetch for `task` counts.
    pub fn progress(&self, task: TaskId) -> Progress {
        self.store.progress(task)
    }

    /// Asks `member` to confirm that `origin` may read the artifact.
    pub(super) async fn vouch(
        &self,
        origin: MemberId,
        member: MemberId,
        task: TaskId,
        digest: ContentDigest,
    ) -> Result<(), FetchError> {
        let unreachable = |source| FetchError::Unreachable { member, digest, source };
        let header = Check::Vouch { task, digest, member: origin }.to_header();
        let _slot = self.slot().await;
        let mut stream = self.opener.open_stream(member, header).await.map_err(unreachable)?;
        match tokio::time::timeout(STALL, Answer::read(&mut stream)).await {
            Ok(Ok(Answer::Here { .. })) => Ok(()),
            Ok(Ok(Answer::Missing)) => Err(FetchError::Missing { member, digest }),
            Ok(Ok(Answer::Denied)) => Err(FetchError::Denied { member, digest }),
            Ok(Err(error)) => Err(unreachable(error)),
            Err(_) => Err(unreachable(io::ErrorKind::TimedOut.into())),
        }
    }

    async fn obtain(
        &self,
        (origin, member): (MemberId, MemberId),
        wanted: &Wanted,
        progress: &FileProgress,
    ) -> Result<Transfer, FetchError> {
        let (task, digest) = (wanted.task, wanted.digest);
        if self.reuse(member, task, digest).await {
            return Ok(Transfer::default());
        }
        if member == self.me {
            return Err(FetchError::Missing { member, digest });
        }
        let turn = self.turn(member, digest);
        let held = Arc::new(Arc::clone(&turn).lock_owned().await);
        // The caller that had the lock before may have fetched it.
        let fetched = if self.reuse(member, task, digest).await {
            drop(held);
            Ok(Transfer::default())
        } else {
            self.fetch_alone((origin, member), wanted, held, progress).await
        };
        let mut running = self.running.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if Arc::strong_count(&turn) <= 2 {
            running.remove(&(member, digest));
        }
        fetched
    }

    /// Notifies `member`, which may be this node, that the inputs of `task` are stored here. Returns whether it
    /// recorded that.
    pub async fn send_receipt(&self, member: MemberId, task: TaskId) -> bool {
        let response = async { self.opener.open_stream(member, TransferAck(task).to_header()).await?.read_u8().await };
        matches!(tokio::time::timeout(STALL, response).await, Ok(Ok(1)))
    }

    /// Restarts the grace period of a stored copy that can stand in for a transfer from `member`, and returns whether
    /// there is one. A copy that is corrupt or whose key is gone must be fetched again.
    pub(super) async fn reuse(&self, member: MemberId, task: TaskId, digest: ContentDigest) -> bool {
        let (store, is_own) = (self.store.clone(), member == self.me);
        if !is_own && !store.has_for(member, &digest) {
            return false;
        }
        let touched = move || (!is_own || store.names(task, &digest)) && store.touch(&digest);
        spawn_blocking(touched).await.unwrap_or(false)
    }

    fn turn(&self, member: MemberId, digest: ContentDigest) -> Arc<tokio::sync::Mutex<()>> {
        let mut running = self.running.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        Arc::clone(running.entry((member, digest)).or_default())
    }

    async fn fetch_alone(
        &self,
        (origin, member): (MemberId, MemberId),
        wanted: &Wanted,
        turn: TransferLock,
        progress: &FileProgress,
    ) -> Result<Transfer, FetchError> {
        match self.prove_or_request(member, wanted, progress).await? {
            Response::Stored(transfer) => Ok(transfer),
            Response::Listed(listed) => self.fetch_chunks((origin, member), wanted, *listed, turn, progress).await,
        }
    }

    /// Makes the first request of a transfer, unless `member` proves that it has an artifact that is stored here.
    async fn prove_or_request(
        &self,
        member: MemberId,
        wanted: &Wanted,
        progress: &FileProgress,
    ) -> Result<Response, FetchError> {
        let reused = || Ok(Response::Stored(Transfer::default()));
        let mut proving = pin!(self.reuse_if_proved(member, wanted));
        let mut requesting = pin!(self.request(member, wanted, progress));

        // The response would have the bytes that the proof is meant to save.
        if wanted.size_bytes_max < CHUNKED_BYTES_MIN {
            return if proving.await? { reused() } else { requesting.await };
        }

        // The proof and the list each take several round trips, and most proofs fail at the first challenge.
        tokio::select! {
            biased;
            is_reused = &mut proving => if is_reused? { reused() } else { requesting.await },
            response = &mut requesting => {
                let is_stored = matches!(response, Ok(Response::Stored(_)));
                if !is_stored && proving.await? { reused() } else { response }
            }
        }
    }

    /// Waits until one more stream may be opened.
    pub(super) async fn slot(&self) -> SemaphorePermit<'_> {
        self.slots.acquire().await.expect("the semaphore is never closed")
    }

    /// Reserves store capacity for an artifact of `bytes`.
    pub(super) fn room(&self, bytes: u64) -> Result<SpaceReservation, PutError> {
        let here = self.store.stats().bytes;
        let with = |coming: u64| {
            let coming = coming.checked_add(bytes)?;
            (here.saturating_add(coming) <= self.bytes_max).then_some(coming)
        };
        match self.coming.try_update(Ordering::Relaxed, Ordering::Relaxed, with) {
            Ok(_) => Ok(SpaceReservation { coming: Arc::clone(&self.coming), bytes }),
            Err(_) => Err(PutError::StoreFull { bytes, bytes_max: self.bytes_max }),
        }
    }
}

pub(super) fn broken_task(error: tokio::task::JoinError) -> PutError {
    PutError::Disk(io::Error::other(error))
}
