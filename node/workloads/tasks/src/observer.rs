//! Hooks through which other features follow leases and tasks without being able to affect them.

use consensus_core::negotiation::{Attempt, CheckpointMark, Record, Restored, RunNotice};
use cpi::ids::TaskId;
use std::sync::Arc;
use std::time::Duration;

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
    /// The custodians have saved a checkpoint of a run in this region. It may be repeated.
    fn saved(&self, _run: Attempt, _checkpoint: CheckpointMark) {}
    /// The buyer of a run in this region has agreed to pay for more bytes of its checkpoints.
    fn sold_copy(&self, _run: Attempt, _bytes: u64) {}
    /// This region has received more bytes of checkpoints that the run's terms count as egress.
    fn bought_copy(&self, _run: Attempt, _bytes: u64) {}
}

/// Reports to each observer in turn.
impl RunObserver for Vec<Arc<dyn RunObserver>> {
    fn restored(&self, restored: &Restored) {
        self.iter().for_each(|observer| observer.restored(restored));
    }

    fn stored(&self, records: &[Record]) {
        self.iter().for_each(|observer| observer.stored(records));
    }

    fn sent(&self, run: Attempt, bytes: u64) {
        self.iter().for_each(|observer| observer.sent(run, bytes));
    }

    fn reported(&self, run: Attempt, notice: &RunNotice) {
        self.iter().for_each(|observer| observer.reported(run, notice));
    }

    fn saved(&self, run: Attempt, checkpoint: CheckpointMark) {
        self.iter().for_each(|observer| observer.saved(run, checkpoint));
    }

    fn sold_copy(&self, run: Attempt, bytes: u64) {
        self.iter().for_each(|observer| observer.sold_copy(run, bytes));
    }

    fn bought_copy(&self, run: Attempt, bytes: u64) {
        self.iter().for_each(|observer| observer.bought_copy(run, bytes));
    }
}

/// Called by the route that submits tasks, so it may not block.
pub trait SubmitObserver: Send + Sync {
    /// A request with this `traceparent` header created `task`.
    fn submitted(&self, task: TaskId, took: Duration, traceparent: Option<&str>);
}
