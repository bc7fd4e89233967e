//! Event counts in fixed time windows, in bounded memory.

use hashlink::LruCache;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::time::{Duration, Instant};

/// Counters kept. Beyond that, the least recently used one is dropped.
const CAPACITY: usize = 100_000;

/// A key's window begins with its first event. Only keyed hashes are stored, so keys may be long or secret.
pub(super) struct Counters {
    window: Duration,
    hasher: RandomState,
    /// The end of each window, and its count.
    counts: LruCache<u64, (Instant, u32)>,
}

impl Counters {
    pub fn new(window_s: u64) -> Self {
        Self { window: Duration::from_secs(window_s), hasher: RandomState::new(), counts: LruCache::new(CAPACITY) }
    }

    pub fn digest(&self, key: impl Hash) -> u64 {
        self.hasher.hash_one(key)
    }

    /// Counts an event, and returns the count in the current window.
    pub fn add(&mut self, key: impl Hash, now: Instant) -> u32 {
        let key = self.digest(key);
        let current = self.counts.peek(&key).copied().filter(|(end, _)| now < *end);
        let (end, count) = current.map_or((now + self.window, 1), |(end, count)| (end, count.saturating_add(1)));
        self.counts.insert(key, (end, count));
        count
    }

    /// Counts `item` unless it was counted recently. If it is new, returns the number of different items of `key`.
    pub fn add_distinct(&mut self, key: impl Hash, item: impl Hash, now: Instant) -> Option<u32> {
        (self.add((&key, "item", item), now) == 1).then(|| self.add(key, now))
    }

    /// Takes back one event.
    pub fn subtract(&mut self, key: impl Hash) {
        let key = self.digest(key);
        if let Some((end, count @ 2..)) = self.counts.remove(&key) {
            self.counts.insert(key, (end, count - 1));
        }
    }

    /// If `key` has reached `limit`, the time until its window ends.
    pub fn wait(&mut self, key: impl Hash, limit: u32, now: Instant) -> Option<Duration> {
        let key = self.digest(key);
        self.counts.get(&key).filter(|(end, count)| now < *end && *count >= limit).map(|(end, _)| *end - now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_keys_is_bounded_and_spares_an_active_one() {
        let (mut counters, now) = (Counters::new(60), Instant::now());
        counters.add("active", now);
        for key in 0..CAPACITY + 2_000 {
            counters.add(key, now);
            assert!(key % 1_000 != 0 || counters.wait("active", 1, now).is_some());
        }
        assert_eq!(counters.counts.len(), CAPACITY);
    }
}
