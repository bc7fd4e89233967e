//! Forgets old runs at their provider, and idle users' pseudonyms at their origin.

use crate::{Guests, failed};
use consensus_base::time::Timestamp;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::time::now;
use node_storage::gate::{self, Action};
use node_telemetry::background;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const DAY_MS: u64 = 86_400_000;
const EXPIRE_EVERY: Duration = Duration::from_secs(6 * 3_600);

impl Guests {
    /// Starts the expiry. Call it once the machines have been passed to the trace.
    pub fn keep_for(self: &Arc<Self>, retention_days: u32, stop: &CancellationToken) {
        let retention_ms = u64::from(retention_days) * DAY_MS;

        background::every("guest_expiry", EXPIRE_EVERY, stop, Arc::clone(self), move |guests| async move {
            gate::wait(Action::ExpireRecords).await;

            let cutoff = Timestamp(now().0.saturating_sub(retention_ms));
            let expired = spawn_blocking(move || guests.expire(cutoff)).await;
            if let Ok(Err(error)) = expired {
                tracing::warn!(error = error.detail, "failed to expire the records of guests; will retry");
            }
        });
    }

    fn expire(&self, cutoff: Timestamp) -> Result<(), ApiError> {
        self.trace.expire(cutoff).map_err(failed)?;

        // A replica may run for longer than the retention period, which begins at its end. A machine's user is noted
        // with each renewal.
        let pseudonyms = self.negotiation.pseudonyms();
        let tasks = self.negotiation.read_model();
        for id in tasks.ids_before(|state| !state.is_ended(), None, usize::MAX) {
            let task = tasks.task(id).map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
            if let Some(task) = task.filter(|task| task.custody.origin == self.trace.me) {
                pseudonyms.of_user(Owner::parse(&task.record.principal)).map_err(failed)?;
            }
        }

        pseudonyms.expire(cutoff).map_err(failed)
    }
}
