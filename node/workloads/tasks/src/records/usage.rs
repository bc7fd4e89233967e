//! What this node has sampled of each task's usage.

use super::TaskRecords;
use crate::service::usage::history::{ChipPower, History};
use consensus_store::{RecordBatch, StoreError};
use cpi::ids::TaskId;
use node_storage::{Table, tables};

pub(super) const USAGE: Table<TaskId, History> = Table::versioned::<1>(tables::TASK_USAGE).skipping_damaged();
/// A copy of a part of [`USAGE`], because lists of tasks read it.
pub(super) const CHIP_POWER: Table<TaskId, ChipPower> =
    Table::versioned::<1>(tables::TASK_CHIP_POWER).skipping_damaged();

impl TaskRecords {
    pub(crate) fn usage(&self, task: TaskId) -> Result<History, StoreError> {
        Ok(USAGE.get(&self.records, &task)?.unwrap_or_default())
    }

    pub(crate) fn chip_power(&self, task: TaskId) -> Result<Option<ChipPower>, StoreError> {
        CHIP_POWER.get(&self.records, &task)
    }

    pub(crate) fn put_usage(batch: &mut RecordBatch, task: TaskId, history: &History) {
        USAGE.put(batch, &task, history);
        if let Some(power) = &history.power {
            CHIP_POWER.put(batch, &task, power);
        }
    }
}

node_storage::stored_tables!(json: USAGE, CHIP_POWER);
