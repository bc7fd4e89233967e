//! The part of `base2histogram`'s interface that openraft uses, with one bucket for each power of two.
//!
//! openraft always records its batch sizes. The published crate then builds lookup tables for every precision that it supports, and keeps
//! these 25 MiB for the life of the process. Remove this crate once it builds them on demand.

use std::fmt;
use std::marker::PhantomData;

/// Counts values by their number of significant bits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    buckets: Box<[u64; u64::BITS as usize + 1]>,
    metadata: PhantomData<T>,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Histogram<T> {
    /// An empty histogram.
    pub fn new() -> Self {
        Self { buckets: Box::new([0; _]), metadata: PhantomData }
    }

    /// Counts one sample.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts `count` equal samples.
    pub fn record_n(&mut self, value: u64, count: u64) {
        let bucket = &mut self.buckets[(u64::BITS - value.leading_zeros()) as usize];
        *bucket = bucket.saturating_add(count);
    }

    /// The number of samples.
    pub fn total(&self) -> u64 {
        self.buckets.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Each percentile is rounded down to a power of two, and is 0 without samples.
    pub fn percentile_stats(&self) -> PercentileStats {
        let samples = self.total();
        let [p0_1, p1, p5, p10, p50, p90, p99, p99_9] = [1, 10, 50, 100, 500, 900, 990, 999].map(|permille| {
            let rank = (u128::from(samples) * permille).div_ceil(1000);
            let mut below = 0;
            let bits = self.buckets.iter().position(|count| {
                below += u128::from(*count);
                below >= rank
            });
            bits.and_then(|bits| bits.checked_sub(1)).map_or(0, |exponent| 1 << exponent)
        });
        PercentileStats { samples, p0_1, p1, p5, p10, p50, p90, p99, p99_9 }
    }
}

/// The number of samples, and the percentiles from the 0.1th to the 99.9th.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "each field is the percentile that it names")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n={} p50={} p90={} p99={}", self.samples, self.p50, self.p90, self.p99)
    }
}

/// Named histograms, displayed as one line each.
#[derive(Debug, Clone, Default)]
pub struct AsciiChart(Vec<(String, PercentileStats)>);

impl AsciiChart {
    /// A chart without lines.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a line.
    pub fn add(mut self, name: &str, histogram: Histogram) -> Self {
        self.0.push((name.to_owned(), histogram.percentile_stats()));
        self
    }

    /// The lines as text.
    pub fn detailed(&self) -> String {
        self.0.iter().map(|(name, stats)| format!("{name}: {stats}\n")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_rounded_down_to_a_power_of_two() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p99, 0);
        histogram.record(0);
        histogram.record_n(100, 98);
        histogram.record(u64::MAX);
        let stats = histogram.percentile_stats();
        assert_eq!((stats.samples, stats.p1, stats.p5, stats.p99, stats.p99_9), (100, 0, 64, 64, 1 << 63));
    }
}
