//! The phrases that mark the [`Cause`] of a stored `Reason`, which has no field for one.
//!
//! No decision about a task depends on them: executors and providers report causes as typed facts. They explain the
//! reasons in a task's history, and give a cause to stored leases and signed statements that lack one. Stored reasons keep
//! these phrases, so they must not change; the rest of each message is free.

use super::cause::Cause;
use cpi::reason::{Reason, ReasonCode};
use cpi::units::DurationText;

pub(super) const EVICTED_BY: &str = "evicted by the operator of ";
pub(super) const NOT_STARTED_IN: &str = "not started in pool ";
pub(super) const WORK_ORDER: &str = "work order ";
pub(super) const WAITING_FOR_ORDER_IN: &str = "waiting for a work order in ";
pub(super) const LIMIT_OF_POOL: &str = "limit of pool ";
pub(super) const RUNS_LIMITED_TO: &str = "the region limits runs to ";
const ON_CORES: &str = " on cores is ";
const PROMISED_IN: &str = "promised to start in ";

impl Cause {
    /// The cause that the wording of a stored reason marks.
    pub fn marked_by(reason: &Reason) -> Self {
        let starts = |prefix: &str| reason.detail.starts_with(prefix);
        match reason.code {
            _ if starts(NOT_STARTED_IN) => Self::StartFailure,
            _ if starts(LIMIT_OF_POOL) => Self::PoolLimit,
            ReasonCode::PolicyRefused if starts(EVICTED_BY) => Self::Eviction,
            ReasonCode::PolicyRefused if starts(WORK_ORDER) => Self::OrderFailure,
            ReasonCode::PolicyRefused if starts(RUNS_LIMITED_TO) => Self::RuntimeLimit,
            ReasonCode::Queued if starts(WAITING_FOR_ORDER_IN) => Self::OrderWait,
            ReasonCode::QuotaExceeded if reason.detail.contains(ON_CORES) => Self::CoreQuota,
            _ => Self::Other,
        }
    }
}

/// The detail of an `Awarded` event.
pub(super) fn promise_detail(start_in_ms: u64) -> String {
    if start_in_ms == 0 { String::new() } else { format!("{PROMISED_IN}{}", DurationText { ms: start_in_ms }) }
}
