//! What this node stores about each task's checkpoints.

use super::copies::RUN_SAVES;
use super::rows::{LEASES, OPEN};
use super::{TaskRecords, TaskRecordsError};
use crate::checkpoints::{CheckpointHistory, CheckpointRecord};
use consensus_core::negotiation::{Attempt, ChargedRun, CheckpointMark, LeasePhase, TaskState};
use consensus_store::{RecordBatch, StoreError};
use cpi::ids::{ContentDigest, TaskId};
use node_storage::{Table, tables};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const CHECKPOINTS: Table<TaskId, CheckpointRecord> = Table::bincode::<3>(tables::TASK_CHECKPOINTS);
pub(super) const HISTORY: Table<TaskId, CheckpointHistory> = Table::bincode::<3>(tables::TASK_CHECKPOINT_HISTORY);

impl TaskRecords {
    /// Reads a task's record, which is empty before its first checkpoint.
    pub(crate) fn checkpoints(&self, task: TaskId) -> Result<CheckpointRecord, TaskRecordsError> {
        Ok(CHECKPOINTS.get(&self.records, &task)?.unwrap_or_default())
    }

    /// The checkpoints that this node keeps for running tasks, as their custodian or provider. Leaves out the rows that
    /// cannot be read. Blocking.
    pub fn running_checkpoints(&self) -> BTreeMap<TaskId, BTreeSet<ContentDigest>> {
        let is_running = |task: &TaskId| matches!(self.custody(*task), Ok(Some(it)) if it.state == TaskState::Running);
        let mut tasks: BTreeSet<TaskId> = OPEN.rows(&self.records).keys().flatten().filter(is_running).collect();

        let leases = LEASES.rows(&self.records).values().flatten();
        tasks.extend(leases.filter(|lease| lease.phase == LeasePhase::Started).map(|lease| lease.attempt.task));

        let mut checkpoints = BTreeMap::new();
        for task in tasks {
            let mut digests = BTreeSet::new();
            for (_, saves) in RUN_SAVES.rows(&self.records).within(&task).flatten() {
                digests.extend(saves.digests());
            }
            digests.extend(self.checkpoint_history(task).unwrap_or_default().earlier.iter().map(|it| it.digest));

            let record = self.checkpoints(task).unwrap_or_default();
            match record.stored {
                // It is an input too.
                Some(stored) if record.is_shared => digests.retain(|digest| *digest != stored.digest),
                stored => digests.extend(stored.map(|stored| stored.digest)),
            }
            checkpoints.insert(task, digests);
        }
        checkpoints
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

    /// The progress of a run in this region. `None` if its lease is settled, or cannot be read.
    pub fn run_progress(&self, run: Attempt) -> Option<consensus_core::negotiation::RunProgress> {
        let lease = self.lease(run).inspect_err(|error| {
            tracing::warn!(task_id = %run.task, %error, "failed to read a lease's progress");
        });
        Some(lease.ok()??.facts.progress)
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
