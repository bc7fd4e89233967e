//! The running totals of each month with each partner. Receipts update them as they are agreed, so closing a month
//! reads no receipt.

use crate::ledger::{Account, Transfer};
use crate::money::Currency;
use crate::period::{Period, Sums};
use crate::proof;
use crate::run::Side;
use crate::statement::{Item, LINES_MAX, Line, SignedStatement, Statement, Summary};
use cpi::ids::MemberId;
use cpi::run::RunId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;

/// Names one month's business with one partner, in one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MonthKey {
    /// This region's part.
    pub side: Side,
    /// The other region, or this one for runs in its own pools.
    pub partner: MemberId,
    /// The month.
    pub period: Period,
}

impl MonthKey {
    /// The keys of all months with `partner`.
    pub(crate) fn all(side: Side, partner: MemberId) -> std::ops::RangeInclusive<Self> {
        Self { side, partner, period: Period::MIN }..=Self { side, partner, period: Period::MAX }
    }
}

/// One month with one partner.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Month {
    totals: BTreeMap<Item, Sums>,
    checksum: u128,
    /// The latest statement, once the provider has proposed one.
    pub statement: Option<SignedStatement>,
}

impl Month {
    /// The statement, if both have signed it.
    pub fn agreed(&self) -> Option<&Statement> {
        self.statement.as_ref().filter(|signed| signed.is_agreed()).map(|signed| &signed.statement)
    }

    /// Whether it has neither a charge nor a statement.
    pub fn is_empty(&self) -> bool {
        self.totals.is_empty() && self.statement.is_none()
    }

    /// The totals of this region's agreed receipts.
    pub fn summary(&self) -> Summary {
        let mut totals = self.totals.clone();
        for keeps_pool in [true, false] {
            if totals.len() > LINES_MAX {
                for (item, sums) in std::mem::take(&mut totals) {
                    let pool = if keeps_pool { item.pool } else { SmolStr::default() };
                    let merged = Item { currency: item.currency, pool, class: SmolStr::default() };
                    totals.entry(merged).or_default().add(&sums, 1);
                }
            }
        }
        let lines = totals.into_iter().map(|(item, sums)| Line { item, sums, rebate_micro: 0 });
        Summary { lines: lines.collect(), checksum: self.checksum }
    }

    /// Adds a run's charge if `factor` is 1, and removes it if it is -1.
    pub(crate) fn count(&mut self, run: RunId, item: &Item, sums: &Sums, factor: i128) {
        let hash = proof::leaf(&(run, item, sums));
        let term = hash[..16].iter().fold(0, |term, byte| term << 8 | u128::from(*byte));
        self.checksum = self.checksum.wrapping_add(term.wrapping_mul(factor as u128));
        let total = self.totals.entry(item.clone()).or_default();
        total.add(sums, factor);
        if total.runs == 0 {
            self.totals.remove(item);
        }
    }

    /// What the agreed statement adds to the ledger: tax, rebates, and its difference from this region's receipts. With
    /// these, the partner's account holds exactly the invoices' totals for the month.
    pub(crate) fn position(&self, key: MonthKey) -> Vec<Transfer> {
        let Some(statement) = self.agreed() else { return Vec::new() };
        let mut owed: BTreeMap<(Account, Currency), i128> = BTreeMap::new();
        for invoice in statement.invoices() {
            owed.insert((Account::Adjustments, invoice.currency.clone()), invoice.usage_micro);
            owed.insert((Account::Rebates, invoice.currency.clone()), -invoice.rebate_micro);
            owed.insert((Account::Tax, invoice.currency), invoice.tax_micro);
        }
        for (item, sums) in &self.totals {
            *owed.entry((Account::Adjustments, item.currency.clone())).or_default() -= sums.amount_micro;
        }
        let sign = if key.side == Side::Provider { 1 } else { -1 };
        let transfer = |((account, currency), micro): ((Account, Currency), i128)| {
            Transfer::signed(Account::Partner(key.partner), account, sign * micro, currency)
        };
        owed.into_iter().filter_map(transfer).collect()
    }
}
