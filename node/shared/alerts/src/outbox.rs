//! Webhooks as a channel of the outbox. Each webhook has its own queue, and a chat service gets as many messages in one
//! request as fit.

use crate::{Alerts, NewAlert, Webhook};
use consensus_store::{RecordBatch, StoreError};
use jiff::Timestamp;
use node_api::alerts::AlertDelivery;
use node_api::time::timestamp;
use node_outbox::{Channel, Failure, Outcome, Row};
use node_storage::{Table, tables};
use node_webhook::{TEXT_BYTES_MAX, plain_text};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const OUTBOX: Table<String, Message> = Table::versioned::<1>(tables::WEBHOOK_OUTBOX).skipping_damaged();

#[derive(Serialize, Deserialize)]
pub(crate) struct Message {
    webhook: Webhook,
    queued_at: Timestamp,
    text: String,
    json: String,
    /// The alert that shows the outcome.
    alert: Option<u64>,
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
        let text = self.headed(text);
        let json = serde_json::to_string(json).expect("plain data");
        let queue = webhook.to_string();
        node_outbox::put::<Webhooks>(batch, &queue, &Message { webhook, queued_at: timestamp(), text, json, alert });
    }

    /// Adds to `batch` the deletion of the messages that are waiting for `webhook`.
    pub fn clear_queue(&self, batch: &mut RecordBatch, webhook: &Webhook) -> Result<(), StoreError> {
        node_outbox::clear::<Webhooks>(&self.0.records, batch, &webhook.to_string())
    }

    /// Every text begins with the same word, which can serve as a robot's keyword.
    pub(crate) fn headed(&self, text: &str) -> String {
        plain_text(&format!("[Causeway {}] {text}", self.0.region))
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

pub(crate) struct Webhooks(pub Alerts);

impl Channel for Webhooks {
    type Message = Message;

    const TABLE: Table<String, Message> = OUTBOX;
    const GIVE_UP: Duration = Duration::from_hours(24);
    const QUEUES_AT_ONCE: usize = 64;

    fn queued_at(message: &Message) -> Timestamp {
        message.queued_at
    }

    async fn send(&self, rows: &[Row<Message>]) -> Result<usize, Failure> {
        let (_, first) = &rows[0];
        let (sender, receiver) = self.0.resolve(&first.webhook).map_err(Failure::Unavailable)?;

        let carried = if receiver.service().is_some() { rows } else { &rows[..1] };
        let (text, count) = join(carried.iter().map(|(_, message)| message.text.as_str()));
        sender.post(&receiver, &text, first.json.as_bytes()).await.map(|()| count)
    }

    /// The messages' alerts show the outcome.
    async fn record(
        &self,
        rows: &[Row<Message>],
        outcome: Outcome<'_>,
        delete: impl FnOnce(&mut RecordBatch) + Send,
    ) -> Result<(), StoreError> {
        let Self(alerts) = self;
        let webhook = &rows[0].1.webhook;
        let (delivery, failure) = match outcome {
            Outcome::Delivered => (AlertDelivery::Delivered, None),
            Outcome::Pending(failure) => {
                tracing::warn!(%webhook, why = %failure, "webhook delivery failed; will retry");
                (AlertDelivery::Pending, Some(failure))
            }
            Outcome::Dropped(failure) => {
                alerts.report_dropped(webhook, failure);
                (AlertDelivery::Failed, Some(failure))
            }
        };

        let written = {
            let mut table = alerts.table();
            for (_, message) in rows {
                if let Some(row) = message.alert.and_then(|id| table.row_mut(id)) {
                    row.alert.delivery = Some(delivery);
                    row.delivery_error = failure.map(ToString::to_string);
                }
            }

            let mut batch = table.take_changes();
            delete(&mut batch);
            alerts.0.records.commit(batch)
        };
        written.await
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
}
