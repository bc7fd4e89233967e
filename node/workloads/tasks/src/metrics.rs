//! Prometheus metrics for tasks, offers and capacity. Counters follow task events as they become durable; gauges are
//! read from the read model and the driver at each scrape.

use crate::negotiation::{NegotiationHandle, Scorer};
use consensus_core::negotiation::{EventKind, TaskEvent, TaskState};
use cpi::ids::TaskId;
use cpi::resource::Quantity;
use node_telemetry::background;
use node_telemetry::metrics::{CapacityKind, Cause, Metrics, Outcome, OutcomeReason, RunOrigin, State};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Maximum number of submissions being timed until their decision or start. Beyond it, the oldest are dropped.
const TIMED_MAX: usize = 65_536;
/// All open states, so that a state without tasks reports 0.
const STATES: [TaskState; 5] =
    [TaskState::Pending, TaskState::Placing, TaskState::Staging, TaskState::Running, TaskState::Finishing];

/// Starts counting this node's task events and registers the scrape callback for its gauges.
pub fn watch(metrics: &Arc<Metrics>, negotiation: &NegotiationHandle, tasks: &TaskTracker, stop: CancellationToken) {
    negotiation.admission().register(metrics);
    let shown = negotiation.clone();
    metrics.on_scrape(move |metrics| show(metrics, &shown));
    let negotiation = negotiation.clone();
    let (metrics, mut events) = (Arc::clone(metrics), negotiation.read_model().watch());
    tasks.spawn(background::supervise("task_metrics", async move {
        let mut awaited = SubmissionTimes::default();
        while let Some(next) = stop.run_until_cancelled(events.recv()).await {
            match next {
                // Only the origin counts an event; otherwise a sum over the federation would count it three times.
                Ok((_, event)) if negotiation.read_model().is_kept(event.task) => {}
                // An array counts through its elements.
                Ok((_, event))
                    if negotiation.read_model().deferred().read(event.task, |it| it.array.is_some()) == Some(true) => {}
                Ok((_, event)) => count(&metrics, &mut awaited, &event),
                Err(RecvError::Lagged(missed)) => tracing::debug!(missed, "task events were not counted"),
                Err(RecvError::Closed) => return,
            }
        }
    }));
}

/// Submission times of tasks awaiting a decision or a start, in Unix milliseconds.
#[derive(Default)]
struct SubmissionTimes {
    decision: BTreeMap<TaskId, u64>,
    start: BTreeMap<TaskId, u64>,
}

fn count(metrics: &Metrics, awaited: &mut SubmissionTimes, event: &TaskEvent) {
    let SubmissionTimes { decision, start } = awaited;
    let since_s = |since: u64| event.at.0.saturating_sub(since) as f64 / 1000.0;
    let reason = event.reason.as_ref().map_or("none", |reason| reason.code.code());
    let offers = |outcome| metrics.offers.get_or_create(&OutcomeReason { outcome, reason }).inc();
    let placements = |outcome| metrics.placements.get_or_create(&OutcomeReason { outcome, reason }).inc();
    let mut decided = |outcome| {
        if let Some(since) = decision.remove(&event.task) {
            metrics.negotiation_duration.get_or_create(&Outcome { outcome }).observe(since_s(since));
        }
    };
    match event.kind {
        EventKind::Submitted => {
            for times in [decision, start] {
                if times.len() >= TIMED_MAX {
                    times.pop_first();
                }
                times.insert(event.task, event.at.0);
            }
        }
        EventKind::Offered => {
            offers("offered");
        }
        EventKind::Declined => {
            offers("declined");
        }
        EventKind::TimedOut => {
            offers("timed_out");
        }
        EventKind::Accepted => {
            decided("placed");
            placements("placed");
        }
        EventKind::Started => {
            if let Some(since) = start.remove(&event.task) {
                metrics.task_queue.observe(since_s(since));
            }
        }
        EventKind::AttemptEnded => {
            metrics.failovers.get_or_create(&Cause { cause: reason }).inc();
        }
        EventKind::Ended => {
            decided("ended");
            start.remove(&event.task);
            placements(match event.state {
                TaskState::Succeeded => "succeeded",
                TaskState::Cancelled => "cancelled",
                _ => "failed",
            });
        }
        _ => {}
    }
}

fn show(metrics: &Metrics, negotiation: &NegotiationHandle) {
    let read_model = negotiation.read_model();
    let open = read_model.open_states();
    for state in STATES {
        let count = open.get(state.as_str()).copied().unwrap_or(0);
        metrics.tasks.get_or_create(&State { state: state.as_str() }).set(count as i64);
    }
    let now_ms = crate::service::now_ms();
    let age_s = read_model.oldest_pending().map_or(0, |since| now_ms.saturating_sub(since) / 1000);
    metrics.task_pending_age_seconds.set(age_s as i64);
    let gauges = negotiation.gauges();
    metrics.holds.get_or_create(&State { state: "held" }).set(gauges.holds as i64);
    metrics.holds.get_or_create(&State { state: "leased" }).set(gauges.leases as i64);
    for (origin, ended) in [("own", gauges.runs_ended.0), ("other", gauges.runs_ended.1)] {
        metrics.runs.get_or_create(&RunOrigin { origin }).inner().store(ended, Ordering::Relaxed);
    }
    if let Some((scored, missing)) = negotiation.scorer().map(Scorer::asked) {
        for (outcome, asked) in [("scored", scored), ("missing", missing)] {
            metrics.scorer.get_or_create(&Outcome { outcome }).inner().store(asked, Ordering::Relaxed);
        }
    }
    for (class, total, free, largest_fit) in &gauges.capacity {
        for (kind, quantity) in [("total", total), ("free", free), ("largest_fit", largest_fit)] {
            for (resource, amount) in resources(quantity) {
                let labels = CapacityKind { class: class.clone(), kind, resource };
                metrics.capacity.get_or_create(&labels).set(amount);
            }
        }
    }
}

/// Converts a quantity to the metrics' units: cores, bytes and chips.
fn resources(quantity: &Quantity) -> [(&'static str, f64); 3] {
    [
        ("cpu_cores", quantity.cpu_milli as f64 / 1000.0),
        ("memory_bytes", quantity.memory_bytes as f64),
        ("chips", quantity.chip_milli as f64 / 1000.0),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_is_reported_in_cores_and_chips() {
        let quantity = Quantity { cpu_milli: 112_500, memory_bytes: 1 << 40, storage_bytes: 0, chip_milli: 8_000 };
        let reported = resources(&quantity);
        assert_eq!(reported, [("cpu_cores", 112.5), ("memory_bytes", (1_u64 << 40) as f64), ("chips", 8.0)]);
    }
}
