//! Decides which messages are due, by comparing a task's state with what was last reported. Events are not used, because
//! the origin misses those that another custodian records while it is down.

use cpi::task::job::NotifyEvent;
use serde::{Deserialize, Serialize};

/// The shortest time between two messages about lost contact.
const SILENCE_EVERY_MS: u64 = 3_600_000;

/// The facts of a task that messages are about.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub has_started: bool,
    /// The runs after which it was placed again. At most 1 for an array.
    pub abandoned_runs: u32,
    /// Whether its provider is unreachable without an announcement.
    pub is_silent: bool,
    /// When it ended, in Unix milliseconds. A retried array ends again.
    pub ended_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Change {
    Started,
    Interrupted,
    Unreachable,
    Reachable,
    Ended,
}

impl Change {
    pub fn event(self, has_failed: bool) -> NotifyEvent {
        match self {
            Self::Started => NotifyEvent::Start,
            Self::Ended if has_failed => NotifyEvent::Fail,
            Self::Ended => NotifyEvent::End,
            _ => NotifyEvent::Interrupt,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Reported {
    pub progress: Progress,
    silence_due_ms: u64,
}

impl Reported {
    pub fn advance(&mut self, mut new: Progress, now_ms: u64) -> Vec<Change> {
        let old = self.progress;
        new.abandoned_runs = new.abandoned_runs.max(old.abandoned_runs);
        new.is_silent &= old.is_silent || now_ms >= self.silence_due_ms;
        let (has_moved, fell_silent) = (new.abandoned_runs > old.abandoned_runs, new.is_silent && !old.is_silent);
        if fell_silent {
            self.silence_due_ms = now_ms + SILENCE_EVERY_MS;
        }
        self.progress = new;
        let changes = [
            (Change::Started, new.has_started && !old.has_started),
            (Change::Interrupted, has_moved && new.has_started),
            (Change::Unreachable, fell_silent),
            (Change::Reachable, old.is_silent && !new.is_silent && !has_moved && new.ended_ms.is_none()),
            (Change::Ended, new.ended_ms.is_some() && new.ended_ms != old.ended_ms),
        ];
        changes.into_iter().filter_map(|(change, is_due)| is_due.then_some(change)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Change::{Ended, Interrupted, Reachable, Started, Unreachable};
    use super::*;

    #[test]
    fn each_change_is_reported_once_and_lost_contact_once_an_hour() {
        let mut reported = Reported::default();
        assert!(reported.advance(Progress { abandoned_runs: 1, ..Progress::default() }, 0).is_empty());
        for (minute, abandoned_runs, is_silent, ended_ms, expected) in [
            (0, 1, false, None, Some(Started)),
            (1, 1, true, None, Some(Unreachable)),
            (2, 1, false, None, Some(Reachable)),
            (3, 1, true, None, None),
            (61, 1, true, None, Some(Unreachable)),
            (62, 2, false, None, Some(Interrupted)),
            (63, 0, false, Some(1), Some(Ended)),
            (64, 2, false, Some(2), Some(Ended)),
        ] {
            let progress = Progress { has_started: true, abandoned_runs, is_silent, ended_ms };
            assert_eq!(reported.advance(progress, minute * 60_000), expected.as_slice(), "minute {minute}");
            assert!(reported.advance(progress, minute * 60_000).is_empty());
        }
    }
}
