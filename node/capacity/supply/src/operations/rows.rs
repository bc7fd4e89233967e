//! Storage of operations: one row each, plus the last revision queued for its webhook. A machine's project has a row
//! of its own, because the machine can outlive the records of its operations.

use consensus_base::codec::CodecError;
use consensus_core::operation::{OperationPhase, OperationRecord, Verb};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::TaskId;
use node_alerts::{Alerts, Webhook};
use node_api::access::Owner;
use node_api::operations::OperationView;
use node_storage::{Table, tables};

const OPERATIONS: Table<TaskId, OperationRecord> = Table::bincode::<1>(tables::OPERATIONS);
const OWNERS: Table<TaskId, String> = Table::plain(tables::MACHINE_OWNERS);
const QUEUED: Table<TaskId, u32> = Table::plain(tables::WEBHOOK_DELIVERIES);

/// Why operation records could not be read.
#[derive(Debug, thiserror::Error)]
pub enum OperationRowsError {
    /// The record store failed.
    #[error("failed to access the node's records")]
    Store(#[from] StoreError),
    /// Not returned: a damaged row is a [`StoreError::Damaged`].
    #[error("an operation record is damaged")]
    Row(#[from] CodecError),
}

/// Typed access to the operation tables.
#[derive(Clone)]
pub struct OperationRows(Records);

impl OperationRows {
    /// Wraps the node's record store.
    pub fn new(records: Records) -> Self {
        Self(records)
    }

    /// Reads an operation.
    pub fn get(&self, id: TaskId) -> Result<Option<OperationRecord>, OperationRowsError> {
        Ok(OPERATIONS.get(&self.0, &id)?)
    }

    /// Calls `take` with each operation, in id order.
    pub fn each(&self, mut take: impl FnMut(OperationRecord)) -> Result<(), OperationRowsError> {
        Ok(OPERATIONS.rows(&self.0).values().try_for_each(|record| record.map(&mut take))?)
    }

    /// Writes an operation; `durable` is called once it is on disk.
    pub fn put(&self, record: &OperationRecord, durable: impl FnOnce(Result<(), StoreError>) + Send + 'static) {
        let mut batch = RecordBatch::default();
        OPERATIONS.put(&mut batch, &record.id, record);
        if matches!(record.verb, Verb::Provision | Verb::Reserve) {
            OWNERS.put(&mut batch, &record.resource, &Owner::parse(&record.principal).project.to_owned());
        }
        self.0.write_then(batch, durable);
    }

    /// The project of a machine or reservation.
    pub fn project_of(&self, resource: TaskId) -> Result<Option<String>, OperationRowsError> {
        Ok(OWNERS.get(&self.0, &resource)?)
    }

    /// Deletes operations, their webhook progress and the owners of what they released, without waiting for the write.
    pub fn delete(&self, ids: &[TaskId]) {
        let mut batch = RecordBatch::default();
        for id in ids {
            if let Ok(Some(record)) = self.get(*id)
                && matches!((record.verb, record.phase), (Verb::Release | Verb::Unreserve, OperationPhase::Done))
            {
                OWNERS.delete(&mut batch, &record.resource);
            }
            OPERATIONS.delete(&mut batch, id);
            QUEUED.delete(&mut batch, id);
        }
        // Ignore failures: a row that remains is evicted again after a restart.
        self.0.write_then(batch, |_| {});
    }

    /// Queues an operation's state for its webhook in place of earlier ones, unless it has been queued before. It does not
    /// wait for the write: if that is lost, the next start repeats it.
    pub(super) fn queue_webhook(&self, alerts: &Alerts, record: &OperationRecord) -> Result<(), OperationRowsError> {
        let Some(notify) = record.notify.as_deref().and_then(|text| serde_json::from_str(text).ok()) else {
            return Ok(());
        };
        if QUEUED.get(&self.0, &record.id)?.unwrap_or(0) >= record.revision {
            return Ok(());
        }

        let webhook = Webhook::Operation(record.id.to_string(), notify);
        let view = OperationView::from(record);
        let text = serde_json::to_string(&view).expect("a view has only plain fields");

        let mut batch = RecordBatch::default();
        alerts.clear_queue(&mut batch, &webhook)?;
        alerts.queue(&mut batch, webhook, &text, &view);
        QUEUED.put(&mut batch, &record.id, &record.revision);
        self.0.write_then(batch, |_| {});
        Ok(())
    }
}

node_storage::stored_tables!(binary: OPERATIONS, OWNERS, QUEUED);

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_base::time::Timestamp;

    #[test]
    fn a_machine_keeps_its_project_until_its_release_is_evicted() {
        let folder = tempfile::tempdir().expect("a folder");
        let rows = OperationRows::new(Records::open(folder.path()).expect("opens"));
        let machine = TaskId([9; 16]);
        let record = |id, verb, principal: &str| OperationRecord {
            id: TaskId([id; 16]),
            resource: machine,
            adapter: String::new(),
            verb,
            request: bytes::Bytes::new(),
            principal: principal.to_owned(),
            notify: None,
            phase: OperationPhase::Done,
            calls: 1,
            sight: None,
            begun: Timestamp(0),
            ended: None,
            revision: 1,
        };
        let project = || rows.project_of(machine).expect("read");
        let (provision, release) = (record(1, Verb::Provision, "ann/vision"), record(2, Verb::Release, "operator"));
        rows.put(&provision, drop);
        rows.put(&release, drop);
        assert_eq!(project().as_deref(), Some("vision"));
        rows.delete(&[provision.id]);
        assert_eq!(project().as_deref(), Some("vision"));
        rows.delete(&[release.id]);
        assert_eq!(project(), None);
    }
}
