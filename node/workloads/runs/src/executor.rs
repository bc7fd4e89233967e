//! The executor's event loop: one task that owns the state of all runs in this region.
//!
//! `RunExecutor` has a `Job` for each run, whose `Phase` goes from `Staging` to `Over`. Three kinds of input change it:
//!
//! - A `RunCommand` from the negotiation driver, which is dispatched to `starting`, `renewal` or `ending`.
//! - A `BackendEvent`. Events may be lost, so runs are also polled periodically and after a gap.
//! - A `Done`, the result of a slow operation such as staging or submitting. Those run in the background, so that one
//!   run's transfer or platform cannot delay another's lease renewal.
//!
//! A result or event may arrive after the run has moved on, so late and duplicate states are checked against the phase
//! and ignored. `RunReport`s wait in order until the driver's queue has space, and the loop goes on meanwhile.
//!
//! Stopping the executor leaves runs in their backends. After a restart, `RunCommand::Reattach` finds them again.

use crate::activity::ACTIVITY_POLL_INTERVAL;
use crate::backends::Backends;
use crate::channel::{RunCommand, RunLease, RunReport, RunReportState};
use crate::custodians::{Custodians, Saver};
use crate::events::{BackendEvent, listen_to_all};
use crate::images::Unpinned;
use crate::job::{Done, Job, Phase};
use crate::table::RunTable;
use adapter_contract::contract::{AdapterError, RunKey, RunState};
use adapter_contract::isolation::GuestIsolation;
use cpi::ids::MemberId;
use cpi::task::job::TaskDocument;
use node_artifacts::ArtifactFetcher;
use node_telemetry::background;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Interval for polling runs, in case their events were lost.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Dependencies and settings of the executor.
pub struct ExecutorParts {
    /// The backends of this region, and the pools that they drive.
    pub backends: Backends,
    /// Fetches inputs and provides the store for results.
    pub fetcher: ArtifactFetcher,
    /// Shared with the log service.
    pub table: RunTable,
    /// Commands from the negotiation driver.
    pub commands: mpsc::Receiver<RunCommand>,
    /// Reports to the negotiation driver.
    pub reports: mpsc::Sender<RunReport>,
    /// Grace period for a cancelled run to exit, in milliseconds.
    pub cancel_grace_ms: u64,
    /// Maximum total size of one run's inputs.
    pub input_bytes_max: u64,
    /// Maximum bytes kept of each log stream of a run, or 0 if only the task's storage limits them.
    pub log_bytes_max: u64,
    /// Stops the executor. Runs continue in their backends.
    pub stop: CancellationToken,
}

/// Returns how long a run may stay pending in a pool, if that is limited.
pub type PendingLimit = Box<dyn Fn(&str) -> Option<Duration> + Send + Sync>;

/// Callbacks for settings that can change while the node runs.
pub struct ExecutorSettings {
    /// Returns the name of a member's region.
    pub region_of: Box<dyn Fn(MemberId) -> String + Send + Sync>,
    /// The time after which a pending run is given up.
    pub pending_limit: PendingLimit,
    pub isolation_of: IsolationOf,
}

/// Returns how a run is to be isolated, or `None` if its task is this region's.
pub type IsolationOf = Box<dyn Fn(&RunLease, &TaskDocument) -> Option<GuestIsolation> + Send + Sync>;

impl Default for ExecutorSettings {
    fn default() -> Self {
        Self {
            region_of: Box::new(|member| member.to_string()),
            pending_limit: Box::new(|_| None),
            isolation_of: Box::new(|_, _| None),
        }
    }
}

/// The run executor.
pub struct RunExecutor {
    pub(super) backends: Backends,
    pub(super) fetcher: ArtifactFetcher,
    pub(super) table: RunTable,
    pub(super) custodians: Option<Custodians>,
    pub(super) settings: ExecutorSettings,
    pub(super) jobs: BTreeMap<RunKey, Job>,
    pub(super) done: mpsc::UnboundedSender<Done>,
    /// Reports waiting for space in the driver's queue, in order.
    pub(super) waiting: std::collections::VecDeque<RunReport>,
    pub(super) cancel_grace_ms: u64,
    pub(super) input_bytes_max: Arc<AtomicU64>,
    pub(super) log_bytes_max: u64,
    pub(super) begun: Instant,
    pub(super) swept: bool,
}

impl RunExecutor {
    /// Starts the executor as a task. Also returns the value of `input_bytes_max`, which applies to each run as it is
    /// staged. Without `custodians`, tasks with secrets or checkpoints fail.
    pub fn spawn(
        parts: ExecutorParts,
        custodians: Option<Custodians>,
        settings: ExecutorSettings,
    ) -> (tokio::task::JoinHandle<()>, Arc<AtomicU64>) {
        let input_bytes_max = Arc::new(AtomicU64::new(parts.input_bytes_max));
        (
            background::spawn_critical(
                "executor",
                Self::run(parts, custodians, settings, Arc::clone(&input_bytes_max)),
            ),
            input_bytes_max,
        )
    }

    async fn run(
        parts: ExecutorParts,
        custodians: Option<Custodians>,
        settings: ExecutorSettings,
        input_bytes_max: Arc<AtomicU64>,
    ) {
        let ExecutorParts { backends, fetcher, table, mut commands, reports, stop, .. } = parts;
        let (done, mut done_in) = mpsc::unbounded_channel();
        let (event_tx, mut event_rx) = mpsc::channel(1024);
        background::spawn("backend_events", listen_to_all(backends.clone(), event_tx, stop.clone()));
        let mut executor = Self {
            backends,
            fetcher,
            table,
            custodians,
            settings,
            jobs: BTreeMap::new(),
            done,
            waiting: std::collections::VecDeque::new(),
            cancel_grace_ms: parts.cancel_grace_ms,
            input_bytes_max,
            log_bytes_max: parts.log_bytes_max,
            begun: Instant::now(),
            swept: false,
        };
        let mut poll_timer = tokio::time::interval_at(Instant::now() + POLL_INTERVAL, POLL_INTERVAL);
        poll_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut round = 0;
        let mut activity_timer = tokio::time::interval(ACTIVITY_POLL_INTERVAL);
        activity_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                permit = reports.reserve(), if !executor.waiting.is_empty() => match (permit, executor.waiting.pop_front()) {
                    (Ok(permit), Some(report)) => permit.send(report),
                    _ => return,
                },
                Some(done) = done_in.recv() => executor.take(done),
                Some(event) = event_rx.recv() => match event {
                    BackendEvent::Event(event) => executor.apply_state(event.key, event.state),
                    BackendEvent::Gap => executor.poll_runs(None),
                },
                command = commands.recv() => match command {
                    Some(command) => executor.handle_command(command),
                    None => return,
                },
                _ = activity_timer.tick(), if !executor.jobs.is_empty() => {
                    executor.poll_activity();
                    executor.poll_stalls();
                }
                _ = poll_timer.tick() => {
                    round += 1;
                    executor.poll_runs(Some(round));
                    executor.report_fetches();
                    executor.sweep();
                }
            }
        }
    }

    pub(super) fn report(&mut self, key: RunKey, state: RunReportState) {
        self.waiting.push_back(RunReport { key, state });
    }

    fn handle_command(&mut self, command: RunCommand) {
        match command {
            RunCommand::Prepare(lease) => self.prepare(*lease),
            RunCommand::Start { key, until } => self.start(key, until),
            RunCommand::Reattach(lease) => self.reattach(*lease),
            RunCommand::Renew { keys, until } => self.renew(keys, until),
            RunCommand::Cancel(key) => self.cancel(key),
            RunCommand::Release(key) => self.release(key),
        }
    }

    /// Reports a run's current state again.
    pub(super) fn repeat(&mut self, key: RunKey) {
        let state = match self.jobs.get(&key).map(|job| &job.phase) {
            Some(Phase::Staged) => RunReportState::Staged,
            Some(Phase::Running) => RunReportState::Started,
            Some(Phase::Frozen) => RunReportState::Frozen,
            Some(Phase::Over(state)) => state.clone(),
            Some(Phase::Staging | Phase::Starting | Phase::Ending) | None => return,
        };
        self.report(key, state);
    }

    fn take(&mut self, done: Done) {
        match done {
            Done::Opened(key, document, next) => self.take_document(key, document, next),
            Done::Staged(key, staged) => {
                let Some(job) = self.jobs.get_mut(&key).filter(|job| job.phase == Phase::Staging) else { return };
                match staged {
                    Ok(()) => {
                        job.phase = Phase::Staged;
                        self.report(key, RunReportState::Staged);
                        self.start_fetched(key);
                    }
                    Err(reason) => self.fail(key, reason),
                }
            }
            Done::Folders(key, folders) => drop(self.jobs.entry(key).and_modify(|job| job.folders = folders)),
            Done::Manifests(key, all) => drop(self.jobs.entry(key).and_modify(|job| job.manifests = all)),
            Done::Progress(key, text) => self.note_progress(key, text),
            Done::StoreWait(key, cause) => self.note_store_wait(key, &cause),
            Done::StagedBound(key, inputs) => {
                let Some(job) = self.jobs.get_mut(&key).filter(|job| job.phase == Phase::Staging) else { return };
                match inputs {
                    Ok(inputs) => {
                        job.bound = Some(inputs);
                        self.start_fetched(key);
                    }
                    Err(reason) => self.fail(key, reason),
                }
            }
            Done::Submitted(key, submitted) => match submitted {
                Ok(status) => {
                    let cancel = self.jobs.get(&key).is_some_and(|job| job.cancel);
                    self.apply_state(key, status.state);
                    if cancel {
                        // The cancellation may have reached the backend before the submit did.
                        self.cancel_run(key);
                    }
                }
                Err(error) => self.fail_start(key, error),
            },
            Done::Renewed(keys, until) => self.restore_extensions(keys, until),
            Done::Found(key, found) => match found {
                Ok(Some(RunState::Starting)) | Err(AdapterError { retryable: true, .. }) => {}
                Ok(Some(state)) => self.apply_state(key, state),
                Ok(None) => self.lose(key, "the backend does not know the run"),
                Err(error) => self.lose(key, &error.to_string()),
            },
            Done::Activity(key, observation) => self.note_activity(key, observation),
            Done::Written(key, written) => self.note_written(key, written),
            Done::NoSpace(key, text) => self.report(key, RunReportState::Activity(text)),
            Done::Finished(key, state) => self.over(key, state),
        }
    }

    /// Applies a state reported by the backend. Late and duplicate reports are harmless.
    fn apply_state(&mut self, key: RunKey, state: RunState) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        if !matches!(job.phase, Phase::Starting | Phase::Running | Phase::Frozen) {
            return;
        }
        if job.phase == Phase::Starting && job.pinning.is_empty() {
            let unpinned = Unpinned::of(job, self.backends.image_pins());
            job.pinning = unpinned.into_iter().map(|one| one.start_pinning(self.done.clone())).collect();
        }
        for pinning in job.pinning.iter().filter(|_| state != RunState::Starting) {
            pinning.note_start();
        }
        if job.saver.is_none() && !matches!(state, RunState::Starting) {
            job.saver = Saver::start(self.custodians.as_ref(), job);
        }
        match state {
            RunState::Starting => {}
            RunState::Running if job.phase != Phase::Running => {
                job.phase = Phase::Running;
                job.freezes.thaw(key, &self.backends);
                // Keep the inputs of a reattached run, whose runner may not have fetched them yet. Also keep those of a
                // multi-rank run: it counts as running once the first rank is, while others may still be fetching.
                if job.start && job.spec.ranks == 1 {
                    self.clear_inputs(key);
                }
                self.report(key, RunReportState::Started);
            }
            RunState::Running => {}
            RunState::Frozen if job.phase != Phase::Frozen => {
                job.phase = Phase::Frozen;
                job.freezes.freeze(!job.start);
                self.report(key, RunReportState::Frozen);
            }
            RunState::Frozen => {}
            RunState::Ended(end) => self.finish(key, end),
        }
    }
}
