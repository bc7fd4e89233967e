//! An adaptive concurrency limit with a fair, bounded queue. It has no clock: callers pass the time.

use crate::round_robin::RoundRobin;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Highest limit: the number of tasks that an origin negotiates at once (`placing_max`). More would only queue there.
pub(super) const LIMIT_MAX: usize = 256;
/// Lowest limit. Fewer tasks would not share a sync, so a slow disk would lower the rate without lowering the delay.
pub(super) const LIMIT_MIN: usize = 16;
/// The limit settles where half of the decisions take longer than this, not counting round trips.
pub(super) const TARGET: Duration = Duration::from_millis(500);
/// How long a slot counts against the limit, so that tasks that wait for a silent region cannot block admission.
pub(super) const SLOT_TTL: Duration = Duration::from_secs(1);
/// Slow decisions lower the limit and lengthen that time in proportion, up to this factor. Otherwise expiry alone would
/// admit more than a very slow node can decide.
const SLOT_TTL_FACTOR_MAX: usize = 8;
/// The queue holds this many requests plus the current limit. With at most this many in flight, none is refused.
pub(super) const QUEUE_MIN: usize = 256;

/// Identifies a slot. Ids increase with time.
pub(super) type SlotId = u64;

/// One FIFO of the queue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// A project's requests to the API.
    Requests(String),
    /// A project's array elements and dependent tasks. They are already accepted, so they are never refused.
    Elements(String),
}

/// Decides which of the waiters `W` get a slot, and which are refused.
#[derive(Debug)]
pub(super) struct Limiter<W> {
    /// Twice the limit. Each decision changes it by one, so a round of slow decisions halves the limit.
    half_slots: usize,
    /// The slots in use, with the time when each was granted.
    slots: BTreeMap<SlotId, Instant>,
    granted: u64,
    /// Each waiter, and whether it is a request.
    queue: RoundRobin<Lane, (W, bool)>,
    requests: usize,
}

impl<W> Default for Limiter<W> {
    fn default() -> Self {
        Self {
            half_slots: 2 * LIMIT_MAX,
            slots: BTreeMap::new(),
            granted: 0,
            queue: RoundRobin::default(),
            requests: 0,
        }
    }
}

impl<W> Limiter<W> {
    pub fn limit(&self) -> usize {
        self.half_slots / 2
    }

    #[cfg(test)]
    pub fn in_use(&self) -> usize {
        self.slots.len()
    }

    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// The number of slots granted since the start.
    pub fn granted(&self) -> u64 {
        self.granted
    }

    /// Queues a waiter. If the queue is full, returns the one to refuse: the newest request of the project that has
    /// the most.
    pub fn enqueue(&mut self, lane: Lane, waiter: W) -> Option<W> {
        let is_request = matches!(lane, Lane::Requests(_));
        if !is_request || self.requests < QUEUE_MIN + self.limit() {
            self.requests += usize::from(is_request);
            self.queue.push(lane, (waiter, is_request));
            return None;
        }
        let own = self.queue.len_of(&lane) + 1;
        let longer = self.queue.lengths().filter(|(other, len)| matches!(other, Lane::Requests(_)) && *len > own);
        let Some(longest) = longer.max_by_key(|(_, len)| *len).map(|(other, _)| other.clone()) else {
            return Some(waiter);
        };
        self.queue.push(lane, (waiter, true));
        self.queue.pop_newest(&longest).map(|(refused, _)| refused)
    }

    /// Gives a free slot to the next waiter, and drops those that are no longer `wanted`. Call it until it returns
    /// `None`: after every other call, and regularly while there are waiters.
    pub fn grant(&mut self, now: Instant, wanted: impl Fn(&W) -> bool) -> Option<(SlotId, W)> {
        let ttl = SLOT_TTL * (LIMIT_MAX / self.limit()).min(SLOT_TTL_FACTOR_MAX) as u32;
        while self.slots.first_key_value().is_some_and(|(_, granted_at)| *granted_at + ttl <= now) {
            self.slots.pop_first();
        }
        while self.slots.len() < self.limit() {
            let (waiter, is_request) = self.queue.pop()?;
            self.requests -= usize::from(is_request);
            if wanted(&waiter) {
                self.granted += 1;
                self.slots.insert(self.granted, now);
                return Some((self.granted, waiter));
            }
        }
        None
    }

    /// Frees a slot, which may have expired. `delay` is how long its task's decision took, if that reflects the load.
    pub fn release(&mut self, slot: SlotId, delay: Option<Duration>) {
        self.half_slots = match delay {
            None => self.half_slots,
            Some(delay) if delay <= TARGET => self.half_slots + 1,
            // Start from the slots in use: lowering a limit that is not reached would have no effect.
            Some(_) => self.half_slots.min(2 * self.slots.len() + 1) - 1,
        }
        .clamp(2 * LIMIT_MIN, 2 * LIMIT_MAX);
        self.slots.remove(&slot);
    }
}
