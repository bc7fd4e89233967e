//! The `local` adapter. All its in-memory state can be rebuilt from the run folders.

use super::check::OperatorCheck;
use super::container::{EngineState, IMAGE_DIGEST};
use super::disk::DiskCheck;
use super::firewall::{self, Firewall};
use super::folder::Control;
use super::group::Controllers;
use super::known::{Runs, listen, lock, watch};
use super::launcher::Launcher;
use super::prepare::{disk_error, remove_tree};
use super::supervisor::LaunchHello;
use super::uids::UidPool;
use super::{Network, Warning, folder, mounts, secrets, shared, shared_inputs, shutdown, space, uids};
use adapter_contract::attach::{AttachError, RunStream, Target};
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunState, RunStatus,
};
use adapter_contract::gang::RankCheckpoint;
use adapter_contract::host::{ChipReport, HostReport, HostRequest, RECHECK_TIMEOUT};
use adapter_contract::job::{CheckpointFound, FillState, FolderFill, FolderHold, RunOptions};
use adapter_contract::limits::PoolLimits;
use adapter_contract::resources::Capabilities;
use adapter_contract::usage::Sample;
use adapter_contract::volume::{ExportPiece, ExportRequest, VolumeReport, VolumeRequest};
use adapter_files::log;
use adapter_machine::{Accelerators, LocalConfig};
use async_trait::async_trait;
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use cpi::resource::{Firmness, PoolSpec, VolumePlace};
use cpi::task::job::JobFeatures;
use futures::future::{BoxFuture, OptionFuture};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use tokio::sync::{broadcast, mpsc};

/// Number of events that a slow subscriber may lag behind before it must list the runs again.
const EVENTS_KEPT: usize = 4096;
/// The largest log chunk per call.
const LOG_CHUNK_BYTES_MAX: usize = 4 << 20;

/// How long `cancel` waits for `submit` to finish preparing the run's folder.
const FILLING_MAX: std::time::Duration = std::time::Duration::from_secs(5);

/// How long a call about a volume waits for the disk. A deletion continues afterwards.
const VOLUME_CALL_MAX: std::time::Duration = std::time::Duration::from_secs(8);

/// Why the backend cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenLocalError {
    /// The runs folder cannot be used.
    #[error("the runs folder {path} cannot be used")]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// Claiming a range of user ids failed.
    #[error("no range of user ids could be claimed for runs")]
    Uids(#[source] io::Error),
}

/// The `local` backend. Must be made inside a tokio runtime; its background tasks end when it is dropped.
pub struct LocalAdapter {
    pub(super) inner: Arc<Runs>,
    /// Stops the background task on drop. Runs and their supervisors continue.
    _tasks: tokio_util::sync::DropGuard,
}

impl std::fmt::Debug for LocalAdapter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LocalAdapter").field("runs_dir", &self.inner.config.runs_dir).finish_non_exhaustive()
    }
}

impl LocalAdapter {
    /// Opens the backend: loads existing runs and starts the launcher. If the launcher fails to start, this still
    /// succeeds and [`Adapter::health`] reports the failure.
    pub fn new(mut config: LocalConfig) -> BoxFuture<'static, Result<Self, OpenLocalError>> {
        Box::pin(async move {
            let folder_error = |path: &Path| {
                let path = path.to_owned();
                move |source| OpenLocalError::Folder { path, source }
            };
            let given = config.runs_dir.clone();
            std::fs::create_dir_all(&given).map_err(folder_error(&given))?;
            std::fs::set_permissions(&given, std::fs::Permissions::from_mode(0o700)).map_err(folder_error(&given))?;
            config.runs_dir = std::fs::canonicalize(&given).map_err(folder_error(&given))?;
            config.hidden_paths.extend(config.shared_dir.clone());
            for path in &mut config.hidden_paths {
                // The launcher has another working directory.
                *path = std::path::absolute(&*path).map_err(folder_error(path))?;
            }
            let uids = if nix::unistd::geteuid().is_root() {
                Some(config.uids.map_or_else(|| uids::claim(&config.runs_dir), Ok).map_err(OpenLocalError::Uids)?)
            } else {
                None
            };
            let runs_dir = File::open(&config.runs_dir).map_err(folder_error(&given))?;
            let socket = listen(&runs_dir).map_err(folder_error(&given))?;
            let secrets = secrets::listen(&runs_dir).map_err(folder_error(&given))?;
            let claims = adapter_files::space::listen(&runs_dir).map_err(folder_error(&given))?;
            let (notices, notice_rx) = mpsc::unbounded_channel();
            let (events, _) = broadcast::channel(EVENTS_KEPT);
            let cancelled = tokio_util::sync::CancellationToken::new();
            let tasks = cancelled.clone().drop_guard();
            let engine = EngineState::start(&mut config.images, &cancelled);
            config.accelerators.pools.clone_from(&config.pools);
            let accelerators = Accelerators::detect(&config.accelerators, &cancelled).await;
            let disk = DiskCheck::default();
            tokio::spawn(cancelled.clone().run_until_cancelled_owned(disk.clone().run(config.runs_dir.clone())));
            let cache = mounts::OwnCache::open(&config).map_err(folder_error(&given))?;
            let inner = Arc::new(Runs {
                resume: super::chunks::ResumeFolders::open(&config.runs_dir),
                exports: Default::default(),
                space: space::Space::open(&config.runs_dir),
                cache,
                shared_inputs: Default::default(),
                disk,
                check: OperatorCheck::new(&config.accelerators.devices, &config.runs_dir),
                accelerators,
                engine,
                controllers: Controllers::detect(&config.cgroup_parent),
                launcher: Launcher::new(config.clone(), notices),
                pools: Mutex::new(config.pools.clone()),
                config,
                runs_dir,
                runs: Mutex::default(),
                uids: Mutex::new(uids.map(UidPool::new)),
                firewall: uids.map(|range| Firewall::new(range.first)),
                hello: Mutex::new(Err("not started yet".to_owned())),
                events,
                socket,
            });
            let unstarted = inner.scan().map_err(folder_error(&given))?;
            let hello = inner.launcher.probe().await.map_err(|error| error.to_string());
            *lock(&inner.hello) = hello;
            tokio::spawn(cancelled.clone().run_until_cancelled_owned(watch(Arc::clone(&inner), notice_rx)));
            tokio::spawn(cancelled.clone().run_until_cancelled_owned(secrets::serve(Arc::clone(&inner), secrets)));
            let granting = adapter_files::space::serve(claims, inner.space.runs.clone());
            tokio::spawn(cancelled.clone().run_until_cancelled_owned(granting));
            tokio::spawn(cancelled.clone().run_until_cancelled_owned(space::keep_headroom(Arc::clone(&inner))));
            tokio::spawn(cancelled.clone().run_until_cancelled_owned(Arc::clone(&inner.resume).keep_swept()));
            tokio::spawn(cancelled.clone().run_until_cancelled_owned(shared_inputs::keep_swept(Arc::clone(&inner))));
            tokio::spawn(cancelled.clone().run_until_cancelled_owned(firewall::keep_loaded(Arc::clone(&inner))));
            inner.start_due_check();
            tokio::spawn(cancelled.clone().run_until_cancelled_owned(Arc::clone(&inner).keep_checked()));
            if inner.cache.is_some() {
                tokio::spawn(cancelled.clone().run_until_cancelled_owned(mounts::keep_swept(Arc::clone(&inner))));
            }
            if let Some(shared_dir) = inner.config.shared_dir.clone() {
                tokio::spawn(cancelled.clone().run_until_cancelled_owned(shared::keep_swept(shared_dir)));
            }
            for name in unstarted {
                if let Err(error) = inner.launcher.launch(&name).await {
                    tracing::warn!(run = name, %error, "failed to launch a submitted run; will retry");
                }
            }
            Ok(Self { inner, _tasks: tasks })
        })
    }

    /// Replaces the pools. Runs are not affected.
    pub fn set_pools(&self, pools: Vec<PoolSpec>) {
        *lock(&self.inner.pools) = pools;
    }

    /// Replaces the networks of the pools that have chosen one. Runs keep theirs.
    pub fn set_networks(&self, networks: std::collections::BTreeMap<String, Network>) {
        *lock(&self.inner.launcher.networks) = networks;
    }

    /// The declared pools, with the detected accelerators if none of them declares chips.
    pub fn offered_pools(&self) -> Vec<PoolSpec> {
        let declared = lock(&self.inner.pools).clone();
        self.inner.accelerators.offer(declared)
    }

    /// Waits until it is known whether the container engine works. Until then, `describe` assumes that it does.
    pub async fn engine_checked(&self) {
        let _ = self.inner.engine.checked().await;
    }

    /// Whether there are pools, and the runs of none of them have a network.
    fn is_offline(&self) -> bool {
        let pools = lock(&self.inner.pools);
        !pools.is_empty() && pools.iter().all(|pool| self.inner.launcher.network_of(&pool.name) == Network::None)
    }

    pub(super) fn has_namespaces(&self) -> bool {
        lock(&self.inner.hello).as_ref().is_ok_and(|hello| hello.namespaces)
    }

    /// Describes how runs are isolated and limited on this machine, for `causeway doctor` and the log.
    pub fn notes(&self) -> Vec<String> {
        match &*lock(&self.inner.hello) {
            Ok(hello) => self.health_of(hello).notes,
            Err(error) => vec![error.clone()],
        }
    }

    /// Lists the isolation and limits that cannot be enforced for runs of `pool`. Empty if all are enforced.
    pub fn unenforced(&self, pool: &str) -> Vec<String> {
        match &*lock(&self.inner.hello) {
            Ok(hello) => {
                let of_network = match self.inner.launcher.network_of(pool) {
                    Network::Host => hello.host_network_gap.clone(),
                    network => network.missing(),
                };
                hello.gaps.iter().chain(&of_network).map(|gap| gap.problem.clone()).collect()
            }
            Err(error) => vec![format!("the run launcher did not start: {error}")],
        }
    }

    fn health_of(&self, hello: &LaunchHello) -> AdapterHealth {
        let mut warnings = hello.gaps.clone();
        let config = &self.inner.config;
        let networks = lock(&self.inner.launcher.networks).clone();
        if lock(&self.inner.pools).iter().any(|pool| self.inner.launcher.network_of(&pool.name) == Network::Host) {
            warnings.extend(hello.host_network_gap.clone());
        }
        for pool in lock(&self.inner.pools).iter().filter(|pool| !networks.contains_key(&pool.name)) {
            let refusal = config.sandbox.refusal_without_network(&pool.name);
            warnings.extend(refusal.or_else(|| config.expects_networks.then(|| Network::unchosen(&pool.name))));
        }
        for (pool, network) in networks.iter().filter(|(_, network)| **network != Network::Host) {
            warnings.extend(match hello.gaps.first() {
                // The lack of namespaces is listed first.
                Some(gap) if !hello.namespaces => Some(network.refusal(pool, gap)),
                _ => network.check(pool).or_else(|| network.check_ipv4(pool)),
            });
        }
        let mut notes: Vec<_> = hello.notes.iter().cloned().chain(warnings.iter().map(Warning::to_string)).collect();
        let declared = lock(&self.inner.pools).clone();
        notes.extend(self.inner.accelerators.notes(declared));
        notes.extend(self.inner.check.refusal());
        notes.extend(self.inner.engine.note(&config.images, hello.namespaces));
        AdapterHealth { ready: hello.isolates, notes }
    }

    /// The path of a run's folder.
    pub fn folder(&self, key: RunKey) -> PathBuf {
        self.inner.folder(&folder::name_of(&key)).0
    }
}

/// Lists a run with its device, which may have vanished before the backend was opened.
fn add_run(report: &mut HostReport, device: &str, run: RunKey) {
    if let Some(chip) = report.chips.iter_mut().find(|chip| chip.id == device) {
        return chip.runs.push(run);
    }
    let mut chip = ChipReport::default();
    (chip.id, chip.problem, chip.runs) = (device.to_owned(), Some(report.absence()), vec![run]);
    report.chips.push(chip);
}

fn unknown(key: RunKey) -> AdapterError {
    AdapterError::fatal(ReasonCode::RunLost, format!("unknown run {} {}", key.task, key.fence))
}

impl LocalAdapter {
    /// Calls `read` with a run's folder and with whether the run had ended before, so that its logs are complete.
    async fn read_log(
        &self,
        key: RunKey,
        read: impl FnOnce(&std::path::Path, bool) -> io::Result<LogChunk> + Send + 'static,
    ) -> Result<LogChunk, AdapterError> {
        let name = folder::name_of(&key);
        let ended = matches!(self.inner.state_of(&name).ok_or_else(|| unknown(key))?, RunState::Ended(_));
        let folder = self.inner.folder(&name);
        tokio::task::spawn_blocking(move || read(&folder.0, ended))
            .await
            .map_err(|error| AdapterError::fatal(ReasonCode::Internal, error.to_string()))?
            .map_err(|error| AdapterError::passing(ReasonCode::Internal, format!("reading the log: {error}")))
    }
}

#[async_trait]
impl Adapter for LocalAdapter {
    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: "local".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runs_commands: true,
            runs_images: self.inner.engine.may_work() && self.has_namespaces(),
            stops_on_lapse: true,
            firmness: Firmness::Held,
        }
    }

    /// A volume is a subfolder of the run's folder and is deleted with it.
    fn capabilities(&self) -> Capabilities {
        Capabilities { volumes: VolumePlace::Server, ..Capabilities::default() }
    }

    async fn health(&self) -> AdapterHealth {
        let hello = lock(&self.inner.hello).clone();
        match hello {
            Ok(hello) => self.health_of(&hello),
            Err(_) => match self.inner.launcher.probe().await {
                Ok(hello) => {
                    *lock(&self.inner.hello) = Ok(hello.clone());
                    self.health_of(&hello)
                }
                Err(error) => {
                    AdapterHealth { ready: false, notes: vec![format!("failed to start the run launcher: {error}")] }
                }
            },
        }
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        Ok(self.offered_pools())
    }

    async fn usage(&self, key: RunKey) -> Result<Vec<Sample>, AdapterError> {
        let running = lock(&self.inner.runs)
            .get(&folder::name_of(&key))
            .and_then(|known| (known.state == RunState::Running).then(|| known.shares.clone()));
        let sample = folder::read_json::<Sample>(&self.folder(key).join(folder::USAGE)).ok();
        let Some((shares, mut sample)) = running.zip(sample) else { return Ok(Vec::new()) };
        sample.chips = self.inner.accelerators.usage(&shares).await;
        Ok(vec![sample])
    }

    async fn image_digests(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        Ok(folder::read_json::<String>(&self.folder(key).join(IMAGE_DIGEST)).into_iter().collect())
    }

    async fn download_digests(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        Ok(folder::read_json::<String>(&self.folder(key).join(folder::DOWNLOAD_DIGEST)).into_iter().collect())
    }

    async fn limits(&self) -> Result<BTreeMap<String, PoolLimits>, AdapterError> {
        Ok(self.inner.accelerators.limits(&self.offered_pools()))
    }

    async fn check_host(&self, request: HostRequest) -> Result<HostReport, AdapterError> {
        let Runs { accelerators, disk, config, runs, .. } = &*self.inner;
        accelerators.exclude(request.excluded_chips);
        let disk_checked = OptionFuture::from(request.recheck_disk.then(|| disk.schedule.refresh()));
        let chips_checked = OptionFuture::from(request.recheck_chips.then(|| accelerators.recheck()));
        let _ = tokio::time::timeout(RECHECK_TIMEOUT, futures::future::join(disk_checked, chips_checked)).await;
        if request.start_check {
            self.inner.check.request();
            self.inner.start_due_check();
        }
        let mut report = accelerators.report();
        report.addresses = adapter_machine::interface_addresses();
        self.inner.check.add_to(&mut report);
        for run in lock(runs).values() {
            run.shares.keys().for_each(|id| add_run(&mut report, id, run.key));
        }
        (report.disk, report.is_shutting_down) = (disk.problem(), shutdown::is_announced(&config.runs_dir));
        if report.is_shutting_down && request.is_collecting {
            shutdown::note_collecting(&config.runs_dir);
        }
        Ok(report)
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.submit_job(request, RunOptions::default()).await
    }

    fn job_features(&self) -> JobFeatures {
        let files = JobFeatures::FOLDERS.with(JobFeatures::URLS).with(JobFeatures::CHECKPOINTS);
        let files = files.with(JobFeatures::CHECKPOINT_PATHS);
        let cache = if self.inner.cache.is_some() { JobFeatures::CACHE } else { JobFeatures::NONE };
        let files = if self.has_namespaces() {
            files.with(JobFeatures::MOUNTS).with(JobFeatures::LASTING_VOLUMES).with(cache)
        } else {
            files
        };
        let can_share = self.has_namespaces() && self.inner.config.shared_dir.is_some();
        let files = if can_share { files.with(JobFeatures::SHARED_FOLDER) } else { files };
        let owns_images = lock(&self.inner.hello).as_ref().is_ok_and(|hello| hello.owns_images);
        let has_root = owns_images && !self.inner.config.images.root_pools.is_empty();
        let root = if has_root { JobFeatures::ROOT } else { JobFeatures::NONE };
        let images = JobFeatures::IMAGE_PULL_SECRET.with(JobFeatures::ARGS).with(root);
        // Ranks must reach each other.
        let has_host_network = lock(&self.inner.launcher.networks).values().all(|network| *network == Network::Host);
        let files = if has_host_network { files.with(JobFeatures::RANKS) } else { files };
        let software = super::software::features(self.is_offline(), &self.inner.config.read_paths);
        let software = software.with(super::software::cuda_features(self.inner.accelerators.cuda_major()));
        let files = files.with(adapter_contract::CONFINEMENT_FEATURE);
        files.with(JobFeatures::SECRETS).with(JobFeatures::GRACE_PERIOD).with(images).with(software)
    }

    fn chunks(&self) -> Option<&dyn adapter_contract::chunks::ChunkBackend> {
        Some(self)
    }

    async fn checkpoint(&self, key: RunKey, after: u64) -> Result<Option<CheckpointFound>, AdapterError> {
        let latest = adapter_files::checkpoint::latest(&self.folder(key))
            .map_err(|error| AdapterError::passing(ReasonCode::Internal, format!("reading the checkpoint: {error}")))?;
        Ok(latest.filter(|found| found.sequence > after))
    }

    async fn export_volume(&self, request: ExportRequest) -> Result<ExportPiece, AdapterError> {
        self.inner.exports.read(&self.inner.config.runs_dir, &request).await
    }

    async fn manage_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        let runs_dir = self.inner.config.runs_dir.clone();
        let ledger = self.inner.space.volumes.clone();
        let managed = tokio::task::spawn_blocking(move || super::volumes::manage(&runs_dir, &ledger, &request));
        match tokio::time::timeout(VOLUME_CALL_MAX, managed).await {
            Ok(done) => done.unwrap_or_else(|error| Err(AdapterError::fatal(ReasonCode::Internal, error.to_string()))),
            Err(_) => Err(AdapterError::passing(ReasonCode::Busy, "the machine's disk is still working on it")),
        }
    }

    async fn barrier(&self, key: RunKey, release: bool) -> Result<bool, AdapterError> {
        let has_reached = self.folder(key).join(folder::BARRIER).exists();
        if has_reached && release {
            std::fs::write(self.folder(key).join(folder::RELEASED), "")
                .map_err(|error| AdapterError::passing(ReasonCode::DiskFull, format!("releasing the rank: {error}")))?;
            // The supervisor also looks for the file at each renewal.
            let _ = self.inner.send(&folder::name_of(&key), Control::Release).await;
        }
        Ok(has_reached)
    }

    async fn rank_checkpoint(&self, key: RunKey) -> Result<RankCheckpoint, AdapterError> {
        let has_ended = self.status(key).await?.is_none_or(|status| matches!(status.state, RunState::Ended(_)));
        let mut rank = adapter_files::checkpoint::of_rank(&self.folder(key))
            .map_err(|error| AdapterError::passing(ReasonCode::Internal, format!("reading the checkpoint: {error}")))?;
        rank.has_ended |= has_ended;
        Ok(rank)
    }

    async fn progress(&self, key: RunKey) -> Result<Option<String>, AdapterError> {
        let path = self.folder(key);
        Ok(folder::read_json(&path.join(folder::PROGRESS)).ok().or_else(|| super::rank_warning::read(&path)))
    }

    async fn hold_folder(&self, key: RunKey, folder: FolderHold) -> Result<bool, AdapterError> {
        let inner = Arc::clone(&self.inner);
        let hold = move || match &inner.cache {
            Some(cache) => cache.hold(key, &folder).map_err(|reason| AdapterError { retryable: false, reason }),
            None => Err(AdapterError::unsupported("cache folders")),
        };
        let held = tokio::task::spawn_blocking(hold).await;
        held.unwrap_or_else(|error| Err(AdapterError::fatal(ReasonCode::Internal, error.to_string())))
    }

    async fn fill_folder(&self, key: RunKey, fill: FolderFill) -> Result<Option<FillState>, AdapterError> {
        let Some(cache) = &self.inner.cache else { return Ok(None) };
        cache.fills.call(key, fill).await.map(Some).map_err(|reason| AdapterError { retryable: false, reason })
    }

    async fn purge_folders(&self, folders: Vec<ContentDigest>) -> Result<Vec<ContentDigest>, AdapterError> {
        let inner = Arc::clone(&self.inner);
        let purge = move || inner.cache.as_ref().map_or(Ok(Vec::new()), |cache| cache.purge(folders));

        let purged = tokio::task::spawn_blocking(purge).await.unwrap_or_else(|error| Err(error.into()));
        purged
            .map_err(|error| AdapterError::passing(ReasonCode::Internal, format!("failed to purge the cache: {error}")))
    }

    async fn submit_job(&self, request: RunRequest, options: RunOptions) -> Result<RunStatus, AdapterError> {
        self.admit_and_start(request, options).await
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        Ok(self.inner.state_of(&folder::name_of(&key)).map(|state| RunStatus { key, state }))
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        let runs = lock(&self.inner.runs);
        Ok(runs.values().map(|known| RunStatus { key: known.key, state: known.state.clone() }).collect())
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
        let bytes_max = bytes_max.min(LOG_CHUNK_BYTES_MAX);
        self.read_log(key, move |folder, ended| log::read(&folder.join(log::name(stream)), offset, bytes_max, ended))
            .await
    }

    async fn attach(&self, key: RunKey, rank: u32, target: Target) -> Result<RunStream, AttachError> {
        if rank > 0 {
            return Err(AttachError::no_rank(rank));
        }
        self.inner.attach(key, target).await
    }

    async fn log_index(&self, key: RunKey, offset: u64, bytes_max: usize) -> Result<LogChunk, AdapterError> {
        let bytes_max = bytes_max.min(LOG_CHUNK_BYTES_MAX);
        self.read_log(key, move |folder, ended| log::read_index(folder, offset, bytes_max, ended)).await
    }

    async fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError> {
        let name = folder::name_of(&key);
        match self.inner.state_of(&name).ok_or_else(|| unknown(key))? {
            RunState::Ended(_) => Ok(()),
            _ => match self.inner.renew(&name, ttl_ms) {
                // The supervisor either is not listening yet, or has exited.
                Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
                    Ok(())
                }
                other => other.map_err(|error| {
                    AdapterError::passing(ReasonCode::AdapterDown, format!("the run's supervisor: {error}"))
                }),
            },
        }
    }

    async fn cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        let name = folder::name_of(&key);
        let control = Control::Cancel { grace_ms };
        let deadline = tokio::time::Instant::now() + FILLING_MAX;
        loop {
            let starting = match self.inner.state_of(&name) {
                None | Some(RunState::Ended(_)) => return Ok(()),
                Some(state) => state == RunState::Starting,
            };
            let folder = self.inner.folder(&name);
            // The file is for a supervisor that is not listening yet.
            let written = folder::write_json(&folder.0, folder::CANCEL, &control);
            match (self.inner.send(&name, control).await, written) {
                (Ok(()), _) | (_, Ok(())) => return Ok(()),
                // `submit` is still preparing the folder.
                (Err(error), Err(_))
                    if starting
                        && error.kind() == io::ErrorKind::NotFound
                        && tokio::time::Instant::now() < deadline =>
                {
                    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                }
                (Err(error), Err(_)) => {
                    let why = format!("the run's supervisor: {error}");
                    return Err(AdapterError::passing(ReasonCode::AdapterDown, why));
                }
            }
        }
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        self.inner.unstage(key).await;
        let name = folder::name_of(&key);
        if let (Some(cache), None | Some(RunState::Ended(_))) = (&self.inner.cache, self.inner.state_of(&name)) {
            cache.folders.release(key);
            cache.fills.end_abandoned().await;
        }
        let uid = {
            let mut runs = lock(&self.inner.runs);
            match runs.get(&name) {
                None => return Ok(()),
                Some(known) if !matches!(known.state, RunState::Ended(_)) => {
                    return Err(AdapterError::fatal(ReasonCode::Internal, "only a run that ended can be removed"));
                }
                Some(_) => runs.remove(&name).and_then(|known| known.uid),
            }
        };
        let from = self.inner.folder(&name).0;
        let to = self.inner.config.runs_dir.join(format!(".{name}.gone"));
        let inner = Arc::clone(&self.inner);
        let removed = tokio::task::spawn_blocking(move || {
            inner.space.note_end(key.task, &inner.folder(&name));
            let _ = inner.set_aside(key);
            shared::discard(&from);
            // The rename removes the run atomically; deleting the tree may take a while.
            let removed = std::fs::rename(&from, &to).and_then(|()| remove_tree(&to));

            // The caller may have timed out meanwhile.
            inner.free_uid(uid);
            removed
        });
        let removed = removed.await.map_err(|error| AdapterError::fatal(ReasonCode::Internal, error.to_string()))?;
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(disk_error("removing the run's folder", &error))
            }
            _ => Ok(()),
        }
    }
}
