//! Removal of ended tasks, and later of the tombstones and idempotency keys that outlive them.

use super::checkpoints::{CHECKPOINTS, HISTORY};
use super::rows::*;
use super::{Repeated, TaskRecords, TaskRecordsError};
use consensus_base::time::Timestamp;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::Record;
use consensus_core::negotiation::TaskRecord;
use consensus_core::negotiation::recovery::TaskCopy;
use consensus_store::{RecordBatch, Records};
use cpi::ids::{ContentDigest, TaskId};
use node_storage::{Key, Table};

/// Tombstone lifetime in milliseconds (400 days). A custodian that returns within it still learns that a task ended.
const GONE_MS: u64 = 400 * 24 * 3_600_000;
/// Idempotency keys removed in one write.
const PAGE: usize = 1024;

/// Adds the removal of a task's rows in `table` to `batch`: one by one if `stored` has them all and they are readable, and
/// otherwise as a range. Ranges must be rare, because tens of thousands of range tombstones stall RocksDB's flushes, and
/// with them all writes, for minutes.
pub(super) fn delete_of_task<B: Key, V>(
    table: &Table<(TaskId, B), V>,
    batch: &mut RecordBatch,
    task: &TaskId,
    stored: Option<&Records>,
) {
    match stored.map(|records| table.rows(records).within(task).keys().collect::<Result<Vec<_>, _>>()) {
        Some(Ok(keys)) => keys.iter().for_each(|key| table.delete(batch, key)),
        Some(Err(_)) | None => table.delete_within(batch, task),
    }
}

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
        if custody.seats().count() > 1 {
            TOMBSTONES.put(batch, &task.task, &custody.tombstone());
        }
        Self::delete_rows(batch, &task.task, Some(&self.records));
        super::holdings::CLEARED.delete(batch, &task.task);
        super::holdings::EXCLUDED.delete(batch, &task.task);
        crate::places::forget_lifting(&self.records, batch, task.task);
        if let Some(key) = &task.idempotency_key {
            let row = idempotency_row(&task.principal, key);
            match self.repeated(&row)?.filter(|repeated| repeated.task == task.task) {
                Some(repeated) if repeated.at > keys_before => EXPIRING_KEYS.put(batch, &(repeated.at, row), &()),
                Some(_) => KEYS.delete(batch, &row),
                None => {}
            }
        }
        Ok(())
    }

    pub(crate) async fn put_ended_record(&self, record: &TaskRecord) -> Result<(), TaskRecordsError> {
        Ok(TASKS.store(&self.records, &record.task, record).await?)
    }

    /// Replaces a custodian's rows of an ended task, and keeps the time at which its files expired. Blocking.
    pub(crate) fn replace_ended(&self, copy: TaskCopy, summary: &super::Summary) -> Result<(), TaskRecordsError> {
        let id = copy.record.task;
        let expired_at_ms = self.expired_at_ms(id)?;
        let mut batch = RecordBatch::default();
        Self::delete_rows(&mut batch, &id, Some(&self.records));

        Self::put(&mut batch, &Record::Kept(copy.record.into()));
        copy.events.into_iter().for_each(|event| Self::put(&mut batch, &Record::Event(event.into())));
        Self::put(&mut batch, &Record::Custody(copy.custody.into()));
        Self::put_summary(&mut batch, id, summary);
        super::copies::EXPIRED.set(&mut batch, &id, expired_at_ms.as_ref());
        Ok(self.records.write_blocking(batch)?)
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
        KEYS.put(batch, &row, &Repeated { task, document, at });
        EXPIRING_KEYS.put(batch, &(at, row), &());
    }

    /// `stored` is as in [`delete_of_task`].
    pub(super) fn delete_rows(batch: &mut RecordBatch, id: &TaskId, stored: Option<&Records>) {
        TASKS.delete(batch, id);
        CUSTODY.delete(batch, id);
        SUMMARIES.delete(batch, id);
        super::labels::LABELS.delete(batch, id);
        OPEN.delete(batch, id);
        KEPT.delete(batch, id);
        crate::privacy::SHARES.delete(batch, id);
        CHECKPOINTS.delete(batch, id);
        HISTORY.delete(batch, id);
        super::copies::COPIES.delete(batch, id);
        super::copies::EXPIRED.delete(batch, id);
        super::usage::USAGE.delete(batch, id);
        super::usage::CHIP_POWER.delete(batch, id);
        delete_of_task(&EVENTS, batch, id, stored);
        delete_of_task(&DECISIONS, batch, id, stored);
        delete_of_task(&STAYS, batch, id, stored);
        delete_of_task(&ENDED_RUNS, batch, id, stored);
        Self::delete_notes(batch, id);
    }

    /// Removes the tombstones of tasks submitted more than 400 days ago. Blocking.
    pub fn forget_gone(&self, now_ms: u64) -> Result<(), TaskRecordsError> {
        // A task id begins with a 48-bit timestamp.
        let before = (u128::from(now_ms.saturating_sub(GONE_MS)) << 80).to_be_bytes();
        let mut batch = RecordBatch::default();
        TOMBSTONES.rows(&self.records).before(&TaskId(before)).delete(&mut batch)?;
        Ok(self.records.commit_blocking(batch)?)
    }

    /// Removes idempotency keys whose task is gone and that were first used at or before `keys_before`. Blocking.
    pub fn forget_keys(&self, keys_before: Timestamp) -> Result<(), TaskRecordsError> {
        loop {
            let mut batch = RecordBatch::default();
            for key in EXPIRING_KEYS.rows(&self.records).through(&(keys_before, [u8::MAX; 32])).keys().take(PAGE) {
                let (at, row) = key?;
                EXPIRING_KEYS.delete(&mut batch, &(at, row));
                // A key that has been reused belongs to the newer task.
                if self.repeated(&row)?.is_some_and(|repeated| repeated.at == at) {
                    KEYS.delete(&mut batch, &row);
                }
            }
            if batch.is_empty() {
                return Ok(());
            }
            self.records.write_blocking(batch)?;
        }
    }
}
