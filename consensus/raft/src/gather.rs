//! Adaptive batching delay. Callers usually send their next request as soon as they get a response, so the next batch
//! waits briefly for them. That gives one full batch instead of two half batches that alternate.

use std::time::Duration;
use tokio::time::Instant;

/// Decides when to send a batch. Call `back` when a batch completes. Waits only for as many callers as were active
/// then, and no longer than that batch took.
#[derive(Debug)]
pub struct Gather {
    linger_max: Duration,
    wanted: usize,
    until: Option<Instant>,
}

impl Gather {
    /// Creates a batcher that delays a batch by at most `linger_max`.
    pub fn new(linger_max: Duration) -> Self {
        Self { linger_max, wanted: 0, until: None }
    }

    /// Records that a batch of `count` requests completed after `took`, with `waiting` requests already queued.
    pub fn back(&mut self, now: Instant, count: usize, waiting: usize, took: Duration) {
        self.wanted = waiting + count;
        self.until = Some(now + took.min(self.linger_max));
    }

    /// The time until which to wait for more requests; `None` if the batch should be sent now.
    pub fn until(&self, now: Instant, waiting: usize) -> Option<Instant> {
        self.until.filter(|until| waiting < self.wanted && now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waits_only_for_the_callers_of_the_previous_batch() {
        let ms = Duration::from_millis;
        let mut gather = Gather::new(ms(2));
        let now = Instant::now();
        assert_eq!(gather.until(now, 1), None, "the first batch is not delayed");
        gather.back(now, 1, 0, ms(3));
        assert_eq!(gather.until(now, 1), None, "one caller alone never waits");
        gather.back(now, 10, 11, ms(1));
        assert_eq!(gather.until(now, 11), Some(now + ms(1)), "waits to merge two half batches");
        assert_eq!(gather.until(now, 21), None);
        assert_eq!(gather.until(now + ms(1), 11), None, "stops waiting at the deadline");
        gather.back(now, 10, 11, ms(300));
        assert_eq!(gather.until(now, 11), Some(now + ms(2)), "the delay is capped even with a slow quorum");
    }
}
