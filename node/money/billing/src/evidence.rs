//! What billing contributes to credit scores: disputed receipts and statements, and overdue invoices.

use crate::inbox::now;
use consensus_base::time::Timestamp;
use consensus_billing::Dispute;
use consensus_billing::receipt::Ground;
use consensus_credit::{Citation, Evidence, Kind, Subject};
use consensus_store::RecordBatch;
use node_api::billing::receipt_id;
use node_storage::{Table, tables};

/// Evidence that has yet to be counted, by the time of queueing and its first id.
pub const QUEUE: Table<(Timestamp, Vec<u8>), Vec<Evidence>> =
    Table::bincode::<VERSION>(tables::CREDIT_QUEUE).skipping_damaged();
const VERSION: u8 = 1;
/// Evidence in one row of the queue, which keeps a row far below the decoder's limit.
const ROW_ITEMS_MAX: usize = 256;

/// Adds evidence to the queue from which credit scores are computed.
pub fn enqueue(batch: &mut RecordBatch, evidence: &[Evidence]) {
    for row in evidence.chunks(ROW_ITEMS_MAX) {
        QUEUE.put(batch, &(now(), row[0].id.0.to_vec()), &row.to_vec());
    }
}

/// A correction that awaits approval is not a fault, and a lost run has already counted as a failure.
pub(crate) fn of_dispute(dispute: &Dispute) -> Option<Evidence> {
    let detail = match dispute.ground {
        Ground::NeedsApproval | Ground::RunLost => return None,
        Ground::UnknownRun => "the receipt is for a run that was not awarded",
        Ground::Terms => "the receipt differs from the award",
        Ground::Amount => "the receipt's amount does not follow from its price and time",
        Ground::Time => "the receipt charges more time than the run can have taken",
        Ground::Period => "the receipt charges the wrong month",
    };
    let citation = Citation::Record { kind: "receipt".into(), id: receipt_id(dispute.run) };
    Some(Evidence::new(Subject::Member(dispute.provider), Kind::ReceiptDisputed, now(), citation, detail.to_owned()))
}

node_storage::stored_tables!(binary: QUEUE);
