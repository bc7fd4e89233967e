//! Up to release 0.5.0, a price that nobody had stated was 0. The pools of such a region keep those terms.
//!
//! The pools of the configuration file are not in the records, so this step only leaves a request. The node records its
//! pools' prices at the next start.

use consensus_store::{RecordBatch, Records, StoreError};
use node_storage::{Table, tables};

const KEEP_TERMS: Table<(), bool> = Table::json(tables::POOL_PRICE_TERMS).under(b"keep");

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    // Records without any row are from the first start of a new region.
    let is_empty = tables::ALL.iter().all(|(_, table)| records.range(*table, &[], None, false).next().is_none());
    if is_empty {
        return Ok(());
    }

    let mut batch = RecordBatch::default();
    KEEP_TERMS.put(&mut batch, &(), &true);
    records.write_unsynced(batch)
}
