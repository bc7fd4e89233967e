//! Committed money: what is not charged yet, and will be even if every run is stopped now.
//!
//! A commitment counts in the months, and against the vouchers, of the time in which it will be charged.

use crate::ledger::{self, Account, Source, Transfer};
use crate::machine::Billing;
use crate::money::Currency;
use crate::period::{Calendar, Period};
use crate::rental::is_rental;
use crate::run::Side;
use crate::statement::PPM;
use crate::store::{self, ReadError, Store, Table, Write};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Booking, price_of};
use cpi::run::RunId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Storage and machines have no end, so they are always committed this far ahead.
pub const STORAGE_AHEAD_MS: u64 = crate::DAY_MS;
/// The key, in [`Table::State`], of the commitments that the ledger holds.
const POSTED_KEY: &[u8] = b"commitments";

/// An amount that will be charged evenly over a span of time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commitment {
    pub currency: Currency,
    /// In millionths.
    pub micro: u64,
    pub from: Timestamp,
    /// Equal to `from` for a single charge.
    pub until: Timestamp,
}

/// A project's commitment for one period of a booking, a rental or an allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Obligation {
    pub run: RunId,
    pub project: String,
    pub commitment: Commitment,
}

impl Commitment {
    pub fn hourly(currency: &str, price_hour_micro: u64, from: Timestamp, until: Timestamp) -> Self {
        let until = until.max(from);
        Self { currency: Currency::new(currency), micro: price_of(price_hour_micro, until.0 - from.0), from, until }
    }

    pub fn once(currency: &str, micro: u64, at: Timestamp) -> Self {
        Self { currency: Currency::new(currency), micro, from: at, until: at }
    }

    pub fn storage(currency: &str, price_hour_micro: u64, now: Timestamp) -> Self {
        Self::hourly(currency, price_hour_micro, now, Timestamp(now.0.saturating_add(STORAGE_AHEAD_MS)))
    }

    /// One for each period of a booking, in their order.
    pub fn of_booking(booking: &Booking) -> impl Iterator<Item = Self> {
        booking.periods.iter().map(|it| Self::hourly(&booking.currency, it.price_hour_micro, it.from, it.until))
    }

    /// The part that is charged before `at`.
    pub fn before(&self, at: Timestamp) -> u64 {
        if at <= self.from {
            return 0;
        }
        if at >= self.until {
            return self.micro;
        }

        let part = u128::from(self.micro) * u128::from(at.0 - self.from.0) / u128::from(self.until.0 - self.from.0);
        u64::try_from(part).unwrap_or(self.micro)
    }

    /// What is left of it at `now`. A single charge stays whole.
    pub fn rest(&self, now: Timestamp) -> Self {
        let charged = if self.from == self.until { 0 } else { self.before(now) };
        let micro = self.micro - charged;
        Self { currency: self.currency.clone(), micro, from: self.from.max(now), until: self.until.max(now) }
    }

    /// Its parts in each month.
    pub fn by_month(&self, calendar: &Calendar) -> Vec<(Period, u64)> {
        let mut parts = Vec::new();
        let mut month = calendar.period_of(self.from);
        let last = calendar.period_of(self.until);
        let mut counted = 0;

        while month < last {
            let by_its_end = self.before(calendar.end(month));
            parts.push((month, by_its_end - counted));
            counted = by_its_end;
            month = month.next();
        }

        parts.push((last, self.micro - counted));
        parts.retain(|(_, micro)| *micro > 0);
        parts
    }

    /// With tax at this rate, in millionths.
    pub fn taxed(mut self, tax_ppm: u64) -> Self {
        let tax = i128::from(self.micro) * i128::from(tax_ppm) / i128::from(PPM);
        self.micro = self.micro.saturating_add(u64::try_from(tax).unwrap_or(u64::MAX));
        self
    }
}

/// The sum of `commitments`, in millionths.
pub fn total(commitments: &[Commitment]) -> u64 {
    commitments.iter().map(|commitment| commitment.micro).fold(0, u64::saturating_add)
}

/// What `obligations` contribute to the ledger for `run`.
fn position(obligations: &[Obligation], run: RunId) -> Vec<Transfer> {
    let transfer = |Obligation { project, commitment, .. }: &Obligation| {
        let reserved = Account::Reserved(project.as_str().into());
        Transfer::signed(reserved, Account::Commitments, commitment.micro.into(), commitment.currency.clone())
    };
    obligations.iter().filter(|obligation| obligation.run == run).filter_map(transfer).collect()
}

impl<S: Store> Billing<S> {
    /// The tax on this region's sales, in millionths.
    pub fn tax_ppm(&self) -> u64 {
        u64::from(self.buyer.config.settlement.tax_ppm)
    }

    /// The rent that is committed for the volumes, copies and machines that this region's projects have.
    pub fn rent_ahead(&self, now: Timestamp) -> Vec<Obligation> {
        let obligation = |run: RunId| {
            let purchase = self.book.purchase(run).filter(|purchase| purchase.limit.is_none())?;
            let terms = &purchase.award.as_ref().filter(|award| award.terms.price_hour_micro > 0)?.terms;
            let commitment = Commitment::storage(terms.currency.as_str(), terms.price_hour_micro, now);
            Some(Obligation { run, project: purchase.project.to_string(), commitment })
        };
        self.book.live(Side::Buyer).filter(|run| is_rental(*run)).filter_map(obligation).collect()
    }

    /// Replaces the commitments in the ledger that no open run reserves. Call it at most once before each commit.
    pub fn post_commitments(&mut self, after: &[Obligation]) -> Result<(), ReadError> {
        let before: Vec<Obligation> = store::get(&self.book.store, Table::State, POSTED_KEY)?.unwrap_or_default();
        let runs: BTreeSet<RunId> = before.iter().chain(after).map(|obligation| obligation.run).collect();

        let mut transfers = Vec::new();
        for run in runs {
            let changes = ledger::difference(&position(&before, run), &position(after, run));
            transfers.extend(changes.into_iter().map(|transfer| (Source::Run(run, None), transfer)));
        }

        if !transfers.is_empty() {
            let value = (!after.is_empty()).then(|| store::encode(&after));
            self.book.stage_transfers(transfers, Write { table: Table::State, key: POSTED_KEY.to_vec(), value });
        }
        Ok(())
    }
}
