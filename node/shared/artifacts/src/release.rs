//! Removes single artifacts without waiting for the collector, and decides what becomes of their chunks in an engine.

use crate::objects::{remove_file, sync_path};
use crate::pins::{PinOwner, Pins};
use crate::projects::ProjectArtifacts;
use crate::store::ArtifactStore;
use cpi::ids::ContentDigest;
use std::borrow::Cow;
use std::io;
use std::sync::MutexGuard;
use std::sync::atomic::{AtomicU64, Ordering};

/// What becomes of a removed artifact's chunks in an engine. Those that other artifacts hold stay in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disposal {
    /// They wait, so that a backup can still be restored.
    Wait,
    /// They go at once, unless they wait for another artifact.
    Superseded,
    /// They go at once.
    Purge,
}

impl ProjectArtifacts {
    /// See [`ArtifactStore::purging`].
    #[must_use]
    pub fn purging(&self) -> Self {
        Self { store: self.store.purging(), ..self.clone() }
    }
}

impl ArtifactStore {
    /// A handle whose removals leave no chunk waiting in an engine.
    #[must_use]
    pub fn purging(&self) -> Self {
        Self { disposal: Disposal::Purge, ..self.clone() }
    }

    /// Deletes an artifact unless a pin names it or a writer is about to pin it, and returns its size. Blocking.
    pub fn remove_if_unused(&self, digest: &ContentDigest) -> io::Result<u64> {
        self.remove_unused(self.pins(), digest)
    }

    /// Whether `owner`'s pin names `digest`.
    pub fn is_pinned_by(&self, owner: PinOwner, digest: &ContentDigest) -> bool {
        self.pins().get(&owner).is_some_and(|pin| pin.digests.contains(digest))
    }

    /// Removes `digest` from `owner`'s pin, and deletes the artifact unless another pin names it. Its chunks do not wait
    /// in an engine. Transfers in flight continue on their open streams. Blocking.
    pub fn release(&self, owner: PinOwner, digest: &ContentDigest) -> io::Result<()> {
        let mut pins = self.pins();
        self.unpin_one(&mut pins, owner, digest)?;

        let disposal = if self.disposal == Disposal::Wait { Disposal::Superseded } else { self.disposal };
        Self { disposal, ..self.clone() }.remove_unpinned(pins, digest).map(drop)
    }

    pub(super) fn unpin_one(&self, pins: &mut Pins, owner: PinOwner, digest: &ContentDigest) -> io::Result<()> {
        if let Some(mut pin) = pins.get(&owner).map(Cow::into_owned)
            && pin.digests.remove(digest)
        {
            pin.expendable.remove(digest);
            pin.last_resort.remove(digest);
            pin.grants.retain(|(_, granted)| granted != digest);
            self.write_pin(owner, &pin)?;
            pins.insert(owner, pin);
        }
        Ok(())
    }

    /// Deletes an artifact unless a pin names it, and returns its size. Chunks that others share stay.
    pub(super) fn remove_unpinned(&self, mut pins: MutexGuard<'_, Pins>, digest: &ContentDigest) -> io::Result<u64> {
        let Some(size_bytes) = self.size(digest).filter(|_| !pins.is_pinned(digest)) else { return Ok(0) };
        // The blocks are freed when the file is closed, which is slow and therefore happens after the lock is released.
        let path = self.find(digest).ok_or(io::ErrorKind::NotFound)?;
        let _open = std::fs::File::open(&path)?;
        self.paths(digest).iter().try_for_each(|path| remove_file(path))?;
        let summary = self.catalog().replace(digest, None);
        let archive = self.catalog().take_archive(digest);
        self.altered().remove(digest);

        self.project_bytes().forget(digest);
        subtract(&self.inner.count, 1);
        subtract(&self.inner.bytes, size_bytes);
        pins.cached.remove(digest);
        pins.claimed.remove(digest);
        drop(pins);

        if let Some(summary) = summary {
            match self.disposal {
                Disposal::Wait => self.objects().keep_waiting(&summary.hold),
                Disposal::Superseded => {}
                Disposal::Purge => self.objects().waiting.unmark(&summary.hold.ids()),
            }

            // Otherwise a power cut could bring the layout back without its objects.
            path.parent().map_or(Ok(()), sync_path)?;
            drop(summary);
            self.objects().purge();
        }
        if let Some(archive) = archive {
            self.remove_unused(self.pins(), &archive)?;
        }
        Ok(size_bytes)
    }

    /// Like [`Self::remove_unpinned`], but also keeps an artifact that a writer is about to pin.
    pub(super) fn remove_unused(&self, pins: MutexGuard<'_, Pins>, digest: &ContentDigest) -> io::Result<u64> {
        if pins.claimed.contains(digest) { Ok(0) } else { self.remove_unpinned(pins, digest) }
    }

    /// Lets the store release `digest` from `owner`'s pin if a write needs its space. It no longer counts towards a
    /// quota at the next recount. Pinning it again removes the mark. Blocking.
    pub fn mark_expendable(&self, owner: PinOwner, digest: &ContentDigest) -> io::Result<()> {
        let mut pins = self.pins();
        if let Some(mut pin) = pins.get(&owner).filter(|pin| pin.digests.contains(digest)).map(Cow::into_owned)
            && pin.expendable.insert(*digest)
        {
            self.write_pin(owner, &pin)?;
            pins.insert(owner, pin);
        }
        Ok(())
    }

    /// Like [`Self::mark_expendable`], but all other expendable artifacts go first. Blocking.
    pub fn mark_last_resort(&self, owner: PinOwner, digest: &ContentDigest) -> io::Result<()> {
        let mut pins = self.pins();
        if let Some(mut pin) = pins.get(&owner).filter(|pin| pin.digests.contains(digest)).map(Cow::into_owned)
            && pin.last_resort.insert(*digest)
        {
            pin.expendable.insert(*digest);
            self.write_pin(owner, &pin)?;
            pins.insert(owner, pin);
        }
        Ok(())
    }

    /// The size limit of one artifact.
    pub fn object_bytes_max(&self) -> u64 {
        self.inner.object_bytes_max.load(Ordering::Relaxed)
    }
}

/// Stops at zero, because an artifact that was damaged at startup was not counted in full.
fn subtract(total: &AtomicU64, amount: u64) {
    let _ = total.try_update(Ordering::Relaxed, Ordering::Relaxed, |total| Some(total.saturating_sub(amount)));
}
