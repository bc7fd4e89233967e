//! Releases one artifact of a pin, for content that is replaced too often to wait for the collector.

use crate::pins::PinOwner;
use crate::store::ArtifactStore;
use cpi::ids::ContentDigest;
use std::io;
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
        if let Some(mut pin) = pins.get(&owner).cloned()
            && pin.digests.remove(digest)
        {
            self.write_pin(owner, &pin)?;
            pins.insert(owner, pin);
        }
        let Some(size_bytes) = self.size(digest).filter(|_| !pins.is_pinned(digest)) else { return Ok(()) };
        // The blocks are freed when the file is closed, which is slow and therefore happens after the lock is released.
        let path = [self.path(digest), self.plain_path(digest)].into_iter().find(|path| path.is_file());
        let path = path.ok_or(io::ErrorKind::NotFound)?;
        let _open = std::fs::File::open(&path)?;
        std::fs::remove_file(path)?;
        self.inner.count.fetch_sub(1, Ordering::Relaxed);
        self.inner.bytes.fetch_sub(size_bytes, Ordering::Relaxed);
        drop(pins);
        Ok(())
    }

    /// The size limit of one artifact.
    pub fn object_bytes_max(&self) -> u64 {
        self.inner.object_bytes_max.load(Ordering::Relaxed)
    }
}
