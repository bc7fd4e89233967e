//! A hook through which another feature follows leases and tasks without being able to affect them.

use consensus_core::negotiation::{Attempt, Record, Restored, RunNotice};

/// Called on the tasks that place runs and serve their results, so no method may block.
pub trait RunObserver: Send + Sync {
    /// The state that was loaded at startup. Called once, before the other methods.
    fn restored(&self, restored: &Restored);
    /// Records that have become durable, before any message that depends on them is sent.
    fn stored(&self, records: &[Record]);
    /// More bytes of a run's outputs or logs were sent to another region.
    fn sent(&self, run: Attempt, bytes: u64);
    /// A report of this region's executor.
    fn reported(&self, run: Attempt, notice: &RunNotice);
}
