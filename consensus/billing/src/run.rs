//! The stored state of one run at its provider (a sale) or at its buyer (a purchase), and what it is worth in the ledger.

use crate::ledger::{Account, Transfer};
use crate::measure::Basis;
use crate::meter::{Meter, Phase};
use crate::money::{MICRO_MAX, Money};
use crate::observation::{Award, Ending};
use crate::period::{Mark, Period};
use crate::rating::{Terms, Usage};
use crate::receipt::{Receipt, SignedReceipt};
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::resource::Quantity;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::sync::Arc;

/// A node's part in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Side {
    /// This region ran it.
    Provider = 0,
    /// This region pays for it.
    Buyer = 1,
}

/// The receipts of a run that still matter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Receipts {
    /// The latest that both signed.
    pub agreed: Option<SignedReceipt>,
    /// A later receipt that is awaiting a verdict or is disputed.
    pub open: Option<SignedReceipt>,
    /// The buyer's verdict on `open` is overdue, although it has responded to other receipts.
    pub is_overdue: bool,
}

impl Receipts {
    /// The receipt with the highest number.
    pub fn latest(&self) -> Option<&SignedReceipt> {
        self.open.as_ref().or(self.agreed.as_ref())
    }

    /// The latest receipt that both signed.
    pub fn agreed(&self) -> Option<&Receipt> {
        self.agreed.as_ref().map(|signed| &signed.receipt)
    }

    /// Whether both have signed a receipt for the whole run.
    pub fn is_closed(&self) -> bool {
        self.agreed().is_some_and(Receipt::is_closing)
    }

    /// Whether a dispute is open.
    pub fn is_disputed(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.objection.is_some() || self.is_overdue)
    }

    /// Whether `receipt` may take the place of the agreed one. Only a correction follows a final receipt.
    pub(crate) fn may_advance_to(&self, receipt: &Receipt) -> bool {
        self.agreed().is_none_or(|agreed| {
            receipt.sequence > agreed.sequence && (!agreed.is_closing() || receipt.is_correction())
        })
    }

    /// Records an agreement. Returns the open receipt if that can no longer be agreed.
    pub(crate) fn agree(&mut self, signed: SignedReceipt) -> Option<Receipt> {
        self.agreed = Some(signed);
        if self.open.as_ref().is_some_and(|open| self.may_advance_to(&open.receipt)) {
            return None;
        }
        self.is_overdue = false;
        self.open.take().map(|open| open.receipt)
    }
}

/// A run at its provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sale {
    /// The region that pays.
    pub buyer: MemberId,
    /// The terms of the acceptance.
    pub terms: Terms,
    /// The capacity leased.
    pub quantity: Quantity,
    /// The inputs for computing the run's measure, if the provider knew its servers.
    pub basis: Option<Arc<Basis>>,
    /// Its receipts.
    pub receipts: Receipts,
    pub(crate) meter: Meter,
    pub(crate) freezes: bool,
    /// The lease is gone.
    pub(crate) is_settled: bool,
    /// This node's own record allows that the buyer gave the run up.
    pub(crate) may_be_lost: bool,
    /// A crash hid the run's outcome, so the meter was not limited to the reported time.
    pub(crate) missed_outcome: bool,
    /// When the open receipt was issued.
    pub(crate) issued_at: Timestamp,
    /// The month in which the meter runs, or stopped.
    pub(crate) period: Period,
    /// The meter's readings at the end of its earlier months.
    pub(crate) marks: Vec<Mark>,
    /// Present if the run has charging terms. It has a row of its own.
    #[serde(skip)]
    pub(crate) charging: Option<Box<crate::charging::SaleCharging>>,
    /// What its streams have sent to the buyer, if that has a price. It has a row of its own.
    #[serde(skip)]
    pub(crate) streamed: crate::charging::streams::Streamed,
}

impl Sale {
    /// The meter's reading at `now`.
    pub fn usage(&self, now: Timestamp) -> Usage {
        self.meter.reading(now)
    }

    /// The end of the time that a reading at `now` covers.
    pub fn metered_until(&self, now: Timestamp) -> Timestamp {
        if self.is_ended() { self.meter.read_at } else { self.meter.covered(now) }
    }

    /// Whether the meter has stopped.
    pub fn is_ended(&self) -> bool {
        self.meter.phase == Phase::Stopped
    }

    /// Divides a new receipt among the months. Those up to `closed` stay as they were agreed; if the run ended in one of
    /// them, the difference is charged in `current`.
    pub(crate) fn allocate(&self, receipt: &mut Receipt, closed: Option<Period>, current: Period) {
        self.keep_invoiced(receipt, closed);
        let period = match closed {
            Some(closed) if closed >= self.period.min(current) => current.max(closed.next()),
            _ => self.period.min(current),
        };
        let agreed = self.receipts.agreed().into_iter().flat_map(Receipt::marks);
        let metered = self.marks.iter().filter(|mark| Some(mark.period) > closed && mark.period < period);
        // A waiver or a correction also lowers the months that are still open.
        let (usage, amount_micro) = (receipt.usage, receipt.amount.micro());
        let limit = |mark: &Mark| match mark.amount_micro > amount_micro || mark.usage.billed_ms() > usage.billed_ms() {
            true => Mark { usage, amount_micro, ..*mark },
            false => *mark,
        };
        receipt.earlier = agreed.filter(|mark| Some(mark.period) <= closed).chain(metered.map(limit)).collect();
        receipt.period = period;
        // Within the run's own month, a correction covers the same time as the receipt that it replaces.
        if receipt.is_correction() && period == self.period {
            receipt.until = self.meter.read_at;
        }
    }
}

/// A run at its buyer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purchase {
    /// The region that ran it, or claims to have.
    pub provider: MemberId,
    /// The project that is charged.
    pub project: SmolStr,
    /// Absent if the only trace of the run is a receipt.
    pub award: Option<Award>,
    /// Absent while the run is open.
    pub ending: Option<Ending>,
    /// Its receipts.
    pub receipts: Receipts,
    pub(crate) max_runtime_ms: u64,
    pub(crate) started_at: Option<Timestamp>,
    /// An allocation, a deleted volume, or a task that is finishing, is not charged beyond this time.
    pub(crate) limit: Option<Timestamp>,
    /// The open receipt is accepted when it next arrives, on an operator's word.
    pub(crate) is_approved: bool,
    /// Present if the run has charging terms. It has a row of its own.
    #[serde(skip)]
    pub(crate) charging: Option<Box<consensus_core::negotiation::ChargedRun>>,
    /// What its streams have received, if that has a price. It has a row of its own.
    #[serde(skip)]
    pub(crate) streamed: crate::charging::streams::Streamed,
}

impl Purchase {
    pub(crate) fn new(provider: MemberId, project: SmolStr) -> Self {
        let receipts = Receipts::default();
        Self {
            provider,
            project,
            award: None,
            ending: None,
            receipts,
            max_runtime_ms: 0,
            started_at: None,
            limit: None,
            is_approved: false,
            charging: None,
            streamed: Default::default(),
        }
    }

    /// The time to be charged up to `now`, by the buyer's own record.
    pub fn estimated_ms(&self, now: Timestamp) -> u64 {
        let now = self.limit.map_or(now, |limit| limit.min(now));
        let since = |start: Timestamp| self.ending.map_or(now, |ending| ending.at).0.saturating_sub(start.0);
        let free_ms = self.receipts.agreed().map_or(0, |it| it.usage.frozen_ms + it.usage.unmetered_ms);

        match (&self.award, self.ending) {
            (None, _) | (_, Some(Ending { is_lost: true, .. })) => self.checkpointed_ms(),
            (Some(award), Some(Ending { wall_ms: Some(wall_ms), .. })) => {
                wall_ms.min(since(award.at).saturating_sub(free_ms))
            }
            _ => self.started_at.map_or(0, since).saturating_sub(free_ms).min(self.longest_ms()),
        }
    }

    /// The longest that the run can be charged, if that is known.
    pub(crate) fn longest_ms(&self) -> u64 {
        if self.max_runtime_ms == 0 { u64::MAX } else { self.max_runtime_ms }
    }

    /// The cost up to `now`, by the buyer's own record.
    pub fn estimate(&self, now: Timestamp) -> Option<Money> {
        self.rated(self.estimated_ms(now)).or_else(|| self.price(self.estimated_ms(now)))
    }

    /// The price of `ms`, limited to the largest amount.
    fn price(&self, ms: u64) -> Option<Money> {
        let terms = &self.award.as_ref()?.terms;
        terms.price(ms).or_else(|_| Money::new(MICRO_MAX.into(), terms.currency.clone())).ok()
    }

    /// The amount that is reserved or unconfirmed beyond the agreed amount.
    fn commitment(&self) -> Option<Transfer> {
        let (debit, total) = match self.ending {
            _ if self.receipts.is_closed() => return None,
            None => (Account::Reserved(self.project.clone()), self.price(self.max_runtime_ms)?),
            Some(ending) => (Account::Unconfirmed(self.project.clone()), self.estimate(ending.at)?),
        };
        let amount = match self.receipts.agreed() {
            Some(agreed) => total.checked_sub(&agreed.amount).ok()?,
            None => total,
        };
        Some(Transfer { debit, credit: Account::Commitments, amount })
    }
}

/// A row of the table of runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Run {
    /// At the provider.
    Sale(Box<Sale>),
    /// At the buyer.
    Purchase(Box<Purchase>),
}

impl Run {
    /// Its receipts.
    pub fn receipts(&self) -> &Receipts {
        match self {
            Self::Sale(sale) => &sale.receipts,
            Self::Purchase(purchase) => &purchase.receipts,
        }
    }

    /// Whether the run is open. Only open runs stay in memory.
    pub fn is_live(&self) -> bool {
        match self {
            Self::Sale(sale) => !sale.is_settled,
            Self::Purchase(purchase) => purchase.award.is_some() && purchase.ending.is_none(),
        }
    }

    /// The buyer whose countersignature this provider waits for.
    pub(crate) fn awaits(&self) -> Option<MemberId> {
        match self {
            Self::Sale(sale) if sale.receipts.open.is_some() => Some(sale.buyer),
            _ => None,
        }
    }

    /// All that the run contributes to the ledger.
    pub(crate) fn position(&self) -> Vec<Transfer> {
        let (debit, credit, commitment) = match self {
            Self::Sale(sale) => (Account::Partner(sale.buyer), Account::Supplier(sale.terms.pool.clone()), None),
            Self::Purchase(purchase) => {
                (Account::Project(purchase.project.clone()), Account::Partner(purchase.provider), purchase.commitment())
            }
        };
        let agreed = self.receipts().agreed().map(|receipt| Transfer { debit, credit, amount: receipt.amount.clone() });
        commitment.into_iter().chain(agreed).collect()
    }
}
