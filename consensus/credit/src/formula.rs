//! The score: the mean of a Beta distribution over good and bad points, with exponential decay.
//!
//! ```text
//! score = (1000 * good + PRIOR_POINTS * prior) / (good + bad + PRIOR_POINTS)
//! ```
//!
//! `prior` is the median of the members' ratings, or [`NEWCOMER`] without ratings.

use crate::evidence::Kind;
use consensus_base::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The best score. The worst is 0.
pub const SCORE_MAX: u16 = 1000;
/// The score of a subject about which nothing is known.
pub const NEWCOMER: u16 = consensus_core::negotiation::CREDIT_NEWCOMER;
/// The weight of the prior, and so of all other members' ratings together, in points.
pub const PRIOR_POINTS: u64 = 20;
/// The most good points that one day earns, so that many small tasks cannot buy a score.
pub const GOOD_POINTS_DAY_MAX: u64 = 10;
/// The most bad points that the runs of one day cost, so that a provider can recover from an outage.
pub const RUN_POINTS_DAY_MAX: u64 = 50;
/// The most bad points that the other evidence of one day costs.
pub const PENALTY_POINTS_DAY_MAX: u64 = 200;
/// Evidence loses half of its weight in this many days.
pub const HALF_LIFE_DAYS: u64 = 7;
/// Evidence of this age, in days, no longer counts.
pub const HORIZON_DAYS: u64 = 56;
/// Evidence is summed by UTC day.
pub const DAY_MS: u64 = 86_400_000;

/// `1000 * 2^(-day / 7)` for each day of a half-life.
const DECAY_PERMILLE: [u64; HALF_LIFE_DAYS as usize] = [1000, 906, 820, 743, 673, 610, 552];

/// The sum that a kind of evidence adds to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Good points.
    Good,
    /// Bad points that are scaled with the day's good points, so that they measure a failure rate.
    Run,
    /// Bad points that no amount of work dilutes.
    Penalty,
}

impl Kind {
    /// The effect and the points of one occurrence.
    pub fn points(self) -> (Effect, u64) {
        match self {
            Self::AwardHonoured => (Effect::Good, 1),
            Self::ProbePassed => (Effect::Good, 1),
            Self::LateStart => (Effect::Run, 1),
            Self::AwardDropped => (Effect::Run, 2),
            Self::RunFailed => (Effect::Run, 8),
            Self::ReceiptDisputed => (Effect::Penalty, 5),
            Self::PaymentOverdue => (Effect::Penalty, 20),
            Self::ProbeShortfall => (Effect::Penalty, 50),
            Self::Probation => (Effect::Penalty, 1),
        }
    }
}

/// Points after the daily limits and decay, in thousandths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Points {
    /// In favour of the subject.
    pub good_milli: u64,
    /// Against it.
    pub bad_milli: u64,
}

impl Points {
    /// The score, 0 to [`SCORE_MAX`]. `prior` is the aggregate of the ratings, or [`NEWCOMER`].
    pub fn score(self, prior: u16) -> u16 {
        let prior_milli = PRIOR_POINTS * 1000;
        let sum = u64::from(SCORE_MAX) * self.good_milli + prior_milli * u64::from(prior.min(SCORE_MAX));
        (sum / (self.good_milli + self.bad_milli + prior_milli)) as u16
    }
}

/// The weight that remains after `age_days`, in permille.
pub fn decay_permille(age_days: u64) -> u64 {
    if age_days >= HORIZON_DAYS {
        return 0;
    }
    DECAY_PERMILLE[(age_days % HALF_LIFE_DAYS) as usize] >> (age_days / HALF_LIFE_DAYS)
}

/// Whole UTC days from `at` to `now`; 0 if `at` is later.
pub fn age_days(now: Timestamp, at: Timestamp) -> u64 {
    (now.0 / DAY_MS).saturating_sub(at.0 / DAY_MS)
}

/// One subject's evidence, counted by day and kind. The order of additions and removals does not matter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tally {
    days: BTreeMap<u64, BTreeMap<Kind, u32>>,
}

impl Tally {
    /// Counts `count` occurrences at `at`.
    pub fn add(&mut self, kind: Kind, count: u32, at: Timestamp) {
        let sum = self.days.entry(at.0 / DAY_MS).or_default().entry(kind).or_default();
        *sum = sum.saturating_add(count);
    }

    /// Reverses [`Self::add`].
    pub fn remove(&mut self, kind: Kind, count: u32, at: Timestamp) {
        if let Some(sum) = self.days.get_mut(&(at.0 / DAY_MS)).and_then(|day| day.get_mut(&kind)) {
            *sum = sum.saturating_sub(count);
        }
    }

    /// Drops the days that no longer count.
    pub fn prune(&mut self, now: Timestamp) {
        self.days.retain(|day, _| day + HORIZON_DAYS > now.0 / DAY_MS);
    }

    /// The occurrences of each kind that still count, without decay.
    pub fn counts(&self, now: Timestamp) -> BTreeMap<Kind, u64> {
        let mut counts = BTreeMap::new();
        for (kind, count) in self.weighted_days(now).flat_map(|(_, day)| day).filter(|(_, count)| **count > 0) {
            *counts.entry(*kind).or_default() += u64::from(*count);
        }
        counts
    }

    /// The points at `now`.
    pub fn points(&self, now: Timestamp) -> Points {
        let mut sum = Points::default();
        for (weight, counts) in self.weighted_days(now) {
            let day = points_of_day(counts);
            sum.good_milli += day.good_milli * weight / 1000;
            sum.bad_milli += day.bad_milli * weight / 1000;
        }
        sum
    }

    fn weighted_days(&self, now: Timestamp) -> impl Iterator<Item = (u64, &BTreeMap<Kind, u32>)> {
        let today = now.0 / DAY_MS;
        let days = self.days.iter().map(move |(day, counts)| (decay_permille(today.saturating_sub(*day)), counts));
        days.filter(|(weight, _)| *weight > 0)
    }
}

fn points_of_day(counts: &BTreeMap<Kind, u32>) -> Points {
    let sum = |effect: Effect| -> u64 {
        let matching = counts.iter().filter(|(kind, _)| kind.points().0 == effect);
        matching.map(|(kind, count)| kind.points().1 * u64::from(*count)).sum()
    };
    let good = sum(Effect::Good);
    let scaled_milli = |points: u64| points * 1000 * GOOD_POINTS_DAY_MAX / good.max(GOOD_POINTS_DAY_MAX);
    let run_milli = scaled_milli(sum(Effect::Run)).min(RUN_POINTS_DAY_MAX * 1000);
    let penalty_milli = sum(Effect::Penalty).min(PENALTY_POINTS_DAY_MAX) * 1000;
    Points { good_milli: scaled_milli(good), bad_milli: run_milli + penalty_milli }
}
