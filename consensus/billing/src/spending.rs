//! What each project has spent, by currency and month. Budgets are checked against it.
//!
//! A run counts with its final agreed amount. Until then it counts with the higher of the agreed amount and the buyer's own
//! estimate, so a provider that sends no receipts hides nothing. The amount is spread evenly over the run's duration in
//! the buyer's calendar: a receipt's months are the provider's, which may end at another time.

use crate::allocation::Subject;
use crate::commitment::Commitment;
use crate::money::{Currency, Money};
use crate::period::{Calendar, Period};
use crate::run::{Purchase, Run};
use crate::store::{self, ReadError, Store, Table, Write};
use consensus_base::time::Timestamp;
use cpi::run::RunId;
use smol_str::SmolStr;
use std::collections::{BTreeMap, BTreeSet};

/// A project, a currency and a month.
type Key = (SmolStr, Currency, Period);
/// A run's amounts in millionths.
pub(crate) type Shares = Vec<(Key, i128)>;

impl Purchase {
    /// What the run has cost up to `now`.
    pub fn cost(&self, now: Timestamp) -> Option<Money> {
        let agreed = self.receipts.agreed().map(|receipt| receipt.amount.clone());
        let estimate = self.estimate(now).filter(|_| !self.receipts.is_closed());
        agreed.into_iter().chain(estimate).max_by_key(Money::micro)
    }

    fn shares(&self, calendar: &Calendar, now: Timestamp) -> Shares {
        self.shares_of(self.cost(now), calendar, now)
    }

    fn shares_of(&self, cost: Option<Money>, calendar: &Calendar, now: Timestamp) -> Shares {
        let Some(cost) = cost.filter(|cost| cost.micro() > 0) else { return Shares::new() };
        let until = self.ending.map_or(now, |ending| ending.at);
        let from = self.started_at.or(self.award.as_ref().map(|award| award.at)).map_or(until, |from| from.min(until));
        let (mut shares, mut counted, total) = (Shares::new(), 0, i128::from(cost.micro()));
        let (mut period, last) = (calendar.period_of(from), calendar.period_of(until));
        let key = |period| (self.project.clone(), cost.currency().clone(), period);
        while period < last {
            let by_its_end = total * i128::from(calendar.end(period).0 - from.0) / i128::from(until.0 - from.0);
            shares.push((key(period), by_its_end - counted));
            (period, counted) = (period.next(), by_its_end);
        }
        shares.push((key(last), total - counted));
        shares
    }
}

/// The stored totals of the runs that have ended.
pub(crate) struct Totals {
    calendar: Calendar,
    amounts: BTreeMap<Key, i128>,
    changed: BTreeSet<Key>,
}

impl Totals {
    pub fn open(store: &impl Store, calendar: Calendar) -> Result<Self, ReadError> {
        Ok(Self { calendar, amounts: store::all(store, Table::Spending)?, changed: BTreeSet::new() })
    }

    /// What a run contributes to the totals.
    pub fn shares(&self, run: &Run) -> Shares {
        match run {
            Run::Purchase(purchase) if !run.is_live() => {
                let receipt_end = purchase.receipts.agreed().map(|receipt| receipt.until);
                purchase.shares(&self.calendar, receipt_end.unwrap_or_default())
            }
            _ => Shares::new(),
        }
    }

    /// Replaces a run's contribution.
    pub fn replace(&mut self, before: &Shares, after: &Shares) {
        for (shares, sign) in [(before, -1), (after, 1)] {
            for (key, micro) in shares {
                *self.amounts.entry(key.clone()).or_default() += micro * sign;
                self.changed.insert(key.clone());
            }
        }
    }

    /// The writes for the totals that changed since the last call.
    pub fn take_writes(&mut self) -> impl Iterator<Item = Write> {
        std::mem::take(&mut self.changed).into_iter().map(|key| Write {
            table: Table::Spending,
            key: store::encode(&key),
            value: self.amounts.get(&key).map(store::encode),
        })
    }

    /// The totals together with the `open` runs.
    pub fn with_open<'a>(&self, open: impl Iterator<Item = (RunId, &'a Purchase)>, now: Timestamp) -> Spending {
        let (mut amounts, mut runs) = (self.amounts.clone(), Vec::new());
        for (run, purchase) in open {
            for (key, micro) in purchase.shares(&self.calendar, now) {
                *amounts.entry(key).or_default() += micro;
            }
            let priced =
                purchase.award.as_ref().filter(|award| award.terms.price_hour_micro > 0 || purchase.prices_egress());
            if let Some(award) = priced.filter(|_| Subject::of(run) == Subject::Task && purchase.limit.is_none()) {
                runs.push(OpenRun { run, project: purchase.project.clone(), currency: award.terms.currency.clone() });
            }
        }
        Spending { month: self.calendar.period_of(now), open: runs, amounts }
    }
}

/// A task's run that has a price and has not ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenRun {
    /// The run.
    pub run: RunId,
    /// The project that pays.
    pub project: SmolStr,
    /// The currency of its price.
    pub currency: Currency,
}

/// All projects' spending at one instant.
#[derive(Debug, Clone)]
pub struct Spending {
    /// The month of that instant.
    pub month: Period,
    /// The runs that are still adding to it.
    pub open: Vec<OpenRun>,
    amounts: BTreeMap<Key, i128>,
}

impl Spending {
    /// Counts a purchase with `micro` instead of its cost.
    pub(crate) fn lower(&mut self, purchase: &Purchase, calendar: &Calendar, now: Timestamp, micro: u64) {
        let lowered = purchase.cost(now).and_then(|cost| Money::new(micro.into(), cost.currency().clone()).ok());
        for (shares, sign) in [(purchase.shares(calendar, now), -1), (purchase.shares_of(lowered, calendar, now), 1)] {
            shares.into_iter().for_each(|(key, micro)| *self.amounts.entry(key).or_default() += micro * sign);
        }
    }

    /// Adds an amount that a project is about to spend.
    pub fn commit(&mut self, project: &str, currency: &Currency, micro: u64) {
        *self.amounts.entry((project.into(), currency.clone(), self.month)).or_default() += i128::from(micro);
    }

    /// Takes back an amount of this month that may not be charged.
    pub fn leave_out(&mut self, project: &str, currency: &Currency, micro: u64) {
        *self.amounts.entry((project.into(), currency.clone(), self.month)).or_default() -= i128::from(micro);
    }

    /// Adds a commitment of a project to the months in which it will be charged.
    pub fn add(&mut self, project: &str, commitment: &Commitment, calendar: &Calendar) {
        for (month, micro) in commitment.by_month(calendar) {
            *self.amounts.entry((project.into(), commitment.currency.clone(), month)).or_default() += i128::from(micro);
        }
    }

    /// What a project has spent in `month`, or in total, in millionths.
    pub fn of(&self, project: &str, currency: &Currency, month: Option<Period>) -> u64 {
        let key = |period| (SmolStr::from(project), currency.clone(), month.unwrap_or(period));
        let sum: i128 = self.amounts.range(key(Period::MIN)..=key(Period::MAX)).map(|(_, micro)| micro).sum();
        sum.clamp(0, i64::MAX.into()) as u64
    }
}
