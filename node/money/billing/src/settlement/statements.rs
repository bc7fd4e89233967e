//! Reads statements, their invoices, and what they leave owing.

use super::{Selection, Settlements, side_of};
use crate::inbox::now;
use crate::service::internal;
use consensus_billing::debt::{Debt, debts};
use consensus_billing::money::Currency;
use consensus_billing::month::{Month, MonthKey};
use consensus_billing::period::Period;
use consensus_billing::run::Side;
use consensus_billing::store;
use cpi::ids::MemberId;
use node_api::billing::invoice::{InvoiceState, InvoiceView};
use node_api::billing::payment::{PartnerBalance, as_paid};
use node_api::billing::statement::{StatementId, StatementTotal, StatementView, saturate};
use node_api::problem::ApiError;
use std::collections::BTreeMap;

type Months = BTreeMap<MonthKey, Month>;
type Debts = BTreeMap<(MemberId, Currency), Debt>;

/// The key of lists: the latest month first, and then by `id`.
pub(super) fn list_order(period: &str, id: &str) -> String {
    format!("{:010}{id}", u32::MAX - period.parse::<Period>().map_or(0, u32::from))
}

impl Settlements {
    pub(super) fn months(&self) -> Result<Months, ApiError> {
        store::months(&self.accounts.store).map_err(internal)
    }

    pub(super) fn debts(&self, months: &Months) -> Result<Debts, ApiError> {
        let payments = store::payments(&self.accounts.store).map_err(internal)?;
        Ok(debts(self.accounts.me, months.values().filter_map(Month::agreed), payments.values(), now()))
    }

    /// `None` if this region is not a party.
    pub(super) fn key_of(&self, StatementId { provider, buyer, period }: StatementId) -> Option<MonthKey> {
        let (side, partner) = if buyer == self.accounts.me { (Side::Buyer, provider) } else { (Side::Provider, buyer) };
        [provider, buyer].contains(&self.accounts.me).then_some(MonthKey { side, partner, period })
    }

    pub(super) fn view(&self, key: MonthKey, month: &Month) -> StatementView {
        let id = self.id_of(key);
        let regions = [id.provider, id.buyer].map(|member| self.region(member));
        match &month.statement {
            Some(signed) => StatementView::of_signed(signed, side_of(key.side), regions),
            None => StatementView::of_summary(id, side_of(key.side), regions, &month.summary()),
        }
    }

    /// The selected months without their lines, in the order of lists.
    pub(super) fn statements(&self, selection: &Selection) -> Result<Vec<StatementView>, ApiError> {
        let mut views = Vec::new();
        for (key, month) in self.months()?.iter().filter(|(key, _)| self.selects(selection, **key)) {
            let mut view = StatementView { lines: Vec::new(), ..self.view(*key, month) };
            view.dispute.iter_mut().for_each(|dispute| dispute.lines = Vec::new());
            views.push(view);
        }
        views.sort_by_cached_key(|view| list_order(&view.period, &view.id));
        Ok(views)
    }

    /// One month with its lines and signatures.
    pub(super) fn statement(&self, id: StatementId) -> Result<StatementView, ApiError> {
        let absent = || ApiError::not_found(format!("statement {id}"));
        let key = self.key_of(id).ok_or_else(absent)?;
        let month = store::month(&self.accounts.store, key).map_err(internal)?.ok_or_else(absent)?;
        let mut view = self.view(key, &month);
        month.statement.iter().for_each(|signed| view.attach(&self.accounts.federation, signed));
        Ok(view)
    }

    /// Empty unless both have signed the month's statement.
    pub(super) fn invoices_of(&self, key: MonthKey, month: &Month, debts: &Debts) -> Vec<InvoiceView> {
        let view = self.view(key, month);
        let (Some(terms), Some(_)) = (&view.terms, month.agreed()) else { return Vec::new() };
        let invoice = |total: &StatementTotal| {
            let number = format!("{}-{}", view.id, total.currency);
            let currency = Currency::new(&total.currency);
            let (least, debt) = (currency.payable_micro_min(), debts.get(&(key.partner, currency)));
            // Invoices that are each too small to pay are open once their sum can be paid.
            let is_payable = debt.is_some_and(|debt| debt.net_micro().abs() >= least);
            let open = debt.and_then(|debt| debt.open.iter().find(|open| open.number == number));
            let state = match open {
                _ if key.partner == self.accounts.me => InvoiceState::Internal,
                _ if total.total_micro < 0 => InvoiceState::CreditNote,
                Some(open) if open.is_overdue => InvoiceState::Overdue,
                // A payment of the rounded total can leave a remainder.
                Some(open) if is_payable && open.outstanding_micro >= least.min(total.total_micro.into()) => {
                    InvoiceState::Open
                }
                _ => InvoiceState::Settled,
            };
            InvoiceView {
                number,
                statement: view.id.clone(),
                period: view.period.clone(),
                side: view.side,
                state,
                provider: view.provider.clone(),
                buyer: view.buyer.clone(),
                total: total.clone(),
                outstanding_micro: open.map_or(0, |open| saturate(open.outstanding_micro)),
                terms: terms.clone(),
                lines: view.lines.iter().filter(|line| line.currency == total.currency).cloned().collect(),
            }
        };
        view.totals.iter().map(invoice).collect()
    }

    /// The invoices of the selected months without their lines, in the order of lists.
    pub(super) fn invoices(&self, selection: &Selection) -> Result<Vec<InvoiceView>, ApiError> {
        let months = self.months()?;
        let debts = self.debts(&months)?;
        let selected = months.iter().filter(|(key, _)| self.selects(selection, **key));
        let invoices = selected.flat_map(|(key, month)| self.invoices_of(*key, month, &debts));
        let mut views: Vec<_> = invoices.map(|invoice| InvoiceView { lines: Vec::new(), ..invoice }).collect();
        views.sort_by_cached_key(|view| list_order(&view.period, &view.number));
        Ok(views)
    }

    pub(super) fn invoice(&self, id: StatementId, currency: &str) -> Result<InvoiceView, ApiError> {
        let months = self.months()?;
        let debts = self.debts(&months)?;
        let invoices = self.key_of(id).and_then(|key| Some(self.invoices_of(key, months.get(&key)?, &debts)));
        invoices.into_iter().flatten().find(|invoice| invoice.total.currency == currency).ok_or_else(|| {
            ApiError::not_found(format!("invoice {id}-{currency}"))
                .hint("An invoice exists once both regions have signed its statement; see `causeway statement list`.")
        })
    }

    /// Sorted by partner and currency.
    pub(super) fn balances(&self) -> Result<Vec<PartnerBalance>, ApiError> {
        let view = |((partner, currency), debt): ((MemberId, Currency), Debt)| PartnerBalance {
            partner: self.region(partner),
            currency: currency.to_string(),
            sold_micro: saturate(debt.sold_micro),
            bought_micro: saturate(debt.bought_micro),
            received_micro: saturate(debt.received_micro),
            paid_micro: saturate(debt.paid_micro),
            net_micro: saturate(debt.net_micro()),
            claimed_micro: saturate(debt.claimed_micro),
            overdue_micro: saturate(debt.overdue_micro()),
            due_micro: saturate(debt.payable_micro()),
            advance_micro: saturate(debt.net_micro() - debt.payable_micro()),
            unclaimed_micro: saturate(as_paid(&currency, debt.payable_micro() - debt.claimed_micro)),
        };
        let mut views: Vec<_> = self.debts(&self.months()?)?.into_iter().map(view).collect();
        views.sort_by(|a, b| (&a.partner, &a.currency).cmp(&(&b.partner, &b.currency)));
        Ok(views)
    }
}
