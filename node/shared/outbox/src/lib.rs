//! The transactional outbox: a message is stored in the write that causes it, and then delivered at least once.
//!
//! A [`Channel`], such as mail or webhooks, has a table of messages and sends them. [`put`] adds a message to a receiver's
//! queue in that table, and [`deliver`] works through the queues.
//!
//! Each queue has its own backoff. Messages go oldest first, but a refused one waits for the next pass, so that it does not
//! block the rest.

mod delivery;
#[cfg(test)]
mod tests;

pub use delivery::deliver;

use consensus_store::{RecordBatch, Records, StoreError};
use jiff::Timestamp;
use node_storage::Table;
use std::time::Duration;

/// Why a message was not accepted. The text never contains a URL, which may hold a secret.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// No message would get through now.
    #[error("{0}")]
    Unavailable(String),
    /// The receiver takes no request for this long.
    #[error("{0}")]
    Throttled(String, Duration),
    /// The receiver refused this message for now, and may accept others.
    #[error("{0}")]
    Refused(String),
    /// This message will never get through.
    #[error("{0}")]
    Rejected(String),
}

/// What has become of messages.
#[derive(Debug, Clone, Copy)]
pub enum Outcome<'a> {
    Delivered,
    /// They will be sent again.
    Pending(&'a Failure),
    Dropped(&'a Failure),
}

/// A message with its key: its queue's name, a line feed, and a text that sorts by time.
pub type Row<M> = (String, M);

/// One way of sending messages.
pub trait Channel: Sync {
    type Message: Send + Sync + 'static;

    const TABLE: Table<String, Self::Message>;
    /// A message of this age is dropped at its next failure.
    const GIVE_UP: Duration;
    const QUEUES_AT_ONCE: usize;

    fn queued_at(message: &Self::Message) -> Timestamp;

    /// Makes one attempt with the first messages of one queue, and returns how many of them it carried.
    fn send(&self, rows: &[Row<Self::Message>]) -> impl Future<Output = Result<usize, Failure>> + Send;

    /// Reports an outcome for messages of one queue, and commits a batch to which it has applied `delete`.
    fn record(
        &self,
        rows: &[Row<Self::Message>],
        outcome: Outcome<'_>,
        delete: impl FnOnce(&mut RecordBatch) + Send,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;
}

/// Adds a message to the end of a queue, whose name has no line feed.
pub fn put<C: Channel>(batch: &mut RecordBatch, queue: &str, message: &C::Message) {
    let key = format!("{queue}\n{:020}.{:08x}", C::queued_at(message).as_nanosecond(), rand::random::<u32>());
    C::TABLE.put(batch, &key, message);
}

/// Deletes the stored messages of a queue. One that is being sent may still arrive.
pub fn clear<C: Channel>(records: &Records, batch: &mut RecordBatch, queue: &str) -> Result<(), StoreError> {
    for key in C::TABLE.rows(records).after(&format!("{queue}\n")).before(&format!("{queue}\n~")).keys() {
        C::TABLE.delete(batch, &key?);
    }
    Ok(())
}
