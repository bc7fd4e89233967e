//! Monthly statements: the totals of one provider's agreed receipts for one buyer, which both sign.

use crate::money::{Currency, MICRO_MAX};
use crate::period::{Period, Sums};
use crate::proof::{self, Hash, Role, Signature};
use crate::receipt::NAME_BYTES_MAX;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::CURRENCY_BYTES_MAX;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;

/// Maximum number of lines. Beyond it, lines are merged by pool, and then by currency.
pub const LINES_MAX: usize = 1024;
/// Maximum length of each of a party's details, in bytes.
pub const DETAIL_BYTES_MAX: usize = 400;
/// A rate of 100 %, in parts per million.
pub const PPM: u32 = 1_000_000;

/// A party as an invoice names it. Any detail may be empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Party {
    /// Its legal name.
    pub name: String,
    /// Its tax number.
    pub tax_id: String,
    /// Its postal address.
    pub address: String,
    /// The account that it is paid into.
    pub bank_account: String,
}

impl Party {
    fn is_bounded(&self) -> bool {
        [&self.name, &self.tax_id, &self.address, &self.bank_account].iter().all(|text| text.len() <= DETAIL_BYTES_MAX)
    }
}

/// The key by which charges are grouped into statement lines.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Item {
    /// The currency.
    pub currency: Currency,
    /// The provider's pool; empty if lines were merged by currency.
    pub pool: SmolStr,
    /// The server class; empty if lines were merged.
    pub class: SmolStr,
}

/// The runs of one item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// The key of the charges in this line.
    pub item: Item,
    /// The sums of the runs' charges.
    pub sums: Sums,
    /// The volume rebate that the provider grants, in millionths; at most the amount.
    pub rebate_micro: u64,
}

/// One party's totals of a month.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Summary {
    /// The lines, in the order of their items.
    pub lines: Vec<Line>,
    /// The sum of a hash of each run's charge. It reveals differences that cancel out in the lines.
    pub checksum: u128,
}

impl Summary {
    /// Whether both summaries cover the same charges. Rebates are not compared.
    pub fn matches(&self, other: &Self) -> bool {
        let (own, others) = (self.lines.iter(), other.lines.iter());
        self.checksum == other.checksum
            && own.map(|line| (&line.item, line.sums)).eq(others.map(|line| (&line.item, line.sums)))
    }

    fn is_bounded(&self) -> bool {
        let is_bounded = |Line { item, sums, rebate_micro }: &Line| {
            item.pool.len().max(item.class.len()) <= NAME_BYTES_MAX
                && item.currency.as_str().len() <= CURRENCY_BYTES_MAX
                && sums.is_bounded()
                && i128::from(*rebate_micro) <= sums.amount_micro.max(0)
        };
        self.lines.len() <= LINES_MAX && self.lines.iter().all(is_bounded)
    }
}

/// A provider's claim on one buyer for one month.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The region that is paid.
    pub provider: MemberId,
    /// The region that pays.
    pub buyer: MemberId,
    /// The month.
    pub period: Period,
    /// The provider's time zone, by its IANA name.
    pub time_zone: SmolStr,
    /// The month's first instant there.
    pub from: Timestamp,
    /// The first instant after the month.
    pub until: Timestamp,
    /// The charges.
    pub summary: Summary,
    /// The tax on the charges less the rebates, in parts per million.
    pub tax_ppm: u32,
    /// The provider's details.
    pub issuer: Party,
    /// When it was drafted. A later draft replaces an earlier one until the buyer has countersigned.
    pub issued_at: Timestamp,
    /// When payment is due.
    pub due_at: Timestamp,
}

/// The part of a statement that is in one currency. Amounts are millionths; a negative total is a credit note.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invoice {
    /// Provider, buyer, month and currency, as in `m2-m1-202601-CNY`.
    pub number: String,
    /// The currency.
    pub currency: Currency,
    /// The sum of the lines.
    pub usage_micro: i128,
    /// The sum of their rebates.
    pub rebate_micro: i128,
    /// The tax, rounded half away from zero.
    pub tax_micro: i128,
    /// Usage less rebates, plus tax.
    pub total_micro: i128,
}

impl Statement {
    /// One invoice for each currency.
    pub fn invoices(&self) -> Vec<Invoice> {
        let mut sums: BTreeMap<&Currency, (i128, i128)> = BTreeMap::new();
        for line in &self.summary.lines {
            let (usage, rebate) = sums.entry(&line.item.currency).or_default();
            *usage += line.sums.amount_micro;
            *rebate += i128::from(line.rebate_micro);
        }
        let (year, month) = self.period.year_month();
        let invoice = |(currency, (usage_micro, rebate_micro)): (&Currency, (i128, i128))| {
            let (net, whole) = (usage_micro - rebate_micro, i128::from(PPM));
            let tax_micro = (net * i128::from(self.tax_ppm) + net.signum() * whole / 2) / whole;
            Invoice {
                number: format!("{}-{}-{year}{month:02}-{currency}", self.provider, self.buyer),
                currency: currency.clone(),
                usage_micro,
                rebate_micro,
                tax_micro,
                total_micro: net + tax_micro,
            }
        };
        sums.into_iter().map(invoice).collect()
    }

    pub(crate) fn is_bounded(&self) -> bool {
        let fits = |invoice: &Invoice| {
            let amounts = [invoice.usage_micro, invoice.rebate_micro, invoice.tax_micro, invoice.total_micro];
            amounts.iter().all(|amount| amount.unsigned_abs() <= MICRO_MAX.into())
        };
        self.summary.is_bounded()
            && self.issuer.is_bounded()
            && self.time_zone.len() <= NAME_BYTES_MAX
            && self.tax_ppm <= PPM
            && self.invoices().iter().all(fits)
    }

    pub(crate) fn hash(&self) -> Hash {
        proof::leaf(self)
    }
}

/// Why a buyer does not accept a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// Its own receipts give other totals.
    Totals,
    /// The tax rate exceeds what it accepts without an operator's approval.
    Tax,
    /// The month has not begun, or it holds receipts of an earlier month that has no statement.
    Period,
}

impl Refusal {
    /// The stable name used in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Totals => "totals",
            Self::Tax => "tax",
            Self::Period => "period",
        }
    }
}

/// A buyer's response to a statement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// Closes the month. Holds the buyer's details for the invoice.
    Accept(Party),
    /// Opens a dispute. Holds the buyer's own totals.
    Refuse(Refusal, Summary),
}

impl Response {
    pub(crate) fn hash(&self, statement: &Statement) -> Hash {
        proof::leaf(&(statement.hash(), self))
    }
}

/// A statement with its signatures.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedStatement {
    /// The statement.
    pub statement: Statement,
    /// The provider's signature.
    pub provider: Signature,
    /// The buyer's response and signature.
    pub response: Option<(Response, Signature)>,
}

impl SignedStatement {
    /// Whether the buyer has countersigned.
    pub fn is_agreed(&self) -> bool {
        matches!(self.response, Some((Response::Accept(_), _)))
    }

    /// Whether the statement is within its limits and its signatures are valid. The caller must check who owns the keys.
    pub fn verify(&self, federation: &Hash) -> bool {
        let is_valid = |(response, signature): &(Response, Signature)| {
            signature.covers(Role::StatementBuyer, federation, &response.hash(&self.statement))
        };
        self.is_bounded()
            && self.provider.covers(Role::StatementProvider, federation, &self.statement.hash())
            && self.response.iter().all(is_valid)
    }

    pub(crate) fn is_bounded(&self) -> bool {
        self.statement.is_bounded()
            && match &self.response {
                Some((Response::Accept(party), _)) => party.is_bounded(),
                Some((Response::Refuse(_, summary), _)) => summary.is_bounded(),
                None => true,
            }
    }
}
