//! The fake adapter: its scripts, and the outages and refusals that tests switch on.

use super::machines::Machines;
use super::platform::Platform;
use super::runs::Runs;
use super::script::{FakeScript, SCRIPT_VARIABLE};
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunState, RunStatus,
};
use adapter_contract::job::{CheckpointFound, RunOptions};
use adapter_contract::limits::PoolLimits;
use adapter_contract::resources::{
    Capabilities, InventoryEvent, PowerAction, ProvisionRequest, Reservation, ReserveRequest, Resource, ResourceTag,
};
use adapter_contract::sync::lock;
use async_trait::async_trait;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, PoolSpec, Quantity, VolumePlace};
use cpi::task::job::JobFeatures;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::{broadcast, mpsc, watch};

struct Inner {
    machines: Arc<Machines>,
    runs: Arc<Runs>,
    scripts: Mutex<(FakeScript, BTreeMap<TaskId, FakeScript>)>,
    down: Mutex<bool>,
    stalled: watch::Sender<bool>,
    full: AtomicBool,
    job_features: AtomicU32,
}

/// The fake backend. Clones share their runs.
#[derive(Clone)]
pub struct FakeAdapter {
    inner: Arc<Inner>,
    inventory_file: Option<PathBuf>,
    platform_file: Option<PathBuf>,
}

impl FakeAdapter {
    /// A backend for `pools` whose runs end at once.
    pub fn new(pools: Vec<PoolSpec>) -> Self {
        Self::with_files(pools, None)
    }

    /// Like `new`, with a folder for scripts' output files.
    pub fn with_files(pools: Vec<PoolSpec>, files_dir: Option<PathBuf>) -> Self {
        Self {
            inner: Arc::new(Inner {
                machines: Arc::new(Machines::new(pools)),
                runs: Arc::new(Runs::new(files_dir)),
                scripts: Mutex::default(),
                down: Mutex::new(false),
                stalled: watch::Sender::new(false),
                full: AtomicBool::new(false),
                job_features: AtomicU32::new(0),
            }),
            inventory_file: None,
            platform_file: None,
        }
    }

    /// Takes the pools' server classes from a JSON file whenever the inventory is read, if the file exists.
    pub(super) fn reporting(self, inventory_file: Option<PathBuf>) -> Self {
        Self { inventory_file, ..self }
    }

    /// Reads the platform's state from a JSON file on every call.
    pub(super) fn on_platform(self, platform_file: Option<PathBuf>) -> Self {
        Self { platform_file, ..self }
    }

    fn platform(&self) -> Platform {
        Platform::read(self.platform_file.as_deref())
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
        self.inner.runs.options(key)
    }

    /// Makes `content` the run's next checkpoint. Needs a folder for files.
    pub fn save_checkpoint(&self, key: RunKey, content: &str) -> std::io::Result<()> {
        self.inner.runs.save_checkpoint(key, content)
    }

    /// Sets the progress that a run reports.
    pub fn set_progress(&self, key: RunKey, progress: Option<String>) {
        self.inner.runs.set_progress(key, progress);
    }

    /// Forgets a run in any state, as a platform that lost it would.
    pub fn lose(&self, key: RunKey) {
        self.inner.runs.lose(key);
    }

    /// How many runs were started in all.
    pub fn submitted(&self) -> u64 {
        self.inner.runs.submitted.load(Ordering::Relaxed)
    }

    fn machines(&self) -> &Machines {
        &self.inner.machines
    }

    async fn ensure_up(&self) -> Result<(), AdapterError> {
        let mut stalled = self.inner.stalled.subscribe();
        drop(stalled.wait_for(|stalled| !*stalled).await);
        if *lock(&self.inner.down) || self.platform().down {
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
        if let Some(script) = self.platform().script {
            return Ok(script);
        }
        let scripts = lock(&self.inner.scripts);
        Ok(scripts.1.get(&request.key.task).unwrap_or(&scripts.0).clone())
    }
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
        let ready = !*lock(&self.inner.down) && !self.platform().down;
        AdapterHealth { ready, notes: vec!["runs are simulated by script; nothing is computed".to_owned()] }
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        self.ensure_up().await?;
        let mut pools = self.machines().pools().to_vec();
        if let Some(content) = self.inventory_file.as_ref().and_then(|file| std::fs::read(file).ok()) {
            let mut classes: BTreeMap<String, _> = serde_json::from_slice(&content)
                .map_err(|error| AdapterError::passing(ReasonCode::AdapterDown, format!("inventory_file: {error}")))?;
            pools.iter_mut().for_each(|pool| pool.classes = classes.remove(&pool.name).unwrap_or_default());
            self.set_pools(pools.clone());
        }
        Ok(pools)
    }

    async fn limits(&self) -> Result<BTreeMap<String, PoolLimits>, AdapterError> {
        self.ensure_up().await?;
        Ok(self.platform().limits)
    }

    async fn waiting(&self, key: RunKey) -> Result<Option<Reason>, AdapterError> {
        let is_starting = self.status(key).await?.is_some_and(|run| run.state == RunState::Starting);
        Ok(self.platform().waiting.filter(|_| is_starting))
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.submit_job(request, RunOptions::default()).await
    }

    fn job_features(&self) -> JobFeatures {
        JobFeatures(self.inner.job_features.load(Ordering::Relaxed))
    }

    async fn checkpoint(&self, key: RunKey, after: u64) -> Result<Option<CheckpointFound>, AdapterError> {
        self.ensure_up().await?;
        Ok(self.inner.runs.checkpoint(key, after))
    }

    async fn progress(&self, key: RunKey) -> Result<Option<String>, AdapterError> {
        self.ensure_up().await?;
        Ok(self.inner.runs.progress(key))
    }

    async fn submit_job(&self, request: RunRequest, options: RunOptions) -> Result<RunStatus, AdapterError> {
        self.ensure_up().await?;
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
        if self.inner.full.load(Ordering::Relaxed) && self.inner.runs.status(key).is_none() {
            return Err(AdapterError::passing(
                ReasonCode::QuotaExceeded,
                "the fake backend is simulating an exhausted quota",
            ));
        }
        self.inner.runs.start(request, options, script)
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        self.ensure_up().await?;
        Ok(self.inner.runs.status(key))
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        self.ensure_up().await?;
        Ok(self.inner.runs.list())
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.inner.runs.events.subscribe()
    }

    async fn logs(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        self.ensure_up().await?;
        self.inner.runs.logs(key, stream, offset, bytes_max)
    }

    async fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError> {
        self.ensure_up().await?;
        self.inner.runs.renew(key, ttl_ms)
    }

    async fn cancel(&self, key: RunKey, _grace_ms: u64) -> Result<(), AdapterError> {
        self.ensure_up().await?;
        self.inner.runs.cancel(key);
        Ok(())
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        self.ensure_up().await?;
        self.inner.runs.remove(key)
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
        self.ensure_up().await?;
        Ok(Arc::clone(&self.inner.machines).stream_inventory(follow))
    }

    async fn reserve(&self, request: ReserveRequest) -> Result<Reservation, AdapterError> {
        self.ensure_up().await?;
        self.machines().reserve(request)
    }

    async fn unreserve(&self, key: RunKey) -> Result<(), AdapterError> {
        self.ensure_up().await?;
        self.machines().unreserve(key);
        Ok(())
    }

    async fn provision(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        self.ensure_up().await?;
        self.machines().provision(request)
    }

    async fn modify(&self, tag: ResourceTag, need: Quantity) -> Result<Resource, AdapterError> {
        self.ensure_up().await?;
        self.machines().modify(tag, need)
    }

    async fn power(&self, tag: ResourceTag, action: PowerAction) -> Result<Resource, AdapterError> {
        self.ensure_up().await?;
        self.machines().power(tag, action)
    }

    async fn release(&self, tag: ResourceTag) -> Result<Resource, AdapterError> {
        self.ensure_up().await?;
        self.machines().release(tag)
    }

    async fn resource(&self, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
        self.ensure_up().await?;
        Ok(self.machines().resource(tag))
    }
}
