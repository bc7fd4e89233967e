//! Removal of ended tasks, and later of the tombstones and idempotency keys that outlive them.

use super::rows::{GONE_MS, behind, encode, idempotency_row, left_key};
use super::{PAGE, Repeated, TaskRecords, TaskRecordsError};
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::TaskRecord;
use consensus_core::time::Timestamp;
use consensus_store::RecordBatch;
use cpi::ids::{ContentDigest, TaskId};
use node_storage::tables;

impl TaskRecords {
    /// Adds the removal of an ended task's rows to `batch`, leaving a tombstone if the task had other custodians.
    ///
    /// Also removes its idempotency key, if the key still refers to this task. A key first used after `keys_before`
    /// stays until [`Self::forget_keys`] removes it.
    pub fn remove(
        &self,
        batch: &mut RecordBatch,
        (task, custody): (&TaskRecord, &CustodyRecord),
        keys_before: Timestamp,
    ) -> Result<(), TaskRecordsError> {
        let id = task.task.0;
        if custody.seats().count() > 1 {
            batch.put(tables::TASK_TOMBSTONES, &id, &encode(&custody.tombstone()));
        }
        Self::delete_rows(batch, id);
        if let Some(key) = &task.idempotency_key {
            let row = idempotency_row(&task.principal, key);
            match self.repeated(&row)?.filter(|repeated| repeated.task == task.task) {
                Some(repeated) if repeated.at > keys_before => {
                    batch.put(tables::EXPIRING_TASK_KEYS, &left_key(repeated.at, &row), &[])
                }
                Some(_) => batch.delete(tables::TASK_KEYS, &row),
                None => {}
            }
        }
        Ok(())
    }

    /// Adds an idempotency key that no task's record refers to. [`Self::forget_keys`] removes it.
    pub(crate) fn put_expiring_key(
        batch: &mut RecordBatch,
        (principal, key): (&str, &str),
        task: TaskId,
        document: ContentDigest,
        at: Timestamp,
    ) {
        let row = idempotency_row(principal, key);
        batch.put(tables::TASK_KEYS, &row, &encode(&Repeated { task, document, at }));
        batch.put(tables::EXPIRING_TASK_KEYS, &left_key(at, &row), &[]);
    }

    pub(super) fn delete_rows(batch: &mut RecordBatch, id: [u8; 16]) {
        for table in [
            tables::TASKS,
            tables::TASK_CUSTODY,
            tables::TASK_SUMMARIES,
            tables::OPEN_TASKS,
            tables::CUSTODIAN_TASKS,
            tables::TASK_CHECKPOINTS,
            tables::TASK_CHECKPOINT_HISTORY,
        ] {
            batch.delete(table, &id);
        }
        for table in [tables::TASK_EVENTS, tables::TASK_DECISIONS, tables::TASK_STAYS, tables::ENDED_RUNS] {
            batch.delete_range(table, &id, &behind(id));
        }
    }

    /// Removes the tombstones of tasks submitted more than 400 days ago. Blocking.
    pub fn forget_gone(&self, now_ms: u64) -> Result<(), TaskRecordsError> {
        // A task id begins with a 48-bit timestamp.
        let before = (u128::from(now_ms.saturating_sub(GONE_MS)) << 80).to_be_bytes();
        if self
            .records
            .scan(tables::TASK_TOMBSTONES, &[], None, 1)?
            .first()
            .is_some_and(|(oldest, _)| oldest[..] < before[..])
        {
            let mut batch = RecordBatch::default();
            batch.delete_range(tables::TASK_TOMBSTONES, &[], &before);
            self.records.write_blocking(batch)?;
        }
        Ok(())
    }

    /// Removes idempotency keys whose task is gone and that were first used at or before `keys_before`. Blocking.
    pub fn forget_keys(&self, keys_before: Timestamp) -> Result<(), TaskRecordsError> {
        loop {
            let page = self.records.scan(tables::EXPIRING_TASK_KEYS, &[], None, PAGE)?;
            let mut batch = RecordBatch::default();
            for (key, _) in &page {
                let Some((at, row)) = key.split_first_chunk::<8>() else { continue };
                let Ok(row) = <[u8; 32]>::try_from(row) else { continue };
                let at = Timestamp(u64::from_be_bytes(*at));
                if at > keys_before {
                    break;
                }
                batch.delete(tables::EXPIRING_TASK_KEYS, key);
                // A key that has been reused belongs to the newer task.
                if self.repeated(&row)?.is_some_and(|repeated| repeated.at == at) {
                    batch.delete(tables::TASK_KEYS, &row);
                }
            }
            if batch.is_empty() {
                return Ok(());
            }
            self.records.write_blocking(batch)?;
        }
    }
}
