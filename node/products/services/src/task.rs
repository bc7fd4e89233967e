//! The task of a replica: its document, and its state as the controller sees it.

use crate::controller::{Phase, Replica};
use adapter_contract::role::variables::{OWN_NETWORK_VARIABLE, REPLICA_VARIABLE};
use cpi::reason::ReasonCode;
use cpi::task::{Durability, TaskDocument};
use node_api::services::ServiceSpec;
use node_api::tasks::{ReasonView, TaskView};
use std::ops::Range;

/// Between the ports at which ranks meet and those of outgoing connections. Some releases of SGLang need one below 55536.
const PORTS: Range<u64> = 29_000..32_000;
/// Those of the versions that release 0.3.0 has made.
const OLD_PORTS: Range<u64> = 61_000..65_500;
/// Replicas with the same value avoid each other's regions. Those of an outgoing version must not count.
const SPREAD_VARIABLE: &str = "SERVICE_VERSION";

/// Replicas may share a machine's network, so each gets another port. If it is taken, the replacement has the next.
pub(crate) fn port(incarnation: u64, number: u32, is_low: bool) -> u16 {
    let ports = if is_low { PORTS } else { OLD_PORTS };
    let count = ports.end - ports.start;
    (ports.start + (incarnation % count + u64::from(number)) % count) as u16
}

pub(crate) fn document(
    mut task: TaskDocument,
    spec: &ServiceSpec,
    number: u32,
    port: u16,
    replica: &Replica,
) -> TaskDocument {
    let service = task.name.clone();
    task.name = format!("{service}-{number}");
    task.env.insert("PORT".to_owned(), port.to_string());
    task.env.insert(REPLICA_VARIABLE.to_owned(), number.to_string());
    if !spec.host_network {
        task.env.insert(OWN_NETWORK_VARIABLE.to_owned(), "1".to_owned());
    }

    task.env.entry(SPREAD_VARIABLE.to_owned()).or_insert_with(|| format!("{service}:{}", replica.version));
    task.placement.spread.get_or_insert_with(|| SPREAD_VARIABLE.to_owned());
    // If the origin is lost, its runs are frozen and then killed. A custodian would keep them running, unused.
    task.durability = Some(Durability::Local);
    if let Some(region) = replica.moves_to.as_ref().and_then(|name| name.parse().ok()) {
        task.placement.regions = vec![region];
    }
    if replica.is_floor {
        task.job.capacity = None;
    }
    task
}

pub(crate) fn describe(reason: &ReasonView) -> String {
    // The detail of this reason has only ids.
    if reason.code == ReasonCode::WaitingForTasks.code() {
        return format!("task {} builds its environment", reason.detail);
    }
    if reason.detail.is_empty() { reason.sentence.clone() } else { reason.detail.clone() }
}

/// Whether a task has failed through its own program, and not through its pool.
pub(crate) fn has_exited_with_error(task: &TaskView) -> bool {
    task.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::ExitNonzero.code())
}

pub(crate) fn phase(task: &TaskView, is_preempted: bool) -> Phase {
    let is_expired = task.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::TimeLimit.code());
    let is_denial = |reason: &&ReasonView| {
        let limits = [ReasonCode::BudgetExceeded, ReasonCode::QuotaExceeded];
        reason.fault == "network" || limits.into_iter().any(|limit| reason.code == limit.code())
    };
    let denial = task.reason.as_ref().filter(is_denial);
    match task.state.as_str() {
        "failed" | "cancelled" if denial.is_some() => Phase::Denied(denial.map(describe).unwrap_or_default()),
        "succeeded" => Phase::Ended { failure: Some("its program exited with code 0".to_owned()) },
        "failed" if !is_expired => {
            Phase::Ended { failure: Some(task.reason.as_ref().map_or_else(|| "it failed".to_owned(), describe)) }
        }
        "failed" | "cancelled" => Phase::Ended { failure: None },
        "finishing" => Phase::Ending,
        _ if task.cancel_requested => Phase::Ending,
        "running" => {
            let started = task.started_at.as_ref().unwrap_or(&task.submitted_at).parse::<jiff::Timestamp>();
            let started_ms = started.map_or(0, |at| at.as_millisecond().unsigned_abs());
            let region = task.place.as_ref().map(|place| place.region.clone()).unwrap_or_default();
            Phase::Running { run: task.runs, started_ms, region, is_preempted }
        }
        "staging" => Phase::Staging,
        _ => Phase::Waiting,
    }
}
