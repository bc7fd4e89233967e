//! The fake adapter, which simulates runs from scripts.

use super::machines::Machines;
use super::script::{FakeScript, Lie, SCRIPT_VARIABLE};
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, OutputFound, RunEnd, RunEvent,
    RunKey, RunRequest, RunState, RunStatus, Usage,
};
use adapter_contract::job::{CheckpointFound, RunOptions};
use adapter_contract::resources::{
    Capabilities, InventoryEvent, PowerAction, ProvisionRequest, Reservation, ReserveRequest, Resource, ResourceState,
    ResourceTag,
};
use async_trait::async_trait;
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, PoolSpec, Quantity, VolumePlace};
use cpi::task::job::JobFeatures;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, broadcast, mpsc, watch};
use tokio::time::Instant;

const EVENTS_KEPT: usize = 65_536;

struct FakeRun {
    state: RunState,
    script: FakeScript,
    lease_until: Instant,
    cancelled: bool,
    changed: Arc<Notify>,
    options: RunOptions,
    checkpoint: Option<CheckpointFound>,
    progress: Option<String>,
}

struct Inner {
    machines: Arc<Machines>,
    runs: Mutex<BTreeMap<RunKey, FakeRun>>,
    scripts: Mutex<(FakeScript, BTreeMap<TaskId, FakeScript>)>,
    down: Mutex<bool>,
    stalled: watch::Sender<bool>,
    full: AtomicBool,
    submitted: AtomicU64,
    job_features: AtomicU32,
    events: broadcast::Sender<RunEvent>,
    /// Folder for scripts' output files. Without it, collecting such a file fails.
    files_dir: Option<PathBuf>,
}

/// The fake backend. Clones share their runs.
#[derive(Clone)]
pub struct FakeAdapter {
    inner: Arc<Inner>,
    inventory_file: Option<PathBuf>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

impl FakeAdapter {
    /// A backend for `pools` whose runs end at once.
    pub fn new(pools: Vec<PoolSpec>) -> Self {
        Self::with_files(pools, None)
    }

    /// Like `new`, with a folder for scripts' output files.
    pub fn with_files(pools: Vec<PoolSpec>, files_dir: Option<PathBuf>) -> Self {
        let (events, _) = broadcast::channel(EVENTS_KEPT);
        Self {
            inner: Arc::new(Inner {
                machines: Arc::new(Machines::new(pools)),
                runs: Mutex::default(),
                scripts: Mutex::default(),
                down: Mutex::new(false),
                stalled: watch::Sender::new(false),
                full: AtomicBool::new(false),
                submitted: AtomicU64::new(0),
                job_features: AtomicU32::new(0),
                events,
                files_dir,
            }),
            inventory_file: None,
        }
    }

    /// Takes the pools' server classes from a JSON file whenever the inventory is read, if the file exists.
    pub(super) fn reporting(self, inventory_file: Option<PathBuf>) -> Self {
        Self { inventory_file, ..self }
    }

    /// Replaces the pools. Runs and machines are not affected.
    pub fn set_pools(&self, pools: Vec<PoolSpec>) {
        self.machines().set_pools(pools);
    }

    /// Sets the default script.
    pub fn script_all(&self, script: FakeScript) {
        lock(&self.inner.scripts).0 = script;
    }

    /// Sets the script for one task's runs.
    pub fn script(&self, task: TaskId, script: FakeScript) {
        lock(&self.inner.scripts).1.insert(task, script);
    }

    /// While down, every call fails with `adapter_down`; runs continue.
    pub fn set_down(&self, down: bool) {
        *lock(&self.inner.down) = down;
    }

    /// While stalled, every call blocks; runs continue.
    pub fn set_stalled(&self, stalled: bool) {
        self.inner.stalled.send_replace(stalled);
    }

    /// While its quota is used up, new runs are refused.
    pub fn set_full(&self, full: bool) {
        self.inner.full.store(full, Ordering::Relaxed);
    }

    /// Sets the job features that the backend claims; at first none. It only records a run's options.
    pub fn set_job_features(&self, features: JobFeatures) {
        self.inner.job_features.store(features.0, Ordering::Relaxed);
    }

    /// The options that a run was submitted with.
    pub fn options_of(&self, key: RunKey) -> Option<RunOptions> {
        lock(&self.inner.runs).get(&key).map(|run| run.options.clone())
    }

    /// Makes `content` the run's next checkpoint. Needs a folder for files.
    pub fn save_checkpoint(&self, key: RunKey, content: &str) -> std::io::Result<()> {
        let OutputFound { source, digest, size_bytes, .. } = self.inner.keep(&key, "", content)?;
        let mut runs = lock(&self.inner.runs);
        let run = runs.get_mut(&key).ok_or(std::io::ErrorKind::NotFound)?;
        let sequence = run.checkpoint.as_ref().map_or(1, |last| last.sequence + 1);
        run.checkpoint = Some(CheckpointFound { sequence, source, digest, size_bytes });
        Ok(())
    }

    /// Sets the progress that a run reports.
    pub fn set_progress(&self, key: RunKey, progress: Option<String>) {
        if let Some(run) = lock(&self.inner.runs).get_mut(&key) {
            run.progress = progress;
        }
    }

    /// Forgets a run in any state, as a platform that lost it would.
    pub fn lose(&self, key: RunKey) {
        let lost = lock(&self.inner.runs).remove(&key);
        if let Some(run) = lost {
            run.changed.notify_one();
        }
    }

    /// How many runs were started in all.
    pub fn submitted(&self) -> u64 {
        self.inner.submitted.load(Ordering::Relaxed)
    }

    /// Marks a machine as failed, like a platform that accepts a request and then finds no host.
    pub fn fail_machine(&self, tag: ResourceTag, code: ReasonCode) -> Result<Resource, AdapterError> {
        self.machines().change(tag, |made, _| {
            made.state = ResourceState::Failed(code.into());
            Ok(())
        })
    }

    fn machines(&self) -> &Machines {
        &self.inner.machines
    }

    async fn up(&self) -> Result<(), AdapterError> {
        let mut stalled = self.inner.stalled.subscribe();
        drop(stalled.wait_for(|stalled| !*stalled).await);
        if *lock(&self.inner.down) {
            Err(AdapterError::passing(ReasonCode::AdapterDown, "the fake backend is simulating an outage"))
        } else {
            Ok(())
        }
    }

    fn script_of(&self, request: &RunRequest) -> Result<FakeScript, AdapterError> {
        if let Some(text) = request.env.get(SCRIPT_VARIABLE) {
            return serde_json::from_str(text)
                .map_err(|error| AdapterError::fatal(ReasonCode::InvalidTask, format!("{SCRIPT_VARIABLE}: {error}")));
        }
        let scripts = lock(&self.inner.scripts);
        Ok(scripts.1.get(&request.key.task).unwrap_or(&scripts.0).clone())
    }
}

impl Inner {
    fn broadcast_state(&self, key: RunKey, state: RunState, lie: Option<Lie>) {
        let times = match lie {
            Some(Lie::Silent) => 0,
            Some(Lie::Repeats) => 3,
            _ => 1,
        };
        let ended = matches!(state, RunState::Ended(_));
        for _ in 0..times {
            let _ = self.events.send(RunEvent { key, state: state.clone() });
        }
        if ended && lie == Some(Lie::LateRunning) {
            let _ = self.events.send(RunEvent { key, state: RunState::Running });
        }
    }

    /// Changes a run that has not ended.
    fn set(&self, key: RunKey, state: RunState) {
        let lie = {
            let mut runs = lock(&self.runs);
            let Some(run) = runs.get_mut(&key) else { return };
            if matches!(run.state, RunState::Ended(_)) {
                return;
            }
            run.state = state.clone();
            run.script.lie
        };
        self.broadcast_state(key, state, lie);
    }

    fn end_of(&self, request: &RunRequest, script: &FakeScript, reason: Option<Reason>, wall_ms: u64) -> RunEnd {
        let (mut outputs, mut missing) = (Vec::new(), Vec::new());
        for output in &request.outputs {
            match script.files.get(&output.path).map(|content| self.keep(&request.key, &output.path, content)) {
                Some(Ok(found)) => outputs.push(found),
                Some(Err(error)) => missing.push(format!("{}: {error}", output.path)),
                None if output.optional => {}
                None => missing.push(output.path.clone()),
            }
        }
        let reason = reason.or_else(|| script.reason.map(Reason::from)).or_else(|| {
            if script.exit_code != 0 {
                Some(Reason::new(ReasonCode::ExitNonzero, format!("exit code {}", script.exit_code)))
            } else if missing.is_empty() {
                None
            } else {
                Some(Reason::new(ReasonCode::OutputMissing, missing.join("; ")))
            }
        });
        let exit_code = reason.as_ref().map_or(Some(0), |reason| {
            matches!(reason.code, ReasonCode::ExitNonzero | ReasonCode::OutputMissing).then_some(script.exit_code)
        });
        RunEnd { exit_code, signal: None, reason, usage: Usage { wall_ms, cpu_ms: 0, memory_peak_bytes: 0 }, outputs }
    }

    fn keep(&self, key: &RunKey, path: &str, content: &str) -> std::io::Result<OutputFound> {
        let dir = self.files_dir.as_deref().unwrap_or(Path::new("/nonexistent"));
        let digest = ContentDigest::of(content.as_bytes());
        let source = dir.join(format!("{}-{}-{}", key.task, key.fence, digest.hex()));
        std::fs::write(&source, content)?;
        Ok(OutputFound { path: path.to_owned(), source, digest, size_bytes: content.len() as u64 })
    }
}

/// Simulates a run with a non-zero duration.
async fn simulate_run(inner: Arc<Inner>, request: RunRequest, script: FakeScript, changed: Arc<Notify>) {
    let key = request.key;
    let begun = Instant::now();
    let limit = begun + Duration::from_millis(request.max_runtime_ms);
    tokio::time::sleep(Duration::from_millis(script.start_ms)).await;
    inner.set(key, RunState::Running);
    let mut left = Duration::from_millis(script.run_ms);
    let mut frozen = false;
    let reason = loop {
        let Some((lease_until, cancelled)) = lock(&inner.runs)
            .get(&key)
            .map(|run| (run.lease_until, run.cancelled && run.script.lie != Some(Lie::IgnoresCancel)))
        else {
            return;
        };
        if cancelled {
            break Some(Reason::new(ReasonCode::Cancelled, "by its owner"));
        }
        let now = Instant::now();
        if now >= limit {
            break Some(Reason::new(ReasonCode::TimeLimit, format!("{} ms", request.max_runtime_ms)));
        }
        let lapsed = request.freeze_on_lapse && now >= lease_until;
        if lapsed != frozen {
            frozen = lapsed;
            inner.set(key, if frozen { RunState::Frozen } else { RunState::Running });
        }
        if !frozen && left.is_zero() {
            break None;
        }
        let lease = if request.freeze_on_lapse && !frozen { lease_until } else { limit };
        let end = if frozen { limit } else { now + left };
        tokio::select! {
            () = tokio::time::sleep_until(end.min(limit).min(lease)) => {}
            () = changed.notified() => {}
        }
        if !frozen {
            left = left.saturating_sub(now.elapsed());
        }
    };
    if script.lie == Some(Lie::Vanishes) {
        lock(&inner.runs).remove(&key);
        return;
    }
    let wall_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
    let end = inner.end_of(&request, &script, reason, wall_ms);
    inner.set(key, RunState::Ended(end));
}

#[async_trait]
impl Adapter for FakeAdapter {
    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: "fake".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runs_commands: true,
            runs_images: true,
            stops_on_lapse: true,
            firmness: Firmness::Held,
        }
    }

    async fn health(&self) -> AdapterHealth {
        let ready = !*lock(&self.inner.down);
        AdapterHealth { ready, notes: vec!["runs are simulated by script; nothing is computed".to_owned()] }
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        self.up().await?;
        let mut pools = self.machines().pools().to_vec();
        if let Some(content) = self.inventory_file.as_ref().and_then(|file| std::fs::read(file).ok()) {
            let mut classes: BTreeMap<String, _> = serde_json::from_slice(&content)
                .map_err(|error| AdapterError::passing(ReasonCode::AdapterDown, format!("inventory_file: {error}")))?;
            pools.iter_mut().for_each(|pool| pool.classes = classes.remove(&pool.name).unwrap_or_default());
            self.set_pools(pools.clone());
        }
        Ok(pools)
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.submit_job(request, RunOptions::default()).await
    }

    fn job_features(&self) -> JobFeatures {
        JobFeatures(self.inner.job_features.load(Ordering::Relaxed))
    }

    async fn checkpoint(&self, key: RunKey, after: u64) -> Result<Option<CheckpointFound>, AdapterError> {
        self.up().await?;
        Ok(lock(&self.inner.runs).get(&key).and_then(|run| run.checkpoint.clone()).filter(|last| last.sequence > after))
    }

    async fn progress(&self, key: RunKey) -> Result<Option<String>, AdapterError> {
        self.up().await?;
        Ok(lock(&self.inner.runs).get(&key).and_then(|run| run.progress.clone()))
    }

    async fn submit_job(&self, request: RunRequest, options: RunOptions) -> Result<RunStatus, AdapterError> {
        self.up().await?;
        if !options.is_empty() && self.job_features() == JobFeatures::NONE {
            return Err(AdapterError::unsupported("run a task with these options"));
        }
        if request.command.first().is_none_or(String::is_empty) && request.image.is_none() {
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, "command: expected a program"));
        }
        adapter_contract::contract::fits_class(&self.machines().pools(), &request)?;
        let script = self.script_of(&request)?;
        let key = request.key;
        if let Some(code) = script.refuse {
            return Err(AdapterError { retryable: code.is_retryable(), reason: Reason::new(code, "by script") });
        }
        if self.inner.full.load(Ordering::Relaxed) && !lock(&self.inner.runs).contains_key(&key) {
            return Err(AdapterError::passing(
                ReasonCode::QuotaExceeded,
                "the fake backend is simulating an exhausted quota",
            ));
        }
        let at_once = script.start_ms == 0 && script.run_ms == 0 && script.lie != Some(Lie::Vanishes);
        let changed = Arc::new(Notify::new());
        let state =
            if at_once { RunState::Ended(self.inner.end_of(&request, &script, None, 0)) } else { RunState::Starting };
        {
            let mut runs = lock(&self.inner.runs);
            if let Some(run) = runs.get(&key) {
                return Ok(RunStatus { key, state: run.state.clone() });
            }
            let run = FakeRun {
                state: state.clone(),
                script: script.clone(),
                lease_until: Instant::now() + Duration::from_millis(request.lease_ttl_ms),
                cancelled: false,
                changed: Arc::clone(&changed),
                options,
                checkpoint: None,
                progress: None,
            };
            runs.insert(key, run);
        }
        self.inner.submitted.fetch_add(1, Ordering::Relaxed);
        let lie = script.lie;
        if at_once {
            self.inner.broadcast_state(key, state.clone(), lie);
        } else {
            tokio::spawn(simulate_run(Arc::clone(&self.inner), request, script, changed));
        }
        if lie == Some(Lie::SubmitLostAnswer) {
            return Err(AdapterError::passing(ReasonCode::AdapterDown, "the answer was lost, by script"));
        }
        Ok(RunStatus { key, state })
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        self.up().await?;
        Ok(lock(&self.inner.runs).get(&key).map(|run| RunStatus { key, state: run.state.clone() }))
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        self.up().await?;
        let runs = lock(&self.inner.runs);
        Ok(runs.iter().map(|(key, run)| RunStatus { key: *key, state: run.state.clone() }).collect())
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.inner.events.subscribe()
    }

    async fn logs(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        self.up().await?;
        let runs = lock(&self.inner.runs);
        let run = runs.get(&key).ok_or_else(|| {
            AdapterError::fatal(ReasonCode::RunLost, format!("unknown run {} {}", key.task, key.fence))
        })?;
        let text = match stream {
            _ if run.state == RunState::Starting => "",
            LogStream::Stdout => &run.script.stdout,
            LogStream::Stderr => &run.script.stderr,
        };
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(text.len());
        let to = from.saturating_add(bytes_max).min(text.len());
        let end = matches!(run.state, RunState::Ended(_)) && to == text.len();
        Ok(LogChunk { offset, bytes: text.as_bytes()[from..to].to_vec(), end })
    }

    async fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError> {
        self.up().await?;
        let mut runs = lock(&self.inner.runs);
        let run = runs.get_mut(&key).ok_or_else(|| {
            AdapterError::fatal(ReasonCode::RunLost, format!("unknown run {} {}", key.task, key.fence))
        })?;
        run.lease_until = Instant::now() + Duration::from_millis(ttl_ms);
        run.changed.notify_one();
        Ok(())
    }

    async fn cancel(&self, key: RunKey, _grace_ms: u64) -> Result<(), AdapterError> {
        self.up().await?;
        if let Some(run) = lock(&self.inner.runs).get_mut(&key) {
            run.cancelled = true;
            run.changed.notify_one();
        }
        Ok(())
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        self.up().await?;
        let mut runs = lock(&self.inner.runs);
        match runs.get(&key) {
            Some(run) if !matches!(run.state, RunState::Ended(_)) => {
                Err(AdapterError::fatal(ReasonCode::Internal, "only a run that ended can be removed"))
            }
            _ => {
                runs.remove(&key);
                Ok(())
            }
        }
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            reserves: true,
            provisions: true,
            streams_inventory: true,
            volumes: VolumePlace::Server,
            // One script simulates all ranks.
            gangs: true,
            ..Capabilities::default()
        }
    }

    async fn servers(&self, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        self.up().await?;
        Ok(Arc::clone(&self.inner.machines).stream_inventory(follow))
    }

    async fn reserve(&self, request: ReserveRequest) -> Result<Reservation, AdapterError> {
        self.up().await?;
        self.machines().reserve(request)
    }

    async fn unreserve(&self, key: RunKey) -> Result<(), AdapterError> {
        self.up().await?;
        self.machines().unreserve(key);
        Ok(())
    }

    async fn provision(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        self.up().await?;
        self.machines().provision(request)
    }

    async fn modify(&self, tag: ResourceTag, need: Quantity) -> Result<Resource, AdapterError> {
        self.up().await?;
        self.machines().modify(tag, need)
    }

    async fn power(&self, tag: ResourceTag, action: PowerAction) -> Result<Resource, AdapterError> {
        self.up().await?;
        self.machines().power(tag, action)
    }

    async fn release(&self, tag: ResourceTag) -> Result<Resource, AdapterError> {
        self.up().await?;
        self.machines().release(tag)
    }

    async fn resource(&self, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
        self.up().await?;
        Ok(self.machines().resource(tag))
    }
}
