//! The checkpoints that this node holds for each member, itself included.
//!
//! It keeps the newest checkpoint of each hour and each process of the member. Hours go by this node's clock, so a
//! member cannot displace what it sent in an earlier hour, or before a restart.

use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::MemberId;
use jiff::Timestamp;
use node_api::audit::AuditCheckpoint;
use node_storage::gate::{self, Action};
use node_storage::{Table, tables};
use std::sync::{Mutex, PoisonError};

/// By member, then the hour of receipt and the start of the member's process. Peers page by the second part. Skipping a
/// damaged row could let a rewritten log pass verification.
const CHECKPOINTS: Table<(String, Vec<u8>), AuditCheckpoint> = Table::json(tables::AUDIT_CHECKPOINTS);
/// Rows per member and hour, which bounds the space that a member can take.
const ROWS_PER_HOUR_MAX: usize = 16;

pub(crate) struct CheckpointStore {
    records: Records,
    retention_hours: u64,
    updating: Mutex<()>,
}

impl CheckpointStore {
    pub fn new(records: Records, retention_days: u32) -> Self {
        Self { records, retention_hours: u64::from(retention_days) * 24, updating: Mutex::default() }
    }

    /// Stores a verified checkpoint durably. The error is for the sender.
    pub async fn keep(&self, member: MemberId, checkpoint: &AuditCheckpoint, now: Timestamp) -> Result<(), String> {
        let hour = now.as_second().unsigned_abs() / 3600;
        let start_of = |hour: u64| (member.to_string(), hour.to_be_bytes().to_vec());
        let own =
            (member.to_string(), [hour.to_be_bytes(), checkpoint.started.as_microsecond().to_be_bytes()].concat());
        let hours = |from, until| CHECKPOINTS.rows(&self.records).from(&start_of(from)).before(&start_of(until));
        let written = {
            let _alone = self.updating.lock().unwrap_or_else(PoisonError::into_inner);
            let rows = hours(hour, hour + 1).page(ROWS_PER_HOUR_MAX).map_err(|error| error.to_string())?;
            if rows
                .iter()
                .any(|(key, held)| held.hash == checkpoint.hash || (*key == own && held.seq >= checkpoint.seq))
            {
                return Ok(());
            }
            if rows.len() >= ROWS_PER_HOUR_MAX && rows.iter().all(|(key, _)| *key != own) {
                return Err("too many restarts in this hour".to_owned());
            }
            let mut batch = RecordBatch::default();
            if rows.is_empty() && gate::allows(Action::ExpireRecords) {
                let expired = hours(0, hour.saturating_sub(self.retention_hours));
                expired.delete(&mut batch).map_err(|error| error.to_string())?;
            }
            CHECKPOINTS.put(&mut batch, &own, checkpoint);
            self.records.commit(batch)
        };
        written.await.map_err(|error| error.to_string())
    }

    /// A page of a member's checkpoints in the order of receipt, and the position of the next page if there may be one.
    pub fn page(
        &self,
        member: MemberId,
        after: &[u8],
        limit: usize,
    ) -> Result<(Vec<AuditCheckpoint>, Option<Vec<u8>>), StoreError> {
        let after = (member.to_string(), after.to_vec());
        let rows = CHECKPOINTS.rows(&self.records).within(&after.0).after(&after).page(limit)?;
        let next = rows.last().filter(|_| rows.len() == limit).map(|((_, position), _)| position.clone());
        Ok((rows.into_iter().map(|(_, row)| row).collect(), next))
    }
}

node_storage::stored_tables!(json: CHECKPOINTS);
