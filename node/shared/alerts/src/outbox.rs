//! The outbox of webhooks: stores each message with its cause, and posts it at least once, retrying for a day.
//!
//! Each webhook has its own queue and backoff. Messages go oldest first, but a refused one waits for the next pass, so
//! that it does not block the rest. A chat service gets as many in one request as fit.

use crate::{Alerts, NewAlert, Webhook};
use consensus_store::{RecordBatch, StoreError};
use futures::stream::{FuturesUnordered, StreamExt as _};
use jiff::Timestamp;
use node_api::alerts::AlertDelivery;
use node_api::time::timestamp;
use node_storage::{Table, tables};
use node_webhook::{Backoff, Failure, GIVE_UP, TEXT_BYTES_MAX, plain_text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// By the queue's name, a line feed, and the time.
const OUTBOX: Table<String, Message> = Table::versioned::<1>(tables::WEBHOOK_OUTBOX).skipping_damaged();
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PAGE: usize = 32;

#[derive(Serialize, Deserialize)]
struct Message {
    webhook: Webhook,
    queued_at: Timestamp,
    text: String,
    json: String,
    /// The alert that shows the outcome.
    alert: Option<u64>,
}

/// The progress of one queue. It is not stored: after a restart, everything is tried at once.
#[derive(Default)]
struct Queue {
    name: String,
    /// The key of the last message that this pass has handled.
    after: Option<String>,
    /// The newest key at the latest attempt. A newer message ends the backoff, but not a receiver's throttling.
    newest: String,
    backoff: Backoff,
    failure: Option<(Failure, Instant)>,
}

impl Queue {
    fn is_due(&self, newest: &str) -> bool {
        let Some((failure, until)) = &self.failure else { return true };
        *until <= Instant::now() || (newest > self.newest.as_str() && !matches!(failure, Failure::Throttled(..)))
    }
}

/// Joins the first texts that fit in one request, and returns their number too.
fn join<'a>(texts: impl Iterator<Item = &'a str>) -> (String, usize) {
    let (mut parts, mut bytes) = (Vec::new(), 0);
    for text in texts {
        if !parts.is_empty() && bytes + text.len() > TEXT_BYTES_MAX {
            break;
        }
        bytes += text.len() + 2;
        parts.push(text);
    }
    (parts.join("\n\n"), parts.len())
}

impl Alerts {
    /// Adds a message to `batch`; it is posted once that is written. A chat service gets `text`, and others `json`.
    pub fn queue(&self, batch: &mut RecordBatch, webhook: Webhook, text: &str, json: &impl Serialize) {
        self.queue_for(None, batch, webhook, text, json);
    }

    pub(crate) fn queue_for(
        &self,
        alert: Option<u64>,
        batch: &mut RecordBatch,
        webhook: Webhook,
        text: &str,
        json: &impl Serialize,
    ) {
        let queued_at = timestamp();
        let key = format!("{webhook}\n{:020}.{:08x}", queued_at.as_nanosecond(), rand::random::<u32>());
        let (text, json) = (self.headed(text), serde_json::to_string(json).expect("plain data"));
        OUTBOX.put(batch, &key, &Message { webhook, queued_at, text, json, alert });
    }

    /// Every text begins with the same word, which can serve as a robot's keyword.
    pub(crate) fn headed(&self, text: &str) -> String {
        plain_text(&format!("[Causeway {}] {text}", self.0.region))
    }

    /// Posts the queued messages. Returns only if the records fail.
    pub(crate) async fn deliver(&self) -> Result<(), StoreError> {
        // `None` while the queue is being sent.
        let mut queues: BTreeMap<String, Option<Queue>> = BTreeMap::new();
        let mut sending = FuturesUnordered::new();
        loop {
            let mut before = char::MAX.to_string();
            while let Some((newest, _)) =
                OUTBOX.rows(&self.0.records).before(&before).descending().next().transpose()?
            {
                before = newest.split_inclusive('\n').next().unwrap_or_default().to_owned();
                let new = || Some(Queue { name: before.clone(), ..Queue::default() });
                if let Some(queue) =
                    queues.entry(before.clone()).or_insert_with(new).take_if(|queue| queue.is_due(&newest))
                {
                    sending.push(self.send_queue(Queue { newest, ..queue }));
                }
            }
            tokio::select! {
                () = node_telemetry::background::pause(POLL_INTERVAL) => {}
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

    /// Sends until the queue is empty or a request fails.
    async fn send_queue(&self, mut queue: Queue) -> Result<Queue, StoreError> {
        let end = format!("{}~", queue.name);
        loop {
            let after = queue.after.as_ref().unwrap_or(&queue.name);
            let page = OUTBOX.rows(&self.0.records).after(after).before(&end).page(PAGE)?;
            let Some((first, message)) = page.first() else {
                if queue.after.take().is_some() {
                    continue;
                }
                return Ok(Queue { failure: None, ..queue });
            };
            let was_refused = matches!(queue.failure.take(), Some((Failure::Refused(_), _)));
            let failure = match self.post(if was_refused { &page[..1] } else { &page[..] }).await {
                Ok(count) => {
                    queue.backoff = Backoff::default();
                    self.settle(&page[..count], AlertDelivery::Delivered, None).await?;
                    continue;
                }
                Err(failure) => failure,
            };
            let webhook = &message.webhook;
            let now = timestamp();
            let expired = page.partition_point(|(_, one)| now.duration_since(one.queued_at).unsigned_abs() > GIVE_UP);
            if expired > 0 {
                self.settle(&page[..expired], AlertDelivery::Failed, Some(&failure)).await?;
                self.report_dropped(webhook, &failure);
                continue;
            }
            tracing::warn!(%webhook, why = %failure, "webhook delivery failed; will retry");
            self.settle(&page, AlertDelivery::Pending, Some(&failure)).await?;
            // The first refusal may have been of another message in the request.
            if was_refused && matches!(failure, Failure::Refused(_)) {
                queue.after = Some(first.clone());
            }
            let wait = if let Failure::Throttled(_, wait) = &failure { *wait } else { queue.backoff.next_delay() };
            return Ok(Queue { failure: Some((failure, Instant::now() + wait)), ..queue });
        }
    }

    /// Makes one request, and returns how many of the messages it carried.
    async fn post(&self, messages: &[(String, Message)]) -> Result<usize, Failure> {
        let (_, first) = &messages[0];
        let (sender, receiver) = self.resolve(&first.webhook).map_err(Failure::Unavailable)?;
        let most = if receiver.service().is_some() { PAGE } else { 1 };
        let (text, count) = join(messages.iter().take(most).map(|(_, message)| message.text.as_str()));
        sender.post(&receiver, &text, first.json.as_bytes()).await.map(|()| count)
    }

    /// Shows an outcome in the messages' alerts, and removes the messages unless they are pending.
    async fn settle(
        &self,
        messages: &[(String, Message)],
        outcome: AlertDelivery,
        failure: Option<&Failure>,
    ) -> Result<(), StoreError> {
        let written = {
            let mut table = self.table();
            for (_, message) in messages {
                if let Some(row) = message.alert.and_then(|id| table.row_mut(id)) {
                    (row.alert.delivery, row.delivery_error) = (Some(outcome), failure.map(ToString::to_string));
                }
            }
            let mut batch = table.take_changes();
            if outcome != AlertDelivery::Pending {
                messages.iter().for_each(|(key, _)| OUTBOX.delete(&mut batch, key));
            }
            self.0.records.commit(batch)
        };
        written.await
    }

    fn report_dropped(&self, webhook: &Webhook, failure: &Failure) {
        tracing::error!(%webhook, why = %failure, "giving up on webhook delivery");
        // An alert about the alerts' own webhook would be dropped too, and so on.
        if *webhook != Webhook::Alerts {
            self.raise(NewAlert {
                kind: "webhook_dropped",
                subject: webhook.to_string(),
                summary: format!("a message to the webhook {webhook} was dropped after a day: {failure}"),
                next_step: "Correct its URL or secret, then run `causeway webhook test`.".to_owned(),
                ..NewAlert::default()
            });
        }
    }
}

node_storage::stored_tables!(json: OUTBOX);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_messages_are_never_cut() {
        for bytes in 1..=TEXT_BYTES_MAX {
            let (text, count) = join(std::iter::repeat("x".repeat(bytes).as_str()));
            assert!(count > 0 && text.len() <= TEXT_BYTES_MAX && text.len() + 2 + bytes > TEXT_BYTES_MAX);
        }
    }

    #[test]
    fn a_new_message_ends_a_backoff_but_not_throttling() {
        let due = |failure| {
            let queue = Queue {
                newest: "1".to_owned(),
                failure: Some((failure, Instant::now() + GIVE_UP)),
                ..Queue::default()
            };
            [queue.is_due("1"), queue.is_due("2")]
        };
        assert_eq!(due(Failure::Unavailable(String::new())), [false, true]);
        assert_eq!(due(Failure::Throttled(String::new(), GIVE_UP)), [false, false]);
    }
}
