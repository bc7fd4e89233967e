//! The executor's event loop: one task that owns the state of all runs in this region and spawns slow operations in the
//! background.

use crate::activity::{ACTIVITY_POLL_INTERVAL, Activity};
use crate::backends::Backends;
use crate::channel::{RunCommand, RunLease, RunReport, RunReportState};
use crate::custodians::{BoundInputs, Custodians, Saver};
use crate::events::{BackendEvent, listen_to_all};
use crate::finish::Finisher;
use crate::images::TaggedImage;
use crate::job::{Done, Job, Phase, keep_named, never_ran, outcome_of};
use crate::judging::{Freezes, Judging};
use crate::stage;
use crate::table::{RunSnapshot, RunTable};
use adapter_contract::chunks::CHUNKS_VARIABLE;
use adapter_contract::contract::{Adapter, AdapterError, RunEnd, RunKey, RunState, Usage};
use consensus_core::negotiation::{is_start_failure, start_failure};
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use node_artifacts::ArtifactFetcher;
use node_telemetry::background;
use node_telemetry::internal::{spawn_blocking, spawn_task};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// An active run and its backend.
type ActiveRun = (RunKey, Arc<dyn Adapter>);

/// Attempts for a submit or status call that fails with a retryable error.
const SUBMIT_TRIES: u32 = 6;
const SUBMIT_BACK_OFF: Duration = Duration::from_millis(200);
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
    /// Maximum bytes kept of each log stream of a run.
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
}

impl Default for ExecutorSettings {
    fn default() -> Self {
        Self { region_of: Box::new(|member| member.to_string()), pending_limit: Box::new(|_| None) }
    }
}

/// Milliseconds from now, at least 1.
fn millis_left(until: Instant) -> u64 {
    (until.saturating_duration_since(Instant::now()).as_millis() as u64).max(1)
}

/// Ensures that a restart never stages and submits the run a second time.
async fn mark_submitted(store: node_artifacts::ArtifactStore, key: RunKey) -> std::io::Result<()> {
    if store.is_unsubmitted(key) { spawn_blocking(move || store.mark_submitted(key)).await? } else { Ok(()) }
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
    input_bytes_max: Arc<AtomicU64>,
    log_bytes_max: u64,
    pub(super) begun: Instant,
    pub(super) swept: bool,
}

impl RunExecutor {
    /// Starts the executor as a task.
    pub fn spawn(parts: ExecutorParts) -> tokio::task::JoinHandle<()> {
        Self::spawn_adjustable(parts, None, ExecutorSettings::default()).0
    }

    /// Like [`Self::spawn`], and returns the value of `input_bytes_max`, which applies to each run as it is staged.
    /// Without `custodians`, tasks with secrets or checkpoints fail.
    pub fn spawn_adjustable(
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
                Some(event_tx) = event_rx.recv() => match event_tx {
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

    fn report(&mut self, key: RunKey, state: RunReportState) {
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

    /// Creates the job for a lease. If the job exists or cannot run here, reports its state or the failure and returns
    /// `None`.
    fn admit(&mut self, lease: RunLease, phase: Phase) -> Option<RunKey> {
        let key = lease.key;
        if self.jobs.contains_key(&key) {
            self.repeat(key);
            return None;
        }
        let failure = match (self.backends.of_pool(&lease.pool), stage::read_document(&lease)) {
            (Some(adapter), Ok(spec)) => {
                self.table.set_pool(key, &lease.pool);
                self.table.set(key, RunSnapshot { readers: lease.readers(), adapter: Some(Arc::clone(&adapter)) });
                let link = self.fetcher.store().link_for(key);
                if let Some(backend) = adapter.chunks() {
                    backend.attach_store(key, &link);
                }

                let job = Job {
                    _link: link,
                    adapter,
                    spec: Arc::new(spec),
                    lease_until: Instant::now() + Duration::from_millis(lease.lease_ttl_ms),
                    lease,
                    phase,
                    admitted: std::time::Instant::now(),
                    start: false,
                    is_waiting: false,
                    is_restaged: false,
                    cancel: false,
                    release: false,
                    stop: CancellationToken::new(),
                    bound: None,
                    folders: Vec::new(),
                    saver: None,
                    pinning: None,
                    activity: Activity::default(),
                    freezes: Freezes::default(),
                    stall: Default::default(),
                };
                self.jobs.insert(key, job);
                return Some(key);
            }
            (None, _) => {
                Reason::new(ReasonCode::AdapterDown, format!("pool {:?} currently has no backend", lease.pool))
            }
            (_, Err(reason)) => reason,
        };
        self.report(key, RunReportState::Failed(failure));
        None
    }

    fn prepare(&mut self, lease: RunLease) {
        let Some(key) = self.admit(lease, Phase::Staging) else { return };
        let Some(job) = self.jobs.get_mut(&key) else { return };
        let trace = job.lease.trace;
        tracing::debug!(%trace, task_id = %key.task, fence = %key.fence, origin = %job.lease.origin, "preparing run");
        let sources = self.backends.folder_sources_of(&job.spec);
        if job.spec.inputs.is_empty() && job.spec.job.folders.is_empty() && sources.is_empty() {
            job.phase = Phase::Staged;
            self.report(key, RunReportState::Staged);
            return;
        }
        let (lease, spec, stop) = (job.lease.clone(), Arc::clone(&job.spec), job.stop.clone());
        let (fetcher, done, bytes_max) =
            (self.fetcher.clone(), self.done.clone(), self.input_bytes_max.load(Ordering::Relaxed));
        let run = crate::shared::StagingRun {
            lease: lease.clone(),
            spec: Arc::clone(&spec),
            adapter: Arc::clone(&job.adapter),
            done: done.clone(),
        };
        let judging = Judging::of(job, &self.backends);
        spawn_task(async move {
            let staging = trace.scope(async {
                stage::stage(&lease, &spec, &fetcher, bytes_max).await?;
                crate::shared::stage(&sources, &run, fetcher.store()).await
            });
            let staged = stop.run_until_cancelled(staging).await;
            if let Some(Err(reason)) = &staged {
                judging.conclude_staging(reason.clone()).await;
            }
            if let Some(staged) = staged {
                let _ = done.send(Done::Staged(key, staged));
            }
        });
    }

    /// Reports a run's current state again.
    fn repeat(&mut self, key: RunKey) {
        let state = match self.jobs.get(&key).map(|job| &job.phase) {
            Some(Phase::Staged) => RunReportState::Staged,
            Some(Phase::Running) => RunReportState::Started,
            Some(Phase::Frozen) => RunReportState::Frozen,
            Some(Phase::Over(state)) => state.clone(),
            Some(Phase::Staging | Phase::Starting | Phase::Ending) | None => return,
        };
        self.report(key, state);
    }

    fn start(&mut self, key: RunKey, until: Instant) {
        let Some(job) = self.jobs.get_mut(&key) else {
            let reason =
                Reason::new(ReasonCode::RunLost, "received a start command for a run that was not prepared here");
            return self.report(key, RunReportState::Lost(reason));
        };
        job.start = true;
        job.lease_until = job.lease_until.max(until);
        match job.phase {
            Phase::Staged => self.submit(key),
            Phase::Staging => {}
            _ => self.repeat(key),
        }
    }

    pub(super) fn submit(&mut self, key: RunKey) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        let has_tag = TaggedImage::of(job, self.backends.image_pins()).is_some();
        if job.bound.is_none() && (has_tag || BoundInputs::are_needed(&job.spec)) {
            return self.stage_bound(key);
        }
        // Staging may have been slow. The run gets the rest of its lease, and freezes immediately if none is left.
        job.lease.lease_ttl_ms = millis_left(job.lease_until);
        let origin = (self.settings.region_of)(job.lease.origin);
        let mut request = match stage::request(&job.lease, &job.spec, origin, self.fetcher.store()) {
            Ok(request) => request,
            Err(reason) => return self.fail(key, reason),
        };
        crate::report::ask(&mut request, &job.spec, job.adapter.job_features());
        let mut options = stage::options(&job.spec);
        if let Err(reason) =
            crate::folders::add(&job.spec.job.folders, self.fetcher.store(), &mut request, &mut options)
        {
            return self.fail(key, reason);
        }
        crate::shared::add(&job.folders, &mut request, &mut options);
        if let Some(inputs) = &mut job.bound {
            inputs.add_to(&mut request, &mut options);
        }
        job.phase = Phase::Starting;
        let trace = job.lease.trace;
        tracing::info!(%trace, task_id = %key.task, fence = %key.fence, pool = job.lease.pool, "starting run");
        let (adapter, done, store) = (Arc::clone(&job.adapter), self.done.clone(), self.fetcher.store().clone());
        let judging = Judging::of(job, &self.backends);
        spawn_task(async move {
            if let Err(error) = mark_submitted(store, key).await {
                let error = AdapterError::fatal(ReasonCode::DiskFull, format!("failed to record the start: {error}"));
                return drop(done.send(Done::Submitted(key, Err(error))));
            }
            if crate::delivery::moves_chunks(adapter.as_ref(), key).await {
                request.env.insert(CHUNKS_VARIABLE.to_owned(), adapter_contract::run_key::name_of(&key));
            }

            let mut wait = SUBMIT_BACK_OFF;
            let mut tries = 1;
            let mut submitted = loop {
                match adapter.submit_job(request.clone(), options.clone()).await {
                    // Submit is idempotent by key, so retrying is safe.
                    Err(error) if error.retryable && tries < SUBMIT_TRIES => {
                        tries += 1;
                        tokio::time::sleep(wait).await;
                        wait *= 2;
                    }
                    other => break other,
                }
            };
            if let Err(error) = &mut submitted {
                error.reason = judging.conclude(Some(error.reason.clone())).await.unwrap_or(error.reason.clone());
            }
            let _ = done.send(Done::Submitted(key, submitted));
        });
    }

    fn reattach(&mut self, lease: RunLease) {
        let key = lease.key;
        if !self.jobs.contains_key(&key) && self.fetcher.store().is_unsubmitted(key) {
            self.prepare(lease);
            if let Some(job) = self.jobs.get_mut(&key) {
                (job.is_restaged, job.lease_until) = (true, Instant::now());
            }
        } else if self.admit(lease, Phase::Starting).is_some() {
            self.find(key);
            self.resupply_secrets(key);
        }
    }

    /// Queries a run's status in the background.
    pub(super) fn find(&self, key: RunKey) {
        let Some(job) = self.jobs.get(&key) else { return };
        let (adapter, done) = (Arc::clone(&job.adapter), self.done.clone());
        spawn_task(async move {
            let mut wait = SUBMIT_BACK_OFF;
            let mut tries = 1;
            let found = loop {
                match adapter.status(key).await {
                    Err(error) if error.retryable && tries < SUBMIT_TRIES => {
                        tries += 1;
                        tokio::time::sleep(wait).await;
                        wait *= 2;
                    }
                    other => break other.map(|status| status.map(|status| status.state)),
                }
            };
            let _ = done.send(Done::Found(key, found));
        });
    }

    fn renew(&mut self, keys: Vec<RunKey>, until: Instant) {
        for key in &keys {
            if let Some(job) = self.jobs.get_mut(key) {
                // A lease becomes shorter again after a planned stop.
                job.lease_until = until;
                if std::mem::take(&mut job.is_restaged) {
                    self.start(*key, until);
                }
            }
        }
        // One task per pool, so an unresponsive backend cannot make other pools' runs freeze.
        let mut living: BTreeMap<&str, Vec<ActiveRun>> = BTreeMap::new();
        for key in keys {
            let Some(job) = self.jobs.get(&key) else { continue };
            if matches!(job.phase, Phase::Starting | Phase::Running | Phase::Frozen)
                && !self.renew_reattached(job, until)
            {
                living.entry(&job.lease.pool).or_default().push((key, Arc::clone(&job.adapter)));
            }
        }
        for runs in living.into_values() {
            // A pool's earlier runs keep their backend if it is replaced.
            let backends: Vec<(Arc<dyn Adapter>, Vec<RunKey>)> = runs
                .chunk_by(|one, next| Arc::ptr_eq(&one.1, &next.1))
                .map(|runs| (Arc::clone(&runs[0].1), runs.iter().map(|run| run.0).collect()))
                .collect();
            spawn_task(async move {
                for (adapter, keys) in backends {
                    for (key, error) in adapter.renew_all(keys, until).await {
                        tracing::warn!(task_id = %key.task, fence = %key.fence, %error, "failed to renew the lease of a run");
                    }
                }
            });
        }
    }

    fn cancel(&mut self, key: RunKey) {
        let Some(job) = self.jobs.get_mut(&key) else {
            return self.report(key, RunReportState::Ended(Box::new(never_ran())));
        };
        job.cancel = true;
        match job.phase {
            Phase::Staging | Phase::Staged => {
                job.stop.cancel();
                self.over(key, RunReportState::Ended(Box::new(never_ran())));
            }
            Phase::Starting | Phase::Running | Phase::Frozen => self.cancel_run(key),
            Phase::Ending => job.stop.cancel(),
            Phase::Over(_) => self.repeat(key),
        }
    }

    pub(super) fn cancel_run(&self, key: RunKey) {
        let Some(job) = self.jobs.get(&key) else { return };
        let adapter = Arc::clone(&job.adapter);
        let grace_ms = job.grace_ms(self.cancel_grace_ms);
        spawn_task(async move {
            if let Err(error) = adapter.cancel(key, grace_ms).await {
                tracing::warn!(task_id = %key.task, fence = %key.fence, %error, "failed to cancel run; will retry");
            }
        });
    }

    fn release(&mut self, key: RunKey) {
        match self.jobs.get_mut(&key) {
            Some(job) if matches!(job.phase, Phase::Starting | Phase::Running | Phase::Frozen | Phase::Ending) => {
                // The run is still active: cancel it, and release it once it has ended.
                job.release = true;
                job.cancel = true;
                job.stop.cancel();
                self.cancel_run(key);
            }
            Some(job) => {
                job.stop.cancel();
                let adapter = Arc::clone(&job.adapter);
                self.jobs.remove(&key);
                self.forget(key, vec![adapter]);
            }
            None => self.forget_everywhere(key),
        }
    }

    fn take(&mut self, done: Done) {
        match done {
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
            Done::Progress(key, text) => self.report(key, RunReportState::Activity(text)),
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
            Done::Found(key, found) => match found {
                Ok(Some(RunState::Starting)) | Err(AdapterError { retryable: true, .. }) => {}
                Ok(Some(state)) => self.apply_state(key, state),
                Ok(None) => self.lose(key, "the backend does not know the run"),
                Err(error) => self.lose(key, &error.to_string()),
            },
            Done::Activity(key, observation) => self.note_activity(key, observation),
            Done::Written(key, written) => self.note_written(key, written),
            Done::NoSpace(key, text) => self.report(key, RunReportState::Activity(text)),
            Done::Finished(key, outcome) => self.over(key, RunReportState::Ended(outcome)),
        }
    }

    /// Applies a state reported by the backend. Late and duplicate reports are harmless.
    fn apply_state(&mut self, key: RunKey, state: RunState) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        if !matches!(job.phase, Phase::Starting | Phase::Running | Phase::Frozen) {
            return;
        }
        if job.phase == Phase::Starting && job.pinning.is_none() {
            let image = TaggedImage::of(job, self.backends.image_pins());
            job.pinning = image.map(|image| image.start_pinning(self.done.clone()));
        }
        if let Some(pinning) = job.pinning.as_ref().filter(|_| state != RunState::Starting) {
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

    fn finish(&mut self, key: RunKey, mut end: RunEnd) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        keep_named(&mut end, &job.spec);
        job.freezes.thaw(key, &self.backends);
        let judging = Judging::of(job, &self.backends);
        let started = job.phase == Phase::Starting && end.exit_code.is_some();
        if job.phase == Phase::Starting && end.exit_code.is_none() && end.signal.is_none() {
            end.reason = end.reason.map(|reason| start_failure(&job.lease.pool, reason));
            if end.reason.as_ref().is_some_and(is_start_failure) {
                // A platform may count the time in its queue.
                end.usage = Usage::default();
            }
        }
        job.phase = Phase::Ending;
        let saver = job.saver.take();
        let pinning = job.pinning.take();
        if job.cancel {
            // A cancellation must not wait for space.
            job.stop.cancel();
        }
        if job.release {
            // The run was superseded, so nobody will ask for its files.
            end.outputs.clear();
        }
        let (done, waits) = (self.done.clone(), self.done.clone());
        let finisher = Finisher {
            keepers: crate::shared::Keepers {
                sources: self.backends.folder_sources_of(&job.spec),
                lease: job.lease.clone(),
                spec: Arc::clone(&job.spec),
            },
            key,
            me: self.fetcher.member(),
            readers: job.lease.readers(),
            adapter: Arc::clone(&job.adapter),
            store: self.fetcher.store().clone(),
            log_bytes_max: self.log_bytes_max,
            stop: job.stop.clone(),
            on_wait: Box::new(move |text| drop(waits.send(Done::NoSpace(key, text)))),
        };
        if started {
            // The run ended before it was ever observed running.
            self.report(key, RunReportState::Started);
        }
        spawn_task(async move {
            end.reason = judging.conclude(end.reason.take()).await;
            if let Some(pinning) = pinning {
                pinning.finish().await;
            }
            // The task stays bound to this run until its end is reported, so its last checkpoint still counts.
            if let Some(saver) = saver {
                saver.finish().await;
            }
            let outcome = finisher.finish(end).await;
            let _ = done.send(Done::Finished(key, Box::new(outcome)));
        });
    }

    /// Reports that the run failed before its program started.
    pub(super) fn fail(&mut self, key: RunKey, reason: Reason) {
        self.over(key, RunReportState::Failed(reason));
    }

    fn fail_start(&mut self, key: RunKey, error: AdapterError) {
        let Some(job) = self.jobs.get(&key).filter(|job| job.phase == Phase::Starting) else { return };
        // An unanswered submission may have started the command, unless that takes a runner, which would have reported.
        let is_unanswered = error.reason.code == ReasonCode::AdapterDown;
        let may_have_run = is_unanswered && !job.adapter.capabilities().by_runner;
        if (is_unanswered && !may_have_run) || job.spec.ranks > 1 {
            // Turn away a runner that connects before the run is released, and stop the ranks that were submitted.
            self.cancel_run(key);
        }
        let reason = if may_have_run { error.reason } else { start_failure(&job.lease.pool, error.reason) };
        self.fail(key, reason);
    }

    fn lose(&mut self, key: RunKey, why: &str) {
        let Some(job) = self.jobs.get(&key) else { return };
        if matches!(job.phase, Phase::Starting | Phase::Running | Phase::Frozen) {
            let state = if job.cancel {
                RunReportState::Ended(Box::new(outcome_of(Reason::new(ReasonCode::Cancelled, why))))
            } else {
                RunReportState::Lost(Reason::new(ReasonCode::RunLost, why))
            };
            self.over(key, state);
        }
    }

    fn over(&mut self, key: RunKey, state: RunReportState) {
        self.clear_inputs(key);
        let Some(job) = self.jobs.get_mut(&key) else { return };
        job.phase = Phase::Over(state.clone());
        job.saver = None;
        job.pinning = None;
        if job.release {
            let adapter = Arc::clone(&job.adapter);
            self.jobs.remove(&key);
            self.forget(key, vec![adapter]);
        } else {
            self.report(key, state);
        }
    }
}
