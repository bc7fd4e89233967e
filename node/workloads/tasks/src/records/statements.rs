//! What providers signed about the runs that this node bound. Like receipts, these rows outlive their tasks: a receipt
//! can be corrected and disputed at any time.

use super::{TaskRecords, TaskRecordsError};
use consensus_core::negotiation::{Attempt, EventKind, SignedStatement};
use consensus_store::RecordBatch;
use cpi::ids::{Fence, TaskId};
use node_storage::{Table, tables};

/// By run and by the kind of the event that the statement caused.
const STATEMENTS: Table<(TaskId, (Fence, u8)), SignedStatement> = Table::bincode::<1>(tables::SIGNED_STATEMENTS);

impl TaskRecords {
    pub(crate) fn put_statement(batch: &mut RecordBatch, run: Attempt, kind: EventKind, signed: &SignedStatement) {
        STATEMENTS.put(batch, &(run.task, (run.fence, kind as u8)), signed);
    }

    /// A run's signed offer, acceptance and outcome, in that order, as far as this node received them.
    pub fn statements(&self, run: Attempt) -> Result<Vec<SignedStatement>, TaskRecordsError> {
        let key = |kind: u8| (run.task, (run.fence, kind));
        STATEMENTS.rows(&self.records).from(&key(0)).through(&key(u8::MAX)).map(|row| Ok(row?.1)).collect()
    }
}

node_storage::stored_tables!(binary: STATEMENTS);
