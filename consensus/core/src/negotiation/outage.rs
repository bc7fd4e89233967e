//! The outage policy that origins and providers share: how long to wait for each other, and which ends of a run are the
//! infrastructure's fault.

use cpi::reason::{Fault, Reason, ReasonCode};
use serde::{Deserialize, Serialize};

/// Less work is not waited for.
const WORK_MS_MIN: u64 = 120_000;
/// The shortest wait. It covers a reboot of a node's machine.
const WAIT_MS_MIN: u64 = 600_000;
/// Interruptions of any task that use no attempt. Without a bound, providers could keep a task open for ever.
const INTERRUPTIONS_MIN: u32 = 20;
/// A task may be interrupted once more for each such part of its `max_runtime`.
const INTERRUPTION_EVERY_MS: u64 = 6 * 3_600_000;

/// A node's announcement that it stops and will return.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedStop {
    /// The incarnation that stops. A message of a later one ends the stop.
    pub incarnation: u64,
    /// The longest that the node expects to be down.
    pub for_ms: u64,
}

/// How long to wait for an unreachable party before `work_ms` of work is given up. Waiting as long as the work took at
/// most doubles the delay if the party never returns (the ski rental rule).
pub(super) fn outage_wait_ms(work_ms: u64, wait_ms_max: u64) -> u64 {
    if work_ms < WORK_MS_MIN { 0 } else { work_ms.max(WAIT_MS_MIN).min(wait_ms_max) }
}

/// The work that a run of `age_ms` is waited for. It has earned the shortest wait even just after a checkpoint.
pub(super) fn work_ms(age_ms: u64, saved_ms: u64) -> u64 {
    age_ms.saturating_sub(saved_ms).max(age_ms.min(WORK_MS_MIN))
}

/// Whether a run that ended for `reason` was interrupted by the infrastructure. The server behind a task's URL and
/// the digest of an input are the submitter's choice.
pub(super) fn is_interruption(reason: &Reason) -> bool {
    matches!(reason.code.fault(), Fault::Provider | Fault::Network | Fault::Federation)
        && reason.code.is_retryable()
        && !matches!(reason.code, ReasonCode::TransferFailed | ReasonCode::InputCorrupt)
}

/// How many interruptions of a task use no attempt.
pub(super) fn interruptions_max(max_runtime_ms: u64) -> u32 {
    INTERRUPTIONS_MIN.saturating_add(u32::try_from(max_runtime_ms / INTERRUPTION_EVERY_MS).unwrap_or(u32::MAX))
}
