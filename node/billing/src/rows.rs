//! What the tariff and budget services share: their table, and applying a change.

use consensus_billing::store::ReadError;
use consensus_core::codec;
use consensus_core::negotiation::Input;
use consensus_store::{RecordBatch, Records, StoreError};
use node_api::problem::{ApiError, Code};
use node_storage::tables::TARIFFS_AND_BUDGETS;
use node_tasks::negotiation::{HandleError, NegotiationHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION: u8 = 1;

/// Reads the rows whose keys start with `prefix`.
pub(crate) fn load<T: DeserializeOwned>(records: &Records, prefix: &str) -> Result<Vec<T>, ReadError> {
    let rows = records.scan(TARIFFS_AND_BUDGETS, prefix.as_bytes(), None, usize::MAX);
    let rows = rows.map_err(|error| ReadError(error.to_string()))?;
    let decode =
        |value| codec::decode(VERSION, value, codec::FRAME_BYTES_MAX).map_err(|error| ReadError(error.to_string()));
    rows.iter().take_while(|(key, _)| key.starts_with(prefix.as_bytes())).map(|(_, value)| decode(value)).collect()
}

/// Writes or deletes a row, and returns once that is on disk.
pub(crate) async fn write(records: &Records, key: &str, row: Option<&impl Serialize>) -> Result<(), ApiError> {
    let mut batch = RecordBatch::default();
    match row.map(|row| codec::encode(VERSION, row).expect("rows have only plain fields")) {
        Some(value) => batch.put(TARIFFS_AND_BUDGETS, key.as_bytes(), &value),
        None => batch.delete(TARIFFS_AND_BUDGETS, key.as_bytes()),
    }
    let written = records.write(batch).await.unwrap_or(Err(StoreError::Stopped));
    written.map_err(|error| ApiError::new(Code::DiskFull, format!("failed to store the change: {error}")))
}

/// Passes an input to the negotiator, waiting as long as it is busy.
pub(crate) async fn feed(negotiation: &NegotiationHandle, input: Input) -> Result<(), ApiError> {
    loop {
        match negotiation.feed(input.clone()).await {
            Err(HandleError::Busy) => {}
            fed => return Ok(fed?),
        }
    }
}

/// Runs a change in its own task, so that a disconnecting caller cannot leave it stored but not applied.
pub(crate) async fn detached<T: Send + 'static>(
    change: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    tokio::spawn(change).await.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?
}

/// A name from a request, for an error message.
pub(crate) fn quoted(name: &str) -> String {
    format!("{:?}", name.chars().take(128).collect::<String>())
}
