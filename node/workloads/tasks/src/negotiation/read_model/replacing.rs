//! Replaces the rows of ended tasks, which the negotiation no longer writes.

use super::TaskReadModel;
use crate::records::TaskRecordsError;
use consensus_core::negotiation::TaskRecord;
use consensus_core::negotiation::recovery::TaskCopy;
use std::sync::Arc;

impl TaskReadModel {
    /// Replaces the record of an ended task of this origin. Durable on return.
    pub(crate) async fn replace_record(&self, record: TaskRecord) -> Result<(), TaskRecordsError> {
        self.records.put_ended_record(&record).await?;
        self.write().tasks.entry(record.task).and_modify(|task| task.record = Arc::new(record));
        Ok(())
    }

    /// Replaces all rows of an ended task of another origin. Durable on return. Blocking.
    pub(crate) fn replace_ended(&self, copy: TaskCopy) -> Result<(), TaskRecordsError> {
        let id = copy.record.task;
        let mut summary = self.records.summary(id)?.unwrap_or_default();
        summary.reason = copy.custody.end.as_ref().and_then(|end| end.reason.clone());
        self.records.replace_ended(copy, &summary)?;

        let mut inner = self.write();
        inner.tasks.remove(&id);
        inner.summaries.remove(&id);
        Ok(())
    }
}
