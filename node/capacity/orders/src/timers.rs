//! Reminds, escalates and expires orders, and removes ended ones. All times are stored with the orders.

use crate::order::Order;
use crate::service::{Orders, now};
use jiff::{SignedDuration, Timestamp};
use node_api::problem::ApiError;
use node_storage::gate;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The longest sleep, which bounds the delay if the clock is set.
const SLEEP_MAX: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Ended orders beyond this number are removed early, oldest first.
const ENDED_MAX: usize = 20_000;

impl Orders {
    /// Runs the timers until `stop` is cancelled.
    pub async fn run_timers(self, retention_days: u32, stop: CancellationToken) {
        let (retention, mut changes) = (SignedDuration::from_hours(24 * i64::from(retention_days)), self.subscribe());
        while !stop.is_cancelled() {
            changes = changes.resubscribe();
            let delay = match self.handle_timeouts(now(), retention).await {
                Ok(()) => self.until_next_timeout(),
                Err(error) => {
                    tracing::warn!(error = error.detail, "failed to store the timeouts of work orders; will retry");
                    RETRY_AFTER
                }
            };
            stop.run_until_cancelled(tokio::time::timeout(delay, changes.recv())).await;
        }
    }

    fn until_next_timeout(&self) -> Duration {
        let next = self.all().iter().filter_map(|order| order.poll_timeout()).min();
        next.map_or(SLEEP_MAX, |at| at.duration_since(now()).try_into().unwrap_or_default()).min(SLEEP_MAX)
    }

    pub(crate) async fn handle_timeouts(&self, now: Timestamp, retention: SignedDuration) -> Result<(), ApiError> {
        let mut draft = self.draft().await;
        let mut ended: Vec<(Timestamp, Arc<Order>)> = Vec::new();
        for order in self.all() {
            if let Some(at) = order.view.times.ended_at {
                ended.push((at, order));
            } else if order.poll_timeout().is_some_and(|at| at <= now) {
                let mut order = Order::clone(&order);
                order.handle_timeout(now);
                draft.orders.push(order);
            }
        }
        ended.sort_unstable_by_key(|(at, _)| Reverse(*at));
        let kept = ended.partition_point(|(at, _)| now.duration_since(*at) < retention).min(ENDED_MAX);
        if gate::allows(gate::Action::ExpireRecords) {
            draft.removed.extend(ended.drain(kept..).map(|(_, order)| order));
        }
        self.commit(draft).await
    }
}
