//! The leases that were extended as the node stopped. Their runs are charged for the stop when it starts again.

use consensus_base::time::Timestamp;
use consensus_store::{Records, StoreError};
use cpi::run::RunId;
use node_storage::{Table, tables};

const EXTENDED: Table<(), Vec<(RunId, Timestamp)>> = Table::versioned::<1>(tables::EXTENDED_LEASES).under(b"leases");

/// Stores until when each run continues without this node.
pub async fn store_extended_leases(records: &Records, leases: Vec<(RunId, Timestamp)>) -> Result<(), StoreError> {
    EXTENDED.store(records, &(), &leases).await
}

/// Reads and deletes them, since they do not cover a later crash. If they are unreadable, the stop is free.
pub(crate) fn take(records: &Records) -> Vec<(RunId, Timestamp)> {
    let leases = EXTENDED.get(records, &()).ok().flatten().unwrap_or_default();
    drop(EXTENDED.remove(records, &()));
    leases
}

node_storage::stored_tables!(json: EXTENDED);
