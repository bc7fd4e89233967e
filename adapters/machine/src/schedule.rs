//! Schedules a check that runs periodically and on demand, one at a time.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Connects the task that runs a check with those who want a fresh result. Concurrent requests share one check.
#[derive(Debug, Clone, Default)]
pub struct Schedule(Arc<watch::Sender<Rounds>>);

#[derive(Debug, Default)]
struct Rounds {
    /// The number of checks that have ended. Unless `is_idle` is set, another is in flight.
    ended: u64,
    is_idle: bool,
    wanted: u64,
    is_suspended: bool,
}

impl Schedule {
    /// Waits for the first result.
    pub async fn first(&self) {
        let _ = self.0.subscribe().wait_for(|rounds| rounds.ended > 0).await;
    }

    /// Waits for the result of a check that begins after this call. Returns at once while checks are suspended.
    pub async fn refresh(&self) {
        let mut wanted = 0;
        self.0.send_modify(|rounds| {
            wanted = rounds.ended + if rounds.is_idle { 1 } else { 2 };
            rounds.wanted = wanted;
        });
        let _ = self.0.subscribe().wait_for(|rounds| rounds.ended >= wanted || rounds.is_suspended).await;
    }

    /// Ends a check whose result is stored. Returns when the next is due: after `pause`, or on demand.
    pub async fn rest(&self, pause: Duration) {
        self.0.send_modify(|rounds| (rounds.ended, rounds.is_idle) = (rounds.ended + 1, true));
        let _ = tokio::time::timeout(pause, self.0.subscribe().wait_for(|rounds| rounds.wanted > rounds.ended)).await;
        self.0.send_modify(|rounds| rounds.is_idle = false);
    }

    /// Serves no request during `wait`. For a check that hangs: each further one could leave a process or thread stuck.
    pub async fn suspend<T>(&self, wait: impl Future<Output = T>) -> T {
        self.0.send_modify(|rounds| rounds.is_suspended = true);
        let output = wait.await;
        self.0.send_modify(|rounds| rounds.is_suspended = false);
        output
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::poll;
    use std::pin::pin;

    #[tokio::test]
    async fn requests_share_the_next_check_and_do_not_wait_for_a_hanging_one() {
        let (schedule, day) = (Schedule::default(), Duration::from_secs(86_400));
        let mut both = pin!(futures::future::join(schedule.refresh(), schedule.refresh()));
        assert!(poll!(&mut both).is_pending());
        assert!(poll!(pin!(schedule.rest(day))).is_ready());
        assert!(poll!(&mut both).is_pending(), "that check began before the requests");
        assert!(poll!(pin!(schedule.rest(day))).is_pending());
        assert!(poll!(&mut both).is_ready());
        assert!(poll!(pin!(schedule.suspend(schedule.refresh()))).is_ready());
    }
}
