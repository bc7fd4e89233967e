//! What a service remembers of its requests, in order to decide on retries. A request is known only by a hash.

use super::SILENCE;
use hashlink::LruCache;
use std::time::{Duration, Instant};

/// The price of a retry, in requests. So retries that fail as well add a fifth to the load.
const RETRY_PRICE: u32 = 5;
/// Enough for the requests that a replica has when it breaks.
const BUDGET_MAX: u32 = 100 * RETRY_PRICE;
const REQUESTS_KEPT: usize = 4096;
/// How long a request is refused after two replicas have died of it.
const REFUSED_FOR: Duration = Duration::from_secs(600);

/// How likely it is that a request has killed its replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suspicion {
    /// The same request has been served.
    Cleared,
    Possible,
    /// It was sent again after a replica died, and the next one died too.
    Likely,
}

struct Crash {
    at: Instant,
    is_repeated: bool,
}

pub(crate) struct Memory {
    /// The number of requests that were served.
    pub served: u64,
    pub last_request: Option<Instant>,
    budget: u32,
    /// The requests that were served, each with whether it has failed since.
    good: LruCache<u64, bool>,
    crashes: LruCache<u64, Crash>,
    /// The longest recent wait for a first byte, without and with streaming.
    slowest: [Duration; 2],
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            served: 0,
            last_request: None,
            budget: BUDGET_MAX,
            good: LruCache::new(REQUESTS_KEPT),
            crashes: LruCache::new(REQUESTS_KEPT),
            slowest: [Duration::ZERO; 2],
        }
    }
}

impl Memory {
    /// Counts a new request. Returns false if it must be refused.
    pub fn admit(&mut self, now: Instant, request: u64) -> bool {
        self.last_request = Some(now);
        self.budget = BUDGET_MAX.min(self.budget + 1);
        !self.crashes.peek(&request).is_some_and(|crash| crash.is_repeated && now < crash.at + REFUSED_FOR)
    }

    pub fn can_retry(&self) -> bool {
        self.budget >= RETRY_PRICE
    }

    pub fn charge_retry(&mut self) {
        self.budget = self.budget.saturating_sub(RETRY_PRICE);
    }

    /// Returns the price of retries that have led to a response.
    pub fn refund(&mut self, retries: u32) {
        self.budget = BUDGET_MAX.min(self.budget + retries * RETRY_PRICE);
    }

    pub fn note_served(&mut self, request: u64) {
        self.served += 1;
        self.good.insert(request, false);
        self.crashes.remove(&request);
    }

    pub fn is_good(&self, request: u64) -> bool {
        self.good.contains_key(&request)
    }

    /// Records a failure, and returns whether it is the first since the request was served. Only that one counts against
    /// a replica, because a request can go bad, as when the image at its URL is deleted.
    pub fn note_failure(&mut self, request: u64) -> bool {
        self.good.peek_mut(&request).is_some_and(|has_failed| !std::mem::replace(has_failed, true))
    }

    /// Records that a replica has died with a request that it got at `sent`.
    pub fn note_crash(&mut self, now: Instant, request: u64, sent: Instant) -> Suspicion {
        if self.is_good(request) {
            return Suspicion::Cleared;
        }

        // Copies that were in flight together are one piece of evidence.
        let earlier = self.crashes.peek(&request).filter(|crash| now < crash.at + 2 * REFUSED_FOR);
        let is_repeated = earlier.is_some_and(|crash| crash.is_repeated || crash.at < sent);
        self.crashes.insert(request, Crash { at: now, is_repeated });
        if is_repeated { Suspicion::Likely } else { Suspicion::Possible }
    }

    pub fn note_first_byte(&mut self, is_streamed: bool, waited: Duration) {
        let slowest = &mut self.slowest[usize::from(is_streamed)];
        *slowest = waited.max(*slowest - *slowest / 100);
    }

    /// How long a request stays alone with a silent replica before a copy goes to another.
    pub fn first_byte_timeout(&self, is_streamed: bool) -> Duration {
        SILENCE.max(2 * self.slowest[usize::from(is_streamed)])
    }
}
