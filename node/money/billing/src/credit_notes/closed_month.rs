//! Requests a credit note for lost work that a closed month has charged.

use super::exchange::UNSENT;
use super::note::Note;
use consensus_billing::change::Change;
use consensus_store::RecordBatch;
use node_api::billing::credit_notes::CreditNoteCause;

const REASON: &str = "the run was interrupted, and a closed month had charged work that was lost";

/// Adds the requests that a buyer's newly agreed receipts call for to the batch that stores them. A run has one final
/// receipt, so no request replaces an earlier one. The provider puts the exact amount in place of the estimate.
pub(crate) fn request_excess(batch: &mut RecordBatch, changes: &[Change]) {
    for Change { project, after, .. } in changes {
        let (Some(project), Some(receipt)) = (project, after) else { continue };
        let Some(excess) = receipt.invoiced_excess() else { continue };
        let parties = (receipt.run, receipt.provider, receipt.buyer);
        let mut note = Note::new(parties, (CreditNoteCause::ClosedMonth, ()), excess, REASON.to_owned());
        note.project = Some(project.to_string());
        note.undelivered = (note.provider != note.buyer).then(|| UNSENT.to_owned());
        note.put(batch);
    }
}
