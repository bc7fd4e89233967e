//! The keys that follow from the store's own.

use crate::store::ArtifactStore;
use adapter_files::sealed::SealKey;

impl ArtifactStore {
    /// A key for `purpose` that follows from the newest of the node's keys, so that every later backup can derive it.
    pub fn seal_key(&self, purpose: &str) -> SealKey {
        SealKey::from(*self.keys().newest()).derive(purpose)
    }

    /// Decrypts a frame of [`Self::seal_key`], also if the node has got a new key since.
    pub fn decrypt_own(&self, purpose: &str, frame: &[u8]) -> Option<Vec<u8>> {
        self.keys().all().find_map(|key| SealKey::from(*key).derive(purpose).decrypt(frame.to_vec()).ok())
    }
}

#[cfg(test)]
#[test]
fn golden_frame() {
    golden::exact("files/sealed-frame", &SealKey::from([7; 32]).derive("a purpose").encrypt(b"content"));
}
