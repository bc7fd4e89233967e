//! Sends the queues of one channel, each with exponential backoff.

use crate::{Channel, Failure, Outcome, Row};
use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use consensus_store::{RecordBatch, Records, StoreError};
use futures::stream::{FuturesUnordered, StreamExt as _};
use node_api::time::timestamp;
use node_telemetry::background::pause;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STORE_RETRY_AFTER: Duration = Duration::from_secs(2);
const DELAY_MIN: Duration = Duration::from_millis(500);
const DELAY_MAX: Duration = Duration::from_secs(300);
/// The most messages that one attempt is offered.
const PAGE: usize = 32;

/// The progress of one queue. It is not stored: after a restart, everything is tried at once.
struct Queue {
    /// With its line feed.
    name: String,
    /// The key of the last message that this pass has handled.
    after: Option<String>,
    /// The newest key at the latest attempt. A newer message ends the backoff, but not a receiver's throttling.
    newest: String,
    delays: ExponentialBackoff,
    failure: Option<(Failure, Instant)>,
}

impl Queue {
    fn new(name: String) -> Self {
        Self { name, after: None, newest: String::new(), delays: delays(), failure: None }
    }

    fn is_due(&self, newest: &str) -> bool {
        let Some((failure, until)) = &self.failure else { return true };
        *until <= Instant::now() || (newest > self.newest.as_str() && !matches!(failure, Failure::Throttled(..)))
    }
}

fn delays() -> ExponentialBackoff {
    let delays = ExponentialBuilder::default().with_min_delay(DELAY_MIN).with_max_delay(DELAY_MAX);
    delays.with_jitter().without_max_times().build()
}

/// Delivers the channel's messages until it is dropped.
pub async fn deliver(channel: &impl Channel, records: &Records) {
    while let Err(error) = send_queues(channel, records).await {
        tracing::warn!(%error, "failed to access an outbox; will retry");
        pause(STORE_RETRY_AFTER).await;
    }
}

/// Returns only if the records fail.
async fn send_queues<C: Channel>(channel: &C, records: &Records) -> Result<(), StoreError> {
    // `None` while the queue is being sent.
    let mut queues: BTreeMap<String, Option<Queue>> = BTreeMap::new();
    let mut sending = FuturesUnordered::new();

    loop {
        // One seek for each queue finds its newest message.
        let mut before = char::MAX.to_string();
        while sending.len() < C::QUEUES_AT_ONCE
            && let Some((newest, _)) = C::TABLE.rows(records).before(&before).descending().next().transpose()?
        {
            before = newest.split_inclusive('\n').next().unwrap_or_default().to_owned();

            let waiting = queues.entry(before.clone()).or_insert_with(|| Some(Queue::new(before.clone())));
            if let Some(queue) = waiting.take_if(|queue| queue.is_due(&newest)) {
                sending.push(send_queue(channel, records, Queue { newest, ..queue }));
            }
        }

        tokio::select! {
            () = pause(POLL_INTERVAL) => {}
            Some(queue) = sending.next() => {
                let queue: Queue = queue?;
                queues.remove(&queue.name);
                if queue.failure.is_some() {
                    queues.insert(queue.name.clone(), Some(queue));
                }
            }
        }
    }
}

/// Sends until the queue is empty or an attempt fails.
async fn send_queue<C: Channel>(channel: &C, records: &Records, mut queue: Queue) -> Result<Queue, StoreError> {
    let end = format!("{}~", queue.name);

    loop {
        let after = queue.after.as_ref().unwrap_or(&queue.name);
        let page = C::TABLE.rows(records).after(after).before(&end).page(PAGE)?;
        let Some((first, _)) = page.first() else {
            if queue.after.take().is_some() {
                continue;
            }
            return Ok(Queue { failure: None, ..queue });
        };

        let was_refused = matches!(queue.failure.take(), Some((Failure::Refused(_), _)));
        let failure = match channel.send(if was_refused { &page[..1] } else { &page[..] }).await {
            Ok(count) => {
                queue.delays = delays();
                remove(channel, &page[..count], Outcome::Delivered).await?;
                continue;
            }
            Err(failure) => failure,
        };

        let now = timestamp();
        let dropped = match failure {
            Failure::Rejected(_) => 1,
            _ => page
                .partition_point(|(_, message)| now.duration_since(C::queued_at(message)).unsigned_abs() > C::GIVE_UP),
        };
        if dropped > 0 {
            remove(channel, &page[..dropped], Outcome::Dropped(&failure)).await?;
            continue;
        }
        channel.record(&page, Outcome::Pending(&failure), |_| {}).await?;

        // The first refusal may have been of another message in the request.
        if was_refused && matches!(failure, Failure::Refused(_)) {
            queue.after = Some(first.clone());
        }
        let wait = match &failure {
            Failure::Throttled(_, wait) => *wait,
            _ => queue.delays.next().unwrap_or(DELAY_MAX),
        };
        return Ok(Queue { failure: Some((failure, Instant::now() + wait)), ..queue });
    }
}

async fn remove<C: Channel>(channel: &C, rows: &[Row<C::Message>], outcome: Outcome<'_>) -> Result<(), StoreError> {
    let delete = |batch: &mut RecordBatch| rows.iter().for_each(|(key, _)| C::TABLE.delete(batch, key));
    channel.record(rows, outcome, delete).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_message_ends_a_backoff_but_not_throttling() {
        let due = |failure| {
            let failure = Some((failure, Instant::now() + DELAY_MAX));
            let queue = Queue { newest: "1".to_owned(), failure, ..Queue::new(String::new()) };
            [queue.is_due("1"), queue.is_due("2")]
        };

        assert_eq!(due(Failure::Unavailable(String::new())), [false, true]);
        assert_eq!(due(Failure::Throttled(String::new(), DELAY_MAX)), [false, false]);
    }
}
