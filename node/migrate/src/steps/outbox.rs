//! The outbox of webhook messages as format 6 has it, for the steps that fill it.

use consensus_store::RecordBatch;
use jiff::Timestamp;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};

pub(super) const OUTBOX: Table<String, Message> = Table::versioned::<1>(tables::WEBHOOK_OUTBOX);
const TEXT_BYTES_MAX: usize = 2_000;

#[derive(Serialize, Deserialize)]
pub(super) struct Message {
    pub webhook: String,
    /// A message that is older than a day gets one more attempt.
    pub queued_at: Timestamp,
    pub text: String,
    pub json: String,
    pub alert: Option<u64>,
}

impl Message {
    /// Adds the message to `batch`. `number` orders the messages that have the same time.
    pub fn queue(&self, batch: &mut RecordBatch, number: u64) {
        let key = format!("{}\n{:020}.{number:08x}", self.webhook, self.queued_at.as_nanosecond());
        OUTBOX.put(batch, &key, self);
    }
}

/// A text for a chat service, without the characters that would make links or mention people.
pub(super) fn chat_text(region: &str, text: &str) -> String {
    let text = format!("[Causeway {region}] {text}").replace(|c: char| c.is_control() && c != '\n', " ");
    let mut text = text.replace('<', "‹").replace('>', "›").replace('@', "＠").replace("](", "] (");

    while text.len() > TEXT_BYTES_MAX {
        text.pop();
    }
    text
}
