//! Billing's tables in the node's record store, and its view of the stored tasks.

use crate::evidence;
use consensus_billing::Commit;
use consensus_billing::change::Change;
use consensus_billing::measure::Basis;
use consensus_billing::observation::TaskFacts;
use consensus_billing::receipt::BATCH_MAX;
use consensus_billing::store::{ReadError, Row, Store, Table, Write};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{ContentDigest, TaskId};
use node_api::access::Owner;
use node_storage::tables;
use node_tasks::negotiation::TaskReadModel;
use std::sync::Arc;

/// Returns the basis of measures for a pool and a server class of this region.
pub type BasisLookup = Arc<dyn Fn(&str, &str) -> Option<Basis> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct NodeStore {
    pub records: Records,
    pub tasks: Arc<TaskReadModel>,
    pub basis: BasisLookup,
}

fn id_of(table: Table) -> consensus_store::Table {
    match table {
        Table::Runs => tables::BILLED_RUNS,
        Table::Live => tables::OPEN_BILLED_RUNS,
        Table::Outbox => tables::RECEIPT_OUTBOX,
        Table::Projects => tables::PROJECT_RUNS,
        Table::Journal => tables::LEDGER_ENTRIES,
        Table::Balances => tables::LEDGER_BALANCES,
        Table::State => tables::BILLING_STATE,
        Table::Allocations => tables::ALLOCATIONS,
        Table::Months => tables::BILLED_MONTHS,
        Table::Charges => tables::MONTH_RUNS,
        Table::Payments => tables::PAYMENTS,
        Table::Spending => tables::PROJECT_SPENDING,
    }
}

fn failed(error: impl ToString) -> ReadError {
    ReadError(error.to_string())
}

impl NodeStore {
    /// Applies a commit's writes and queues its changes for the reports and its disputes for the credit scores,
    /// atomically. Blocks until they are on disk.
    pub fn write(&self, Commit { writes, changes, disputes, .. }: &Commit) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();
        for Write { table, key, value } in writes {
            match value {
                Some(value) => batch.put(id_of(*table), key, value),
                None => batch.delete(id_of(*table), key),
            }
        }
        for row in changes.chunks(BATCH_MAX).map(Change::encode) {
            // No change occurs twice, so its digest is a unique key.
            let key = [&[tables::QUEUED_RECEIPTS][..], &ContentDigest::of(&row).0].concat();
            batch.put(tables::REPORT_QUEUE, &key, &row);
        }
        evidence::enqueue(&mut batch, &disputes.iter().filter_map(evidence::of_dispute).collect::<Vec<_>>());
        if batch.is_empty() { Ok(()) } else { self.records.write_blocking(batch) }
    }
}

impl Store for NodeStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        self.records.get(id_of(table), key).map_err(failed)
    }

    fn scan(&self, table: Table, from: &[u8], limit: usize) -> Result<Vec<Row>, ReadError> {
        self.records.scan(id_of(table), from, None, limit).map_err(failed)
    }

    fn scan_back(&self, table: Table, from: &[u8], limit: usize) -> Result<Vec<Row>, ReadError> {
        self.records.scan_back(id_of(table), from, limit).map_err(failed)
    }

    fn basis(&self, pool: &str, class: &str) -> Option<Basis> {
        (self.basis)(pool, class)
    }

    fn task(&self, task: TaskId) -> Result<Option<TaskFacts>, ReadError> {
        Ok(self.tasks.task(task).map_err(failed)?.map(|task| TaskFacts {
            origin: task.custody.origin,
            project: Owner::parse(&task.record.principal).project.into(),
            max_runtime_ms: task.record.need.max_runtime_ms,
            progress: (&*task.custody).into(),
            replaced: task.past_runs.iter().map(|run| (run.fence, (&**run).into())).collect(),
        }))
    }
}
