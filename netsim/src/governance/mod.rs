//! Seeded histories of a federation's votes, under partitions, absences, puppets and wrong clocks.
//!
//! A [`history`] decides what happens and what operators propose. The [`cluster`] runs the real registry state, vote
//! table and attendance at every member. The [`oracle`] sees every signature and the true time, and judges each outcome.

mod cluster;
mod history;
mod oracle;

use clap::{Args, ValueEnum};
use consensus_registry::governance::NOTICE_MS_DEFAULT;
use cpi::ids::MemberId;
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u64 = 24 * 3_600 * 1_000;
const STEP_MS: u64 = 2 * DAY_MS;
const NOTICE_MS: u64 = NOTICE_MS_DEFAULT;
const ADMISSION_CAP: usize = 3;

type Members = BTreeSet<MemberId>;

/// An error to inject, to show that the invariants detect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Bug {
    /// Nodes overestimate elapsed time.
    FastTimers,
    /// Two votes decide, instead of a majority.
    LowThreshold,
}

/// The result of one history.
#[derive(Debug, Default, PartialEq, Eq)]
struct Outcome {
    violations: Vec<String>,
    timeline: Vec<String>,
    /// How often each kind of event occurred.
    counts: BTreeMap<&'static str, u64>,
}

#[derive(Args)]
pub(crate) struct GovernanceArgs {
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of consecutive seeds to run.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
    /// The most members of a federation.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u8).range(7..=60))]
    members: u8,
    /// Injects an error that the invariants must detect.
    #[arg(long, value_enum)]
    bug: Option<Bug>,
    /// Prints the events of each history.
    #[arg(long)]
    timeline: bool,
}

impl GovernanceArgs {
    /// Returns whether all invariants held.
    pub(crate) fn run(&self) -> bool {
        let mut totals: BTreeMap<&str, u64> = BTreeMap::new();
        let mut failed = 0;

        for seed in self.seed..self.seed.saturating_add(self.count) {
            let outcome = history::run(seed, self.members.into(), self.bug);
            if self.timeline {
                println!("{}", outcome.timeline.join("\n"));
            }
            for violation in outcome.violations.iter().take(3) {
                println!("seed {seed}: VIOLATED {violation}");
            }

            failed += u64::from(!outcome.violations.is_empty());
            for (kind, count) in outcome.counts {
                *totals.entry(kind).or_default() += count;
            }
        }

        for (kind, count) in totals {
            println!("{count:>8} {kind}");
        }
        println!("{} simulations, {failed} violated an invariant", self.count);
        failed == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_detected(bug: Bug, invariant: &str) -> bool {
        (1..=8).any(|seed| history::run(seed, 10, Some(bug)).violations.iter().any(|it| it.starts_with(invariant)))
    }

    #[test]
    fn governance_keeps_its_invariants() {
        let mut kinds = BTreeSet::new();
        for seed in 1..=5 {
            let outcome = history::run(seed, 12, None);
            assert!(outcome.violations.is_empty(), "seed {seed}:\n{}", outcome.timeline.join("\n"));
            kinds.extend(outcome.counts.into_keys());
        }

        for kind in ["admission", "confirmation", "dormancy", "status change", "rules change"] {
            assert!(kinds.contains(kind), "no {kind} occurred");
        }
    }

    #[test]
    fn a_seed_always_gives_the_same_history() {
        assert_eq!(history::run(1, 7, None), history::run(1, 7, None));
    }

    #[test]
    fn fast_timers_are_detected() {
        assert!(is_detected(Bug::FastTimers, "notice_elapsed"));
    }

    #[test]
    fn a_low_threshold_is_detected() {
        assert!(is_detected(Bug::LowThreshold, "enough_support"));
    }
}
