//! Raises alerts about overdue invoices and disputed statements.

use super::{Selection, Settlements};
use consensus_billing::money::Currency;
use node_api::alerts::NewAlert;
use node_api::billing::invoice::InvoiceState;
use node_api::problem::ApiError;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const CHECK_EVERY: Duration = Duration::from_secs(60);

fn alert(kind: &'static str, subject: String, summary: String, next_step: String) -> NewAlert {
    NewAlert { kind, subject, summary, next_step, user: None, token: None, address: None }
}

impl Settlements {
    /// Raises an alert for each invoice or statement when it first needs attention, and again after a restart.
    pub async fn watch(self, raise: impl Fn(NewAlert) + Send + 'static, stop: CancellationToken) {
        let mut raised = BTreeSet::new();
        while !stop.is_cancelled() {
            match self.query(Self::alerts).await {
                Ok(alerts) => {
                    let current = alerts.iter().map(|alert| alert.subject.clone()).collect();
                    let known: BTreeSet<String> = std::mem::replace(&mut raised, current);
                    alerts.into_iter().filter(|alert| !known.contains(&alert.subject)).for_each(&raise);
                }
                Err(error) => tracing::warn!(error = error.detail, "failed to check invoices and statements"),
            }
            // So that an invoice can be itemised while its provider is offline.
            stop.run_until_cancelled(self.refresh_discounts(|_, is_agreed| is_agreed)).await;
            stop.run_until_cancelled(tokio::time::sleep(CHECK_EVERY)).await;
        }
    }

    fn alerts(&self) -> Result<Vec<NewAlert>, ApiError> {
        let mut alerts = Vec::new();
        for invoice in self.invoices(&Selection::default())?.into_iter().filter(|it| it.state == InvoiceState::Overdue)
        {
            let currency = Currency::new(&invoice.total.currency);
            let amount = format!("{} {currency}", currency.rounded(invoice.outstanding_micro.into()));
            let (buyer, provider, number) = (invoice.buyer, invoice.provider, invoice.number);
            let summary = format!("Invoice {number} is overdue: {buyer} owes {provider} {amount}.");
            let next_step = "See `causeway invoice balances`. Once it is paid, run `causeway payment record`.";
            alerts.push(alert("invoice_overdue", number, summary, next_step.to_owned()));
        }
        for view in self.statements(&Selection::default())? {
            let Some(dispute) = view.dispute else { continue };
            let (buyer, provider, period, ground) = (view.buyer, view.provider, view.period, dispute.ground);
            let summary =
                format!("{buyer} disputes the statement of {provider} for {period}, on the ground `{ground}`.");
            let next_step = format!("Compare both regions' figures with `causeway statement show {}`.", view.id);
            alerts.push(alert("statement_disputed", view.id, summary, next_step));
        }
        Ok(alerts)
    }
}
