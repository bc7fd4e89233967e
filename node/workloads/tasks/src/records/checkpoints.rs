//! What this node stores about each task's checkpoints.

use super::{TaskRecords, TaskRecordsError};
use crate::checkpoints::{CheckpointHistory, CheckpointRecord};
use consensus_core::negotiation::{Attempt, ChargedRun, CheckpointMark};
use consensus_store::{RecordBatch, StoreError};
use cpi::ids::TaskId;
use node_storage::{Table, tables};

pub(super) const CHECKPOINTS: Table<TaskId, CheckpointRecord> = Table::bincode::<3>(tables::TASK_CHECKPOINTS);
pub(super) const HISTORY: Table<TaskId, CheckpointHistory> = Table::bincode::<3>(tables::TASK_CHECKPOINT_HISTORY);

impl TaskRecords {
    /// Reads a task's record, which is empty before its first checkpoint.
    pub(crate) fn checkpoints(&self, task: TaskId) -> Result<CheckpointRecord, TaskRecordsError> {
        Ok(CHECKPOINTS.get(&self.records, &task)?.unwrap_or_default())
    }

    /// The holder's record of a run with charging terms. Its checkpoint is the later of the holder's and this node's.
    pub fn charged_run(&self, run: Attempt) -> Result<Option<ChargedRun>, TaskRecordsError> {
        let Some(mut charged) = self.task_facts(run.task)?.charged_run(run.fence).cloned() else { return Ok(None) };
        if let Some(latest) = self.checkpoints(run.task)?.latest.filter(|latest| latest.fence == run.fence) {
            charged.note_checkpoint(CheckpointMark::new(latest.sequence, latest.at));
        }
        Ok(Some(charged))
    }

    /// The number after which a run in this region numbers its checkpoints.
    pub(crate) fn checkpoint_base(&self, run: Attempt) -> Result<u64, TaskRecordsError> {
        Ok(self.lease(run)?.map_or(0, |lease| lease.facts.checkpoint_base))
    }

    pub(crate) fn checkpoint_history(&self, task: TaskId) -> Result<CheckpointHistory, TaskRecordsError> {
        Ok(HISTORY.get(&self.records, &task)?.unwrap_or_default())
    }

    /// Durable on return.
    pub(crate) async fn put_checkpoint_history(
        &self,
        task: TaskId,
        history: &CheckpointHistory,
    ) -> Result<(), StoreError> {
        HISTORY.store(&self.records, &task, history).await
    }

    /// Removes the rows of a task that was refused, or that never became an ordinary one.
    pub(crate) fn forget_checkpoints(&self, task: TaskId) {
        let mut batch = RecordBatch::default();
        CHECKPOINTS.delete(&mut batch, &task);
        HISTORY.delete(&mut batch, &task);
        self.records().write_then(batch, drop);
    }

    /// Replaces a task's record. Durable on return.
    pub(crate) async fn put_checkpoints(&self, task: TaskId, record: &CheckpointRecord) -> Result<(), StoreError> {
        CHECKPOINTS.store(&self.records, &task, record).await
    }
}

node_storage::stored_tables!(binary: CHECKPOINTS, HISTORY);
