//! Finds a machine or chip that passes its checks and still fails one run after another.
//!
//! A failure counts only if its run began after the previous one ended, so one event that ends many runs counts once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Runs in a row that the machine itself lost or could not start.
const FAULTS: u32 = 3;
/// Failures of any kind in a row, and the number of users whose runs they must include.
const FAILURES: u32 = 6;
const USERS: usize = 3;
/// Failures that are further apart are unrelated.
const MEMORY: Duration = Duration::from_secs(86_400);

/// A failed run.
pub(super) struct Failure<'a> {
    pub began: Instant,
    pub ended: Instant,
    pub user: &'a str,
    /// No program can cause it.
    pub is_machines: bool,
}

#[derive(Default)]
struct Streak {
    last: Option<Instant>,
    faults: u32,
    failures: u32,
    users: BTreeSet<String>,
    /// [`Streaks::successes`] at its first failure.
    successes: u64,
}

#[derive(Default)]
pub(super) struct Streaks {
    /// By host, and by chip or `None` for the machine.
    streaks: BTreeMap<(String, Option<String>), Streak>,
    successes: u64,
}

impl Streaks {
    /// Whether a success on `host` could end the streak of a chip.
    pub fn suspects_chips(&self, host: &str) -> bool {
        self.streaks.keys().any(|(name, chip)| name == host && chip.is_some())
    }

    pub fn succeeded(&mut self, host: &str, chips: &[String]) {
        self.successes += 1;
        self.forget(host, chips);
    }

    fn forget(&mut self, host: &str, chips: &[String]) {
        self.streaks.retain(|(name, chip), _| name != host || chip.as_ref().is_some_and(|chip| !chips.contains(chip)));
    }

    /// Counts a failure. Returns the chips, or else `None` for the machine, that are to blame, with their failures.
    pub fn failed(&mut self, host: &str, chips: &[String], failure: &Failure<'_>) -> Vec<(Option<String>, u32)> {
        self.streaks.retain(|_, streak| streak.last.is_some_and(|last| failure.ended.duration_since(last) < MEMORY));
        let mut blamed = Vec::new();
        for part in chips.iter().filter(|_| !failure.is_machines).cloned().map(Some).chain([None]) {
            let new = Streak { successes: self.successes, ..Streak::default() };
            let streak = self.streaks.entry((host.to_owned(), part.clone())).or_insert(new);
            if streak.last.is_some_and(|last| failure.began < last) {
                continue;
            }
            (streak.last, streak.failures) = (Some(failure.ended), streak.failures + 1);
            streak.faults += u32::from(failure.is_machines);
            if streak.users.len() < USERS {
                streak.users.insert(failure.user.to_owned());
            }
            // Without a success elsewhere, the cause may be something that all runs share.
            let stands_out =
                streak.failures >= FAILURES && streak.users.len() >= USERS && self.successes > streak.successes;
            if (stands_out || streak.faults >= FAULTS) && (part.is_some() || blamed.is_empty()) {
                blamed.push((part, streak.failures));
            }
        }
        if !blamed.is_empty() {
            self.forget(host, chips);
        }
        blamed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a failed program of that user, `!` a fault of the machine, `=` one at the same time as the last,
    /// `+` a success there and `.` one elsewhere.
    fn blamed(runs: &str, chips: &[String]) -> Vec<(Option<String>, u32)> {
        let (mut streaks, start, mut blamed) = (Streaks::default(), Instant::now(), Vec::new());
        for (second, run) in (1..).zip(runs.chars()) {
            let (ended, user) = (start + Duration::from_secs(second), &run.to_string());
            let failure = Failure {
                began: if run == '=' { start } else { ended },
                ended,
                user,
                is_machines: !run.is_alphabetic(),
            };
            match run {
                '+' => streaks.succeeded("here", chips),
                '.' => streaks.succeeded("there", chips),
                _ => blamed.extend(streaks.failed("here", chips, &failure)),
            }
        }
        blamed
    }

    #[test]
    fn only_repeated_faults_or_the_failures_of_several_users_are_blamed_on_hardware() {
        let chip = ["GPU-a".to_owned()];
        for innocent in ["a.a.a.a.a.a.a.a.a.a", "ab.ab.ab.ab", "abcabcabc", "abc.ab+c.abc", "!=======", "!!+!!"] {
            assert_eq!(blamed(innocent, &chip), [], "{innocent}");
        }
        assert_eq!(blamed("!!!", &chip), [(None, 3)]);
        assert_eq!(blamed("abc.abc", &[]), [(None, 6)]);
        assert_eq!(blamed("abc.abc", &chip), [(Some(chip[0].clone()), 6)]);
    }
}
