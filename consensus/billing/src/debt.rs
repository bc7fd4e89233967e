//! Bilateral netting: what two regions owe each other after invoices and payments, and which invoices that leaves open.

use crate::money::Currency;
use crate::payment::{PaymentState, SignedPayment};
use crate::statement::Statement;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A smaller debt cannot be transferred, so it is carried forward and never overdue: 0.01 of the currency, unless
/// its minor unit is larger.
pub const PAYABLE_MICRO_MIN: i128 = 10_000;

/// The unpaid part of an invoice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenInvoice {
    /// The invoice's number.
    pub number: String,
    /// When it is due.
    pub due_at: Timestamp,
    /// The unpaid amount; above zero.
    pub outstanding_micro: i128,
    /// Whether it is overdue.
    pub is_overdue: bool,
}

/// This region's account with one partner in one currency, in millionths.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Debt {
    /// The total of this region's invoices to the partner.
    pub sold_micro: i128,
    /// The total of the partner's invoices to this region.
    pub bought_micro: i128,
    /// What the partner has paid.
    pub received_micro: i128,
    /// What this region has paid.
    pub paid_micro: i128,
    /// Payments that wait for the payee's confirmation, with the sign of the debt that they would settle.
    pub claimed_micro: i128,
    /// The debtor's invoices that make up the net amount, newest first. Any rest is an overpayment or a credit note.
    pub open: Vec<OpenInvoice>,
}

impl Debt {
    /// What the partner owes this region; negative if this region owes the partner.
    pub fn net_micro(&self) -> i128 {
        (self.sold_micro - self.received_micro) - (self.bought_micro - self.paid_micro)
    }

    /// The net amount without what either has paid beyond the other's invoices, such as a prepaid balance.
    pub fn payable_micro(&self) -> i128 {
        (self.sold_micro - self.received_micro).max(0) - (self.bought_micro - self.paid_micro).max(0)
    }

    /// The overdue part of the net amount, with its sign.
    pub fn overdue_micro(&self) -> i128 {
        let overdue = self.open.iter().filter(|invoice| invoice.is_overdue);
        self.net_micro().signum() * overdue.map(|invoice| invoice.outstanding_micro).sum::<i128>()
    }
}

/// The debts of `me` by partner and currency, from its agreed statements. Payments and invoices in the opposite
/// direction settle the oldest invoices first. The partner computes the same figures.
pub fn debts<'a>(
    me: MemberId,
    statements: impl IntoIterator<Item = &'a Statement>,
    payments: impl IntoIterator<Item = &'a SignedPayment>,
    now: Timestamp,
) -> BTreeMap<(MemberId, Currency), Debt> {
    let mut debts: BTreeMap<(MemberId, Currency), Debt> = BTreeMap::new();
    for signed in payments.into_iter().filter(|signed| signed.state != PaymentState::Rejected) {
        let (key, amount) = (&signed.payment.key, &signed.payment.amount);
        let partner = if key.payee == me { key.payer } else { key.payee };
        let debt = debts.entry((partner, amount.currency().clone())).or_default();
        let micro = i128::from(amount.micro());
        match (signed.state == PaymentState::Received, key.payee == me) {
            (true, true) => debt.received_micro += micro,
            (true, false) => debt.paid_micro += micro,
            (false, is_payee) => debt.claimed_micro += if is_payee { micro } else { -micro },
        }
    }
    let mut invoices = Vec::new();
    for statement in statements.into_iter().filter(|statement| statement.provider != statement.buyer) {
        let is_sale = statement.provider == me;
        for invoice in statement.invoices().into_iter().filter(|it| !it.currency.is_none() || it.total_micro != 0) {
            let key = (if is_sale { statement.buyer } else { statement.provider }, invoice.currency.clone());
            let debt = debts.entry(key.clone()).or_default();
            *(if is_sale { &mut debt.sold_micro } else { &mut debt.bought_micro }) += invoice.total_micro;
            invoices.push((statement, key, invoice));
        }
    }
    invoices.sort_by_key(|(statement, ..)| Reverse(statement.period));
    for (statement, key, invoice) in invoices {
        let debt = debts.entry(key).or_default();
        let owed = if statement.provider == me { debt.net_micro() } else { -debt.net_micro() };
        let left = owed - debt.open.iter().map(|newer| newer.outstanding_micro).sum::<i128>();
        let outstanding_micro = left.min(invoice.total_micro);
        if outstanding_micro > 0 {
            let is_overdue = now > statement.due_at && left >= invoice.currency.payable_micro_min();
            debt.open.push(OpenInvoice {
                number: invoice.number,
                due_at: statement.due_at,
                outstanding_micro,
                is_overdue,
            });
        }
    }
    debts
}
