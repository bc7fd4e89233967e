//! Persistent operator settings: pool cordons, region draining, and the custodians that other origins allow.

use super::{TaskRecords, TaskRecordsError};
use consensus_store::RecordBatch;
use cpi::ids::MemberId;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const DRAINING: Table<(), bool> = Table::bincode::<3>(tables::NEGOTIATOR_STATE).under(b"draining");
const CORDONS: Table<String, Cordon> = Table::bincode::<3>(tables::NEGOTIATOR_STATE).under(b"cordon/");
const ALLOWED: Table<MemberId, (MemberId, BTreeSet<MemberId>)> =
    Table::bincode::<3>(tables::NEGOTIATOR_STATE).under(b"custodians/");

/// An operator's cordon setting for one pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Cordon {
    /// Whether the pool takes no new work.
    on: bool,
    /// The configured value at the time of the operator's change.
    configured: bool,
}

impl TaskRecords {
    /// Adds a pool's cordon setting to `batch`, together with the pool's currently configured value.
    pub fn put_cordon(batch: &mut RecordBatch, pool: &str, on: bool, configured: bool) {
        CORDONS.put(batch, pool, &Cordon { on, configured });
    }

    /// Adds the region's draining setting to `batch`.
    pub fn put_draining(batch: &mut RecordBatch, on: bool) {
        DRAINING.put(batch, &(), &on);
    }

    /// Adds the custodians that `origin` allows to `batch`, or deletes them.
    pub(super) fn put_allowed(batch: &mut RecordBatch, origin: MemberId, members: Option<&BTreeSet<MemberId>>) {
        ALLOWED.set(batch, &origin, members.map(|members| (origin, members.clone())).as_ref());
    }

    /// Returns the allowed custodians of each origin that restricts them.
    pub fn allowed_custodians(&self) -> Result<BTreeMap<MemberId, BTreeSet<MemberId>>, TaskRecordsError> {
        ALLOWED.rows(&self.records).map(|row| Ok(row?.1)).collect()
    }

    /// Whether the operator set this region to drain.
    pub fn draining(&self) -> Result<bool, TaskRecordsError> {
        Ok(DRAINING.get(&self.records, &())?.unwrap_or(false))
    }

    /// Returns the operator's cordon settings that still apply. The latest change wins: a setting is ignored if the
    /// pool's configured value differs from the one recorded with it.
    pub fn cordons(&self, configured: &BTreeMap<String, bool>) -> Result<Vec<(String, bool)>, TaskRecordsError> {
        let mut switches = Vec::new();
        for row in CORDONS.rows(&self.records) {
            let (pool, switch) = row?;
            if configured.get(&pool) == Some(&switch.configured) {
                switches.push((pool, switch.on));
            }
        }
        Ok(switches)
    }
}

node_storage::stored_tables!(binary: DRAINING, CORDONS, ALLOWED);
