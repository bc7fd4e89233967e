//! A bounded queue of peers' messages in which the peers take turns, so that one peer's backlog neither delays nor
//! displaces the messages of the others.

use crate::round_robin::RoundRobin;
use cpi::ids::MemberId;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// Messages that a peer may have queued even if the queue is full: as many as it negotiates tasks at once.
const RESERVED_PER_PEER: usize = 256;

/// A queue with many senders and one receiver. Each peer's messages stay in order.
pub(super) struct PeerQueue<T> {
    messages: Mutex<RoundRobin<MemberId, T>>,
    capacity: usize,
    arrived: Notify,
}

impl<T> PeerQueue<T> {
    pub fn new(capacity: usize) -> Self {
        Self { messages: Mutex::default(), capacity, arrived: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, RoundRobin<MemberId, T>> {
        self.messages.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a message, or returns it if there is no room.
    pub fn try_send(&self, from: MemberId, message: T) -> Result<(), T> {
        let mut messages = self.lock();
        if messages.len() >= self.capacity && messages.len_of(&from) >= RESERVED_PER_PEER {
            return Err(message);
        }
        messages.push(from, message);
        let was_empty = messages.len() == 1;
        drop(messages);
        if was_empty {
            self.arrived.notify_one();
        }
        Ok(())
    }

    pub fn try_recv(&self) -> Option<T> {
        self.lock().pop()
    }

    /// Waits for a message. Cancel-safe.
    pub async fn recv(&self) -> T {
        // Like tokio's channels, yield to other tasks now and then even if the queue is never empty.
        tokio::task::coop::consume_budget().await;
        loop {
            if let Some(message) = self.try_recv() {
                return message;
            }
            self.arrived.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_flooding_peer_neither_displaces_nor_delays_another() {
        let (queue, flooding, quiet) = (PeerQueue::new(1_000), MemberId(1), MemberId(2));
        let accepted = |from| (0..5_000).filter(|number| queue.try_send(from, (from, *number)).is_ok()).count();
        assert_eq!([flooding, quiet].map(accepted), [1_000, RESERVED_PER_PEER]);
        for expected in [(flooding, 0), (quiet, 0), (flooding, 1), (quiet, 1)] {
            assert_eq!(queue.recv().await, expected);
        }
    }
}
