//! Grants: a task's share of every hard limit, which is replicated with the task.
//!
//! Only a task's origin knows its project's limits and spending. At each of billing's checks it divides every
//! [`HardLimit`] among the tasks that spend from it, by max-min fairness (`divide`). A task's [`Grant`]
//! is the least of its shares and of what its own quote and budget leave.
//!
//! The holder counts the grant down while the run works. A custodian that has adopted the task starts no run that the
//! grant does not pay for, and stops one that has spent it. Each renewal also gives the provider the time that is paid
//! for, so a run that continues without renewals is stopped too.

use super::cost::price_of;
use consensus_base::time::Timestamp;
use cpi::ids::TaskId;
use serde::{Deserialize, Serialize};

/// Every run gets this much time before any gets more, so that a restart of the origin stops none of them.
const FIRST_SHARE_MS: u64 = 3_600_000;
/// Longer than any run.
const HORIZON_MS_MAX: u64 = 1 << 36;

/// A limit that several tasks spend from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HardLimit {
    /// Names it after "the budget of".
    pub title: String,
    pub project: String,
    /// If set, it limits only the elements of this array.
    pub array: Option<TaskId>,
    pub currency: String,
    /// The limit less the checked spending and the commitments, in millionths.
    pub left_micro: u64,
}

/// What billing knows about a priced run that has not ended. Amounts are millionths, and include the egress of its
/// declared outputs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OpenRun {
    /// Whether it is known to run now.
    pub is_running: bool,
    /// The most that it can still cost.
    pub rest_micro: u64,
    /// What it costs to stop.
    pub stop_micro: u64,
    /// What new runs must leave for it.
    pub claim_micro: u64,
    /// What it may have cost beyond the checked spending.
    pub unchecked_micro: u64,
}

/// What a task may still spend without its origin. Amounts are millionths of `currency`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grant {
    pub currency: String,
    /// As of `running_since`, if that is set.
    pub left_micro: u64,
    /// Names the lowest of its limits after "the budget of".
    pub limit: String,
    /// Whether it is part of a [`HardLimit`]. The task may then spend in no other currency.
    pub is_shared: bool,
    /// The array of which the task is an element.
    pub array: Option<TaskId>,
    /// The price of the latest run.
    pub price_hour_micro: u64,
    /// What is kept for that run to stop and to send its outputs.
    pub stop_micro: u64,
    /// Whether the grant pays for all that the run can still cost. Nobody then needs to watch the run.
    pub covers_run: bool,
    /// Set while the run is charged.
    pub running_since: Option<Timestamp>,
    /// What was deducted since the run's last checkpoint. It is returned if the run is interrupted.
    pub unsaved_micro: u64,
}

impl Grant {
    /// What is left at `now`.
    pub fn left_at(&self, now: Timestamp) -> u64 {
        let running_ms = self.running_since.map_or(0, |since| now.0.saturating_sub(since.0));
        self.left_micro.saturating_sub(price_of(self.price_hour_micro, running_ms))
    }

    /// How much longer the run may work before it must be stopped. `None` if it may reach its time limit.
    pub fn work_ms(&self, now: Timestamp) -> Option<u64> {
        if self.covers_run || self.price_hour_micro == 0 {
            return None;
        }

        let micro = self.left_at(now).saturating_sub(self.stop_micro);
        let ms = u128::from(micro) * 3_600_000 / u128::from(self.price_hour_micro);
        Some(u64::try_from(ms).unwrap_or(u64::MAX))
    }

    /// Deducts the time until `now`.
    pub(super) fn deduct(&mut self, now: Timestamp) {
        let left_micro = self.left_at(now);
        self.unsaved_micro = self.unsaved_micro.saturating_add(self.left_micro - left_micro);
        self.left_micro = left_micro;
        self.running_since = self.running_since.map(|since| since.max(now));
    }
}

/// What one task asks of a limit, in millionths.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    /// It can use no more than this.
    pub most_micro: u64,
    /// Its bound run with the hourly price, if that is not 0.
    pub run: Option<(u64, OpenRun)>,
}

impl Demand {
    /// What its run needs to work for `ms` and then stop.
    fn for_time(&self, ms: u64) -> u64 {
        let micro = self.run.map_or(0, |(price, run)| price_of(price, ms).saturating_add(run.stop_micro));
        micro.min(self.most_micro)
    }
}

/// The shares of one limit while it is being divided.
struct Division<'a> {
    demands: &'a [Demand],
    shares: Vec<u64>,
    free_micro: u64,
}

impl Division<'_> {
    /// Raises each share in turn to what `wanted` returns, if all of that is free.
    fn give_whole(&mut self, wanted: impl Fn(&Demand) -> u64) {
        for (demand, share) in self.demands.iter().zip(&mut self.shares) {
            let more_micro = wanted(demand).min(demand.most_micro).saturating_sub(*share);
            if more_micro <= self.free_micro {
                self.free_micro -= more_micro;
                *share += more_micro;
            }
        }
    }

    /// Raises all shares to what `wanted` returns for the highest level up to `level_max` that the free money pays for.
    fn give_evenly(&mut self, level_max: u64, wanted: impl Fn(&Demand, u64) -> u64) {
        let is_affordable = |level: u64| {
            let more =
                self.demands.iter().zip(&self.shares).map(|(it, share)| wanted(it, level).saturating_sub(*share));
            more.fold(0, u64::saturating_add) <= self.free_micro
        };

        let mut low = 0;
        let mut high = level_max;
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            if is_affordable(middle) {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        self.give_whole(|demand| wanted(demand, low));
    }
}

/// Divides `left_micro` among `demands`, of which the oldest is first. The shares never add up to more.
///
/// All runs first get the money to stop, and an equal amount for up to an hour of work. Then each gets the rest of its run
/// if that fits, and what remains is divided into equal times. A task without a priced run gets all that it asks for, or
/// nothing.
pub(super) fn divide(left_micro: u64, demands: &[Demand]) -> Vec<u64> {
    let all_micro: u128 = demands.iter().map(|demand| u128::from(demand.most_micro)).sum();
    if all_micro <= u128::from(left_micro) {
        return demands.iter().map(|demand| demand.most_micro).collect();
    }

    let mut division = Division { demands, shares: vec![0; demands.len()], free_micro: left_micro };
    division.give_evenly(left_micro, |it, micro| it.for_time(0).saturating_add(micro).min(it.for_time(FIRST_SHARE_MS)));
    division.give_whole(|demand| demand.run.map_or(0, |(_, run)| run.rest_micro));
    division.give_evenly(HORIZON_MS_MAX, Demand::for_time);
    division.give_whole(|demand| if demand.run.is_some() { 0 } else { demand.most_micro });
    division.shares
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _};

    /// One millionth for each ms.
    const PRICE: u64 = 3_600_000;
    const HOUR: u64 = 3_600_000;

    fn running(price_hour_micro: u64, rest_micro: u64) -> Demand {
        let run = OpenRun { rest_micro, ..OpenRun::default() };
        Demand { most_micro: rest_micro + rest_micro / 5, run: Some((price_hour_micro, run)) }
    }

    fn waiting(most_micro: u64) -> Demand {
        Demand { most_micro, run: None }
    }

    #[test]
    fn a_limit_that_covers_the_quotes_grants_them_whole() {
        assert_eq!(divide(2_000, &[running(PRICE, 1_000), waiting(800)]), [1_200, 800]);
    }

    #[test]
    fn runs_that_are_not_covered_get_the_same_time() {
        let demands = [running(PRICE, 100 * HOUR), running(2 * PRICE, 100 * HOUR), waiting(800)];
        assert_eq!(divide(30 * HOUR, &demands), [10 * HOUR, 20 * HOUR, 0]);
    }

    #[test]
    fn an_expensive_run_does_not_take_the_first_hour_of_a_cheap_one() {
        let demands = [running(100 * PRICE, 1_000 * HOUR), running(PRICE, 100 * HOUR)];
        assert_eq!(divide(10 * HOUR, &demands), [9 * HOUR, HOUR]);
    }

    #[test]
    fn a_run_that_fits_is_covered_and_the_others_keep_an_hour() {
        let demands = [running(PRICE, 100 * HOUR), running(PRICE, 8 * HOUR)];
        assert_eq!(divide(10 * HOUR, &demands), [2 * HOUR, 8 * HOUR]);
        assert_eq!(divide(8 * HOUR, &demands), [4 * HOUR, 4 * HOUR]);
    }

    #[test]
    fn shares_exceed_neither_the_limit_nor_their_demands() {
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        for _ in 0..500 {
            let left_micro = rng.random_range(0..20 * HOUR);
            let demands: Vec<Demand> = (0..6)
                .map(|number| {
                    let stop_micro = rng.random_range(0..HOUR);
                    let rest_micro = rng.random_range(0..10 * HOUR);
                    let run = OpenRun { rest_micro, stop_micro, ..OpenRun::default() };
                    let run = (number % 3 > 0).then(|| (rng.random_range(1..3 * PRICE), run));
                    Demand { most_micro: rng.random_range(0..10 * HOUR), run }
                })
                .collect();

            let shares = divide(left_micro, &demands);
            assert!(shares.iter().sum::<u64>() <= left_micro, "{demands:?}");
            assert!(shares.iter().zip(&demands).all(|(share, demand)| *share <= demand.most_micro), "{demands:?}");
        }
    }

    #[test]
    fn a_grant_keeps_the_money_to_stop() {
        let running_since = Some(Timestamp(100));
        let grant =
            Grant { left_micro: 900, price_hour_micro: PRICE, stop_micro: 200, running_since, ..Grant::default() };

        assert_eq!(grant.work_ms(Timestamp(400)), Some(400));
        assert_eq!(grant.work_ms(Timestamp(5_000)), Some(0));
        assert_eq!(Grant { covers_run: true, ..grant }.work_ms(Timestamp(5_000)), None);
    }
}
