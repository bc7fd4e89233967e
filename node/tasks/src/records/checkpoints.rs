//! What this node stores about each task's checkpoints.

use super::rows::encode;
use super::{TaskRecords, TaskRecordsError};
use crate::checkpoints::{CheckpointHistory, CheckpointRecord};
use consensus_store::{RecordBatch, StoreError};
use cpi::ids::TaskId;
use node_storage::tables::{TASK_CHECKPOINT_HISTORY, TASK_CHECKPOINTS};

impl TaskRecords {
    /// Reads a task's record, which is empty before its first checkpoint.
    pub(crate) fn checkpoints(&self, task: TaskId) -> Result<CheckpointRecord, TaskRecordsError> {
        Ok(self.row(TASK_CHECKPOINTS, &task.0)?.unwrap_or_default())
    }

    pub(crate) fn checkpoint_history(&self, task: TaskId) -> Result<CheckpointHistory, TaskRecordsError> {
        Ok(self.row(TASK_CHECKPOINT_HISTORY, &task.0)?.unwrap_or_default())
    }

    /// Durable on return.
    pub(crate) async fn put_checkpoint_history(
        &self,
        task: TaskId,
        history: &CheckpointHistory,
    ) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();
        batch.put(TASK_CHECKPOINT_HISTORY, &task.0, &encode(history));
        self.records().write(batch).await.unwrap_or(Err(StoreError::Stopped))
    }

    /// Removes the rows of a task that was refused, or that never became an ordinary one.
    pub(crate) fn forget_checkpoints(&self, task: TaskId) {
        let mut batch = RecordBatch::default();
        batch.delete(TASK_CHECKPOINTS, &task.0);
        batch.delete(TASK_CHECKPOINT_HISTORY, &task.0);
        self.records().write_then(batch, drop);
    }

    /// Replaces a task's record. Durable on return.
    pub(crate) async fn put_checkpoints(&self, task: TaskId, record: &CheckpointRecord) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();
        batch.put(TASK_CHECKPOINTS, &task.0, &encode(record));
        self.records().write(batch).await.unwrap_or(Err(StoreError::Stopped))
    }
}
