//! Gives up what no task needs, for any writer on the disk or for the store's own limit.

use crate::chunked::partial::Journal;
use crate::objects::Hold;
use crate::release::Disposal;
use crate::store::{ArtifactStore, Inner};
use adapter_files::space::Occupant;
use consensus_base::shared::{Shared, WeakShared};
use cpi::ids::ContentDigest;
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
    pub fn register(store: &ArtifactStore) -> [Arc<Self>; 2] {
        [Class::Cached, Class::Expendable].map(|class| {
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
        if self.class == Class::Cached || store.objects().active_engine().is_some() {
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
    /// Evicts cached copies, and then expendable artifacts if they suffice.
    pub(crate) fn evict_for_limit(&self, lacking: &dyn Fn() -> u64) {
        self.evict(&self.evictable(Class::Cached), lacking);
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
            Class::Expendable => pins.expendable().into_iter().collect(),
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
        let owners: Vec<_> = pins.pinning(digest).filter(|owner| pins.is_expendable(*owner, digest)).collect();
        // It may have been stored again since it was listed.
        if !pins.cached.remove(digest) && owners.is_empty() {
            return Ok(());
        }

        for owner in owners {
            self.unpin_one(&mut pins, owner, digest)?;
        }
        self.remove_unused(pins, digest).map(drop)
    }
}
