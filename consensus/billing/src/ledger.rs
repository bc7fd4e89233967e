//! The append-only double-entry ledger. Every entry moves one amount between two accounts, so debits equal credits by
//! construction. Nothing is ever changed: a lower amount is a new entry in the opposite direction.

use crate::money::{Currency, MICRO_MAX, Money};
use crate::month::MonthKey;
use crate::payment::PaymentKey;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::run::RunId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// An account. It has a separate balance for each currency.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Account {
    /// Another region. A debit balance is what it owes this one.
    Partner(MemberId),
    /// Revenue of one of this region's pools.
    Supplier(SmolStr),
    /// A project's cost, as both parties signed it.
    Project(SmolStr),
    /// The most that a project's open runs can still cost.
    Reserved(SmolStr),
    /// The estimated cost of a project's ended runs that have no agreed final receipt.
    Unconfirmed(SmolStr),
    /// The counterpart of all reserved and unconfirmed amounts.
    Commitments,
    /// Tax on invoices. A credit balance is tax that this region has charged beyond what it was charged.
    Tax,
    /// Volume rebates. A debit balance is what this region has granted beyond what it was granted.
    Rebates,
    /// Differences between agreed statements and this region's own receipts.
    Adjustments,
    /// Payments. A debit balance is what this region has received beyond what it has paid.
    Cash,
}

impl Account {
    /// The project that the account belongs to, if any.
    pub fn project(&self) -> Option<&str> {
        match self {
            Self::Project(project) | Self::Reserved(project) | Self::Unconfirmed(project) => Some(project),
            _ => None,
        }
    }
}

/// An amount that moves between two accounts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The account whose balance rises.
    pub debit: Account,
    /// The account whose balance falls.
    pub credit: Account,
    /// The amount.
    pub amount: Money,
}

impl Transfer {
    /// Moves `micro` millionths, the other way if negative, and at most the largest amount. `None` for zero.
    pub(crate) fn signed(debit: Account, credit: Account, micro: i128, currency: Currency) -> Option<Self> {
        let (debit, credit) = if micro < 0 { (credit, debit) } else { (debit, credit) };
        let amount = Money::new(micro.abs().min(MICRO_MAX.into()), currency).ok()?;
        (micro != 0).then_some(Self { debit, credit, amount })
    }
}

/// What caused an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// A run, with the sequence number of its receipt if one caused the entry.
    Run(RunId, Option<u64>),
    /// A month's statement.
    Statement(MonthKey),
    /// A payment.
    Payment(PaymentKey),
}

/// One line of the journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Counts this node's entries from 1, without gaps.
    pub number: u64,
    /// When it was written.
    pub written_at: Timestamp,
    /// The time that it belongs to: that of its receipt, statement or payment, or else `written_at`.
    pub effective_at: Timestamp,
    /// The cause of the entry.
    pub source: Source,
    /// The amount and the accounts that it moves between.
    pub transfer: Transfer,
}

/// The totals of one account in one currency. They cannot overflow: 2^64 entries of the largest amount fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Balance {
    /// The sum of its debits, in millionths.
    pub debits: i128,
    /// The sum of its credits, in millionths.
    pub credits: i128,
}

impl Balance {
    /// Debits minus credits.
    pub fn net(&self) -> i128 {
        self.debits - self.credits
    }
}

/// The key of a balance.
pub type BalanceKey = (Account, Currency);

/// The transfers that take the ledger from a run's position `before` to its position `after`. A position is all that a
/// run contributes to the ledger, with at most one transfer for a pair of accounts.
pub(crate) fn difference(before: &[Transfer], after: &[Transfer]) -> Vec<Transfer> {
    let excess = |transfer: &Transfer, others: &[Transfer]| {
        let is_same = |other: &&Transfer| {
            (&other.debit, &other.credit, other.amount.currency())
                == (&transfer.debit, &transfer.credit, transfer.amount.currency())
        };
        let amount = match others.iter().find(is_same) {
            Some(other) => transfer.amount.checked_sub(&other.amount).ok()?,
            None => transfer.amount.clone(),
        };
        (amount.micro() > 0).then(|| Transfer { amount, ..transfer.clone() })
    };
    let reverse = |Transfer { debit, credit, amount }| Transfer { debit: credit, credit: debit, amount };
    let reversals = before.iter().filter_map(|transfer| excess(transfer, after)).map(reverse);
    reversals.chain(after.iter().filter_map(|transfer| excess(transfer, before))).collect()
}
