//! Points in time whose age includes system suspension. `Instant` stops during a suspension, so older data would look
//! fresh after resume.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// `Instant` lags the other clocks by more than this only after a suspension or a forward jump of the wall clock.
const SUSPEND_THRESHOLD: Duration = Duration::from_millis(100);

/// A reading of the two clocks that advance during a suspension: the boot clock and the wall clock. Only the wall clock
/// is corrected after a virtual machine was paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Moment {
    boot: Duration,
    wall: Duration,
}

impl Moment {
    /// Reads both clocks.
    pub fn now() -> Self {
        Self { boot: since_boot(), wall: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() }
    }

    /// A moment on a machine with this uptime.
    #[cfg(test)]
    pub fn for_test(uptime: Duration) -> Self {
        Self { boot: uptime, wall: uptime }
    }

    /// The moment `age` before this one.
    pub fn before(self, age: Duration) -> Self {
        Self { boot: self.boot.saturating_sub(age), wall: self.wall.saturating_sub(age) }
    }

    /// The age at `now`, by the clock that advanced more. May overestimate, but never underestimates.
    pub fn age_at(self, now: Self) -> Duration {
        self.steady_age_at(now).max(now.wall.saturating_sub(self.wall))
    }

    /// Like [`Self::age_at`], but uses only the boot clock, so wall clock changes have no effect.
    pub fn steady_age_at(self, now: Self) -> Duration {
        now.boot.saturating_sub(self.boot)
    }

    /// The transit time of a request sent at this moment and answered at `now`, excluding `waited`, the time that the
    /// peer may have held it. The response's data is up to that much older. Includes any suspension.
    pub fn under_way_at(self, now: Self, waited: Duration) -> Duration {
        self.age_at(now).saturating_sub(waited)
    }

    /// The current age.
    pub fn age(self) -> Duration {
        self.age_at(Self::now())
    }
}

#[cfg(target_os = "linux")]
fn since_boot() -> Duration {
    use nix::time::{ClockId, clock_gettime};
    clock_gettime(ClockId::CLOCK_BOOTTIME).expect("Linux has had the boot clock since 2.6.39").into()
}

/// Only the client is built for other systems. The wall clock still shows a suspension.
#[cfg(not(target_os = "linux"))]
fn since_boot() -> Duration {
    static FIRST_READING: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(Instant::now);
    FIRST_READING.elapsed()
}

/// Detects system suspension, after which ages that libraries measure with `Instant` are too small.
#[derive(Debug)]
pub struct Wakes {
    checked_at: Instant,
    at: Moment,
    woke: Option<Instant>,
}

impl Default for Wakes {
    fn default() -> Self {
        Self { checked_at: Instant::now(), at: Moment::now(), woke: None }
    }
}

impl Wakes {
    /// When the latest resume was first detected; `None` if the machine has not been suspended since start.
    pub fn last(&mut self) -> Option<Instant> {
        let before = Instant::now();
        let at = Moment::now();
        self.observe(before, at, Instant::now())
    }

    /// Processes a clock reading. `at` was taken between `before` and `after`, even if the thread was descheduled.
    fn observe(&mut self, before: Instant, at: Moment, after: Instant) -> Option<Instant> {
        let awake_at_most = after.saturating_duration_since(self.checked_at);
        if self.at.age_at(at) > awake_at_most + SUSPEND_THRESHOLD {
            self.woke = Some(after);
        }
        (self.checked_at, self.at) = (before, at);
        self.woke
    }

    /// Simulates a suspension of length `slept` that has just ended.
    pub fn sleep_for_test(&mut self, slept: Duration) {
        self.at = self.at.before(slept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const SECOND: Duration = Duration::from_secs(1);

    fn moment(boot: Duration, wall: Duration) -> Moment {
        Moment { boot, wall }
    }

    #[test]
    fn age_includes_suspension() {
        let received = moment(HOUR, 9 * HOUR);
        assert_eq!(received.age_at(moment(2 * HOUR, 10 * HOUR)), HOUR, "a suspension");
        assert_eq!(received.age_at(moment(HOUR + SECOND, 10 * HOUR)), HOUR, "a paused virtual machine");
        assert_eq!(received.age_at(moment(HOUR + SECOND, 8 * HOUR)), SECOND, "the wall clock was set back");
        assert_eq!(received.steady_age_at(moment(HOUR + SECOND, 10 * HOUR)), SECOND);
        assert_eq!(moment(SECOND, 9 * HOUR).before(HOUR).age_at(moment(SECOND, 9 * HOUR)), HOUR, "before the boot");
    }

    #[test]
    fn transit_time_excludes_the_wait_at_the_peer() {
        let asked = moment(HOUR, 9 * HOUR);
        let after = |pause| moment(HOUR + pause, 9 * HOUR + pause);
        assert_eq!(asked.under_way_at(after(SECOND), 2 * SECOND), Duration::ZERO);
        assert_eq!(asked.under_way_at(after(7 * SECOND), 2 * SECOND), 5 * SECOND, "a slow link");
        assert_eq!(
            asked.under_way_at(moment(HOUR + SECOND, 10 * HOUR), SECOND),
            HOUR - SECOND,
            "includes the suspension"
        );
    }

    #[test]
    fn suspension_is_detected_but_descheduling_is_not() {
        let start = Instant::now();
        let mut wakes = Wakes { checked_at: start, at: moment(HOUR, HOUR), woke: None };
        let busy = start + 5 * SECOND;
        assert_eq!(wakes.observe(start + SECOND, moment(HOUR + 3 * SECOND, HOUR + 3 * SECOND), busy), None);
        let after = start + 6 * SECOND;
        assert_eq!(wakes.observe(after, moment(2 * HOUR, 2 * HOUR), after), Some(after));
        let later = after + SECOND;
        let awake = moment(2 * HOUR + SECOND, 2 * HOUR + SECOND);
        assert_eq!(wakes.observe(later, awake, later), Some(after), "one suspension is reported once");
    }
}
