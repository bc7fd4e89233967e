//! The reasons of tasks that a pool's platform did not start, or cannot run within its limits.
//!
//! Each is a released reason code with a fixed prefix in its detail, so that older peers can read it.

use cpi::reason::{Reason, ReasonCode};
use cpi::units::DurationText;

const FAILURE_PREFIX: &str = "not started in pool ";
const LIMIT_PREFIX: &str = "limit of pool ";
const RUNTIME_PREFIX: &str = "the region limits runs to ";

/// Marks the reason of a run whose command never started in `pool`. The origin then places the task again without
/// using an attempt. A reason that is not the platform's is returned unchanged.
pub fn start_failure(pool: &str, reason: Reason) -> Reason {
    let is_platforms = matches!(
        reason.code,
        ReasonCode::NoCapacityNow
            | ReasonCode::Fragmented
            | ReasonCode::QuotaExceeded
            | ReasonCode::Busy
            | ReasonCode::PoolCordoned
            | ReasonCode::AdapterDown
            | ReasonCode::BackendUnsupported
            | ReasonCode::NotPermitted
    );
    if !is_platforms {
        return reason;
    }
    let why = if reason.detail.is_empty() { reason.code.sentence() } else { &reason.detail };
    Reason::new(reason.code, format!("{FAILURE_PREFIX}{pool}: {why}"))
}

/// Whether `reason` was marked by [`start_failure`].
pub fn is_start_failure(reason: &Reason) -> bool {
    reason.detail.starts_with(FAILURE_PREFIX)
}

/// The refusal of a task that exceeds a limit of `pool`.
pub(super) fn over_limit(pool: &str, why: &str) -> Reason {
    Reason::new(ReasonCode::BackendUnsupported, format!("{LIMIT_PREFIX}{pool}: {why}"))
}

/// Whether `reason` is the refusal of a task that exceeds a pool's limit.
pub fn is_over_limit(reason: &Reason) -> bool {
    reason.detail.starts_with(LIMIT_PREFIX)
}

/// Whether a pool's platform refuses the task for a reason that waiting does not change.
pub(super) fn is_lasting_refusal(reason: &Reason) -> bool {
    !reason.code.is_retryable() && (is_over_limit(reason) || is_start_failure(reason))
}

/// The refusal of a task whose `max_runtime` exceeds the region's limit of `ms`.
pub(super) fn over_runtime(ms: u64) -> Reason {
    let advice = format!("lower `max_runtime` to {}, or have `negotiation.runtime_ms_max` raised", DurationText { ms });
    Reason::new(ReasonCode::PolicyRefused, format!("{RUNTIME_PREFIX}{} s: {advice}", ms / 1000))
}

/// Whether `reason` is such a refusal, by a region of any release.
pub(super) fn is_over_runtime(reason: &Reason) -> bool {
    reason.code == ReasonCode::PolicyRefused && reason.detail.starts_with(RUNTIME_PREFIX)
}
