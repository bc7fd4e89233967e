//! Decides whether a transfer that keeps failing is tried again. Sans-IO.

use std::time::{Duration, Instant};

/// An attempt without progress may take this long to fail.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(120);

/// The failures of one transfer, which may last for hours and meet several outages.
#[derive(Debug, Default)]
pub struct Outage {
    since: Option<Instant>,
}

impl Outage {
    /// Records that the attempt which `began` has failed, and returns how long the outage has lasted. An attempt that
    /// outlasted `limit`, the longest outage that the caller tolerates, has made progress and begins a new one.
    pub fn note_failure(&mut self, began: Instant, now: Instant, limit: Duration) -> Duration {
        if now - began > limit.max(FAILURE_TIME_MAX) {
            self.since = None;
        }
        now - *self.since.get_or_insert(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_early_failure_does_not_count_against_a_long_transfer() {
        let start = Instant::now();
        let mut outage = Outage::default();
        let mut fail = |began: u64, ended: u64| {
            let at = |seconds| start + Duration::from_secs(seconds);
            outage.note_failure(at(began), at(ended), Duration::from_secs(15)).as_secs()
        };

        assert_eq!(fail(0, 60), 0);
        assert_eq!(fail(62, 1200), 0);
        assert_eq!(fail(1202, 1203), 3);
        assert_eq!(fail(1205, 1235), 35);
    }
}
