//! The periods of a machine, kept with it until billing has them. Each has one size and price.
//!
//! The provider begins and ends periods as its polls find the machine. It reports their ages, never its times. The owner
//! dates each new period by its own clock, no earlier than the last report that lacked it, and countersigns no more.

use crate::protocol::Place;
use consensus_base::time::Timestamp;
use consensus_billing::rental::{Rental, RentalPeriod, RentedCapacity};
use cpi::ids::TaskId;
use cpi::resource::Quantity;
use node_billing::Accounts;
use serde::{Deserialize, Serialize};

/// How many periods are kept although the other side and billing have them. A restore may need them again.
const PERIODS_KEPT: usize = 8;
/// The most periods in one report.
const REPORTED_MAX: usize = 64;

/// What is charged in a period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rate {
    pub quantity: Quantity,
    pub price_hour_micro: u64,
    pub currency: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Period {
    number: u32,
    rate: Rate,
    began_at: Timestamp,
    ended_at: Option<Timestamp>,
    /// Whether billing has yet to store a change.
    is_due: bool,
}

/// A period as it crosses the wire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReportedPeriod {
    pub number: u32,
    pub rate: Rate,
    pub age_ms: u64,
    pub is_open: bool,
}

impl Period {
    fn reported(&self, now: Timestamp) -> ReportedPeriod {
        let age_ms = now.0.saturating_sub(self.began_at.0);
        ReportedPeriod { number: self.number, rate: self.rate.clone(), age_ms, is_open: self.ended_at.is_none() }
    }
}

/// What the owner knows about a report.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// When it sent the request for the previous report.
    pub earliest: Timestamp,
    pub asked_at: Timestamp,
    pub received_at: Timestamp,
    /// The highest price that it has agreed to.
    pub price_hour_micro_max: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rent {
    periods: Vec<Period>,
    /// At the provider, the last period that the owner knows.
    acknowledged: u32,
    /// At the owner, when the machine's deletion was requested.
    stopped_at: Option<Timestamp>,
}

impl Rent {
    fn last_number(&self) -> u32 {
        self.periods.last().map_or(0, |period| period.number)
    }

    fn open_period(&mut self) -> Option<&mut Period> {
        self.periods.last_mut().filter(|period| period.ended_at.is_none())
    }

    fn begin(&mut self, number: u32, rate: Rate, began_at: Timestamp) {
        self.periods.push(Period { number, rate, began_at, ended_at: None, is_due: true });
    }

    /// Ends the open period, if there is one.
    pub fn end(&mut self, at: Timestamp) {
        if let Some(period) = self.open_period() {
            period.ended_at = Some(at.max(period.began_at));
            period.is_due = true;
        }
    }

    pub fn is_due(&self) -> bool {
        self.periods.iter().any(|period| period.is_due)
    }

    /// Has the last `count` periods reported again. After a restore, the escrow has newer ones than billing.
    pub fn repeat(&mut self, count: usize) {
        self.periods.iter_mut().rev().take(count).for_each(|period| period.is_due = true);
    }

    pub fn last(&self, now: Timestamp) -> Option<ReportedPeriod> {
        self.periods.last().map(|period| period.reported(now))
    }

    /// At the provider: charges `rate` from `at` on.
    ///
    /// A period's number is at least the machine's age in seconds, so that a restored provider uses none twice.
    pub fn charge(&mut self, rate: Option<Rate>, at: Timestamp, created_at: Timestamp) {
        if self.open_period().map(|period| &period.rate) == rate.as_ref() {
            return;
        }

        self.end(at);
        if let Some(rate) = rate {
            let age_s = u32::try_from(at.0.saturating_sub(created_at.0) / 1000).unwrap_or(0);
            let previous_end = self.periods.last().and_then(|period| period.ended_at);
            let number = age_s.max(self.last_number().max(self.acknowledged).saturating_add(1));
            self.begin(number, rate, at.max(previous_end.unwrap_or(at)));
        }
    }

    /// At the provider: notes the owner's last period. One that a restore has lost here is continued.
    pub fn acknowledge(&mut self, known: &ReportedPeriod, now: Timestamp) {
        self.acknowledged = known.number;
        if known.number <= self.last_number() {
            return;
        }

        let began_at = Timestamp(now.0.saturating_sub(known.age_ms));
        self.end(began_at);
        if known.is_open {
            self.begin(known.number, known.rate.clone(), began_at);
        }
    }

    /// At the provider: when the owner made a request that was `age_ms` old when it sent it, along with its `known` period.
    ///
    /// An order may wait unread while this node is stalled. Both ages were taken at the same moment, so their difference
    /// dates the request within that period, however late it is read and whatever the two clocks show.
    pub fn date(&self, age_ms: u64, known: Option<&ReportedPeriod>, now: Timestamp) -> Timestamp {
        let latest = Timestamp(now.0.saturating_sub(age_ms));
        let Some(known) = known else { return latest };
        let Some(period) = self.periods.iter().find(|period| period.number == known.number) else { return latest };

        let elapsed_ms = known.age_ms.saturating_sub(age_ms);
        Timestamp(period.began_at.0.saturating_add(elapsed_ms)).min(latest)
    }

    /// At the provider: the owner's last period and those after it.
    pub fn report(&self, now: Timestamp) -> Vec<ReportedPeriod> {
        let periods = self.periods.iter().filter(|period| period.number >= self.acknowledged);
        periods.take(REPORTED_MAX).map(|period| period.reported(now)).collect()
    }

    /// At the owner: applies the provider's report.
    pub fn follow(&mut self, reported: &[ReportedPeriod], bounds: Bounds) {
        let known = self.last_number();
        if !reported.iter().any(|period| period.number == known && period.is_open) {
            self.end(bounds.received_at);
        }

        for period in reported {
            if period.number <= self.last_number() {
                continue;
            }

            // A higher price makes the receipt differ from this record, and billing then objects to it.
            let price_hour_micro = period.rate.price_hour_micro.min(bounds.price_hour_micro_max);
            let began_at = Timestamp(bounds.asked_at.0.saturating_sub(period.age_ms)).max(bounds.earliest);
            self.end(bounds.received_at);
            self.begin(period.number, Rate { price_hour_micro, ..period.rate.clone() }, began_at);
            if !period.is_open {
                self.end(bounds.received_at);
            }
        }
    }

    /// At the owner: notes the time of a deletion, or that there is none.
    pub fn stop_at(&mut self, at: Option<Timestamp>) {
        let is_changed = std::mem::replace(&mut self.stopped_at, at) != at;
        if let Some(period) = self.open_period() {
            period.is_due |= is_changed;
        }
    }

    /// Passes the changed periods to billing. After a failure they stay due.
    pub async fn meter(&mut self, accounts: Option<&Accounts>, machine: TaskId, place: &Place, rental: Rental) {
        if !self.is_due() {
            return;
        }

        let is_provider = matches!(rental, Rental::To(_));
        let due = self.periods.iter().filter(|period| period.is_due);
        let periods = due.map(|period| self.for_billing(period, place)).collect();
        if let Some(accounts) = accounts
            && let Err(error) = accounts.rent(machine, rental, periods).await
        {
            tracing::warn!(%machine, error = error.detail, "failed to meter a machine; will retry");
            return;
        }

        self.periods.iter_mut().for_each(|period| period.is_due = false);
        let is_known = |period: &&Period| !is_provider || period.number <= self.acknowledged;
        let known = self.periods.iter().take_while(is_known).count();
        self.periods.drain(..known.saturating_sub(PERIODS_KEPT));
    }

    fn for_billing(&self, period: &Period, place: &Place) -> RentalPeriod {
        let mut rental = RentalPeriod { number: period.number, ..Default::default() };
        rental.pool.clone_from(&place.pool);
        rental.machine = Some(RentedCapacity { class: place.class.clone(), quantity: period.rate.quantity });
        rental.price_hour_micro = period.rate.price_hour_micro;
        rental.currency.clone_from(&period.rate.currency);
        rental.began_at = period.began_at;
        rental.ended_at = period.ended_at;
        rental.stopped_at = self.stopped_at;
        rental
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    const CREATED: Timestamp = Timestamp(1_000_000);

    fn rate(price_hour_micro: u64) -> Rate {
        Rate { quantity: Quantity::default(), price_hour_micro, currency: "CNY".to_owned() }
    }

    fn bounds(earliest: u64, at: u64) -> Bounds {
        Bounds {
            earliest: Timestamp(earliest),
            asked_at: Timestamp(at),
            received_at: Timestamp(at + 100),
            price_hour_micro_max: 10,
        }
    }

    #[test]
    fn the_owners_periods_cover_the_providers_despite_lost_reports_and_another_clock() {
        const AHEAD_MS: u64 = 7_000_000;

        for seed in 0..200 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut provider = Rent::default();
            let mut owner = Rent::default();
            let mut at = CREATED.0;
            let mut confirmed = at + AHEAD_MS;

            for step in 0..60 {
                at += rng.random_range(200..5_000);
                let charged = (step < 59 && rng.random_bool(0.8)).then(|| rate(rng.random_range(1..4)));
                provider.charge(charged, Timestamp(at), CREATED);

                if let Some(known) = owner.last(Timestamp(at + AHEAD_MS)) {
                    provider.acknowledge(&known, Timestamp(at + 50));
                }
                if step == 59 || rng.random_bool(0.4) {
                    owner.follow(&provider.report(Timestamp(at + 50)), bounds(confirmed, at + AHEAD_MS));
                    confirmed = at + AHEAD_MS;
                }
            }

            assert_eq!(owner.periods.len(), provider.periods.len(), "seed {seed}");
            for (bought, sold) in owner.periods.iter().zip(&provider.periods) {
                assert_eq!((bought.number, &bought.rate), (sold.number, &sold.rate), "seed {seed}");
                assert!(bought.began_at.0 <= sold.began_at.0 + AHEAD_MS, "seed {seed}");
                assert!(bought.began_at.0 + 100 >= sold.began_at.0 + AHEAD_MS, "seed {seed}");
                assert!(bought.ended_at.unwrap().0 >= sold.ended_at.unwrap().0 + AHEAD_MS, "seed {seed}");
            }
        }
    }

    #[test]
    fn an_owner_accepts_neither_a_backdated_period_nor_a_higher_price() {
        let mut owner = Rent::default();
        let claimed = ReportedPeriod { number: 1, rate: rate(99), age_ms: u64::MAX, is_open: true };
        owner.follow(&[claimed], bounds(5_000, 9_000));

        assert_eq!(owner.periods[0].began_at, Timestamp(5_000));
        assert_eq!(owner.periods[0].rate, rate(10));
    }

    #[test]
    fn a_restored_provider_continues_the_owners_period_and_reuses_no_number() {
        let at = |seconds: u64| Timestamp(CREATED.0 + seconds * 1000);
        let mut provider = Rent::default();
        provider.charge(Some(rate(3)), at(10), CREATED);
        let backup = provider.clone();

        provider.charge(Some(rate(1)), at(100), CREATED);
        let known = provider.last(at(500)).unwrap();

        let mut asked_first = backup.clone();
        asked_first.acknowledge(&known, at(500));
        assert_eq!(asked_first.periods, provider.periods);

        let mut polled_first = backup;
        polled_first.charge(Some(rate(2)), at(500), CREATED);
        assert!(polled_first.last_number() > known.number);
    }

    #[test]
    fn a_deletion_that_is_read_late_is_dated_when_it_was_made() {
        const AHEAD_MS: u64 = 7_000_000;
        let at = |seconds: u64| Timestamp(CREATED.0 + seconds * 1000);

        let mut provider = Rent::default();
        provider.charge(Some(rate(3)), at(10), CREATED);
        let mut owner = Rent::default();
        owner.follow(&provider.report(at(20)), bounds(0, at(20).0 + AHEAD_MS));

        // It is made at 100 s, and sent 2 s later.
        let known = owner.last(Timestamp(at(102).0 + AHEAD_MS));
        assert_eq!(provider.date(2_000, known.as_ref(), at(102)), at(100));
        assert_eq!(provider.date(2_000, known.as_ref(), at(5_000)), at(100));

        // An owner whose clock has jumped ahead pays no longer, and one without a period is dated by the arrival.
        let jumped = owner.last(Timestamp(at(9_000).0 + AHEAD_MS));
        assert_eq!(provider.date(2_000, jumped.as_ref(), at(102)), at(100));
        assert_eq!(provider.date(2_000, None, at(5_000)), at(4_998));
    }
}
