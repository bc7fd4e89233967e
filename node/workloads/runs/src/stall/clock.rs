//! Counts the time in which a run is known to have run without writing anything. Sans-IO.

use std::time::Duration;
use tokio::time::Instant;

/// Silence is reported after this long, or after half of the task's timeout.
const REPORT_AFTER: Duration = Duration::from_secs(30 * 60);
/// The number of polls in that time.
const POLLS: u32 = 10;
/// Reports may be lost, so the end of a silence is reported at this many polls.
const WITHDRAWALS: u32 = 10;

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
    timeout: Option<Duration>,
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
    /// The task of a reattached run may have a warning from before the node's restart.
    pub fn new(now: Instant, timeout: Option<Duration>, is_reattached: bool) -> Self {
        let report_after = timeout.map_or(REPORT_AFTER, |timeout| REPORT_AFTER.min(timeout / 2));
        let interval = report_after / POLLS;
        Self {
            timeout,
            report_after,
            interval,
            next_poll: now + interval,
            observed_at: None,
            silent_for: Duration::ZERO,
            has_warned: is_reattached,
            withdrawals_left: 0,
        }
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
    pub fn observe(&mut self, now: Instant, has_written: bool) -> Option<Finding> {
        // A late poll means that this node was suspended, and then the run was probably frozen.
        let elapsed = self.observed_at.replace(now).map_or(Duration::ZERO, |before| now - before);
        let elapsed = elapsed.min(self.interval + Duration::from_secs(2));

        if has_written {
            if self.silent_for >= self.report_after {
                // Such pauses are normal for this program.
                self.report_after = self.silent_for * 2;
            }
            if std::mem::take(&mut self.has_warned) {
                self.withdrawals_left = WITHDRAWALS;
            }
            self.silent_for = Duration::ZERO;
        } else {
            self.silent_for += elapsed;
        }

        if let Some(timeout) = self.timeout.filter(|timeout| self.silent_for >= *timeout) {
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
        let mut clock = SilenceClock::new(start, None, false);
        let observe = |minute: u32| clock.observe(start + MINUTE * minute, minute.is_multiple_of(60) && minute <= 600);
        let findings: Vec<_> = (0..=720).map(observe).collect();

        assert_eq!(findings[29..31], [None, Some(Finding::Silent(MINUTE * 30))]);
        assert_eq!(findings[60], Some(Finding::Continued));
        assert!(findings[70..700].iter().all(Option::is_none));
        assert_eq!(findings[720], Some(Finding::Silent(MINUTE * 120)));
    }
}
