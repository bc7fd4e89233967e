//! Divides the bytes of several pins among them, so that what they share counts once.

use crate::store::ArtifactStore;
use cpi::ids::{ContentDigest, TaskId};
use std::collections::BTreeSet;

impl ArtifactStore {
    /// For each of `pins`, the bytes of its artifacts and chunks that no earlier one has. It reads only the lists of
    /// chunks. An artifact whose list cannot be read shares no chunks. Blocking.
    pub fn added_bytes(&self, pins: &[TaskId]) -> Vec<u64> {
        // A small artifact is stored whole, and counts as one chunk.
        let mut known = BTreeSet::<ContentDigest>::new();
        let mut added = Vec::new();

        for pin in pins {
            let mut own = Vec::new();
            let mut bytes = 0_u64;
            for digest in self.artifacts_of(*pin).into_iter().filter(|digest| !known.contains(digest)) {
                let chunks = self.read_table(&digest).map(|table| table.chunks()).unwrap_or_default();
                let (shared, new): (Vec<_>, Vec<_>) = chunks.into_iter().partition(|it| known.contains(&it.digest));
                let shared_bytes = shared.iter().map(|chunk| chunk.size_bytes).sum();

                bytes = bytes.saturating_add(self.size(&digest).unwrap_or(0).saturating_sub(shared_bytes));
                own.push(digest);
                own.extend(new.into_iter().map(|chunk| chunk.digest));
            }

            known.extend(own);
            added.push(bytes);
        }
        added
    }
}
