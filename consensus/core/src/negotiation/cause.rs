//! Why a run ended, an ask was declined or a task was cancelled, where the released messages have only text.

use crate::extension::{Extensions, tags};
use crate::legacy;
use cpi::ids::{Fence, MemberId};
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
    /// The run neither logged nor saved for its `stall_timeout`.
    Stalled,
    /// The platform's time limit came before the run's own.
    PoolTimeLimit,
    /// The program failed soon after it had been frozen.
    Freeze,
    /// The pool's platform, or its administrator, ended the job.
    PlatformEviction,
    /// The provider's operator evicted the run because its guest is banned. Earlier releases read it as an eviction.
    Ban,
}

impl Cause {
    /// The cause of a message or lease with these extensions and this reason.
    pub(super) fn of(extensions: &Extensions, reason: Option<&Reason>) -> Self {
        reason.map_or(Self::Other, |reason| extensions.get(tags::CAUSE).unwrap_or_else(|| legacy::cause_of(reason)))
    }

    /// Why the run of a lease with these extensions ended.
    pub fn of_lease(lease: &Extensions) -> Self {
        lease.get(tags::CAUSE).unwrap_or_default()
    }

    /// Why the run `fence` ended, if it is the last ended run of a task with these extensions.
    pub fn of_ended_run(task: &Extensions, fence: Fence) -> Self {
        match task.get(tags::ENDED_CAUSE) {
            Some((ended, cause)) if ended == fence => cause,
            _ if super::SpotHistory::of(task).last_preempted == Some(fence) => Self::Preemption,
            _ => Self::Other,
        }
    }

    /// Records in a task's extensions that this cause ended the run `fence`.
    pub fn record_end(self, task: &mut Extensions, fence: Fence) {
        if self != Self::Other {
            task.set(tags::ENDED_CAUSE, &(fence, self));
        }
    }

    /// Whether a pool's platform refuses the task for a reason that waiting does not change.
    pub(super) fn is_lasting(self, reason: &Reason) -> bool {
        matches!(self, Self::PoolLimit | Self::StartFailure) && !reason.code.is_retryable()
    }
}

/// Who requested a cancellation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Canceller {
    /// A user, or the title of a budget.
    pub principal: String,
    /// The region at which it acted.
    pub member: Option<MemberId>,
    pub is_budget: bool,
}

impl Canceller {
    /// The canceller of a message or task with these extensions and this released `principal`.
    pub fn of(extensions: &Extensions, principal: &str) -> Self {
        // The limit on peer input is checked for `principal` only.
        let typed = extensions.get(tags::CANCELLER).filter(|by| by.principal.len() <= principal.len());
        typed.unwrap_or_else(|| legacy::canceller_of(principal))
    }

    /// The inverse of [`Self::of`].
    pub fn encode(&self) -> (Extensions, String) {
        (Extensions::of(tags::CANCELLER, self), legacy::principal_of(self))
    }
}
