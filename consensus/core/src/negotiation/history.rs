//! What the queues have learned: predicted and typical run times, and past use for fair shares. The node stores it from
//! time to time, and passes it back at its start.

use super::negotiator::Negotiator;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};

/// A snapshot of what orders the queues. Losing it costs no work, only a worse order for a while.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueHistory {
    /// For each group of similar runs, the least recently used first: its hash, the share of `max_runtime` that they
    /// used in millionths, and their number.
    pub(super) predictions: Vec<(u64, u64, u64)>,
    /// The moving averages of use.
    pub(super) projects: Vec<(String, u128)>,
    pub(super) origins: Vec<(MemberId, u128)>,
    /// For each pool and class: the typical run time in ms, and the work behind it.
    pub(super) classes: Vec<(String, String, u64, u128)>,
}

impl QueueHistory {
    /// The number of its entries.
    pub fn entries(&self) -> usize {
        self.predictions.len() + self.projects.len() + self.origins.len() + self.classes.len()
    }
}

impl Negotiator {
    /// Takes a snapshot of what the queues have learned.
    pub fn queue_history(&self) -> QueueHistory {
        QueueHistory {
            predictions: self.origin.predictor.saved(),
            projects: self.origin.past_use(),
            origins: self.provider.past_use(),
            classes: self.provider.typical_runs(),
        }
    }

    /// Restores a snapshot from the time `taken`, before the first input. Past use has faded since.
    pub fn restore_queue_history(&mut self, now: Timestamp, taken: Timestamp, history: QueueHistory) {
        let age_ms = now.0.saturating_sub(taken.0);
        self.origin.predictor.restore(&history.predictions);
        self.origin.restore_use(history.projects, age_ms);
        self.provider.restore_use(history.origins, age_ms);
        self.provider.restore_typical_runs(history.classes);
    }
}
