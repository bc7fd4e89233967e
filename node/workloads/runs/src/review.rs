//! Lets the node examine a run's machine before the run's end is reported, so that a machine's fault is not blamed on
//! the task.

use adapter_contract::contract::RunKey;
use consensus_gang::Verdict;
use cpi::reason::Reason;
use futures::future::BoxFuture;
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// A run that has ended, or that its backend refused.
#[derive(Debug, Clone)]
pub struct RunEnding {
    /// The run.
    pub key: RunKey,
    /// Its pool.
    pub pool: String,
    /// When the executor took it on, or found it after a restart.
    pub admitted: Instant,
    /// `None` if it succeeded.
    pub failure: Option<Reason>,
    /// The cause of that failure, as far as it is known without the machines' checks.
    pub suspected: Option<Verdict>,
    /// It was stopped because it had stalled.
    pub has_stalled: bool,
    /// Where the reviewer puts the faults that it finds.
    pub host_faults: Arc<Mutex<Vec<Verdict>>>,
}

/// The end is reported when the returned future completes.
pub type Reviewer = Arc<dyn Fn(RunEnding) -> BoxFuture<'static, ()> + Send + Sync>;

/// Gives the negotiator a run's verdict, and returns the final one. The end is reported after that.
pub type VerdictSink = Arc<dyn Fn(RunKey, Verdict) -> BoxFuture<'static, Verdict> + Send + Sync>;

/// Asks the negotiator whether another pool has room for a run's task.
pub type RoomCheck = Arc<dyn Fn(RunKey) -> BoxFuture<'static, bool> + Send + Sync>;
