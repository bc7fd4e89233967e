//! The periods of a volume, kept with it until billing has them.

use crate::protocol::Status;
use consensus_base::time::Timestamp;
use consensus_billing::rental::{Rental, RentalPeriod};
use cpi::ids::TaskId;
use node_billing::Accounts;
use serde::{Deserialize, Serialize};

/// How many reported periods a volume's own region keeps. After a restore, the escrow has newer periods than billing,
/// which would never end those of the backup.
const PERIODS_KEPT: usize = 16;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rent {
    /// The last period, after those that billing may lack.
    periods: Vec<RentalPeriod>,
    /// Whether billing has yet to store a change.
    pub is_due: bool,
}

impl Rent {
    pub fn last_number(&self) -> u32 {
        self.periods.last().map_or(0, |period| period.number)
    }

    /// The open period, if `status` ends it.
    pub fn ended_by(&self, status: &Status) -> Option<RentalPeriod> {
        self.periods.last().filter(|period| period.ended_at.is_none() && status.period != Some(period.number)).cloned()
    }

    /// Ends the open period unless `status` names it, and begins at `began_at` the one that it names.
    pub fn follow(&mut self, status: &Status, began_at: Timestamp, now: Timestamp) {
        let is_over = |period: &&mut RentalPeriod| period.ended_at.is_none() && status.period != Some(period.number);
        if let Some(period) = self.periods.last_mut().filter(is_over) {
            (period.ended_at, self.is_due) = (Some(now), true);
        }

        for missed in &status.ended_periods {
            if missed.number > self.last_number() {
                // The host's times are not trusted. These bound what its receipt can claim.
                let mut period = missed.clone();
                period.began_at = began_at;
                period.ended_at = Some(now);
                period.egress_gib_micro = 0;
                self.periods.push(period);
                self.is_due = true;
            }
        }

        if let Some(number) = status.period.filter(|number| *number > self.last_number()) {
            let mut period = RentalPeriod::default();
            (period.number, period.began_at) = (number, began_at);
            (period.pool, period.size_bytes) = (status.pool.clone(), status.size_bytes);
            (period.price_hour_micro, period.currency) = (status.price_hour_micro, status.currency.clone());
            self.periods.push(period);
            self.is_due = true;
        }
    }

    /// At the owner: notes the time of a deletion, or that there is none.
    pub fn stop_at(&mut self, at: Option<Timestamp>) {
        for period in &mut self.periods {
            self.is_due |= period.stopped_at != at;
            period.stopped_at = at;
        }
    }

    /// Reports the periods to billing if they are due. Returns whether that changed them.
    pub async fn report(&mut self, accounts: Option<&Accounts>, volume: TaskId, rental: Rental, is_own: bool) -> bool {
        if !self.is_due {
            return false;
        }
        if let Some(accounts) = accounts
            && let Err(error) = accounts.rent(volume, rental, self.periods.clone()).await
        {
            tracing::warn!(%volume, error = error.detail, "failed to meter a volume; will retry");
            return false;
        }

        // A provider gets the ends of its sales back from their buyers.
        let kept = if is_own { PERIODS_KEPT } else { 1 };
        self.periods.drain(..self.periods.len().saturating_sub(kept));
        self.is_due = false;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_follow_the_status_and_an_ended_one_never_reopens() {
        let mut rent = Rent::default();
        for (period, at) in [(Some(1), 10), (Some(1), 20), (Some(2), 30), (None, 40), (Some(2), 50), (Some(3), 60)] {
            rent.follow(&Status { period, ..Status::default() }, Timestamp(at - 1), Timestamp(at));
        }
        let spans: Vec<_> =
            rent.periods.iter().map(|it| (it.number, it.began_at.0, it.ended_at.map(|at| at.0))).collect();
        assert_eq!(spans, [(1, 9, Some(30)), (2, 29, Some(40)), (3, 59, None)]);
    }

    #[tokio::test]
    async fn the_end_of_a_period_can_be_reported_again_after_a_restore() {
        let mut rent = Rent::default();
        for number in 1..=20 {
            rent.follow(&Status { period: Some(number), ..Status::default() }, Timestamp(0), Timestamp(1));
            assert!(rent.report(None, TaskId([0; 16]), Rental::To(node_testkit::HOME), true).await);
        }

        let ended = rent.periods.iter().filter(|period| period.ended_at.is_some());
        assert!(ended.map(|period| period.number).eq(5..20));
    }
}
