//! What an origin stores about the removal of its tasks' files from other regions, and what users have set on results.

use super::copies::KEPT_UNTIL;
use super::{TaskRecords, TaskRecordsError};
use consensus_store::RecordBatch;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_storage::gate::Action;
use node_storage::{Table, gate, tables};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// By task or array. This table is in escrow, so a restored origin applies its rows again.
pub(crate) const MARKS: Table<TaskId, Mark> = Table::versioned::<1>(tables::RESULT_MARKS).skipping_damaged();
/// The removals that regions have yet to confirm.
pub(crate) const REMOVALS: Table<(MemberId, TaskId), Removal> =
    Table::versioned::<1>(tables::TASK_REMOVALS).under(b"p").skipping_damaged();
/// The regions that have confirmed that they have nothing of a task any more.
pub(crate) const CLEARED: Table<TaskId, Vec<MemberId>> = Table::versioned::<1>(tables::TASK_REMOVALS).under(b"d");
/// At each custodian: those that the origin's policy no longer allows to get copies.
pub(crate) const EXCLUDED: Table<TaskId, Vec<MemberId>> = Table::versioned::<1>(tables::TASK_REMOVALS).under(b"x");
/// The projects whose policy is being applied to their stored data, with the time of the request in Unix ms.
pub(crate) const CASCADES: Table<String, u64> = Table::versioned::<1>(tables::TASK_REMOVALS).under(b"c");

/// The limits of [`MARKS`], which then takes about 2 MiB of the escrow. Deletions leave the rest to kept results.
const MARKS_MAX: usize = 20_000;
const DELETION_MARKS_MAX: usize = 10_000;

/// What a user last did to the results of a task or array.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// Until when they are kept or, if they were deleted, would have been. In Unix ms.
    pub until_ms: u64,
    pub deletion: Option<DeletionMark>,
}

/// The options of a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletionMark {
    pub with_inputs: bool,
    pub is_purge: bool,
}

/// The removal of a task's files from one region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Removal {
    pub project: String,
    /// A policy never removes a last copy. Otherwise a user deleted the results.
    pub is_for_policy: bool,
    /// A purge removes the region's record of the task too. A policy's removal is always one.
    pub is_purge: bool,
    /// The deleted files, which the region may also have cached.
    pub deleted: Vec<ContentDigest>,
    pub since_ms: u64,
}

impl TaskRecords {
    pub(crate) fn excluded(&self, task: TaskId) -> Result<Option<Vec<MemberId>>, TaskRecordsError> {
        Ok(EXCLUDED.get(&self.records, &task)?)
    }

    /// Adds a mark to `batch`, unless the table is full. Then only later backups have the change.
    pub(crate) fn put_mark(&self, batch: &mut RecordBatch, id: TaskId, mark: Mark) -> Result<(), TaskRecordsError> {
        let limit = if mark.deletion.is_some() { DELETION_MARKS_MAX } else { MARKS_MAX };
        if MARKS.contains(&self.records, &id)? || MARKS.rows(&self.records).keys().take(limit).count() < limit {
            MARKS.put(batch, &id, &mark);
        } else {
            tracing::warn!(task_id = %id, limit, "the escrow is full of kept and deleted results; make a backup");
        }
        Ok(())
    }

    /// The tasks and arrays of this origin whose results users keep. Blocking.
    pub(crate) fn marked_as_kept(&self) -> Result<BTreeSet<TaskId>, TaskRecordsError> {
        let marks: Vec<(TaskId, Mark)> = MARKS.rows(&self.records).collect::<Result<_, _>>()?;
        Ok(marks.into_iter().filter(|(_, mark)| mark.deletion.is_none()).map(|(id, _)| id).collect())
    }

    /// Keeps the results whose marks have returned from the escrow, and removes the marks that have expired.
    /// `elements_of` lists an array's ended tasks. Returns the tasks that are now kept for another time. Blocking.
    pub(crate) fn apply_marks(
        &self,
        now_ms: u64,
        elements_of: impl Fn(TaskId) -> Vec<TaskId>,
    ) -> Result<Vec<TaskId>, TaskRecordsError> {
        let mut batch = RecordBatch::default();
        let mut changed = Vec::new();
        for row in MARKS.rows(&self.records) {
            let (id, mark) = row?;
            if mark.until_ms <= now_ms {
                if gate::allows(Action::ExpireRecords) {
                    MARKS.delete(&mut batch, &id);
                }
            } else if mark.deletion.is_none() && self.kept_until_ms(id)? != Some(mark.until_ms) {
                for task in elements_of(id).into_iter().chain([id]) {
                    KEPT_UNTIL.put(&mut batch, &task, &mark.until_ms);
                    changed.push(task);
                }
            }
        }

        if !batch.is_empty() {
            self.records.write_blocking(batch)?;
        }
        Ok(changed)
    }
}

node_storage::stored_tables!(json: MARKS, REMOVALS, CLEARED, EXCLUDED, CASCADES);

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_store::Records;

    #[test]
    fn a_mark_from_the_escrow_keeps_an_array_and_its_elements_until_it_expires() {
        let folder = tempfile::tempdir().unwrap();
        let tasks = TaskRecords::new(Records::open(folder.path()).unwrap());
        let [array, element, deleted] = [1, 2, 3].map(|byte| TaskId([byte; 16]));
        let deletion = Some(DeletionMark { with_inputs: false, is_purge: false });

        let mut batch = RecordBatch::default();
        tasks.put_mark(&mut batch, array, Mark { until_ms: 100, deletion: None }).unwrap();
        tasks.put_mark(&mut batch, deleted, Mark { until_ms: 100, deletion }).unwrap();
        tasks.records().commit_blocking(batch).unwrap();

        assert_eq!(tasks.apply_marks(50, |_| vec![element]).unwrap(), [element, array]);
        assert_eq!(tasks.kept_by_owners(50).unwrap(), BTreeSet::from([array, element]));
        assert!(tasks.apply_marks(50, |_| vec![element]).unwrap().is_empty());

        tasks.apply_marks(100, |_| Vec::new()).unwrap();
        assert_eq!(MARKS.rows(tasks.records()).count(), 0);
    }
}
