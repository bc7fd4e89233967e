//! Overdue invoices and disputed statements as evidence for credit scores.

use super::Settlements;
use crate::inbox::now;
use consensus_base::time::Timestamp;
use consensus_billing::money::decimal;
use consensus_billing::run::Side;
use consensus_credit::{Citation, Evidence, Kind, Subject};
use node_api::billing::invoice::InvoiceState;
use node_api::problem::ApiError;

const WEEK_MS: u64 = 7 * consensus_billing::DAY_MS;

fn instant(rfc3339: &str) -> Option<Timestamp> {
    rfc3339.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok().map(Timestamp)
}

impl Settlements {
    /// The invoices that other members currently owe past their due date, and their statements that this region disputes.
    /// Repeated calls return the same evidence, except that an unpaid invoice gets a new date each week.
    pub async fn evidence(&self) -> Result<Vec<Evidence>, ApiError> {
        self.query(|this| this.evidence_at(now())).await
    }

    fn evidence_at(&self, now: Timestamp) -> Result<Vec<Evidence>, ApiError> {
        let (months, mut found) = (self.months()?, Vec::new());
        let debts = self.debts(&months)?;
        for (key, month) in months.iter().filter(|(key, _)| key.partner != self.accounts.me) {
            // After a restore, the partner may hold payments that this region has yet to fetch.
            if self.mesh.is_muted(key.partner, node_mesh::StreamClass::Billing) {
                continue;
            }
            let mut add = |kind, at, record: &str, id, detail| {
                let citation = Citation::Record { kind: record.into(), id };
                found.push(Evidence::new(Subject::Member(key.partner), kind, at, citation, detail));
            };
            if key.side == Side::Buyer {
                let view = self.view(*key, month);
                let issued = view.terms.and_then(|terms| instant(&terms.issued_at));
                if let Some((dispute, at)) = view.dispute.zip(issued) {
                    let detail = format!("the statement is disputed on the ground `{}`", dispute.ground);
                    add(Kind::ReceiptDisputed, at, "statement", view.id, detail);
                }
                continue;
            }
            let invoices = self.invoices_of(*key, month, &debts);
            for invoice in invoices.into_iter().filter(|invoice| invoice.state == InvoiceState::Overdue) {
                let Some(due) = instant(&invoice.terms.due_at) else { continue };
                let at = Timestamp(now.0 - now.0.saturating_sub(due.0) % WEEK_MS);
                let (amount, currency) = (decimal(invoice.outstanding_micro.into()), invoice.total.currency);
                let detail = format!("{amount} {currency} were due at {}", invoice.terms.due_at);
                add(Kind::PaymentOverdue, at, "invoice", invoice.number, detail);
            }
        }
        Ok(found)
    }
}
