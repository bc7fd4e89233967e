//! What the tariff and budget services share: storing and applying a change.

use consensus_core::negotiation::Input;
use consensus_store::StoreError;
use node_api::problem::{ApiError, Code};
use node_tasks::negotiation::{HandleError, NegotiationHandle};
use node_telemetry::spawn::spawn_task;

pub(crate) fn unstored(error: StoreError) -> ApiError {
    ApiError::new(Code::DiskFull, format!("failed to store the change: {error}"))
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
    spawn_task(change).await.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?
}

/// A name from a request, for an error message.
pub(crate) fn quoted(name: &str) -> String {
    format!("{:?}", name.chars().take(128).collect::<String>())
}
