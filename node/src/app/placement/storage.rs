//! Background work for tasks' files: garbage collection of the artifact store, and reports of long transfers.

use consensus_core::negotiation::HostInput;
use consensus_store::Records;
use node_api::time::system_time;
use node_artifacts::{ArtifactStore, Retention, Upkeep};
use node_storage::gate::{self, Action};
use node_storage::restore::is_catching_up;
use node_tasks::negotiation::{NegotiationHandle, TaskReadModel};
use node_telemetry::background;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::{JoinError, spawn_blocking};
use tokio_util::sync::CancellationToken;

/// Interval between artifact garbage collections.
pub(crate) const COLLECT_EVERY: Duration = Duration::from_secs(600);

/// Interval between deletions of unused chunks, and between checks for other work on them.
const PURGE_EVERY: Duration = Duration::from_secs(5);
const MAINTAIN_EVERY: Duration = Duration::from_secs(15);

#[derive(Clone)]
struct ChunkWork {
    upkeep: Arc<Upkeep>,
    records: Records,
    stop: CancellationToken,
}

impl ChunkWork {
    fn proceed(&self) -> io::Result<()> {
        if self.stop.is_cancelled() { Err(io::Error::other("the node is stopping")) } else { Ok(()) }
    }

    /// An engine that is down has an alert of its own.
    fn purge(&self) {
        if let Err(error) = self.upkeep.purge(&|| self.proceed()) {
            tracing::debug!(%error, "failed to delete unused chunks; will retry");
        }
    }

    fn maintain(&self) {
        let maintained = self.upkeep.maintain(is_catching_up(&self.records), &|| self.proceed());
        let is_expected = self.stop.is_cancelled() || self.upkeep.is_engine_down();
        if let Some(error) = maintained.err().filter(|_| !is_expected) {
            tracing::warn!(%error, "failed to check or move stored chunks; will retry");
        }
    }
}

/// Starts two tasks, so that a long migration delays no deletion.
pub(super) fn keep_chunks(store: &ArtifactStore, records: &Records, stop: &CancellationToken) {
    let work = ChunkWork { upkeep: Arc::new(Upkeep::new(store.clone())), records: records.clone(), stop: stop.clone() };
    background::every("chunk_deletion", PURGE_EVERY, stop, work.clone(), |work| spawn_blocking(move || work.purge()));
    background::every("chunk_upkeep", MAINTAIN_EVERY, stop, work, |work| spawn_blocking(move || work.maintain()));
}

/// Removes expired artifacts.
pub(super) async fn collect(
    (store, tasks, retention): (ArtifactStore, Arc<TaskReadModel>, Retention),
) -> Result<(), JoinError> {
    gate::wait(Action::ExpireFiles).await;

    let collect = move || store.collect_except(system_time(), retention, |run| tasks.is_leased(run));
    match spawn_blocking(collect).await? {
        Ok(0) => {}
        Ok(removed) => tracing::info!(removed, "removed expired artifacts"),
        Err(error) => tracing::warn!(%error, "failed to collect expired artifacts"),
    }
    Ok(())
}

/// Passes the executor's reports of transfers to the negotiator.
pub(super) async fn forward_fetches(
    mut reports: UnboundedReceiver<HostInput>,
    negotiation: NegotiationHandle,
    stop: CancellationToken,
) {
    while let Some(Some(report)) = stop.run_until_cancelled(reports.recv()).await {
        // A run would wait for ever if its report were lost.
        loop {
            let report = report.clone();
            let sent = negotiation.update(move |machine, now| machine.handle_host(now, report)).await;
            if sent.is_ok() || stop.is_cancelled() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Forgets the uploaders of artifacts that were collected.
pub(crate) async fn prune_uploads(artifacts: node_artifacts::projects::ProjectArtifacts) -> Result<(), JoinError> {
    if let Err(error) = spawn_blocking(move || artifacts.prune()).await? {
        tracing::warn!(%error, "failed to prune the owners of artifacts");
    }
    Ok(())
}
