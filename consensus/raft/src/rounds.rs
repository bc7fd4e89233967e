//! Lets concurrent linearizable reads share one quorum round.
//!
//! A read may only use a round that starts after it, so reads that arrive during a round form the next one. That one
//! starts when the previous round ends, or after a short wait if the voters are far away or do not respond.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// A round that takes longer than this does not hold up the next one.
const SLOW_ROUND: Duration = Duration::from_millis(5);

/// The rounds of one replica. Each yields the read index, or `None` if it failed.
#[derive(Clone)]
pub struct Rounds(Arc<Shared>);

struct Shared {
    /// The result of the round that has not started yet. Its sender is dropped if the round fails.
    next: Mutex<Option<watch::Receiver<Option<u64>>>>,
    running: Semaphore,
}

impl Default for Rounds {
    fn default() -> Self {
        Self(Arc::new(Shared { next: Mutex::new(None), running: Semaphore::new(1) }))
    }
}

impl Rounds {
    /// Returns the result of a round that starts after this call. `round` is used only if none is waiting to start.
    pub async fn join<F: Future<Output = Option<u64>> + Send + 'static>(
        &self,
        round: impl FnOnce() -> F + Send + 'static,
    ) -> Option<u64> {
        let mut result = {
            let mut next = self.0.next.lock().unwrap_or_else(PoisonError::into_inner);
            next.get_or_insert_with(|| self.schedule(round)).clone()
        };
        *result.wait_for(Option::is_some).await.ok()?
    }

    /// Runs the round in its own task, so that it outlives a caller that gives up.
    fn schedule<F: Future<Output = Option<u64>> + Send + 'static>(
        &self,
        round: impl FnOnce() -> F + Send + 'static,
    ) -> watch::Receiver<Option<u64>> {
        let (sender, result) = watch::channel(None);
        let shared = Arc::clone(&self.0);
        tokio::spawn(async move {
            let _turn = tokio::time::timeout(SLOW_ROUND, shared.running.acquire()).await;
            // Requests that have already arrived get the chance to join.
            tokio::task::yield_now().await;
            shared.next.lock().unwrap_or_else(PoisonError::into_inner).take();
            sender.send_replace(round().await);
        });
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tokio::time::{Instant, sleep};

    /// Joins after `delay_ms`. Rounds take `round_ms`, and yield their number.
    async fn read(rounds: &Rounds, started: &Arc<AtomicU64>, delay_ms: u64, round_ms: u64) -> Option<u64> {
        sleep(Duration::from_millis(delay_ms)).await;
        let started = Arc::clone(started);
        let round = move || async move {
            let number = started.fetch_add(1, Ordering::Relaxed) + 1;
            sleep(Duration::from_millis(round_ms)).await;
            Some(number)
        };
        rounds.join(round).await
    }

    #[tokio::test(start_paused = true)]
    async fn reads_share_a_round_but_never_one_that_began_before_them() {
        let (rounds, started) = (Rounds::default(), Arc::default());
        let reads = [0, 0, 1, 2, 3, 6].map(|delay_ms| read(&rounds, &started, delay_ms, 4));
        assert_eq!(futures::future::join_all(reads).await, [1, 1, 2, 2, 2, 3].map(Some));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_round_does_not_hold_up_the_next() {
        let (rounds, started, began) = (Rounds::default(), Arc::default(), Instant::now());
        let reads = [0, 10].map(|delay_ms| read(&rounds, &started, delay_ms, 200));
        assert_eq!(futures::future::join_all(reads).await, [Some(1), Some(2)]);
        assert_eq!(began.elapsed(), Duration::from_millis(210) + SLOW_ROUND);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_round_fails_only_its_own_reads() {
        let rounds = Rounds::default();
        assert_eq!(rounds.join(|| async { None }).await, None);
        assert_eq!(rounds.join(|| async { Some(7) }).await, Some(7));
    }
}
