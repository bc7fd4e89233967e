//! The keys that follow from the store's own.

use crate::store::ArtifactStore;
use adapter_files::sealed::SealKey;

impl ArtifactStore {
    /// A key for `purpose` that follows from the newest of the node's keys, so that every later backup can derive it.
    pub fn seal_key(&self, purpose: &str) -> SealKey {
        SealKey::from(*self.keys().newest()).derive(purpose)
    }

    /// Every key that [`Self::seal_key`] has returned for `purpose`.
    pub fn seal_keys(&self, purpose: &str) -> Vec<SealKey> {
        self.keys().all().map(|key| SealKey::from(*key).derive(purpose)).collect()
    }
}

#[cfg(test)]
#[test]
fn golden_frame() {
    golden::exact("files/sealed-frame", &SealKey::from([7; 32]).derive("a purpose").encrypt(b"content"));
}
