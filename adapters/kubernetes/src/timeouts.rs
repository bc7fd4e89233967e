//! Ends runs that do not start in time or that the cluster has evicted, with the reason reported by Kubernetes.

use crate::inner::Inner;
use crate::{admission, causes};
use adapter_contract::contract::{RunKey, RunState};
use adapter_contract::sync::lock;
use adapter_rules::Direction;
use cpi::reason::{Reason, ReasonCode};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between checks of the waiting runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Fetch a Job's events once it has lacked a pod for this long.
const NO_POD: Duration = Duration::from_secs(2);

/// A run that needs attention.
struct Candidate {
    key: RunKey,
    name: String,
    uid: String,
    situation: Situation,
}

enum Situation {
    Pending {
        reason: Reason,
        has_all_pods: bool,
    },
    /// Someone else is deleting one of the run's pods. Stopping the Job signals the others.
    PodDeleted(Reason),
    /// The Job was suspended after it had started.
    Evicted,
}

/// Enforces the timeouts, reloads rules and deletes expired reservations, until cancelled.
pub(super) async fn enforce_timeouts(inner: Arc<Inner>) {
    let mut since: BTreeMap<RunKey, (ReasonCode, Instant)> = BTreeMap::new();
    let mut tick = tokio::time::interval(CHECK_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        inner.reload_rules();
        // A run that looks stuck in a stale cache may have started long ago.
        if inner.stale().is_some() {
            continue;
        }
        inner.sweep_holds().await;
        let candidates = candidates(&inner);
        since.retain(|key, _| candidates.iter().any(|run| run.key == *key));
        for run in candidates {
            // An evicted pod keeps its grace period, in which the task can save a checkpoint.
            let (end, grace_ms) = match &run.situation {
                Situation::PodDeleted(reason) => (reason.clone(), None),
                Situation::Evicted => {
                    let why = inner.kueue_message(&run.uid).await.unwrap_or_else(|| "it was suspended".to_owned());
                    (Reason::new(ReasonCode::RunLost, format!("the Job was evicted: {why}")), None)
                }
                Situation::Pending { reason, has_all_pods } => {
                    let first = since.entry(run.key).or_insert((reason.code, Instant::now()));
                    if first.0 != reason.code {
                        *first = (reason.code, Instant::now());
                    }
                    let waited = first.1.elapsed();
                    let timeout_ms = match reason.code {
                        ReasonCode::WaitingForInputs => 0,
                        ReasonCode::NoCapacityNow => inner.config.schedule_patience_ms,
                        _ => inner.config.start_patience_ms,
                    };
                    if timeout_ms > 0 && waited >= Duration::from_millis(timeout_ms) {
                        (reason.clone(), Some(0))
                    } else if !has_all_pods
                        && waited >= NO_POD
                        && let Some(permanent) = explain_missing_pod(&inner, &run).await
                    {
                        (permanent, Some(0))
                    } else {
                        continue;
                    }
                }
            };
            if let Err(error) = inner.stop(run.key, end.code, &end.detail, grace_ms).await {
                tracing::debug!(task = %run.key.task, %error, "failed to stop a stuck run; will retry");
            }
        }
    }
}

fn candidates(inner: &Inner) -> Vec<Candidate> {
    let cache = lock(&inner.cache);
    let jobs = cache.jobs.all.iter().filter(|(_, job)| job.stop.is_none() && !job.complete && job.failed.is_none());
    jobs.filter_map(|(name, job)| {
        let run = cache.run_named(name)?;
        // Only the owning node applies its timeouts, but any node may record an eviction.
        let situation = if cache.is_evicted(job) {
            Situation::Evicted
        } else if matches!(run.status.state, RunState::Ended(_)) {
            return None;
        } else if let Some(pod) = cache.deleted_pod(job) {
            Situation::PodDeleted(causes::deletion(pod))
        } else if run.status.state == RunState::Starting && !job.suspended && cache.is_own(job) {
            let reason = run.pending.unwrap_or_else(|| ReasonCode::WaitingForInputs.into());
            Situation::Pending { reason, has_all_pods: cache.has_all_pods(job) }
        } else {
            return None;
        };
        Some(Candidate { key: job.key, name: name.clone(), uid: job.uid.clone(), situation })
    })
    .collect()
}

/// Records why a Job lacks a pod, which the controller reports only in a `FailedCreate` event. Returns the reason if
/// retrying cannot help.
async fn explain_missing_pod(inner: &Inner, run: &Candidate) -> Option<Reason> {
    let message = inner.last_event(&format!("involvedObject.uid={},reason=FailedCreate", run.uid)).await?.message?;
    if admission::is_permanent(&message) {
        // The pod may have been created since the event.
        let cache = lock(&inner.cache);
        let is_missing = cache.jobs.all.get(&run.name).is_some_and(|job| !cache.has_all_pods(job));
        return is_missing.then(|| Reason::new(ReasonCode::BackendUnsupported, message));
    }
    // The event has no status code. Anything but a denial is a fault of the server or of a webhook.
    let code = if message.contains("forbidden") || message.contains("denied") { 403 } else { 500 };
    let source = json!({ "code": code, "reason": "FailedCreate", "message": message });
    let converted = inner.rules().convert(Direction::North, "refusal", &source).ok()?;
    lock(&inner.cache).not_created(&run.name, &run.uid, (converted["code"].as_str()?.to_owned(), message));
    None
}
