//! Fails runs that do not start in time or whose pods were deleted externally, with the reason reported by Kubernetes.

use crate::client;
use crate::inner::Inner;
use crate::watching::lock;
use adapter_contract::contract::{RunKey, RunState};
use adapter_rules::Direction;
use cpi::reason::{Reason, ReasonCode};
use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::ListParams;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between checks of the waiting runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Fetch a Job's events once it has had no pod for this long.
const NO_POD: Duration = Duration::from_secs(3);

/// A run that has not started, or whose pod is being deleted.
struct WaitingRun {
    key: RunKey,
    name: String,
    uid: String,
    pending: Option<Reason>,
    has_pod: bool,
    /// Whether someone else is deleting the run's pod.
    taken: bool,
}

/// Enforces the timeouts, reloads rules and deletes expired reservations, until cancelled.
pub(super) async fn enforce_timeouts(inner: Arc<Inner>) {
    let mut since: BTreeMap<RunKey, (ReasonCode, Instant)> = BTreeMap::new();
    let mut tick = tokio::time::interval(CHECK_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        inner.reload_rules();
        inner.sweep_holds().await;
        let waiting = waiting(&inner);
        since.retain(|key, _| waiting.iter().any(|run| run.key == *key));
        for run in waiting {
            if run.taken {
                stop(&inner, run.key, ReasonCode::RunLost, "the run's pod was deleted externally").await;
                continue;
            }
            let reason = run.pending.clone().unwrap_or(ReasonCode::WaitingForInputs.into());
            let stands = since.entry(run.key).or_insert((reason.code, Instant::now()));
            if stands.0 != reason.code {
                *stands = (reason.code, Instant::now());
            }
            let waited = stands.1.elapsed();
            if !run.has_pod && waited >= NO_POD {
                explain_missing_pod(&inner, &run).await;
            }
            let timeout_ms = match reason.code {
                ReasonCode::WaitingForInputs => 0,
                ReasonCode::NoCapacityNow => inner.config.schedule_patience_ms,
                _ => inner.config.start_patience_ms,
            };
            if timeout_ms > 0 && waited >= Duration::from_millis(timeout_ms) {
                stop(&inner, run.key, reason.code, &reason.detail).await;
            }
        }
    }
}

async fn stop(inner: &Inner, key: RunKey, code: ReasonCode, detail: &str) {
    if let Err(error) = inner.stop(key, code, detail, 0).await {
        tracing::debug!(task = %key.task, %error, "failed to stop a stuck run; will retry");
    }
}

fn waiting(inner: &Inner) -> Vec<WaitingRun> {
    let seen = lock(&inner.seen);
    let jobs = seen.jobs.all.iter().filter(|(_, job)| job.stop.is_none() && !job.complete && job.failed.is_none());
    jobs.filter_map(|(name, job)| {
        let run = seen.run_named(name)?;
        let pod = seen.pod_of(job);
        let taken = pod.is_some_and(|pod| pod.deleting && !pod.over());
        // Only the owning node applies its timeouts, but any node may record an external deletion.
        if !taken && !seen.is_own(job) {
            return None;
        }
        if matches!(run.status.state, RunState::Ended(_)) || (run.status.state == RunState::Running && !taken) {
            return None;
        }
        Some(WaitingRun {
            key: job.key,
            name: name.clone(),
            uid: job.uid.clone(),
            pending: run.pending,
            has_pod: pod.is_some(),
            taken,
        })
    })
    .collect()
}

/// Finds out why a Job has no pod. The controller reports this only in a `FailedCreate` event.
async fn explain_missing_pod(inner: &Inner, run: &WaitingRun) {
    let events: Api<Event> = Api::namespaced(inner.client.clone(), &inner.config.namespace);
    let of_it = ListParams::default().fields(&format!("involvedObject.uid={},reason=FailedCreate", run.uid)).limit(5);
    let Ok(events) = client::within(events.list(&of_it)).await else { return };
    let Some(message) = events.items.iter().rev().find_map(|event| event.message.clone()) else { return };
    let source = json!({ "code": 403, "reason": "FailedCreate", "message": message });
    let Ok(converted) = inner.rules().convert(Direction::North, "refusal", &source) else { return };
    if let Some(code) = converted["code"].as_str() {
        lock(&inner.seen).not_created(&run.name, &run.uid, (code.to_owned(), message));
    }
}
