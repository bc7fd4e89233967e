//! The phrases that mark the [`Cause`] of a `Reason`, which has no field for one.
//!
//! An executor reports only a `Reason` or a text, and a task's history stores only those. The node classifies them here,
//! and nowhere else. Stored reasons keep these phrases, so they must not change; the rest of each message is free.

use super::cause::Cause;
use cpi::reason::{Reason, ReasonCode};
use cpi::units::DurationText;

pub(super) const EVICTED_BY: &str = "evicted by the operator of ";
pub(super) const NOT_STARTED_IN: &str = "not started in pool ";
pub(super) const WORK_ORDER: &str = "work order ";
pub(super) const WAITING_FOR_ORDER_IN: &str = "waiting for a work order in ";
pub(super) const LIMIT_OF_POOL: &str = "limit of pool ";
pub(super) const RUNS_LIMITED_TO: &str = "the region limits runs to ";
/// Begins the activity report of a run that its platform has not started.
pub const PENDING_ON_PLATFORM: &str = "pending on the platform: ";
/// Begins the activity report of a run whose platform is down.
pub const PLATFORM_DOWN: &str = "waiting for the platform to respond: ";
const ON_CORES: &str = " on cores is ";
const PROMISED_IN: &str = "promised to start in ";

/// The cause of a reason that comes without one: from this node's executor or ranking, or from a task's history.
pub(super) fn cause_of(reason: &Reason) -> Cause {
    let starts = |prefix: &str| reason.detail.starts_with(prefix);
    match reason.code {
        _ if starts(NOT_STARTED_IN) => Cause::StartFailure,
        _ if starts(LIMIT_OF_POOL) => Cause::PoolLimit,
        ReasonCode::PolicyRefused if starts(EVICTED_BY) => Cause::Eviction,
        ReasonCode::PolicyRefused if starts(WORK_ORDER) => Cause::OrderFailure,
        ReasonCode::PolicyRefused if starts(RUNS_LIMITED_TO) => Cause::RuntimeLimit,
        ReasonCode::Queued if starts(WAITING_FOR_ORDER_IN) => Cause::OrderWait,
        ReasonCode::QuotaExceeded if reason.detail.contains(ON_CORES) => Cause::CoreQuota,
        _ => Cause::Other,
    }
}

/// Whether `reason` is worded as [`Cause::StartFailure`].
pub fn is_start_failure(reason: &Reason) -> bool {
    cause_of(reason) == Cause::StartFailure
}

/// Whether `reason` is worded as [`Cause::PoolLimit`].
pub fn is_over_limit(reason: &Reason) -> bool {
    cause_of(reason) == Cause::PoolLimit
}

/// Whether `reason` is worded as [`Cause::OrderFailure`].
pub fn is_order_failure(reason: &Reason) -> bool {
    cause_of(reason) == Cause::OrderFailure
}

/// Whether `reason` is worded as [`Cause::OrderWait`].
pub fn is_order_wait(reason: &Reason) -> bool {
    cause_of(reason) == Cause::OrderWait
}

/// The reason for a task's wait, if `report` says that its run is pending or that the platform is down.
pub fn waiting_reason(report: &str) -> Option<Reason> {
    let prefixes = [(PENDING_ON_PLATFORM, ReasonCode::Queued), (PLATFORM_DOWN, ReasonCode::AdapterDown)];
    prefixes.into_iter().find(|(prefix, _)| report.starts_with(prefix)).map(|(_, code)| Reason::new(code, report))
}

/// The detail of an `Awarded` event.
pub(super) fn promise_detail(start_in_ms: u64) -> String {
    if start_in_ms == 0 { String::new() } else { format!("{PROMISED_IN}{}", DurationText { ms: start_in_ms }) }
}
