//! The gateway's in-memory state of a run.

use crate::gang::Gang;
use crate::record::Found;
use adapter_contract::contract::RunState;
use adapter_contract::job::RunSecrets;
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::sync::watch;

/// A run's state, connection and pending control requests.
pub(super) struct Run {
    pub adapter: String,
    pub state: RunState,
    /// The platform accepted the job.
    pub submitted: bool,
    /// The runner instance that owns the run.
    pub runner: Option<String>,
    /// Whether the owner is on disk. The order is not sent before then.
    pub bound: bool,
    /// The current connection.
    pub attended: Option<u64>,
    /// Per-rank state of a run on several servers, which leaves `runner` and `attended` empty.
    pub gang: Gang,
    /// When a runner last connected or disconnected, or when the run was accepted or loaded.
    pub seen: Instant,
    /// The grace period of a requested cancellation, in ms.
    pub cancel: Option<u64>,
    /// Time and TTL of the last renewal. The next Welcome carries the remainder.
    pub renewed: Option<(Instant, u64)>,
    /// Not on disk, so absent after a restart until the node supplies them again.
    pub secrets: Option<RunSecrets>,
    /// The runner's last report on a transfer.
    pub progress: Option<String>,
    /// Wakes the connection for cancellations and renewals.
    pub control: watch::Sender<u64>,
    /// Held while the run's files are written. A new run with the same key gets a new lock.
    pub writing: Arc<Mutex<()>>,
}

impl Run {
    pub fn new(adapter: String, gang: Gang) -> Self {
        Self {
            adapter,
            state: RunState::Starting,
            submitted: false,
            runner: None,
            bound: false,
            attended: None,
            gang,
            seen: Instant::now(),
            cancel: None,
            renewed: None,
            secrets: None,
            progress: None,
            control: watch::channel(0).0,
            writing: Arc::default(),
        }
    }

    pub fn from_disk(found: Found) -> Self {
        let mut run = Self::new(found.record.adapter, found.gang);
        run.submitted = found.submitted;
        run.runner = found.runner.filter(|_| run.gang.is_one());
        run.bound = run.runner.is_some();
        run.state = match found.end.or_else(|| run.gang.whole()) {
            Some(end) => RunState::Ended(end),
            // Assumed until the runner reports again.
            None if run.has_begun() => RunState::Running,
            None => RunState::Starting,
        };
        run
    }

    /// Whether a runner has claimed the run, or its gang has begun.
    pub fn has_begun(&self) -> bool {
        self.runner.is_some() || self.gang.begun
    }
}
