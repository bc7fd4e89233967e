//! The rows of the table `ORDERS`. They are JSON, and the first byte of a key says what a row holds.

use consensus_store::{RecordBatch, Records, StoreError};
use node_storage::tables::ORDERS;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Why the orders cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The records cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A row cannot be decoded. Skipping it could open its order a second time.
    #[error("the stored work order or template {0} is damaged or was written by a later release")]
    Row(String),
}

/// The rows whose keys begin with one byte.
#[derive(Clone, Copy)]
pub(crate) struct Rows(u8);

/// Orders, by id.
pub(crate) const ORDER_ROWS: Rows = Rows(b'o');
/// Templates, by pool and kind.
pub(crate) const TEMPLATE_ROWS: Rows = Rows(b't');
/// Events that have not been turned into mail, webhook requests and alerts, oldest first.
pub(crate) const NOTICE_ROWS: Rows = Rows(b'n');
/// Events that the webhook has not accepted, oldest first.
pub(crate) const WEBHOOK_ROWS: Rows = Rows(b'h');

impl Rows {
    fn key(self, name: &str) -> Vec<u8> {
        [&[self.0], name.as_bytes()].concat()
    }

    pub(crate) fn put(self, batch: &mut RecordBatch, name: &str, row: &impl Serialize) {
        batch.put(ORDERS, &self.key(name), &serde_json::to_vec(row).expect("a row has only plain fields"));
    }

    pub(crate) fn delete(self, batch: &mut RecordBatch, name: &str) {
        batch.delete(ORDERS, &self.key(name));
    }

    /// Reads up to `limit` rows whose names sort after `after`.
    pub(crate) fn read<T: DeserializeOwned>(
        self,
        records: &Records,
        after: &str,
        limit: usize,
    ) -> Result<Vec<(String, T)>, OpenError> {
        let rows = records.scan(ORDERS, &self.key(&format!("{after}\0")), Some(&[self.0 + 1]), limit)?;
        let decoded = rows.into_iter().map(|(key, row)| {
            let name = String::from_utf8_lossy(&key[1..]).into_owned();
            let row = serde_json::from_slice(&row).map_err(|_| OpenError::Row(name.clone()))?;
            Ok((name, row))
        });
        decoded.collect()
    }
}

/// The key of an attachment's content in `ORDER_ATTACHMENTS`.
pub(crate) fn attachment_key(order: &str, id: u64) -> Vec<u8> {
    format!("{order}/{id}").into_bytes()
}

/// Writes `batch`, and returns once it is on disk.
pub(crate) async fn write(records: &Records, batch: RecordBatch) -> Result<(), StoreError> {
    records.write(batch).await.unwrap_or(Err(StoreError::Stopped))
}
