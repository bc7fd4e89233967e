//! Lets the node examine a run's machine before the run's end is reported, so that a machine's fault is not blamed on
//! the task.

use adapter_contract::contract::RunKey;
use cpi::reason::Reason;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Instant;

/// A run that has ended, or that its backend refused.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RunEnding {
    /// The run.
    pub key: RunKey,
    /// Its pool.
    pub pool: String,
    /// When the executor took it on, or found it after a restart.
    pub admitted: Instant,
    /// `None` if it succeeded.
    pub failure: Option<Reason>,
}

/// The end is reported when the returned future completes.
pub type Reviewer = Arc<dyn Fn(RunEnding) -> BoxFuture<'static, ()> + Send + Sync>;

impl crate::job::Job {
    pub(super) fn ending(&self, failure: Option<Reason>) -> RunEnding {
        RunEnding { key: self.lease.key, pool: self.lease.pool.clone(), admitted: self.admitted, failure }
    }
}
