//! Remembers when each artifact was last downloaded or taken as an input, so that only unused results cause a warning
//! before they expire.

use consensus_store::{Records, StoreError};
use cpi::ids::ContentDigest;
use node_api::time::now_ms;
use node_storage::{Table, tables};

const DOWNLOADS: Table<ContentDigest, u64> = Table::plain(tables::ARTIFACT_DOWNLOADS).skipping_damaged();

/// Does not wait for the write: losing it costs a needless warning.
pub fn note(records: &Records, digest: &ContentDigest) {
    drop(DOWNLOADS.store(records, digest, &now_ms()));
}

/// In Unix milliseconds.
pub fn last_ms(records: &Records, digest: &ContentDigest) -> Result<Option<u64>, StoreError> {
    DOWNLOADS.get(records, digest)
}

/// Removes the rows of artifacts that are neither stored nor pinned. Blocking.
pub(crate) fn prune(records: &Records, store: &crate::ArtifactStore) -> Result<(), StoreError> {
    for digest in DOWNLOADS.rows(records).keys() {
        let digest = digest?;
        if store.size(&digest).is_none() && !store.pins().is_pinned(&digest) {
            drop(DOWNLOADS.remove(records, &digest));
        }
    }
    Ok(())
}

node_storage::stored_tables!(binary: DOWNLOADS);
