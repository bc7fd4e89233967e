//! Releases one artifact of a pin, for content that is replaced too often to wait for the collector.

use crate::pins::{PinOwner, Pins};
use crate::store::ArtifactStore;
use cpi::ids::ContentDigest;
use std::borrow::Cow;
use std::io;
use std::sync::MutexGuard;
use std::sync::atomic::Ordering;

impl ArtifactStore {
    /// Whether `owner`'s pin names `digest`.
    pub fn is_pinned_by(&self, owner: PinOwner, digest: &ContentDigest) -> bool {
        self.pins().get(&owner).is_some_and(|pin| pin.digests.contains(digest))
    }

    /// Removes `digest` from `owner`'s pin, and deletes the artifact unless another pin names it. Transfers in flight
    /// continue from their open file. Blocking.
    pub fn release(&self, owner: PinOwner, digest: &ContentDigest) -> io::Result<()> {
        let mut pins = self.pins();
        self.unpin_one(&mut pins, owner, digest)?;
        self.remove_unpinned(pins, digest).map(drop)
    }

    pub(super) fn unpin_one(&self, pins: &mut Pins, owner: PinOwner, digest: &ContentDigest) -> io::Result<()> {
        if let Some(mut pin) = pins.get(&owner).map(Cow::into_owned)
            && pin.digests.remove(digest)
        {
            pin.expendable.remove(digest);
            self.write_pin(owner, &pin)?;
            pins.insert(owner, pin);
        }
        Ok(())
    }

    /// Deletes an artifact unless a pin names it, and returns the bytes freed.
    pub(super) fn remove_unpinned(&self, mut pins: MutexGuard<'_, Pins>, digest: &ContentDigest) -> io::Result<u64> {
        let Some(size_bytes) = self.size(digest).filter(|_| !pins.is_pinned(digest)) else { return Ok(0) };
        // The blocks are freed when the file is closed, which is slow and therefore happens after the lock is released.
        let path = self.find(digest).ok_or(io::ErrorKind::NotFound)?;
        let _open = std::fs::File::open(&path)?;
        std::fs::remove_file(path)?;
        self.inner.count.fetch_sub(1, Ordering::Relaxed);
        self.inner.bytes.fetch_sub(size_bytes, Ordering::Relaxed);
        pins.cached.remove(digest);
        pins.claimed.remove(digest);
        drop(pins);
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

    /// The size limit of one artifact.
    pub fn object_bytes_max(&self) -> u64 {
        self.inner.object_bytes_max.load(Ordering::Relaxed)
    }
}
