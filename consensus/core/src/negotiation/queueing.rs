//! What an origin and a provider exchange about waiting tasks, and the settings of the provider's calendar.
//!
//! ```text
//! origin                                   provider
//!   Ask {quote} + QueueTerms        ->       lists the task for a while
//!                                   <-     Decline {expected start}
//!                                   <-     notice Called           its turn has come, and room is kept for it
//!   Ask {commit or hold}            ->
//!   notice Withdrawn                ->     to the other regions that list it
//! ```
//!
//! All of it is soft state: the origin repeats its listings, and the provider repeats its calls.

use super::message::ClassUpdate;
use super::negotiator::Negotiator;
use cpi::ids::TaskId;
use serde::{Deserialize, Serialize};

/// The facts by which a provider orders a task among those that wait.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueTerms {
    /// A number for its project, and that project's recent use per weight at the origin.
    pub project: u32,
    pub load: u64,
    /// The time since its submission.
    pub waited_ms: u64,
    pub predicted_ms: u64,
    /// How long a run may take to stop after its `max_runtime`.
    pub stop_ms: u64,
    /// How long to list it; 0 leaves its listing as it is.
    pub listed_ms: u64,
    /// Whether it may reserve servers. It does so in one region only.
    pub reserves: bool,
    /// The booking that it runs on.
    pub booking: Option<TaskId>,
}

/// A provider's notice that a listed task can start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Called {
    pub task: TaskId,
    /// The free capacity of the class, including the room that is kept for the task.
    pub status: ClassUpdate,
}

/// How waiting tasks are ordered. Nodes use the defaults; the simulator can compare others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueuePolicy {
    /// Shorter tasks of the same project and priority may overtake a task for this many typical run times of its server
    /// class. With 0 the order is first come, first served.
    pub overtaking_runs: u64,
    /// The upper bound of that time.
    pub overtaking_ms_max: u64,
    /// The most reservations in one server class.
    pub reservations_max: usize,
    /// Whether run times are predicted from earlier runs, or taken to be half of `max_runtime`.
    pub predicts: bool,
    /// A bug that tests inject.
    pub ignores_reservations: bool,
}

impl Default for QueuePolicy {
    fn default() -> Self {
        Self {
            overtaking_runs: 6,
            overtaking_ms_max: 48 * 3_600_000,
            reservations_max: 8,
            predicts: true,
            ignores_reservations: false,
        }
    }
}

impl Negotiator {
    /// Replaces the queue policy. Call it before any task is submitted.
    pub fn set_queue_policy(&mut self, policy: QueuePolicy) {
        self.provider.calendar.policy = policy;
        self.origin.predictor.is_off = !policy.predicts;
    }
}
