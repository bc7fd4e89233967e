//! Counts the time in which a run is known to have run without writing anything. Sans-IO.

use std::time::Duration;
use tokio::time::Instant;

/// Silence is reported after this long, or after half of the task's timeout.
const REPORT_AFTER: Duration = Duration::from_secs(30 * 60);
/// The number of polls in that time.
const POLLS: u32 = 10;
/// Reports may be lost, so the end of a silence is reported at this many polls.
const WITHDRAWALS: u32 = 10;
/// A learned timeout is at least this multiple of each silence that the run has come out of.
const SILENCE_FACTOR: u32 = 3;

/// The silence at which a run is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timeout {
    /// Silence is only reported.
    Never,
    /// The task's `stall_timeout`.
    Written(Duration),
    /// It grows with the run's silences, and applies only while the task has a checkpoint to continue from.
    Learned(Duration),
}

/// What to do after a poll.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// Warn of a silence of this length.
    Silent(Duration),
    /// Withdraw the warning.
    Continued,
    /// Stop the run, which has been silent for this timeout.
    TimedOut(Duration),
}

pub(super) struct SilenceClock {
    timeout: Timeout,
    report_after: Duration,
    interval: Duration,
    next_poll: Instant,
    /// The last poll, unless the run has been frozen or out of contact since.
    observed_at: Option<Instant>,
    silent_for: Duration,
    /// Whether the task may be showing a warning that is still true.
    has_warned: bool,
    withdrawals_left: u32,
}

impl SilenceClock {
    /// A reattached run has been silent for `silent_for` before the node's restart, and its task may have a warning.
    pub fn new(now: Instant, timeout: Timeout, silent_for: Duration, is_reattached: bool) -> Self {
        let report_after = match timeout {
            Timeout::Written(timeout) => REPORT_AFTER.min(timeout / 2),
            Timeout::Never | Timeout::Learned(_) => REPORT_AFTER,
        };
        let interval = report_after / POLLS;
        Self {
            timeout,
            report_after,
            interval,
            next_poll: now + interval,
            observed_at: None,
            silent_for,
            has_warned: is_reattached,
            withdrawals_left: 0,
        }
    }

    pub fn timeout(&self) -> Timeout {
        self.timeout
    }

    pub fn silent_for(&self) -> Duration {
        self.silent_for
    }

    /// Whether a poll is due. If so, schedules the next.
    pub fn take_turn(&mut self, now: Instant) -> bool {
        let is_due = now >= self.next_poll;
        if is_due {
            self.next_poll = now + self.interval;
        }
        is_due
    }

    /// Leaves out the time between the last poll and the next.
    pub fn pause(&mut self) {
        self.observed_at = None;
    }

    /// Applies the result of a poll.
    pub fn observe(&mut self, now: Instant, has_written: bool, has_checkpoint: bool) -> Option<Finding> {
        // A late poll means that this node was suspended, and then the run was probably frozen.
        let elapsed = self.observed_at.replace(now).map_or(Duration::ZERO, |before| now - before);
        let elapsed = elapsed.min(self.interval + Duration::from_secs(2));

        if has_written {
            if self.silent_for >= self.report_after {
                // Such pauses are normal for this program.
                self.report_after = self.silent_for * 2;
            }
            if let Timeout::Learned(timeout) = &mut self.timeout
                && self.silent_for * SILENCE_FACTOR > *timeout
            {
                *timeout = self.silent_for * SILENCE_FACTOR;
                // The withdrawals also take the new timeout to the task's holder.
                self.withdrawals_left = WITHDRAWALS;
            }
            if std::mem::take(&mut self.has_warned) {
                self.withdrawals_left = WITHDRAWALS;
            }
            self.silent_for = Duration::ZERO;
        } else {
            self.silent_for += elapsed;
        }

        let timeout = match self.timeout {
            Timeout::Never => None,
            Timeout::Written(timeout) => Some(timeout),
            Timeout::Learned(timeout) => has_checkpoint.then_some(timeout),
        };
        if let Some(timeout) = timeout.filter(|timeout| self.silent_for >= *timeout) {
            return Some(Finding::TimedOut(timeout));
        }
        if self.silent_for >= self.report_after {
            self.has_warned = true;
            return Some(Finding::Silent(self.silent_for));
        }
        self.withdrawals_left = self.withdrawals_left.checked_sub(1)?;
        Some(Finding::Continued)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn a_program_that_logs_hourly_is_reported_once_until_it_hangs() {
        let start = Instant::now();
        let mut clock = SilenceClock::new(start, Timeout::Never, Duration::ZERO, false);
        let observe =
            |minute: u32| clock.observe(start + MINUTE * minute, minute.is_multiple_of(60) && minute <= 600, true);
        let findings: Vec<_> = (0..=720).map(observe).collect();

        assert_eq!(findings[29..31], [None, Some(Finding::Silent(MINUTE * 30))]);
        assert_eq!(findings[60], Some(Finding::Continued));
        assert!(findings[70..700].iter().all(Option::is_none));
        assert_eq!(findings[720], Some(Finding::Silent(MINUTE * 120)));
    }

    /// The minute at which a run is stopped that writes in the minutes `writes`, and has a checkpoint from `saved` on.
    fn stopped_at(writes: &[u32], saved: u32) -> Option<u32> {
        let start = Instant::now();
        let mut clock = SilenceClock::new(start, Timeout::Learned(MINUTE * 60), Duration::ZERO, false);

        (0..10_000).find(|minute| {
            let finding = clock.observe(start + MINUTE * *minute, writes.contains(minute), *minute >= saved);
            matches!(finding, Some(Finding::TimedOut(_)))
        })
    }

    #[test]
    fn a_learned_timeout_follows_the_longest_silence_and_needs_a_checkpoint() {
        assert_eq!(stopped_at(&[10, 20], 10), Some(80));
        assert_eq!(stopped_at(&[10, 61, 62], 10), Some(62 + 3 * 50));
        assert_eq!(stopped_at(&[301], 301), Some(301 + 3 * 300));
        assert_eq!(stopped_at(&[10], u32::MAX), None);
    }
}
