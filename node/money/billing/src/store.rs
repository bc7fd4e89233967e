//! Billing's tables in the node's record store, and its view of the stored tasks.

use crate::index::ReceiptIndex;
use crate::{evidence, labels, products};
use consensus_billing::Commit;
use consensus_billing::change::Change;
use consensus_billing::measure::Basis;
use consensus_billing::observation::TaskFacts;
use consensus_billing::receipt::BATCH_MAX;
use consensus_billing::run::Side;
use consensus_billing::store::{ReadError, Row, Store, Table, Write, decode_run, key_bytes, parse_key};
use consensus_core::negotiation::{Attempt, ChargedRun, RunTime};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{ContentDigest, TaskId};
use node_api::access::Owner;
use node_storage::tables;
use node_tasks::negotiation::{TaskEntry, TaskReadModel};
use std::sync::Arc;

/// Returns the basis of measures for a pool and a server class of this region.
pub type BasisLookup = Arc<dyn Fn(&str, &str) -> Option<Basis> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct NodeStore {
    pub records: Records,
    pub tasks: Arc<TaskReadModel>,
    pub basis: BasisLookup,
    pub index: Arc<ReceiptIndex>,
}

const UNREPORTED: node_storage::Table<ContentDigest, Vec<u8>> =
    node_storage::Table::plain(tables::REPORT_QUEUE).under(&[tables::QUEUED_RECEIPTS]);

/// The state machine encodes its own keys and rows, and reports those that it cannot decode.
pub(crate) fn stored(table: Table) -> node_storage::Table<Vec<u8>, Vec<u8>> {
    node_storage::Table::plain(match table {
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
    })
}

/// Whether this region has provided `run`, and closed its meter. Another run under that id would not be charged.
pub fn is_settled_sale(records: &Records, run: Attempt) -> bool {
    let Ok(Some(row)) = stored(Table::Runs).get(records, &key_bytes(&[], (run, Side::Provider))) else { return false };
    !decode_run(&row).is_ok_and(|sale| sale.is_live())
}

pub(crate) fn failed(error: impl ToString) -> ReadError {
    ReadError(error.to_string())
}

impl NodeStore {
    /// The time of a task's bound run, with what was added to it.
    fn run_time(&self, task: &TaskEntry) -> RunTime {
        let mut time = task.record.admission.needs.run_time(&task.record.need);
        time.limit_ms = task.custody.facts.max_runtime_ms(&task.record.need);
        let Some(binding) = task.custody.binding.as_ref().filter(|_| task.custody.end.is_none()) else { return time };

        if let Some(limit_ms) = task.custody.facts.raised_limit_ms(binding.fence) {
            time.limit_ms = time.limit_ms.max(limit_ms);
        }
        time
    }

    /// Applies a commit's writes and queues its changes for the reports and its disputes for the credit scores,
    /// atomically with `batch`. Blocks until they are on disk.
    pub fn write(
        &self,
        Commit { writes, changes, disputes, .. }: &Commit,
        mut batch: RecordBatch,
    ) -> Result<(), StoreError> {
        for Write { table, key, value } in writes {
            stored(*table).set(&mut batch, key, value.as_ref());
            // Only a new purchase is added to its project's index.
            if let (Table::Projects, Ok((run, _))) = (table, parse_key(key)) {
                labels::note_task(self, run.task, &mut batch);
                products::note_purchase(self, run, &mut batch);
            }
        }
        for row in changes.chunks(BATCH_MAX).map(Change::encode) {
            // No change occurs twice, so its digest is a unique key.
            UNREPORTED.put(&mut batch, &ContentDigest::of(&row), &row);
        }
        products::note_corrections(changes, &mut batch);
        crate::credit_notes::request_excess(&mut batch, changes);
        evidence::enqueue(&mut batch, &disputes.iter().filter_map(evidence::of_dispute).collect::<Vec<_>>());
        self.index.commit(self, writes, batch)
    }
}

impl Store for NodeStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        stored(table).get(&self.records, key).map_err(failed)
    }

    fn scan(&self, table: Table, from: &[u8], limit: usize) -> Result<Vec<Row>, ReadError> {
        stored(table).rows(&self.records).from(from).page(limit).map_err(failed)
    }

    fn scan_back(&self, table: Table, from: &[u8], limit: usize) -> Result<Vec<Row>, ReadError> {
        stored(table).rows(&self.records).through(from).descending().page(limit).map_err(failed)
    }

    fn damaged(&self, table: Table, key: &[u8], error: ReadError) -> ReadError {
        failed(stored(table).damaged(&self.records, key, error.0))
    }

    fn basis(&self, pool: &str, class: &str) -> Option<Basis> {
        (self.basis)(pool, class)
    }

    fn charged_run(&self, run: Attempt) -> Result<Option<ChargedRun>, ReadError> {
        self.tasks.records().charged_run(run).map_err(failed)
    }

    fn task(&self, task: TaskId) -> Result<Option<TaskFacts>, ReadError> {
        Ok(self.tasks.task(task).map_err(failed)?.map(|task| TaskFacts {
            origin: task.custody.origin,
            project: Owner::parse(&task.record.principal).project.into(),
            max_runtime_ms: self.run_time(&task).total_ms(),
            progress: (&*task.custody).into(),
            replaced: task.past_runs.iter().map(|run| (run.fence, (&**run).into())).collect(),
        }))
    }
}

node_storage::stored_tables!(binary: UNREPORTED);
