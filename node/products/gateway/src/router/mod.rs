//! Chooses a replica by load, shared prefix and distance. It has no clock and does no IO.
//!
//! A replica's cost is the text that it must read before this request's first token, times the requests that it would
//! then have, plus its distance. That product is LMetric's (arXiv 2603.15202), with the text of waiting requests added.
//! Engines do not report their caches, so each cache is estimated from what was sent there.

#[cfg(test)]
mod tests;

use foldhash::fast::FixedState;
use hashlink::LruCache;
use std::hash::BuildHasher as _;
use std::time::Duration;

/// Prefixes are compared in blocks of about 256 tokens.
const BLOCK_BYTES: usize = 1024;
/// The assumed size of a replica's cache: about a million tokens.
const CACHE_BLOCKS: usize = 4096;
/// The rest of a longer prompt counts as uncached.
const PROMPT_BLOCKS_MAX: usize = 1024;
/// What a replica is assumed to read in a millisecond: 8,000 tokens a second.
const BYTES_PER_MS: u64 = 32;
/// The least cost of a request, so that load also counts for short and cached prompts.
const REQUEST_BYTES: u64 = 1024;

/// What the router knows of a request.
#[derive(Default)]
pub(crate) struct Prompt {
    /// For each whole block, a hash of the text up to its end.
    prefixes: Vec<u64>,
    bytes: u64,
}

impl Prompt {
    pub fn of(text: &[u8]) -> Self {
        let mut hash = 0;
        let prefixes = text.as_chunks::<BLOCK_BYTES>().0.iter().take(PROMPT_BLOCKS_MAX).map(|block| {
            hash = FixedState::default().hash_one((hash, block));
            hash
        });
        Self { prefixes: prefixes.collect(), bytes: text.len() as u64 }
    }

    /// A rough count, for requests whose engine reports none.
    pub fn tokens(&self) -> u64 {
        self.bytes.div_ceil(4)
    }
}

/// What the router knows of a replica.
pub(crate) struct Estimate {
    pub round_trip: Duration,
    active: u32,
    /// The uncached text of the requests that have no first token yet.
    unread_bytes: u64,
    /// Breaks ties, so that idle replicas take turns.
    last_turn: u64,
    cache: LruCache<u64, ()>,
}

impl Estimate {
    pub fn new(round_trip: Duration) -> Self {
        Self { round_trip, active: 0, unread_bytes: 0, last_turn: 0, cache: LruCache::new(CACHE_BLOCKS) }
    }

    /// The requests in flight.
    pub fn active(&self) -> u32 {
        self.active
    }

    fn uncached_bytes(&self, prompt: &Prompt) -> u64 {
        let cached = prompt.prefixes.partition_point(|prefix| self.cache.contains_key(prefix));
        prompt.bytes - (cached * BLOCK_BYTES) as u64
    }

    /// The replica with the lowest cost gets the request.
    pub fn cost(&self, prompt: &Prompt) -> (u64, u64) {
        let work = self.uncached_bytes(prompt) + self.unread_bytes + REQUEST_BYTES;
        let distance = self.round_trip.as_millis() as u64 * BYTES_PER_MS;
        (work * (u64::from(self.active) + 1) + distance, self.last_turn)
    }

    /// Counts a request, whose number in its service is `turn`. Pass the result to [`Self::has_read`] at its first token.
    pub fn assign(&mut self, prompt: &Prompt, turn: u64) -> u64 {
        let bytes = self.uncached_bytes(prompt);
        (self.active, self.unread_bytes, self.last_turn) = (self.active + 1, self.unread_bytes + bytes, turn);
        // In reverse, so that a prefix is never evicted before its continuation.
        for prefix in prompt.prefixes.iter().rev() {
            self.cache.insert(*prefix, ());
        }
        bytes
    }

    pub fn has_read(&mut self, bytes: u64) {
        self.unread_bytes -= bytes;
    }

    pub fn release(&mut self) {
        self.active -= 1;
    }
}
