//! What origins and providers share about manual pools, where a person prepares each run on a work order.

use crate::negotiation::wording::{WAITING_FOR_ORDER_IN, WORK_ORDER};
use consensus_base::time::Timestamp;
use cpi::reason::{Reason, ReasonCode};

/// How long a pool declines a task whose order it did not fulfil, in ms.
pub const ORDER_BARRED_MS: u64 = 86_400_000;

/// The reason of a run that never started because its order was not fulfilled. `what` follows "work order".
pub fn order_failure(what: &str) -> Reason {
    Reason::new(ReasonCode::PolicyRefused, format!("{WORK_ORDER}{what}"))
}

/// The reason of a bound task whose order in `place` is expected to be fulfilled by `until`.
pub(super) fn order_wait(place: &str, until: Timestamp) -> Reason {
    let until = jiff::Timestamp::from_second(until.0.div_ceil(1000) as i64).unwrap_or(jiff::Timestamp::MAX);
    Reason::new(ReasonCode::Queued, format!("{WAITING_FOR_ORDER_IN}{place}, expected to start by {until}"))
}

/// The refusal of a task that cannot wait for the lead time of the pool at `place`.
pub(super) fn too_late(place: &str, ready_in_ms: u64, deadline_ms: u64) -> Reason {
    let (ready, left) = (duration_in_words(ready_in_ms), duration_in_words(deadline_ms));
    let detail = format!("{place} needs a work order and is ready in {ready}, but the deadline is in {left}");
    Reason::new(ReasonCode::DeadlineTooSoon, detail)
}

/// A duration in its two largest units.
pub fn duration_in_words(ms: u64) -> String {
    match ms.div_ceil(1000) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
        seconds => format!("{} d {} h", seconds / 86_400, seconds / 3_600 % 24),
    }
}
