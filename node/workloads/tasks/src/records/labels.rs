//! The stored labels of this origin's closed tasks. They repeat parts of other rows, from which a missing one is rebuilt.

use super::{TaskRecords, TaskRecordsError};
use crate::negotiation::labels::Labels;
use consensus_store::{RecordBatch, StoreError};
use cpi::ids::TaskId;
use node_storage::{Table, tables};
use std::collections::BTreeMap;

pub(super) const LABELS: Table<TaskId, Labels> = Table::bincode::<1>(tables::TASK_LABELS).skipping_damaged();
/// Changes in one write of the repair.
const BATCH_ROWS: usize = 16_384;

impl TaskRecords {
    /// Adds a closed task's labels to a batch. `None` leaves them to be rebuilt.
    pub(crate) fn set_labels(batch: &mut RecordBatch, task: TaskId, labels: Option<&Labels>) {
        LABELS.set(batch, &task, labels);
    }

    /// Reads the labels of `tasks`, which are all of this origin's, in ascending order. Those of open tasks and those that
    /// are missing or damaged are rebuilt. Blocking.
    pub(crate) fn restore_labels(&self, tasks: &[TaskId]) -> Result<BTreeMap<TaskId, Labels>, TaskRecordsError> {
        let mut found: BTreeMap<TaskId, Labels> = LABELS.rows(&self.records).collect::<Result<_, _>>()?;
        found.retain(|task, _| tasks.binary_search(task).is_ok());

        let mut batch = RecordBatch::default();
        for &task in tasks {
            if !found.contains_key(&task) {
                found.extend(self.rebuild_labels(&mut batch, task)?.map(|labels| (task, labels)));
            }
            if batch.len() >= BATCH_ROWS {
                self.records.write_blocking(std::mem::take(&mut batch))?;
            }
        }

        self.records.commit_blocking(batch)?;
        Ok(found)
    }

    fn rebuild_labels(&self, batch: &mut RecordBatch, task: TaskId) -> Result<Option<Labels>, TaskRecordsError> {
        let (record, custody) = match self.task(task).and_then(|record| Ok(record.zip(self.custody(task)?))) {
            Ok(Some(rows)) => rows,
            // The damage has been reported, and one ended task must not keep the node from starting.
            Ok(None) | Err(TaskRecordsError::Store(StoreError::Damaged { .. })) => return Ok(None),
            Err(error) => return Err(error),
        };
        let labels = Labels::of(&record, &custody);
        if custody.closed {
            LABELS.put(batch, &task, &labels);
        }
        Ok(Some(labels))
    }
}

node_storage::stored_tables!(binary: LABELS);
