//! The gateway's in-memory state of a run.

use crate::gang::Gang;
use crate::record::Found;
use adapter_contract::contract::{RunRequest, RunState};
use adapter_contract::job::RunSecrets;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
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
    /// The length of its first lease, if it freezes when a lease expires.
    pub freezes_after: Option<Duration>,
    /// The last renewal before a runner's connection ended.
    pub renewed_when_seen: Option<(Instant, u64)>,
    /// Not on disk, so absent after a restart until the node supplies them again.
    pub secrets: Option<RunSecrets>,
    /// The runner's last report on a transfer.
    pub progress: Option<String>,
    /// The latest sample of each rank, and when it arrived.
    pub usage: std::collections::BTreeMap<u32, (Instant, adapter_contract::usage::Sample)>,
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
            freezes_after: None,
            renewed_when_seen: None,
            secrets: None,
            progress: None,
            usage: Default::default(),
            control: watch::channel(0).0,
            writing: Arc::default(),
        }
    }

    pub fn from_disk(found: Found) -> Self {
        let mut run = Self::new(found.record.adapter, found.gang).leased(&found.record.request);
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

    #[must_use]
    pub fn leased(self, request: &RunRequest) -> Self {
        Self { freezes_after: request.freeze_on_lapse.then(|| Duration::from_millis(request.lease_ttl_ms)), ..self }
    }

    pub fn is_attended(&self) -> bool {
        self.attended.is_some() || self.gang.is_attended()
    }

    /// The run's state at `now`. A runner without a connection gets no renewals, and cannot report that it has frozen.
    pub fn state_at(&self, now: Instant) -> RunState {
        let has_lapsed = self.freezes_after.is_some_and(|first| {
            let (from, ttl) =
                self.renewed_when_seen.map_or((self.seen, first), |(at, ms)| (at, Duration::from_millis(ms)));
            now.saturating_duration_since(from) >= ttl
        });
        match &self.state {
            RunState::Running if has_lapsed && !self.is_attended() => RunState::Frozen,
            state => state.clone(),
        }
    }

    /// Whether a runner has claimed the run, or its gang has begun.
    pub fn has_begun(&self) -> bool {
        self.runner.is_some() || self.gang.begun
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::request_for_test;

    #[test]
    fn a_disconnected_run_is_frozen_once_its_last_renewal_has_expired() {
        let request = RunRequest { freeze_on_lapse: true, ..request_for_test() };
        let mut run = Run { state: RunState::Running, ..Run::new("a".to_owned(), Gang::of(1)).leased(&request) };
        run.renewed_when_seen = Some((run.seen, 30_000));
        let after = |run: &Run, seconds| run.state_at(run.seen + Duration::from_secs(seconds));
        assert_eq!([after(&run, 29), after(&run, 30)], [RunState::Running, RunState::Frozen]);
        run.attended = Some(1);
        assert_eq!(after(&run, 30), RunState::Running);
        (run.attended, run.freezes_after) = (None, None);
        assert_eq!(after(&run, 30), RunState::Running);
    }
}
