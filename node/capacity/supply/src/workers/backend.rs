//! The adapter of the worker pools. A run goes to the workers that its lease names, and so do all later calls.

use super::gang::policy_of;
use super::roster::Record;
use super::{Worker, Workers};
use adapter_contract::attach::{AttachError, RunStream, Target};
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunState, RunStatus,
};
use adapter_contract::job::{CheckpointFound, FolderHold, RunOptions};
use adapter_contract::resources::Capabilities;
use adapter_contract::sync::lock;
use adapter_contract::volume::{ExportPiece, ExportRequest, VolumeReport, VolumeRequest};
use adapter_contract::{CONFINED_CHIPS_VARIABLE, CONFINEMENT_FEATURE, steady_ms};
use adapter_host::WORKER_POOL;
use async_trait::async_trait;
use consensus_gang::Verdict;
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use cpi::resource::{Firmness, PoolSpec, VolumePlace};
use cpi::task::job::JobFeatures;
use futures::future::join_all;
use node_api::workers::WORKERS_BACKEND;
use node_telemetry::spawn::spawn_task;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::broadcast;

impl Workers {
    /// The names of the workers that have the run, or that its lease names, by rank.
    pub(super) async fn names_of(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        let known = self.names_for(key);
        if known.is_empty() { Ok(self.remember(key, &self.leases_of(vec![key]).await?)) } else { Ok(known) }
    }

    /// Those of the run's workers that are still enrolled.
    async fn workers_of(&self, key: RunKey) -> Result<Vec<Worker>, AdapterError> {
        Ok(self.names_of(key).await?.iter().filter_map(|name| self.get(name)).collect())
    }

    /// Returns the worker of the run's first rank.
    async fn worker_of(&self, key: RunKey) -> Result<Option<Worker>, AdapterError> {
        Ok(self.names_of(key).await?.first().and_then(|name| self.get(name)))
    }

    /// Like [`Self::worker_of`], for calls that need the run to exist.
    pub(super) async fn required_worker_of(&self, key: RunKey) -> Result<Worker, AdapterError> {
        self.worker_of(key).await?.ok_or_else(|| AdapterError::fatal(ReasonCode::RunLost, "no worker has the run"))
    }

    /// Chooses a worker for a run of the conformance suite, which has no lease.
    fn any_worker_for(&self, request: &RunRequest) -> Result<Worker, AdapterError> {
        let in_class = |worker: &Worker| worker.record.slot.as_ref().is_some_and(|slot| slot.class == request.class);
        let mut workers = self.all().into_iter();
        let worker = workers
            .find(|worker| worker.record.pool == request.pool && in_class(worker) && worker.is_open(&self.hosts));
        let worker = worker.ok_or_else(|| AdapterError::passing(ReasonCode::AdapterDown, "no worker is ready"))?;
        lock(&self.runs).insert(request.key, vec![worker.record.name.clone()]);
        Ok(worker)
    }

    /// Replaces the unique ids of the chips that a run is confined to with the worker's ids of those devices.
    fn confine(&self, worker: &Worker, request: &mut RunRequest) -> Result<(), AdapterError> {
        let Some(chips) = request.env.get_mut(CONFINED_CHIPS_VARIABLE) else { return Ok(()) };
        let name = &worker.record.name;
        if !worker.record.features.contains(CONFINEMENT_FEATURE) {
            let why = format!("worker {name} needs release 0.5.0 or later to confine a run to chips");
            return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why));
        }

        let devices = self.hosts.devices_with_uids(name, &chips.split(',').collect::<Vec<_>>());
        if devices.is_empty() {
            let why = format!("worker {name} has none of the chips that the run is confined to");
            return Err(AdapterError::fatal(ReasonCode::ChipUnavailable, why));
        }
        *chips = devices.join(",");
        Ok(())
    }

    /// Reads a value from the record of each worker that has connected at least once.
    fn placed<T>(&self, read: impl Fn(&Record) -> T) -> std::vec::IntoIter<T> {
        let workers = lock(&self.workers);
        let placed = workers.values().filter(|worker| worker.record.slot.is_some());
        placed.map(|worker| read(&worker.record)).collect::<Vec<_>>().into_iter()
    }

    /// The features of each present or future worker, and whether it runs images.
    fn abilities(&self) -> impl Iterator<Item = (JobFeatures, bool)> {
        self.placed(|record| (record.features, record.runs_images)).chain(self.vacant_abilities())
    }

    /// Fails at once if the run's worker is offline. The error is final if the run is not worth a longer wait.
    pub(super) fn reachable(&self, worker: &Worker, key: RunKey) -> Result<(), AdapterError> {
        let name = &worker.record.name;
        if self.is_lost(key, name) {
            Err(AdapterError::fatal(ReasonCode::RunLost, format!("the run on worker {name} was given up")))
        } else if worker.adapter.connection().is_some() {
            Ok(())
        } else if worker.seen_at.elapsed() < self.files_wait(key) {
            Err(AdapterError::passing(ReasonCode::AdapterDown, format!("worker {name} is offline")))
        } else {
            let why = format!("worker {name} has been offline for {} s", worker.seen_at.elapsed().as_secs());
            Err(AdapterError::fatal(ReasonCode::RunLost, why))
        }
    }

    /// Whether the run's coordinator has given up its rank on the worker `name`.
    fn is_lost(&self, key: RunKey, name: &str) -> bool {
        let rank = self.names_for(key).iter().position(|other| other == name);
        rank.and_then(|rank| self.coordinate(key, |coordinator| coordinator.is_lost(rank as u32))) == Some(true)
    }

    /// The worker of the run's first rank. Fails at once if that rank was given up.
    async fn log_worker_of(&self, key: RunKey) -> Result<Worker, AdapterError> {
        let worker = self.required_worker_of(key).await?;
        match self.reachable(&worker, key) {
            Err(error) if !error.retryable => Err(error),
            _ => Ok(worker),
        }
    }
}

/// Holds a folder on one worker. Of a gang's workers, only those that lack it get its contents.
async fn hold_on(worker: &Worker, key: RunKey, folder: &FolderHold, is_gang: bool) -> Result<bool, AdapterError> {
    let question = FolderHold::new(folder.key, folder.size_bytes, None);
    if is_gang && folder.parts.is_some() && worker.adapter.hold_folder(key, question).await? {
        return Ok(true);
    }
    worker.adapter.hold_folder(key, folder.clone()).await
}

/// Returns the folders that the worker may still have.
async fn purge_on(worker: &Worker, folders: &[ContentDigest]) -> Vec<ContentDigest> {
    if worker.adapter.connection().is_none() {
        return folders.to_vec();
    }
    worker.adapter.purge_folders(folders.to_vec()).await.unwrap_or_else(|_| folders.to_vec())
}

#[async_trait]
impl Adapter for Workers {
    /// A feature is offered only if every worker has it.
    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: WORKERS_BACKEND.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runs_commands: true,
            runs_images: self.abilities().all(|(_, runs_images)| runs_images),
            stops_on_lapse: true,
            firmness: Firmness::Held,
        }
    }

    fn capabilities(&self) -> Capabilities {
        let gangs = self.abilities().any(|(features, _)| features.contains(JobFeatures::RANKS));
        Capabilities { volumes: VolumePlace::Server, gangs, ..Capabilities::default() }
    }

    fn job_features(&self) -> JobFeatures {
        let common = self.abilities().map(|(features, _)| features.0).reduce(|a, b| a & b);
        JobFeatures(common.unwrap_or_default())
    }

    async fn export_volume(&self, request: ExportRequest) -> Result<ExportPiece, AdapterError> {
        self.export_worker_volume(request).await
    }

    async fn manage_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        self.manage_worker_volume(request).await
    }

    async fn health(&self) -> AdapterHealth {
        let workers = self.all();
        let ready = workers.iter().filter(|worker| worker.is_ready()).count();
        // An elastic pool has no workers while nothing waits.
        let is_idle = workers.is_empty() && !self.vacant_abilities().is_empty();
        AdapterHealth {
            ready: ready > 0 || is_idle,
            notes: vec![format!("{ready} of {} workers are ready", workers.len())],
        }
    }

    async fn image_digests(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        let mut calls = Vec::new();
        for worker in self.workers_of(key).await? {
            if self.reachable(&worker, key).is_ok() {
                calls.push(async move { worker.adapter.image_digests(key).await.unwrap_or_default() });
            }
        }
        Ok(futures::future::join_all(calls).await.concat())
    }

    async fn download_digests(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        let mut calls = Vec::new();
        for worker in self.workers_of(key).await? {
            if self.reachable(&worker, key).is_ok() {
                calls.push(async move { worker.adapter.download_digests(key).await.unwrap_or_default() });
            }
        }
        Ok(futures::future::join_all(calls).await.concat())
    }

    async fn usage(&self, key: RunKey) -> Result<Vec<adapter_contract::usage::Sample>, AdapterError> {
        self.required_worker_of(key).await?;
        // Concurrently, because each worker may take seconds to read its chips.
        let mut calls = Vec::new();
        for (rank, worker) in (0_u32..).zip(self.workers_of(key).await?) {
            if self.reachable(&worker, key).is_ok() {
                calls.push(async move {
                    let mut samples = worker.adapter.usage(key).await.unwrap_or_default();
                    samples.iter_mut().for_each(|sample| sample.rank = rank);
                    samples
                });
            }
        }
        Ok(futures::future::join_all(calls).await.concat())
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        let names: BTreeSet<String> = self.placed(|record| record.pool.clone()).collect();
        let pool = |name: String| {
            let classes = self.classes(&name).into_iter().map(|class| class.enrolled).collect();
            node_api::pool_definitions::PoolDefinition::new(WORKERS_BACKEND.to_owned(), classes).to_spec(&name)
        };
        Ok(names.into_iter().map(pool).collect())
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.submit_job(request, RunOptions::default()).await
    }

    async fn submit_job(&self, mut request: RunRequest, options: RunOptions) -> Result<RunStatus, AdapterError> {
        if request.ranks > 1 {
            let workers = self.workers_of(request.key).await?;
            if workers.len() != request.ranks as usize {
                let why = format!("its lease names {} workers for {} ranks", workers.len(), request.ranks);
                return Err(AdapterError::fatal(ReasonCode::AdapterDown, why));
            }
            return self.submit_gang(request, options, &workers).await;
        }
        let worker = match self.worker_of(request.key).await? {
            Some(worker) => worker,
            None if !self.leases_of(vec![request.key]).await?.is_empty() => {
                return Err(AdapterError::fatal(ReasonCode::AdapterDown, "the run's worker was removed"));
            }
            None => self.any_worker_for(&request)?,
        };
        let fits = worker.record.slot.as_ref().is_some_and(|slot| slot.hardware.capacity.fits(&request.need));
        if !fits {
            let why = format!("worker {} is too small for the run", worker.record.name);
            return Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, why));
        }
        self.confine(&worker, &mut request)?;
        (request.pool, request.class) = (WORKER_POOL.to_owned(), WORKER_POOL.to_owned());
        let key = request.key;
        self.open_coordinator(key, &self.names_for(key), Some(policy_of(&request, &options))).await;
        worker.adapter.submit_job(request, options).await.map_err(|error| self.refused(key, &worker, error))
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        let names = self.names_of(key).await?;
        if names.is_empty() {
            return Ok(None);
        }
        let state = self.advance(key, &names).await;

        // The error makes the executor wait for the log and the last checkpoint of a run that ended by itself.
        if let (Some(RunState::Ended(_)), [name]) = (&state, names.as_slice())
            && let Some(worker) = self.get(name).filter(|_| !self.is_lost(key, name))
        {
            self.reachable(&worker, key)?;
        }
        Ok(state.map(|state| RunStatus { key, state }))
    }

    fn verdict(&self, key: RunKey) -> Option<Verdict> {
        self.verdict_of(key)
    }

    /// Omits the runs of offline workers. The monitor removes their orphans when they return.
    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        let mut all = Vec::new();
        for worker in self.all().into_iter().filter(Worker::is_ready) {
            all.extend(worker.adapter.list().await?);
        }
        Ok(all)
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.events.subscribe()
    }

    async fn logs(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        let names = self.names_of(key).await?;
        if names.len() > 1 {
            return self.gang_logs(key, &names, (stream, offset, bytes_max)).await;
        }
        self.log_worker_of(key).await?.adapter.logs(key, stream, offset, bytes_max).await
    }

    async fn attach(&self, key: RunKey, rank: u32, target: Target) -> Result<RunStream, AttachError> {
        let worker = self.names_of(key).await?.get(rank as usize).and_then(|name| self.get(name));
        let worker = worker.ok_or_else(|| AttachError::no_rank(rank))?;
        self.reachable(&worker, key)?;
        worker.adapter.attach(key, 0, target).await
    }

    async fn rank_log(
        &self,
        key: RunKey,
        rank: u32,
        stream: Option<LogStream>,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        let names = self.names_of(key).await?;
        let worker = self.rank_worker(key, &names, rank as usize)?;
        match stream {
            Some(stream) => worker.adapter.logs(key, stream, offset, bytes_max).await,
            None => worker.adapter.log_index(key, offset, bytes_max).await,
        }
    }

    async fn log_index(&self, key: RunKey, offset: u64, bytes_max: usize) -> Result<LogChunk, AdapterError> {
        self.log_worker_of(key).await?.adapter.log_index(key, offset, bytes_max).await
    }

    /// Does not wait for the workers: a pool's runs are renewed in turn, and one slow worker would freeze the others'.
    /// The ranks of a gang are renewed only together, so that they also freeze together.
    async fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError> {
        self.required_worker_of(key).await?;
        let mut workers = self.workers_of(key).await?;
        workers.retain(|worker| self.reachable(worker, key).is_ok());
        if self.coordinate(key, |coordinator| coordinator.renew(steady_ms(), ttl_ms)) != Some(false) {
            spawn_task(async move {
                let renewals: Vec<_> = workers.iter().map(|worker| worker.adapter.renew(key, ttl_ms)).collect();
                if let Some(error) = join_all(renewals).await.into_iter().find_map(Result::err) {
                    tracing::debug!(task_id = %key.task, %error, "failed to renew the lease of a run on a worker");
                }
            });
        }
        Ok(())
    }

    /// One call for each worker. Gangs, and runs whose worker is not known, go through [`Self::renew`].
    async fn renew_all(&self, keys: Vec<RunKey>, until: tokio::time::Instant) -> Vec<(RunKey, AdapterError)> {
        let (mut by_worker, mut others) = (BTreeMap::<String, Vec<RunKey>>::new(), Vec::new());
        for key in keys {
            match <[String; 1]>::try_from(self.names_for(key)) {
                Ok([name]) => by_worker.entry(name).or_default().push(key),
                Err(_) => others.push(key),
            }
        }
        for (name, mut keys) in by_worker {
            match self.get(&name) {
                None => others.extend(keys),
                Some(worker) if worker.adapter.connection().is_none() => {}
                Some(worker) => {
                    let ttl_ms = until.saturating_duration_since(tokio::time::Instant::now()).as_millis() as u64;
                    keys.retain(|key| self.coordinate(*key, |it| it.renew(steady_ms(), ttl_ms)) != Some(false));
                    spawn_task(async move { drop(worker.adapter.renew_on_worker(&keys, until).await) });
                }
            }
        }
        let mut failures = Vec::new();
        for key in others {
            let ttl_ms = until.saturating_duration_since(tokio::time::Instant::now()).as_millis() as u64;
            failures.extend(self.renew(key, ttl_ms.max(1)).await.err().map(|error| (key, error)));
        }
        failures
    }

    async fn cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        self.cancel_ranks(key, &self.names_of(key).await?, grace_ms).await
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        let workers = self.workers_of(key).await?;
        let mut with_orphans = Vec::new();
        for worker in &workers {
            match worker.adapter.remove(key).await {
                Ok(()) => {}
                // A rank may have outlived its gang on a worker that was offline.
                Err(error) if error.retryable || workers.len() > 1 || self.is_lost(key, &worker.record.name) => {
                    with_orphans.push(&worker.record.name)
                }
                Err(error) => return Err(error),
            }
        }
        lock(&self.runs).remove(&key);
        lock(&self.gangs).remove(&key);
        // The run is an orphan from now on, and the worker's next check removes it.
        for name in with_orphans {
            self.update(name, |worker| worker.checked = None);
        }
        Ok(())
    }

    async fn hold_folder(&self, key: RunKey, folder: FolderHold) -> Result<bool, AdapterError> {
        self.required_worker_of(key).await?;
        let workers = self.workers_of(key).await?;
        let holds: Vec<_> = workers.iter().map(|worker| hold_on(worker, key, &folder, workers.len() > 1)).collect();
        let held = join_all(holds).await;

        let mut is_complete = true;
        for (worker, held) in workers.iter().zip(held) {
            is_complete &= held.map_err(|error| self.refused(key, worker, error))?;
        }
        Ok(is_complete)
    }

    async fn purge_folders(&self, folders: Vec<ContentDigest>) -> Result<Vec<ContentDigest>, AdapterError> {
        let workers = self.all();
        let purges: Vec<_> = workers.iter().map(|worker| purge_on(worker, &folders)).collect();
        let remaining: BTreeSet<ContentDigest> = join_all(purges).await.into_iter().flatten().collect();
        Ok(remaining.into_iter().collect())
    }

    fn chunks(&self) -> Option<&dyn adapter_contract::chunks::ChunkBackend> {
        Some(self)
    }

    async fn checkpoint(&self, key: RunKey, after: u64) -> Result<Option<CheckpointFound>, AdapterError> {
        let names = self.names_of(key).await?;
        if names.len() > 1 {
            return self.gang_checkpoint(key, &names, after).await;
        }
        let worker = self.required_worker_of(key).await?;
        self.reachable(&worker, key)?;
        worker.adapter.checkpoint(key, after).await
    }

    async fn progress(&self, key: RunKey) -> Result<Option<String>, AdapterError> {
        let names = self.names_of(key).await?;
        if names.len() > 1 {
            return Ok(self.gang_progress(key, &names).await);
        }
        let Some(worker) = self.worker_of(key).await? else { return Ok(None) };
        self.reachable(&worker, key)?;
        worker.adapter.progress(key).await
    }
}
