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

    /// Reads the labels of `tasks`, which are all of this origin's, in ascending order. Stores the rows that are missing
    /// and removes those of other tasks: an earlier release maintains neither. Blocking.
    pub(crate) fn restore_labels(&self, tasks: &[TaskId]) -> Result<BTreeMap<TaskId, Labels>, TaskRecordsError> {
        let (mut found, mut batch) = (Vec::with_capacity(tasks.len()), RecordBatch::default());
        let mut rows = LABELS.rows(&self.records);
        let mut next = rows.next().transpose()?;
        for &task in tasks {
            let mut stored = None;
            while let Some((id, labels)) = next.take_if(|(id, _)| *id <= task) {
                if id == task {
                    stored = Some(labels);
                } else {
                    LABELS.delete(&mut batch, &id);
                }
                next = rows.next().transpose()?;
            }
            if stored.is_none() {
                stored = self.rebuild_labels(&mut batch, task)?;
            }
            found.extend(stored.map(|labels| (task, labels)));
            if batch.len() >= BATCH_ROWS {
                self.records.write_blocking(std::mem::take(&mut batch))?;
            }
        }
        for row in next.map(Ok).into_iter().chain(rows) {
            LABELS.delete(&mut batch, &row?.0);
        }
        self.records.commit_blocking(batch)?;
        Ok(found.into_iter().collect())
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
