//! An origin's statistics about one region: response times, a circuit breaker, bandwidth, waiting times and failure
//! rates.
//!
//! All arithmetic is integer. Estimates track their uncertainty and are optimistic about untried regions.

use consensus_base::time::Monotonic;

/// Consecutive timeouts that open the breaker.
const MISSES_MAX: u32 = 3;
/// Initial open time of the breaker, in ms; doubles with each further timeout.
const PAUSE_MS_MIN: u64 = 1_000;
/// Maximum open time, in ms.
const PAUSE_MS_MAX: u64 = 60_000;
/// Allowance for a busy processor or a provider that batches asks, in ms.
const USUAL_GRACE_MS: u64 = 25;
/// Assumed bandwidth before the first measurement, in bytes per ms (100 Mbit/s).
const BYTES_PER_MS: u64 = 12_500;

/// Smoothed response time and mean deviation, as in TCP's retransmission timer (RFC 6298).
///
/// Stored in microseconds: rounding to ms would drag the mean down to the fastest response and the deviation to zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AnswerTimes {
    mean_us: u32,
    spread_us: u32,
    measured: u32,
}

impl AnswerTimes {
    /// Adds a sample.
    pub fn measured(&mut self, ms: u64) {
        let us = ms.min(60_000) as u32 * 1000;
        if self.measured > 0 {
            let off = self.mean_us.abs_diff(us);
            self.spread_us = (3 * self.spread_us + off) / 4;
            self.mean_us = (7 * self.mean_us + us) / 8;
        } else {
            (self.mean_us, self.spread_us) = (us, us / 2);
        }
        self.measured = self.measured.saturating_add(1);
    }

    /// The mean; 0 before the first sample.
    pub fn mean_ms(&self) -> u64 {
        self.with_spreads_ms(0)
    }

    fn with_spreads_ms(&self, spreads: u64) -> u64 {
        (u64::from(self.mean_us) + spreads * u64::from(self.spread_us)).div_ceil(1000)
    }

    /// The typical response time: the mean plus two deviations (about 90 % of responses) plus a grace period.
    pub fn usual_ms(&self, rtt_ms: Option<u32>) -> u64 {
        let first = u64::from(rtt_ms.unwrap_or(0)) * 5 / 4;
        USUAL_GRACE_MS + if self.measured > 0 { self.with_spreads_ms(2) } else { first }
    }

    /// The response timeout: the mean plus four deviations (about 99 % of responses), and at least two round trips.
    pub fn timeout_ms(&self, rtt_ms: Option<u32>) -> u64 {
        self.with_spreads_ms(4).max(2 * u64::from(rtt_ms.unwrap_or(0)))
    }
}

/// A circuit breaker. It suspends asks to an unresponsive region for a while, then lets it be tried again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Breaker {
    misses: u32,
    open_until: Monotonic,
}

impl Breaker {
    /// Records a timeout.
    pub fn miss(&mut self, now: Monotonic) {
        self.misses = self.misses.saturating_add(1);
        if self.misses >= MISSES_MAX {
            let doubled = PAUSE_MS_MIN << (self.misses - MISSES_MAX).min(6);
            self.open_until = now.plus_ms(doubled.min(PAUSE_MS_MAX));
        }
    }

    /// Records a response of any kind, which closes the breaker.
    pub fn record_response(&mut self) {
        *self = Self::default();
    }

    /// How long the breaker stays open, in ms.
    pub fn left_ms(&self, now: Monotonic) -> u64 {
        self.open_until.since_ms(now)
    }

    /// The number of consecutive timeouts.
    pub fn misses(&self) -> u32 {
        self.misses
    }
}

/// Cap on a sample: 34 years in ms, or a petabyte in bytes.
const LEARNED_MAX: u64 = 1 << 50;

/// A moving average with its mean absolute deviation.
///
/// Roughly the latest 16 samples count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Estimate {
    mean: u64,
    spread: u64,
    count: u32,
}

impl Estimate {
    /// Adds a sample, capped at [`LEARNED_MAX`] because it may come from a peer.
    pub fn learn(&mut self, value: u64) {
        let value = value.min(LEARNED_MAX);
        let weight = u64::from(self.count.min(15));
        let off = self.mean.abs_diff(value);
        self.spread = if self.count == 0 { value / 2 } else { (self.spread * weight + off) / (weight + 1) };
        self.mean = (self.mean * weight + value) / (weight + 1);
        self.count = self.count.saturating_add(1);
    }

    /// The mean; `None` before the first value.
    pub fn mean(&self) -> Option<u64> {
        (self.count > 0).then_some(self.mean)
    }

    /// The lower confidence bound, as in a bandit algorithm, which makes little-known regions worth trying. 0 before
    /// the first sample.
    ///
    /// Source: Auer, Cesa-Bianchi & Fischer, "Finite-time Analysis of the Multiarmed Bandit Problem", 2002.
    pub fn hopeful(&self) -> u64 {
        self.mean.saturating_sub(2 * self.spread / u64::from(self.count.max(1)).isqrt())
    }

    /// An interval that contains most samples.
    pub fn interval(&self) -> (u64, u64) {
        (self.mean.saturating_sub(self.spread), self.mean.saturating_add(2 * self.spread))
    }

    /// The interval, or `None` before the first sample.
    fn known(&self) -> Option<(u64, u64)> {
        self.mean().map(|_| self.interval())
    }
}

/// Failure probability as a Beta distribution, with a prior of one failure in twenty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FailureRate {
    good: u32,
    bad: u32,
}

impl FailureRate {
    /// Records a run's outcome. Counts are halved above 1,000, so old outcomes decay.
    pub fn learn(&mut self, good: bool) {
        if good {
            self.good += 1;
        } else {
            self.bad += 1;
        }
        if self.good + self.bad > 1_000 {
            self.good /= 2;
            self.bad /= 2;
        }
    }

    /// The number of outcomes counted.
    pub fn ends(&self) -> u32 {
        self.good + self.bad
    }

    /// The mean of the posterior, in permille.
    pub fn failure_permille(&self) -> u32 {
        (self.bad + 1) * 1000 / (self.good + self.bad + 20)
    }
}

/// Statistics about this origin's runs in one region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Learned {
    /// From the binding to the program's start, in ms.
    pub wait_ms: Estimate,
    /// The rate of failures caused by the provider.
    pub failure: FailureRate,
    run_ms: Estimate,
    /// Run time in permille of the time limit.
    run_permille: Estimate,
    bytes_per_ms: Estimate,
}

/// A summary of a region's statistics for display. Pairs are intervals that contain most samples; `None` if there are
/// no samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Experience {
    /// Number of run outcomes counted, after decay.
    pub ends: u32,
    /// Share of runs that fail through the region's fault, in permille.
    pub failure_permille: u32,
    /// From the binding to the program's start.
    pub wait_ms: Option<(u64, u64)>,
    /// Duration of successful runs.
    pub run_ms: Option<(u64, u64)>,
    /// Transfer rate to and from the region.
    pub bytes_per_ms: Option<(u64, u64)>,
}

impl Learned {
    /// Records a transfer to or from the region.
    pub fn moved(&mut self, bytes: u64, ms: u64) {
        // Small transfers measure latency, not bandwidth.
        if bytes >= 1 << 20 {
            self.bytes_per_ms.learn((bytes / ms.max(1)).max(1));
        }
    }

    /// Records a successful run of `wall_ms` with a time limit of `allowed_ms`.
    pub fn ran(&mut self, wall_ms: u64, allowed_ms: u64) {
        self.run_ms.learn(wall_ms);
        self.run_permille.learn(wall_ms.saturating_mul(1000) / allowed_ms.max(1));
    }

    /// The summary for display; `None` if there are no samples.
    pub fn experience(&self) -> Option<Experience> {
        (*self != Self::default()).then(|| Experience {
            ends: self.failure.ends(),
            failure_permille: self.failure.failure_permille(),
            wait_ms: self.wait_ms.known(),
            run_ms: self.run_ms.known(),
            bytes_per_ms: self.bytes_per_ms.known(),
        })
    }

    /// Estimated time to transfer `bytes`.
    pub fn transfer_ms(&self, bytes: u64) -> u64 {
        bytes / self.bytes_per_ms.mean().unwrap_or(BYTES_PER_MS).max(1)
    }

    /// The waiting-time term, 0 to 1,000; it saturates at one minute.
    pub fn waiting_term(&self) -> u32 {
        (self.wait_ms.hopeful() / 60).min(1000) as u32
    }

    /// The run-time term, 0 to 1,000: the share of their time limit that runs used. Absolute durations would favour a
    /// region that happened to get short tasks.
    pub fn running_term(&self) -> u32 {
        self.run_permille.hopeful().min(1000) as u32
    }

    /// 0 to 1,000: how often runs fail there.
    pub fn failure_term(&self) -> u32 {
        self.failure.failure_permille().min(1000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_follows_a_slow_peer_and_covers_its_deviation() {
        let mut times = AnswerTimes::default();
        assert_eq!(times.timeout_ms(Some(80)), 160);
        for _ in 0..50 {
            times.measured(100);
        }
        assert!((100..=110).contains(&times.timeout_ms(Some(10))), "{}", times.timeout_ms(Some(10)));
        for ms in [100, 160, 100, 150, 100, 170].into_iter().cycle().take(60) {
            times.measured(ms);
        }
        assert!(times.timeout_ms(Some(10)) >= 170);
    }

    #[test]
    fn a_few_milliseconds_of_jitter_are_not_rounded_away() {
        let mut times = AnswerTimes::default();
        [150, 157, 152, 155, 151, 156].into_iter().cycle().take(600).for_each(|ms| times.measured(ms));
        assert_eq!(times.mean_ms(), 154);
        assert!(times.with_spreads_ms(2) >= 157, "{times:?}");
    }

    #[test]
    fn breaker_backs_off_exponentially_and_closes_on_a_response() {
        let mut breaker = Breaker::default();
        let now = Monotonic(10_000);
        breaker.miss(now);
        breaker.miss(now);
        assert_eq!(breaker.left_ms(now), 0);
        breaker.miss(now);
        assert_eq!(breaker.left_ms(now), 1_000);
        breaker.miss(now.plus_ms(1_000));
        assert_eq!(breaker.left_ms(now.plus_ms(1_000)), 2_000);
        for _ in 0..100 {
            breaker.miss(now);
        }
        assert_eq!(breaker.left_ms(now), 60_000);
        breaker.record_response();
        assert_eq!(breaker.left_ms(now), 0);
    }

    #[test]
    fn estimate_narrows_with_more_samples() {
        let mut estimate = Estimate::default();
        assert_eq!((estimate.mean(), estimate.hopeful()), (None, 0));
        estimate.learn(1_000);
        let first = estimate.hopeful();
        for _ in 0..100 {
            estimate.learn(1_000);
        }
        assert_eq!(estimate.mean(), Some(1_000));
        assert!(estimate.hopeful() > first);
        let (low, high) = estimate.interval();
        assert!(low <= 1_000 && high >= 1_000);
    }

    #[test]
    fn failure_rate_rises_and_recovers() {
        let mut odds = FailureRate::default();
        assert_eq!(odds.failure_permille(), 50);
        for _ in 0..100 {
            odds.learn(false);
        }
        assert!(odds.failure_permille() > 800);
        for _ in 0..900 {
            odds.learn(true);
        }
        assert!(odds.failure_permille() < 150);
    }

    #[test]
    fn run_term_is_relative_to_the_limit_but_summary_is_absolute() {
        let (mut quick, mut slow) = (Learned::default(), Learned::default());
        assert_eq!((quick.experience(), quick.running_term()), (None, 0));
        for _ in 0..50 {
            // Long tasks in a fast region, short tasks in a slow one.
            quick.ran(60_000, 600_000);
            slow.ran(9_000, 10_000);
        }
        assert!(quick.running_term() <= 100 && slow.running_term() >= 800, "{}", slow.running_term());
        let experience = quick.experience().unwrap();
        assert!(experience.run_ms.is_some_and(|(low, high)| low <= 60_000 && high >= 60_000), "{experience:?}");
        assert_eq!((experience.ends, experience.wait_ms, experience.bytes_per_ms), (0, None, None));
    }

    #[test]
    fn transfers_are_estimated_by_what_was_measured() {
        let mut learned = Learned::default();
        assert_eq!(learned.transfer_ms(12_500_000), 1_000);
        learned.moved(100 << 20, 1_000);
        assert!(learned.transfer_ms(100 << 20) <= 1_001);
        learned.moved(10, 1_000);
        assert!(learned.transfer_ms(100 << 20) <= 1_001);
    }
}
