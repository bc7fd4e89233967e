//! The segments of each run's log that this node has copied.

use super::rows::{decode, encode, lease_key};
use super::{TaskRecords, TaskRecordsError};
use crate::service::logs::LogCopy;
use adapter_contract::contract::RunKey;
use consensus_core::negotiation::Attempt;
use consensus_store::{RecordBatch, StoreError};
use node_storage::tables::LOG_COPIES;

impl TaskRecords {
    pub(crate) fn each_log_copy(&self, mut visit: impl FnMut(LogCopy)) -> Result<(), TaskRecordsError> {
        self.each(LOG_COPIES, |_, value| decode(LOG_COPIES, value).map(&mut visit))
    }

    /// Replaces or deletes a run's row. Durable on return.
    pub(crate) async fn put_log_copy(&self, run: RunKey, copy: Option<&LogCopy>) -> Result<(), TaskRecordsError> {
        let (mut batch, key) = (RecordBatch::default(), lease_key(&Attempt { task: run.task, fence: run.fence }));
        match copy {
            Some(copy) => batch.put(LOG_COPIES, &key, &encode(copy)),
            None => batch.delete(LOG_COPIES, &key),
        }
        Ok(self.records().write(batch).await.unwrap_or(Err(StoreError::Stopped))?)
    }
}
