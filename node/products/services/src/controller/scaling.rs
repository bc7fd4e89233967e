//! The number of replicas that the load calls for: up by its recent mean, down by the maximum over a longer window.

use std::collections::{BTreeMap, VecDeque};

/// The load is averaged over this long, so that one burst does not buy replicas.
const MEAN_OVER_MS: u64 = 15_000;

#[derive(Debug, Default)]
pub(super) struct Scaler {
    samples: VecDeque<(u64, u32)>,
    /// When each number of replicas was last needed.
    needed: BTreeMap<u32, u64>,
}

impl Scaler {
    /// Keeps `replicas` for a whole window from now.
    pub fn want(&mut self, now: u64, replicas: u32) {
        self.needed.insert(replicas, now);
    }

    /// Adds a sample of the requests in flight and queued, and returns the number of replicas.
    pub fn sample(&mut self, now: u64, load: u32, concurrency: u32, window_ms: u64) -> u32 {
        self.samples.retain(|(at, _)| *at <= now && now < at + MEAN_OVER_MS);
        self.samples.push_back((now, load));
        let sum: u64 = self.samples.iter().map(|(_, load)| u64::from(*load)).sum();
        let mean = u32::try_from(sum.div_ceil(self.samples.len() as u64)).unwrap_or(u32::MAX);
        self.want(now, mean.min(load).div_ceil(concurrency.max(1)).min(node_api::services::REPLICAS_MAX));
        self.needed.retain(|_, at| now < at.saturating_add(window_ms));
        self.needed.keys().next_back().copied().unwrap_or(0)
    }
}
