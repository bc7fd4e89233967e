//! Gives up what no task needs, for any writer on the disk or for the store's own limit.

use crate::chunked::partial::Journal;
use crate::objects::Hold;
use crate::release::Disposal;
use crate::store::{ArtifactStore, Inner};
use adapter_files::space::Occupant;
use consensus_base::shared::{Shared, WeakShared};
use cpi::ids::ContentDigest;
use cpi::units::ByteSize;
use node_storage::gate::{self, Action};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The chunks of an interrupted transfer are expendable after this long.
const TRANSFER_IDLE_MIN: Duration = Duration::from_secs(600);

/// In the order of eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    /// Unpinned copies, which only save a later transfer.
    Cached,
    /// Results that their owners have received, and do not keep.
    Fetched,
    /// Interrupted transfers, and artifacts that all their owners have marked.
    Expendable,
}

/// One class, as the disk's ledger sees it.
pub(crate) struct Evictor {
    store: WeakShared<Inner>,
    class: Class,
}

impl std::fmt::Debug for Evictor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Evictor").field(&self.class).finish()
    }
}

impl Evictor {
    /// The ledger uses the evictors for as long as the caller keeps them.
    pub fn register(store: &ArtifactStore) -> [Arc<Self>; 3] {
        [Class::Cached, Class::Fetched, Class::Expendable].map(|class| {
            let evictor = Arc::new(Self { store: Shared::downgrade(&store.inner), class });
            store.inner.ledger.register(Arc::<Self>::downgrade(&evictor));
            evictor
        })
    }

    fn store(&self) -> Option<ArtifactStore> {
        let inner = self.store.upgrade()?;
        Some(ArtifactStore { free_bytes_min: inner.ledger.floor(), disposal: Disposal::Wait, inner })
    }

    /// Leaves out what is in an engine.
    fn artifacts(&self, store: &ArtifactStore) -> Vec<ContentDigest> {
        let mut candidates = store.evictable(self.class);
        if store.objects().active_engine().is_some() {
            candidates.retain(|digest| store.catalog().get(digest).is_none());
        }
        candidates
    }

    fn journals(&self, store: &ArtifactStore) -> Vec<Arc<Journal>> {
        if self.class != Class::Expendable || store.objects().active_engine().is_some() {
            return Vec::new();
        }
        store.idle_journals(node_api::time::system_time() - TRANSFER_IDLE_MIN)
    }
}

impl Occupant for Evictor {
    fn is_cache(&self) -> bool {
        self.class == Class::Cached
    }

    fn reclaimable_bytes(&self) -> u64 {
        let Some(store) = self.store() else { return 0 };
        let mut whole_bytes = 0;
        let mut summaries = Vec::new();
        for digest in self.artifacts(&store) {
            match store.catalog().get(&digest) {
                Some(summary) => summaries.push(summary),
                None => whole_bytes += store.size(&digest).unwrap_or(0),
            }
        }

        let journals = self.journals(&store);
        let mut holds: Vec<&Hold> = summaries.iter().map(|summary| &*summary.hold).collect();
        holds.extend(journals.iter().map(|journal| &journal.hold));
        whole_bytes + store.objects().bytes_held_only_by(&holds)
    }

    fn reclaim(&self, bytes: u64) {
        let Some(store) = self.store() else { return };
        // Artifacts share chunks, so only the file system knows what a deletion has freed.
        let free_bytes = || store.inner.ledger.free_bytes().unwrap_or(u64::MAX);
        let target = free_bytes().saturating_add(bytes);
        let lacking = || target.saturating_sub(free_bytes());

        for journal in self.journals(&store).into_iter().take_while(|_| lacking() > 0) {
            store.remove_partial(&journal.path);
            drop(journal);
            store.objects().purge();
        }
        store.evict(&self.artifacts(&store), &lacking);
    }
}

impl ArtifactStore {
    /// Evicts caches and fetched results until the store has its reserve, which is about a tenth of the space that it
    /// can use. Returns what is left if it still lacks that. Blocking.
    pub fn restore_reserve(&self) -> Option<ByteSize> {
        let bytes_max = self.total_bytes_max();
        let left = || bytes_max.saturating_sub(self.totals().1);
        let lacking = || (bytes_max / 10).saturating_sub(left());
        if lacking() > 0 {
            self.evict(&self.evictable(Class::Cached), &lacking);
            self.evict(&self.evictable(Class::Fetched), &lacking);
        }

        // Second copies stay until a write needs their space.
        let spare_bytes = || self.evictable(Class::Expendable).iter().filter_map(|it| self.size(it)).sum::<u64>();
        if lacking() > 0 && lacking() > spare_bytes() {
            return Some(ByteSize(left()));
        }
        self.restore_disk_reserve()
    }

    /// The reserve follows the size of the store, so a disk that others have filled is not blamed on it.
    fn restore_disk_reserve(&self) -> Option<ByteSize> {
        let ledger = &self.inner.ledger;
        let (_, disk_bytes) = ledger.sizes().ok()?;
        let reserve = self.disk_bytes(self.totals().1 / 9).min(disk_bytes / 20);
        let left = || ledger.free_bytes().unwrap_or(u64::MAX).saturating_sub(ledger.floor());
        let lacking = || reserve.saturating_sub(left());
        if lacking() == 0 {
            return None;
        }

        let evictor = |class| Evictor { store: Shared::downgrade(&self.inner), class };
        ledger.make_headroom(reserve);
        if lacking() > 0 {
            evictor(Class::Fetched).reclaim(lacking());
        }
        (lacking() > evictor(Class::Expendable).reclaimable_bytes()).then(|| ByteSize(left()))
    }

    /// Evicts cached copies and fetched results, and then expendable artifacts if they suffice.
    pub(crate) fn evict_for_limit(&self, lacking: &dyn Fn() -> u64) {
        self.evict(&self.evictable(Class::Cached), lacking);
        self.evict(&self.evictable(Class::Fetched), lacking);
        if lacking() == 0 {
            return;
        }

        let expendable = self.evictable(Class::Expendable);
        if expendable.iter().filter_map(|digest| self.size(digest)).sum::<u64>() >= lacking() {
            self.evict(&expendable, lacking);
        }
    }

    fn evictable(&self, class: Class) -> Vec<ContentDigest> {
        let pins = self.pins();
        match class {
            Class::Cached => pins.cached.difference(&pins.claimed).copied().collect(),
            Class::Fetched if gate::allows(Action::DeleteChunks) => pins.spare_fetched().into_iter().collect(),
            Class::Fetched => Vec::new(),
            Class::Expendable => {
                let mut digests = Vec::from_iter(pins.expendable());
                digests.sort_by_cached_key(|digest| pins.is_last_resort(digest));
                digests
            }
        }
    }

    fn evict(&self, candidates: &[ContentDigest], lacking: &dyn Fn() -> u64) {
        for digest in candidates.iter().take_while(|_| lacking() > 0) {
            if let Err(error) = self.evict_one(digest) {
                tracing::warn!(%digest, %error, "failed to evict an artifact");
            }
        }
    }

    fn evict_one(&self, digest: &ContentDigest) -> io::Result<()> {
        let mut pins = self.pins();
        let owners: Vec<_> = pins.pinning(digest).collect();
        // It may have been stored or pinned again since it was listed.
        if !pins.cached.remove(digest) && (owners.is_empty() || !pins.is_spare(digest)) {
            return Ok(());
        }

        for owner in owners {
            if pins.is_fetched(owner, digest) {
                tracing::info!(task_id = %owner.task(), %digest, "deleted a fetched result to make room");
                self.expire_locked(&mut pins, owner.task(), &[*digest])?;
            } else if pins.is_expendable(owner, digest) {
                self.unpin_one(&mut pins, owner, digest)?;
            }
        }
        self.remove_unused(pins, digest).map(drop)
    }
}
