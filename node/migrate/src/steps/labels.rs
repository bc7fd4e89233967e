//! Deletes the labels of tasks that no longer exist. A node that went back to a release without labels left them behind.

use super::convert_each;
use consensus_store::{Records, StoreError};
use cpi::ids::TaskId;
use node_storage::{Table, tables};

const LABELS: Table<TaskId, Vec<u8>> = Table::plain(tables::TASK_LABELS);
const SUMMARIES: Table<TaskId, Vec<u8>> = Table::plain(tables::TASK_SUMMARIES);

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    convert_each(records, LABELS, |batch, id, _| {
        if !SUMMARIES.contains(records, &id)? {
            LABELS.delete(batch, &id);
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::testing::{open, put};

    #[test]
    fn only_the_labels_of_a_removed_task_are_deleted() {
        let (_folder, records) = open();
        let [kept, removed] = [TaskId([1; 16]), TaskId([2; 16])];
        put(&records, SUMMARIES, &kept, &vec![1]);
        put(&records, LABELS, &kept, &vec![1]);
        put(&records, LABELS, &removed, &vec![1]);

        run(&records).unwrap();

        assert_eq!(Vec::from_iter(LABELS.rows(&records).keys().map(Result::unwrap)), [kept]);
    }
}
