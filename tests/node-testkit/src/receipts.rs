//! Reads the receipts that billing has stored.

use crate::Node;
use consensus_billing::receipt::Receipt;
use consensus_billing::run::Receipts;
use consensus_billing::store::decode_run;
use node_storage::{Table, tables};
use std::time::Duration;

const RUNS: Table<Vec<u8>, Vec<u8>> = Table::plain(tables::BILLED_RUNS);
/// A period begins and ends at some tick within the seconds for which a test lets the loops run.
const TOLERANCE: Duration = Duration::from_secs(20);

impl Node {
    /// The receipts of each run and rental period, in the order of their ids.
    pub fn receipts(&self) -> Vec<Receipts> {
        RUNS.rows(&self.records).values().map(|row| decode_run(&row.unwrap()).unwrap().receipts().clone()).collect()
    }
}

/// Asserts that both nodes have the same countersigned receipts and no others, and returns them.
#[track_caller]
pub fn agreed_receipts(buyer: &Node, provider: &Node) -> Vec<Receipt> {
    let bought = agreed_at(buyer);
    assert_eq!(bought, agreed_at(provider));
    bought
}

#[track_caller]
fn agreed_at(node: &Node) -> Vec<Receipt> {
    let mut agreed = Vec::new();
    for receipts in node.receipts() {
        assert!(receipts.open.is_none() && !receipts.is_disputed(), "unconfirmed at {}: {receipts:?}", node.mesh.me());
        agreed.extend(receipts.agreed().cloned());
    }
    agreed
}

/// Asserts that the nodes have agreed on final receipts for these times at [`crate::PRICE_HOUR_MICRO`], and no others.
#[track_caller]
pub fn assert_charged(buyer: &Node, provider: &Node, expected: &[Duration]) {
    let receipts = agreed_receipts(buyer, provider);
    assert!(receipts.iter().all(Receipt::is_closing), "a meter still runs: {receipts:?}");

    let charged: Vec<_> = receipts.iter().map(|receipt| Duration::from_millis(receipt.amount.micro())).collect();
    let is_close = charged.iter().zip(expected).all(|(charged, expected)| charged.abs_diff(*expected) <= TOLERANCE);
    assert!(charged.len() == expected.len() && is_close, "charged {charged:?}, expected {expected:?}");
}
