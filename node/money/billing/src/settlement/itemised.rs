//! Reads what an invoice's items are made from: the month's receipts, and the provider's discounts.

use super::Settlements;
use super::detail::{DetailedInvoice, Itemiser};
use super::parts::ChargeFacts;
use crate::Accounts;
use crate::service::{SCAN_ROWS, internal};
use consensus_billing::money::Currency;
use consensus_billing::month::MonthKey;
use consensus_billing::period::Period;
use consensus_billing::run::Side;
use consensus_billing::store;
use cpi::ids::MemberId;
use futures::future::join_all;
use node_api::billing::statement::StatementId;
use node_api::problem::ApiError;
use std::collections::{BTreeMap, BTreeSet};

impl Settlements {
    /// Fetches the discounts that are missing for the selected months of purchases. `selects` also gets whether the month
    /// is agreed. The discounts of a provider that does not respond stay as they are.
    pub(super) async fn refresh_discounts(&self, selects: impl Fn(MonthKey, bool) -> bool + Send + 'static) {
        let outdated = self.query(move |this| {
            let mut providers: BTreeSet<MemberId> = BTreeSet::new();
            for (key, month) in this.months()? {
                if key.side == Side::Buyer && key.partner != this.accounts.me && selects(key, month.agreed().is_some())
                {
                    let known_until = this.accounts.discounts(key.side, key.partner).map_err(internal)?.known_until;
                    providers.extend(month.agreed().is_none_or(|it| it.issued_at > known_until).then_some(key.partner));
                }
            }
            Ok(providers)
        });
        let fetch = |provider| async move {
            if let Err(error) = self.accounts.fetch_discounts(&self.mesh, provider).await {
                tracing::debug!(member = %provider, %error, "failed to fetch a provider's discounts");
            }
        };
        // The caller reads the same rows next, and reports a failure.
        join_all(outdated.await.unwrap_or_default().into_iter().map(fetch)).await;
    }

    /// An invoice with its items. It reads every receipt of the month.
    pub(super) async fn detailed_invoice(
        &self,
        id: StatementId,
        currency: String,
    ) -> Result<DetailedInvoice, ApiError> {
        let absent = || ApiError::not_found(format!("invoice {id}-{currency}"));
        let key = self.key_of(id).ok_or_else(absent)?;
        self.refresh_discounts(move |month, is_agreed| month == key && is_agreed).await;
        self.query(move |this| {
            let (invoice, records) = (this.invoice(id, &currency)?, &this.accounts.store);
            let discounts = this.accounts.discounts(key.side, key.partner).map_err(internal)?;
            let (mut itemiser, mut after) = (Itemiser::default(), None);
            while let page @ [.., (last, _)] =
                &store::charged_runs(records, key.period, after, SCAN_ROWS.0).map_err(internal)?[..]
            {
                for (run_key, run) in page.iter().filter(|(run_key, _)| run_key.1 == key.side) {
                    let Some(receipt) = run.receipts().agreed() else { continue };
                    let is_invoiced = (receipt.provider, receipt.buyer) == (id.provider, id.buyer)
                        && receipt.amount.currency().as_str() == currency;
                    let charge = receipt.charges().find(|charge| charge.period == key.period);
                    let Some(charge) = charge.filter(|_| is_invoiced) else { continue };

                    let facts = ChargeFacts::read(records, *run_key, run, receipt, &charge)?;
                    for part in facts.parts(receipt, &charge, &discounts) {
                        itemiser.add(receipt, &part);
                    }
                }
                after = Some(*last);
            }
            let month = store::month(records, key).map_err(internal)?.unwrap_or_default();
            let is_known = month.agreed().is_some_and(|statement| statement.issued_at <= discounts.known_until);
            Ok(DetailedInvoice { detail: itemiser.finish(&invoice.total, is_known), invoice })
        })
        .await
    }
}

impl Accounts {
    /// The volume rebates that this region has granted in agreed statements, in millionths, by month, pool and currency.
    pub async fn rebates_granted(self) -> Result<BTreeMap<(Period, String, Currency), i128>, ApiError> {
        self.query(|this| {
            let mut rebates = BTreeMap::new();
            for (key, month) in store::months(&this.store).map_err(internal)? {
                let statement = month.agreed().filter(|_| key.side == Side::Provider);
                for line in statement.iter().flat_map(|it| &it.summary.lines).filter(|line| line.rebate_micro > 0) {
                    let key = (key.period, line.item.pool.to_string(), line.item.currency.clone());
                    *rebates.entry(key).or_default() += i128::from(line.rebate_micro);
                }
            }
            Ok(rebates)
        })
        .await
    }
}
