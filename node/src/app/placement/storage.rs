//! Background tasks of the artifact store: garbage collection, and the alert about a full store.

use node_alerts::{Alerts, NewAlert};
use node_api::storage::FULL_STORE_ADVICE;
use node_artifacts::{ArtifactStore, Retention};
use node_tasks::negotiation::TaskReadModel;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio_util::sync::CancellationToken;

/// Interval between artifact garbage collections.
const COLLECT_EVERY: Duration = Duration::from_secs(600);
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// Interval at which the alert is repeated while the store stays full.
const ALERT_EVERY: Duration = Duration::from_secs(1800);
/// With less free space no alert is stored, because a failed write of the records stops the node.
const ALERT_FREE_BYTES_MIN: u64 = 1 << 20;

/// Removes expired artifacts until `stop` is cancelled.
pub(super) async fn collect(
    store: ArtifactStore,
    tasks: Arc<TaskReadModel>,
    retention: Retention,
    stop: CancellationToken,
) {
    let mut timer = tokio::time::interval(COLLECT_EVERY);
    while stop.run_until_cancelled(timer.tick()).await.is_some() {
        let (store, tasks) = (store.clone(), Arc::clone(&tasks));
        let collect = move || store.collect_except(SystemTime::now(), retention, |run| tasks.is_leased(run));
        match tokio::task::spawn_blocking(collect).await {
            Ok(Ok(0)) => {}
            Ok(Ok(removed)) => tracing::info!(removed, "removed expired artifacts"),
            Ok(Err(error)) => tracing::warn!(%error, "failed to collect expired artifacts"),
            Err(error) => tracing::error!(%error, "the artifact collection task failed"),
        }
    }
}

/// Raises `store_full` while the store is full, until `stop` is cancelled.
pub(crate) async fn alert_if_full(store: ArtifactStore, alerts: Alerts, stop: CancellationToken) {
    let mut raised: Option<Instant> = None;
    while stop.run_until_cancelled(tokio::time::sleep(CHECK_EVERY)).await.is_some() {
        let store = store.clone();
        let Ok(status) = tokio::task::spawn_blocking(move || store.status()).await else { continue };
        let is_due = status.free_bytes >= ALERT_FREE_BYTES_MIN && raised.is_none_or(|at| at.elapsed() >= ALERT_EVERY);
        match status.full {
            Some(cause) if is_due => {
                raised = Some(Instant::now());
                let (summary, next_step) =
                    (format!("the artifact store is full: {cause}"), FULL_STORE_ADVICE.to_owned());
                alerts.raise(NewAlert { kind: "store_full", summary, next_step, ..NewAlert::default() });
            }
            Some(_) => {}
            None => raised = None,
        }
    }
}
