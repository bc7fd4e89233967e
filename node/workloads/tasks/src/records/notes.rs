//! What the table of runs shows of a task besides its own rows. Both last as long as the task.

use super::TaskRecords;
use consensus_store::{RecordBatch, StoreError};
use cpi::ids::TaskId;
use node_storage::{Table, tables};
use std::collections::BTreeMap;

const GIT_COMMITS: Table<TaskId, String> = Table::versioned::<1>(tables::TASK_NOTES).under(b"g").skipping_damaged();
/// A copy of the numbers in an output, which expires earlier.
const METRICS: Table<TaskId, BTreeMap<String, f64>> =
    Table::versioned::<1>(tables::TASK_NOTES).under(b"m").skipping_damaged();
/// The tasks whose metrics outlast the deletion of their results. A row of [`METRICS`] alone does not show that: it may
/// remain from a purge by 0.5.0.
const KEPT_METRICS: Table<TaskId, bool> = Table::versioned::<1>(tables::TASK_NOTES).under(b"k").skipping_damaged();

impl TaskRecords {
    pub(crate) fn git_commit(&self, task: TaskId) -> Result<Option<String>, StoreError> {
        GIT_COMMITS.get(&self.records, &task)
    }

    pub(crate) fn put_git_commit(&self, task: TaskId, commit: &String) {
        let mut batch = RecordBatch::default();
        GIT_COMMITS.put(&mut batch, &task, commit);
        self.records.write_then(batch, drop);
    }

    pub(crate) fn metrics(&self, task: TaskId) -> Result<Option<BTreeMap<String, f64>>, StoreError> {
        METRICS.get(&self.records, &task)
    }

    pub(crate) fn put_metrics(&self, task: TaskId, metrics: &BTreeMap<String, f64>) {
        let mut batch = RecordBatch::default();
        METRICS.put(&mut batch, &task, metrics);
        self.records.write_then(batch, drop);
    }

    pub(crate) fn keeps_metrics(&self, task: TaskId) -> Result<bool, StoreError> {
        Ok(KEPT_METRICS.get(&self.records, &task)?.is_some())
    }

    pub(crate) fn keep_metrics(batch: &mut RecordBatch, task: &TaskId, metrics: &BTreeMap<String, f64>) {
        METRICS.put(batch, task, metrics);
        KEPT_METRICS.put(batch, task, &true);
    }

    pub(crate) fn delete_metrics(batch: &mut RecordBatch, task: &TaskId) {
        METRICS.delete(batch, task);
        KEPT_METRICS.delete(batch, task);
    }

    pub(super) fn delete_notes(batch: &mut RecordBatch, task: &TaskId) {
        GIT_COMMITS.delete(batch, task);
        super::lineage::LINEAGES.delete(batch, task);
        Self::delete_metrics(batch, task);
    }

    /// For an array, which has no rows of an ordinary task.
    pub(crate) fn forget_notes(&self, task: TaskId) {
        let mut batch = RecordBatch::default();
        Self::delete_notes(&mut batch, &task);
        self.records.write_then(batch, drop);
    }
}

node_storage::stored_tables!(json: GIT_COMMITS, METRICS, KEPT_METRICS);
