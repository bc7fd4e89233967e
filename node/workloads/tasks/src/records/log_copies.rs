//! The segments of each run's log that this node has copied.

use super::rows::ByRun;
use super::{TaskRecords, TaskRecordsError};
use crate::service::logs::LogCopy;
use adapter_contract::contract::RunKey;
use node_storage::{Table, tables};

const LOG_COPIES: ByRun<LogCopy> = Table::bincode::<3>(tables::LOG_COPIES);

impl TaskRecords {
    pub(crate) fn each_log_copy(&self, mut visit: impl FnMut(LogCopy)) -> Result<(), TaskRecordsError> {
        Ok(LOG_COPIES.rows(&self.records).values().try_for_each(|copy| copy.map(&mut visit))?)
    }

    /// Replaces or deletes a run's row. Durable on return.
    pub(crate) async fn put_log_copy(&self, run: RunKey, copy: Option<&LogCopy>) -> Result<(), TaskRecordsError> {
        Ok(LOG_COPIES.write(&self.records, &(run.task, run.fence), copy).await?)
    }
}
