//! What this node stores about each task's checkpoints.

use super::rows::encode;
use super::{TaskRecords, TaskRecordsError};
use crate::checkpoints::CheckpointRecord;
use consensus_store::{RecordBatch, StoreError};
use cpi::ids::TaskId;
use node_storage::tables::TASK_CHECKPOINTS;

impl TaskRecords {
    /// Reads a task's record, which is empty before its first checkpoint.
    pub(crate) fn checkpoints(&self, task: TaskId) -> Result<CheckpointRecord, TaskRecordsError> {
        Ok(self.row(TASK_CHECKPOINTS, &task.0)?.unwrap_or_default())
    }

    /// Replaces a task's record. Durable on return.
    pub(crate) async fn put_checkpoints(&self, task: TaskId, record: &CheckpointRecord) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();
        batch.put(TASK_CHECKPOINTS, &task.0, &encode(record));
        self.records().write(batch).await.unwrap_or(Err(StoreError::Stopped))
    }
}
