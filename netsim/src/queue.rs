//! The event queue: a heap for the next 100 ms, and an unsorted bucket for each later 100 ms.
//!
//! A large federation has hundreds of thousands of pending events, most of them many seconds away. With a single heap,
//! every step would traverse its full depth and miss the CPU caches.

use consensus_core::negotiation::Notice;
use consensus_core::negotiation::{Attempt, Digest, Message};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

/// Time span of a bucket, in microseconds.
const SPAN_US: u64 = 100_000;

/// A scheduled simulation event.
#[derive(Debug)]
pub(crate) enum Event {
    Deliver { from: usize, to: usize, message: Box<Message> },
    Custody { from: usize, to: usize, message: Box<consensus_core::custody::Message> },
    Notice { from: usize, to: usize, notice: Box<Notice> },
    Gossip { to: usize, digest: Arc<Digest> },
    Catalogue { from: usize, to: usize, message: Box<(crate::exchange::Packet, bytes::Bytes)> },
    Wake { node: usize, incarnation: u64 },
    Synced { node: usize, incarnation: u64 },
    Digest { node: usize, incarnation: u64 },
    Run { node: usize, attempt: Attempt },
    Staged { node: usize, attempt: Attempt },
    Fetched { node: usize, from: usize, attempt: Attempt, incarnation: u64 },
    Checkpoint { node: usize, attempt: Attempt },
    Stop { node: usize, attempt: Attempt },
    Watch,
    Billing,
    Greedy { node: usize },
}

struct Queued {
    us: u64,
    order: u64,
    event: Event,
}

impl PartialEq for Queued {
    fn eq(&self, other: &Self) -> bool {
        (self.us, self.order) == (other.us, other.order)
    }
}

impl Eq for Queued {}

impl PartialOrd for Queued {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Queued {
    /// Reversed, so that the max-heap yields the earliest event.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.us, other.order).cmp(&(self.us, self.order))
    }
}

/// Events ordered by time, with ties broken by insertion order.
#[derive(Default)]
pub struct Queue {
    near: BinaryHeap<Queued>,
    /// Buckets keyed by `us / SPAN_US`. All their events are later than those in `near`.
    far: BTreeMap<u64, Vec<Queued>>,
    /// The first bucket that has not been moved into `near`.
    horizon: u64,
    order: u64,
}

impl Queue {
    /// Adds an event.
    pub(crate) fn push(&mut self, us: u64, event: Event) {
        self.order += 1;
        let queued = Queued { us, order: self.order, event };
        let span = us / SPAN_US;
        if span < self.horizon {
            self.near.push(queued);
        } else {
            self.far.entry(span).or_default().push(queued);
        }
    }

    /// When the next event is due.
    pub fn next_us(&mut self) -> Option<u64> {
        if self.near.is_empty() {
            let (span, events) = self.far.pop_first()?;
            self.horizon = span + 1;
            self.near = BinaryHeap::from(events);
        }
        self.near.peek().map(|next| next.us)
    }

    /// Takes the next event.
    pub(crate) fn pop(&mut self) -> Option<(u64, Event)> {
        self.next_us()?;
        self.near.pop().map(|queued| (queued.us, queued.event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_pop_in_time_order_then_insertion_order() {
        let mut queue = Queue::default();
        let at = [350_000, 5, 99_999, 100_000, 350_000, 5, 7_000_000_000];
        for (node, us) in at.into_iter().enumerate() {
            queue.push(us, Event::Greedy { node });
        }
        let mut seen = Vec::new();
        for _ in 0..5 {
            let Some((us, Event::Greedy { node })) = queue.pop() else { panic!("only those were pushed") };
            seen.push((us, node));
            if node == 3 {
                // A new event for the same time goes after existing ones, even if its bucket is already in the heap.
                queue.push(100_000, Event::Greedy { node: 9 });
            }
        }
        assert_eq!(seen, vec![(5, 1), (5, 5), (99_999, 2), (100_000, 3), (100_000, 9)]);
        let rest: Vec<u64> = std::iter::from_fn(|| queue.pop().map(|(us, _)| us)).collect();
        assert_eq!(rest, vec![350_000, 350_000, 7_000_000_000]);
    }
}
