//! Stops the region from taking new work while it has no space for inputs and results.

use super::NegotiationHandle;
use consensus_core::negotiation::Input;
use node_artifacts::ArtifactStore;
use node_telemetry::background::Ticks;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Reports each change of [`ArtifactStore::has_room`] to the negotiator until `stop` is cancelled.
pub async fn watch(store: ArtifactStore, negotiation: NegotiationHandle, stop: CancellationToken) {
    let mut reported = false;
    let mut ticks = Ticks::new(POLL_INTERVAL, &stop);
    while ticks.next().await {
        let is_full = !store.has_room();
        if is_full != reported && negotiation.feed(Input::DiskFull(is_full)).await.is_ok() {
            reported = is_full;
            if is_full {
                tracing::error!("`data.free_bytes_min` or `artifacts.total_bytes_max` is reached; taking no new tasks");
            } else {
                tracing::info!("there is disk space again; taking new tasks");
            }
        }
    }
}
