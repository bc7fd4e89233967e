//! Persistent operator settings: pool cordons, region draining, evictions, and the custodians that other origins allow.

use super::{TaskRecords, TaskRecordsError};
use consensus_base::time::{Now, Timestamp};
use consensus_core::negotiation::Negotiator;
use consensus_store::{RecordBatch, StoreError};
use cpi::ids::{MemberId, TaskId};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const DRAINING: Table<(), bool> = Table::bincode::<3>(tables::NEGOTIATOR_STATE).under(b"draining");
const CORDONS: Table<String, Cordon> = Table::bincode::<3>(tables::NEGOTIATOR_STATE).under(b"cordon/");
const ALLOWED: Table<MemberId, (MemberId, BTreeSet<MemberId>)> =
    Table::bincode::<3>(tables::NEGOTIATOR_STATE).under(b"custodians/");
/// The time and the reason of each eviction.
const EVICTIONS: Table<TaskId, (Timestamp, String)> = Table::bincode::<3>(tables::NEGOTIATOR_STATE).under(b"evicted/");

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

    /// Stores the eviction of a guest's task, so that it outlasts a restart or a restore. Durable on return.
    pub async fn store_eviction(&self, task: TaskId, why: &str) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();
        EVICTIONS.put(&mut batch, &task, &(node_api::time::now(), why.to_owned()));
        self.records.commit(batch).await
    }

    /// Passes the stored evictions to a negotiator that has restored its leases, and deletes those that are over. Blocking.
    pub(crate) fn resume_evictions(&self, machine: &mut Negotiator, now: Now) -> Result<(), TaskRecordsError> {
        for row in EVICTIONS.rows(&self.records) {
            let (task, (at, why)) = row?;
            if !machine.resume_eviction(now, task, &why, now.wall.0.saturating_sub(at.0)) {
                drop(EVICTIONS.remove(&self.records, &task));
            }
        }
        Ok(())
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

node_storage::stored_tables!(binary: DRAINING, CORDONS, ALLOWED, EVICTIONS);
