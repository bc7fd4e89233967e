//! Spot capacity: a run at a discount, which its provider may preempt for a guaranteed task.
//!
//! A task asks for it with [`JobFeatures::SPOT`](cpi::task::job::JobFeatures::SPOT). The provider signs its
//! [`SpotTerms`] with the offer and the acceptance.

use cpi::ids::Fence;
use serde::{Deserialize, Serialize};

/// The terms on which a pool sells spot capacity. Peers receive them by position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpotTerms {
    /// The discount on the guaranteed price, in permille.
    pub discount_permille: u32,
    /// The longest time from SIGTERM to SIGKILL at a preemption, in ms.
    pub notice_ms: u64,
    /// How long after its program starts a run is not preempted, in ms.
    pub min_runtime_ms: u64,
}

/// Why spot terms are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SpotTermsError {
    /// The discount exceeds the price.
    #[error("the spot discount is at most 100 %")]
    Discount,
    /// The notice exceeds the longest grace period.
    #[error("the spot notice is at most 1h")]
    Notice,
    /// The minimum run time would keep guaranteed tasks waiting too long.
    #[error("the minimum run time of spot runs is at most 24h")]
    MinRuntime,
}

impl SpotTerms {
    /// The notice unless an operator states one: the default grace period of a task with chips or a checkpoint.
    pub const DEFAULT_NOTICE_MS: u64 = 300_000;

    /// Checks the limits of each term.
    pub fn new(discount_permille: u32, notice_ms: u64, min_runtime_ms: u64) -> Result<Self, SpotTermsError> {
        if discount_permille > 1000 {
            Err(SpotTermsError::Discount)
        } else if notice_ms > cpi::task::GRACE_PERIOD_MS_MAX {
            Err(SpotTermsError::Notice)
        } else if min_runtime_ms > 24 * 3_600_000 {
            Err(SpotTermsError::MinRuntime)
        } else {
            Ok(Self { discount_permille, notice_ms, min_runtime_ms })
        }
    }

    /// A price less the discount, rounded up.
    pub fn discounted(&self, micro: u64) -> u64 {
        let share = 1000_u32.saturating_sub(self.discount_permille);
        (u128::from(micro) * u128::from(share)).div_ceil(1000) as u64
    }
}

/// What a task's holder records about its spot runs. It is replicated with the task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpotHistory {
    /// The terms of the latest run; `None` if that was guaranteed.
    pub terms: Option<SpotTerms>,
    /// How many runs were preempted.
    pub preemptions: u32,
    /// The latest of them.
    pub last_preempted: Option<Fence>,
    /// Their total running time, in ms.
    pub preempted_ms: u64,
    /// The part of that time which their checkpoints preserve.
    pub saved_ms: u64,
    /// The preemptions that count neither as attempts nor as interruptions.
    pub(super) exempt: u32,
}
