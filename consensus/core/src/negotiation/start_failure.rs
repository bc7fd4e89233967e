//! The reasons of tasks that a pool's platform did not start, or cannot run within its limits.

use crate::negotiation::wording::{LIMIT_OF_POOL, NOT_STARTED_IN, RUNS_LIMITED_TO};
use cpi::reason::{Reason, ReasonCode};
use cpi::units::DurationText;

/// Whether a run that ends with `code` before its command starts has failed because of its pool's platform.
pub fn is_platform_refusal(code: ReasonCode) -> bool {
    matches!(
        code,
        ReasonCode::NoCapacityNow
            | ReasonCode::Fragmented
            | ReasonCode::QuotaExceeded
            | ReasonCode::Busy
            | ReasonCode::PoolCordoned
            | ReasonCode::AdapterDown
            | ReasonCode::BackendUnsupported
            | ReasonCode::ChipUnavailable
            | ReasonCode::NotPermitted
    )
}

/// The reason of a run whose command the platform of `pool` did not start.
pub fn start_failure(pool: &str, reason: Reason) -> Reason {
    let why = if reason.detail.is_empty() { reason.code.sentence() } else { &reason.detail };
    Reason::new(reason.code, format!("{NOT_STARTED_IN}{pool}: {why}"))
}

/// The refusal of a task that exceeds a limit of `pool`.
pub(super) fn over_limit(pool: &str, why: &str) -> Reason {
    Reason::new(ReasonCode::BackendUnsupported, format!("{LIMIT_OF_POOL}{pool}: {why}"))
}

/// The refusal of a task whose `max_runtime` exceeds the region's limit of `ms`.
pub(super) fn over_runtime(ms: u64) -> Reason {
    let advice = format!("lower `max_runtime` to {}, or have `negotiation.runtime_ms_max` raised", DurationText { ms });
    Reason::new(ReasonCode::PolicyRefused, format!("{RUNS_LIMITED_TO}{} s: {advice}", ms / 1000))
}
