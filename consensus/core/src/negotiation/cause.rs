//! Why a run ended, an ask was declined or a task was cancelled.

use super::outcome::RunOutcome;
use cpi::ids::MemberId;
use cpi::reason::Reason;
use serde::{Deserialize, Serialize};

/// Refines a reason code. Variants are only appended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The code needs no refinement.
    #[default]
    Other,
    /// The provider's operator evicted the run.
    Eviction,
    /// The pool's platform did not start the command.
    StartFailure,
    /// The run's work order was not fulfilled.
    OrderFailure,
    /// The run waits for its work order.
    OrderWait,
    /// The task exceeds a limit of the pool's platform.
    PoolLimit,
    /// The task's `max_runtime` exceeds the region's limit.
    RuntimeLimit,
    /// The origin has reached its quota on cores.
    CoreQuota,
    /// The free capacity is reserved for another task.
    Reserved,
    /// The task has a firm reservation, which starts by the end of the interval in the counter-offer.
    Promised,
    /// The run was stopped because its booking ended.
    BookingEnd,
    /// The run had spot capacity, which a guaranteed task needed.
    Preemption,
    /// The run neither logged nor saved for its `stall_timeout`, or for the timeout that was learned from it.
    Stalled,
    /// The platform's time limit came before the run's own.
    PoolTimeLimit,
    /// The program failed soon after it had been frozen.
    Freeze,
    /// The pool's platform, or its administrator, ended the job.
    PlatformEviction,
    /// The provider's operator evicted the run because its guest is banned.
    Ban,
    /// The provider stopped the run because its grant was spent and no renewal came.
    Unfunded,
}

impl Cause {
    /// This recorded cause, if the run has ended with `outcome` and failed. A run may succeed while it is being evicted.
    pub(super) fn unless_succeeded(self, outcome: &RunOutcome) -> Self {
        if outcome.reason.is_some() { self } else { Self::Other }
    }

    /// Whether a pool's platform refuses the task for a reason that waiting does not change.
    pub(super) fn is_lasting(self, reason: &Reason) -> bool {
        matches!(self, Self::PoolLimit | Self::StartFailure) && !reason.code.is_retryable()
    }
}

/// Who requested a cancellation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canceller {
    /// A user, or the title of a budget.
    pub principal: String,
    /// The region at which it acted.
    pub member: Option<MemberId>,
    pub is_budget: bool,
}
