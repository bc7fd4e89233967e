//! Calibrates providers' start estimates against observed waiting times, using the Kaplan-Meier estimator.
//!
//! The interval comes from the empirical ratio of actual to estimated waits, so it needs no model of the providers'
//! errors. Tasks that are still waiting count as censored observations; without them a growing queue would bias the
//! sample towards short waits. Source: Kaplan & Meier, "Nonparametric Estimation from Incomplete Observations", 1958.

use consensus_base::time::Monotonic;
use cpi::ids::TaskId;
use std::collections::{BTreeMap, VecDeque};

/// Number of most recent outcomes kept.
const OUTCOMES_MAX: usize = 100;
/// With fewer placed tasks than this, estimates are passed on uncorrected.
const OUTCOMES_MIN: usize = 10;
/// Maximum number of waiting tasks tracked; the earliest are kept.
const WAITING_MAX: usize = 100;
/// All tasks, in parts per million.
const ALL_PPM: u64 = 1_000_000;
/// Share of tasks that may start before the interval. A small share barely widens it, since many tasks hardly wait.
const EARLY_PPM: u64 = 20_000;
/// Share of tasks that may start after the interval. The target is 80 % coverage, and bursts in a real trace lose about
/// ten points of the nominal coverage (`netsim bench queue --data`).
const LATE_PPM: u64 = 50_000;

/// Shorter estimates are not learned from: a wait of minutes would give a ratio in the thousands.
const ESTIMATE_MS_MIN: u64 = 1_000;

/// The first estimate given for a task, which looks furthest ahead.
#[derive(Debug, Clone, Copy)]
struct FirstEstimate {
    at: Monotonic,
    middle_ms: u64,
}

impl FirstEstimate {
    /// The time waited by `now`, in permille of the estimate.
    fn waited_permille(&self, now: Monotonic) -> u64 {
        now.since_ms(self.at).saturating_mul(1000) / self.middle_ms
    }
}

fn middle(low_ms: u64, high_ms: u64) -> u64 {
    (low_ms / 2 + high_ms / 2).max(1)
}

/// Observed waits of recent tasks that were given an estimate.
#[derive(Debug, Clone, Default)]
pub struct WaitCalibrator {
    /// Waits in permille of the estimate, oldest first, and whether each is censored (the task left unplaced).
    outcomes: VecDeque<(u64, bool)>,
    waiting: BTreeMap<TaskId, FirstEstimate>,
}

impl WaitCalibrator {
    /// Records a region's estimate that `task` starts `low_ms` to `high_ms` after `now`. Returns the calibrated
    /// interval.
    pub fn record_estimate(&mut self, now: Monotonic, task: TaskId, low_ms: u64, high_ms: u64) -> (u64, u64) {
        let corrected = self.corrected(now, low_ms, high_ms);
        if high_ms >= ESTIMATE_MS_MIN && self.waiting.len() < WAITING_MAX {
            self.waiting.entry(task).or_insert(FirstEstimate { at: now, middle_ms: middle(low_ms, high_ms) });
        }
        corrected
    }

    /// Records that a task was placed.
    pub fn placed(&mut self, now: Monotonic, task: TaskId) {
        self.learn(now, task, false);
    }

    /// Records that a task left. If it was still waiting, its wait is a lower bound.
    pub fn left(&mut self, now: Monotonic, task: TaskId) {
        self.learn(now, task, true);
    }

    fn learn(&mut self, now: Monotonic, task: TaskId, gave_up: bool) {
        let Some(estimate) = self.waiting.remove(&task) else { return };
        if self.outcomes.len() == OUTCOMES_MAX {
            self.outcomes.pop_front();
        }
        self.outcomes.push_back((estimate.waited_permille(now), gave_up));
    }

    fn corrected(&self, now: Monotonic, low_ms: u64, high_ms: u64) -> (u64, u64) {
        if self.outcomes.iter().filter(|(_, gave_up)| !gave_up).count() < OUTCOMES_MIN {
            return (low_ms, high_ms.max(low_ms));
        }
        let at = |permille: u64| {
            let ms = u128::from(middle(low_ms, high_ms)) * u128::from(permille) / 1000;
            u64::try_from(ms).unwrap_or(u64::MAX)
        };
        let (low, high) = self.most(now);
        (at(low), at(high))
    }

    /// The interval that contains most waits, in permille of the estimate.
    fn most(&self, now: Monotonic) -> (u64, u64) {
        // The flag marks censored waits, which sort after completed waits of the same length.
        let waiting = self.waiting.values().map(|estimate| (estimate.waited_permille(now), true));
        let mut waits: Vec<(u64, bool)> = self.outcomes.iter().copied().chain(waiting).collect();
        waits.sort_unstable();
        let (mut low, mut longer_ppm) = (None, ALL_PPM);
        for (shorter, (waited, _)) in waits.iter().enumerate().filter(|(_, (_, still))| !still) {
            let left = (waits.len() - shorter) as u64;
            longer_ppm = longer_ppm * (left - 1) / left;
            if longer_ppm < ALL_PPM - EARLY_PPM {
                low = low.or(Some(*waited));
            }
            if longer_ppm <= LATE_PPM {
                return (low.unwrap_or(*waited), *waited);
            }
        }
        // More than `LATE_PPM` of the tasks have waited longer than any that started.
        let longest = waits.last().map_or(0, |(waited, _)| *waited);
        (low.unwrap_or(longest), longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(n: u64) -> TaskId {
        TaskId(u128::from(n).to_be_bytes())
    }

    /// Records a task estimated at `told_ms` at time 0 that starts after `waited_ms`.
    fn outcome(hindsight: &mut WaitCalibrator, estimate_ms: u64, waited_ms: u64) {
        hindsight.record_estimate(Monotonic(0), task(0), estimate_ms, estimate_ms);
        hindsight.placed(Monotonic(waited_ms), task(0));
    }

    #[test]
    fn estimates_are_uncorrected_until_enough_outcomes_exist() {
        let mut hindsight = WaitCalibrator::default();
        for _ in 1..OUTCOMES_MIN {
            outcome(&mut hindsight, 15_000, 90_000);
        }
        assert_eq!(hindsight.record_estimate(Monotonic(0), task(1), 10_000, 20_000), (10_000, 20_000));
        outcome(&mut hindsight, 15_000, 90_000);
        assert_eq!(hindsight.record_estimate(Monotonic(0), task(1), 10_000, 20_000), (90_000, 90_000));
        let far = hindsight.record_estimate(Monotonic(0), task(1), u64::MAX, u64::MAX);
        assert_eq!(far, (u64::MAX, u64::MAX), "a peer's estimate cannot cause an overflow");
    }

    #[test]
    fn very_short_estimates_are_not_learned_from() {
        let mut hindsight = WaitCalibrator::default();
        (0..50).for_each(|_| outcome(&mut hindsight, ESTIMATE_MS_MIN - 1, 90_000));
        assert_eq!(hindsight.record_estimate(Monotonic(0), task(1), 10_000, 20_000), (10_000, 20_000));
    }

    #[test]
    fn interval_covers_most_waits_and_old_outcomes_expire() {
        let mut hindsight = WaitCalibrator::default();
        (0..1_000).for_each(|_| outcome(&mut hindsight, 100_000, 5_000_000));
        (0..OUTCOMES_MAX as u64).for_each(|waited_s| outcome(&mut hindsight, 100_000, waited_s * 1000));
        let (low, high) = hindsight.record_estimate(Monotonic(0), task(1), 100_000, 100_000);
        let within = (0..OUTCOMES_MAX as u64).filter(|waited_s| (low..=high).contains(&(waited_s * 1000))).count();
        assert_eq!(within, OUTCOMES_MAX - 2 - 5);
    }

    #[test]
    fn waiting_tasks_widen_the_interval() {
        let mut hindsight = WaitCalibrator::default();
        (0..20).for_each(|_| outcome(&mut hindsight, 100_000, 100_000));
        for n in 1..=20 {
            hindsight.record_estimate(Monotonic(0), task(n), 100_000, 100_000);
        }
        let minutes = Monotonic(600_000);
        assert_eq!(hindsight.record_estimate(minutes, task(21), 100_000, 100_000), (100_000, 600_000));
        (1..=20).for_each(|n| hindsight.left(minutes, task(n)));
        assert_eq!(
            hindsight.record_estimate(minutes, task(22), 100_000, 100_000),
            (100_000, 600_000),
            "and those that gave up"
        );
    }

    #[test]
    fn tracked_waiting_tasks_are_bounded() {
        let mut hindsight = WaitCalibrator::default();
        for n in 0..10_000 {
            hindsight.record_estimate(Monotonic(n), task(n), 100_000, 100_000);
        }
        assert_eq!(hindsight.waiting.len(), WAITING_MAX);
    }
}
