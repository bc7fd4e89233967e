//! Predicts run times from the earlier runs of the same user, and of the same task name and size if there are any.
//!
//! It learns the share of `max_runtime` that runs used, so a user who lengthens a job and its limit is not misjudged.
//! Predictions order queues and estimate starts; they never stop a run or back a promise.
//!
//! Source: Tsafrir, Etsion & Feitelson, "Backfilling Using System-Generated Predictions", 2007.

use crate::negotiation::need::Need;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, Hash};

/// About so many recent runs count in each mean.
const RUNS_MAX: u64 = 8;
/// Maximum number of means. The half that was used longest ago is then dropped.
const MEANS_MAX: usize = 1 << 16;
const MILLION: u64 = 1_000_000;

/// The groups of runs that a task belongs to, the most similar first.
#[derive(Debug, Clone, Copy)]
pub struct Kinship([u64; 4]);

impl Kinship {
    /// `principal` names the user and the project.
    pub fn of(principal: &str, document: &[u8], need: &Need) -> Self {
        #[derive(Deserialize)]
        struct Named {
            name: String,
        }
        fn hash(key: impl Hash) -> u64 {
            foldhash::quality::FixedState::default().hash_one(key)
        }
        let named = serde_json::from_slice::<Named>(document).map(|task| task.name).unwrap_or_default();
        // `train-17` is another run of `train`.
        let name = named.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-' || c == '_');
        let size = need.variants.first().map(|way| super::projects::size_range(way)[0]);
        let size = size.map(|size| if size.chip_milli > 0 { (size.chip_milli, 0) } else { (0, size.cpu_milli) });
        Self([hash((principal, name, size, need.max_runtime_ms)), hash((principal, name)), hash(principal), 0])
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Mean {
    /// The share of `max_runtime`, in millionths.
    used_ppm: u64,
    runs: u64,
    /// The number of the latest run in it.
    latest: u64,
}

/// The run times that this origin has seen.
#[derive(Debug, Default)]
pub struct Predictor {
    pub is_off: bool,
    means: BTreeMap<u64, Mean>,
    runs: u64,
}

impl Predictor {
    /// The expected run time; half of the limit if no run has ended yet.
    pub fn predict_ms(&self, kinship: &Kinship, limit_ms: u64) -> u64 {
        let mean = kinship.0.iter().find_map(|key| self.means.get(key)).filter(|_| !self.is_off);
        let used_ppm = mean.map_or(MILLION / 2, |mean| mean.used_ppm);
        ((u128::from(limit_ms) * u128::from(used_ppm) / u128::from(MILLION)) as u64).max(1)
    }

    /// Each mean with its key and its number of runs, the least recently used first.
    pub fn saved(&self) -> Vec<(u64, u64, u64)> {
        let mut means: Vec<(&u64, &Mean)> = self.means.iter().collect();
        means.sort_by_key(|(_, mean)| mean.latest);
        means.into_iter().map(|(key, mean)| (*key, mean.used_ppm, mean.runs)).collect()
    }

    pub fn restore(&mut self, saved: &[(u64, u64, u64)]) {
        for &(key, used_ppm, runs) in saved {
            self.runs += 1;
            let mean = Mean { used_ppm: used_ppm.min(MILLION), runs: runs.min(RUNS_MAX), latest: self.runs };
            self.means.insert(key, mean);
        }
    }

    /// Learns from a run that ended by itself.
    pub fn learn(&mut self, kinship: &Kinship, wall_ms: u64, limit_ms: u64) {
        let used_ppm = (u128::from(wall_ms.min(limit_ms)) * u128::from(MILLION) / u128::from(limit_ms.max(1))) as u64;
        self.runs += 1;
        for key in kinship.0 {
            let mean = self.means.entry(key).or_default();
            let runs = (mean.runs + 1).min(RUNS_MAX);
            *mean = Mean { used_ppm: (mean.used_ppm * (runs - 1) + used_ppm) / runs, runs, latest: self.runs };
        }
        if self.means.len() > MEANS_MAX {
            let mut latest: Vec<u64> = self.means.values().map(|mean| mean.latest).collect();
            let median = *latest.select_nth_unstable(MEANS_MAX / 2).1;
            self.means.retain(|_, mean| mean.latest >= median);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::dictionary::Dictionary;

    const HOUR_MS: u64 = 3_600_000;

    fn kinship(user: &str, name: &str) -> Kinship {
        let document = serde_json::json!({ "name": name, "command": ["true"] }).to_string();
        let need = Need::of(&serde_json::from_str(&document).unwrap(), &Dictionary::first());
        Kinship::of(user, document.as_bytes(), &need)
    }

    #[test]
    fn the_most_similar_runs_decide() {
        let mut predictor = Predictor::default();
        assert_eq!(predictor.predict_ms(&kinship("ana", "train"), HOUR_MS), HOUR_MS / 2);
        predictor.learn(&kinship("ana", "train-1"), 2_700_000, HOUR_MS);
        predictor.learn(&kinship("ana", "eval"), 900_000, HOUR_MS);
        predictor.learn(&kinship("bo", "train"), 0, HOUR_MS);
        let mut restored = Predictor::default();
        restored.restore(&predictor.saved());
        let minutes = |user, name| restored.predict_ms(&kinship(user, name), HOUR_MS).div_ceil(60_000);
        let tasks = [("ana", "train-2"), ("ana", "eval"), ("ana", "new"), ("cy", "train")];
        assert_eq!(tasks.map(|(user, name)| minutes(user, name)), [45, 15, 30, 20]);
    }

    #[test]
    fn memory_is_bounded_and_recent_users_stay() {
        let mut predictor = Predictor::default();
        (0..MEANS_MAX as u64).for_each(|n| predictor.learn(&Kinship([3 * n + 1, 3 * n + 2, 3 * n + 3, 0]), 1, 10));
        assert!(predictor.means.len() <= MEANS_MAX && predictor.means.contains_key(&(3 * MEANS_MAX as u64)));
    }
}
