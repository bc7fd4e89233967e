//! Limits the grace period of a banned guest's runs.
//!
//! An eviction gives a run the grace period of its own document, which may be an hour. So each run is cancelled once
//! more, with the grace period of the ban. A backend keeps the earlier of the two deadlines.

use crate::Guests;
use adapter_contract::contract::RunKey;
use futures::future::join_all;
use node_runs::logs::LogService;
use node_telemetry::background;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

const CHECK_EVERY: Duration = Duration::from_secs(1);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

/// A run, and the grace period that it gets in milliseconds.
type Cancellation = (RunKey, u64);

impl Guests {
    /// Follows the runs that bans stop, until their backends have accepted the cancellation.
    pub fn enforce_grace(self: &Arc<Self>, runs: LogService, stop: &CancellationToken) {
        let state = (Arc::clone(self), runs, Arc::new(Mutex::new(BTreeSet::new())));

        background::every("guest_stops", CHECK_EVERY, stop, state, |(guests, runs, accepted)| async move {
            guests.cancel_runs(&runs, &mut *accepted.lock().await).await;
        });
    }

    fn due_cancellations(&self) -> BTreeSet<Cancellation> {
        let bans = self.bans.borrow().clone();
        let mut due = BTreeSet::new();

        for (guest, ban) in bans.iter().filter(|(_, ban)| ban.stop) {
            due.extend(self.trace.runs_of(*guest).into_iter().map(|run| (run, ban.grace_ms)));
        }
        due
    }

    async fn cancel_runs(&self, runs: &LogService, accepted: &mut BTreeSet<Cancellation>) {
        let changing = self.changing.lock().await;
        let due = self.due_cancellations();
        accepted.retain(|cancellation| due.contains(cancellation));

        let pending: Vec<Cancellation> = due.difference(accepted).copied().collect();
        if pending.is_empty() {
            return;
        }

        // The eviction must come first. Without it, the end would count as a cancellation of the whole task.
        if let Err(error) = self.enforce().await {
            tracing::warn!(error = error.detail, "failed to evict the runs of banned guests; will retry");
            return;
        }
        drop(changing);

        let cancellations = pending.into_iter().map(|cancellation| cancel(runs, cancellation));
        accepted.extend(join_all(cancellations).await.into_iter().flatten());
    }
}

/// Returns the cancellation if the run's backend has accepted it.
async fn cancel(runs: &LogService, cancellation: Cancellation) -> Option<Cancellation> {
    let (run, grace_ms) = cancellation;
    let adapter = runs.table().get(&run)?.adapter?;

    match tokio::time::timeout(CANCEL_TIMEOUT, adapter.cancel(run, grace_ms)).await.ok()? {
        Ok(()) => Some(cancellation),
        Err(error) => {
            tracing::debug!(task_id = %run.task, %error, "failed to cancel a banned guest's run; will retry");
            None
        }
    }
}
