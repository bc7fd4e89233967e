//! The adapter of the worker pools. A run goes to the worker that its lease names, and so do all later calls.

use super::{Worker, Workers, key_of};
use adapter_contract::attach::{AttachError, RunStream, Target};
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunState, RunStatus,
};
use adapter_contract::job::{CheckpointFound, FolderHold, RunOptions};
use adapter_contract::resources::Capabilities;
use adapter_contract::sync::lock;
use adapter_contract::volume::{VolumeReport, VolumeRequest};
use adapter_host::WORKER_POOL;
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use cpi::resource::{Firmness, PoolSpec, VolumePlace};
use cpi::task::job::JobFeatures;
use node_api::workers::WORKERS_BACKEND;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::broadcast;

/// How long an offline worker's runs are kept. Their origins usually give them up sooner.
const LOST_AFTER: Duration = Duration::from_secs(24 * 3600);
/// The same for a run that is being stopped, which has only its checkpoint and its log to deliver.
const ABANDONED_AFTER: Duration = Duration::from_secs(15 * 60);

impl Workers {
    /// Returns the worker that has the run, or that its lease names.
    async fn worker_of(&self, key: RunKey) -> Result<Option<Worker>, AdapterError> {
        let known = lock(&self.runs).get(&key).cloned();
        if let Some(name) = known {
            return Ok(self.get(&name));
        }
        let lease: Vec<_> = self.leases().await?.into_iter().filter(|lease| key_of(lease) == key).collect();
        let worker = self.all().into_iter().find(|worker| worker.leases(&lease).next().is_some());
        if let Some(worker) = &worker {
            lock(&self.runs).insert(key, worker.record.name.clone());
        }
        Ok(worker)
    }

    /// Like [`Self::worker_of`], for calls that need the run to exist.
    async fn required_worker_of(&self, key: RunKey) -> Result<Worker, AdapterError> {
        self.worker_of(key).await?.ok_or_else(|| AdapterError::fatal(ReasonCode::RunLost, "no worker has the run"))
    }

    /// Chooses a worker for a run of the conformance suite, which has no lease.
    fn any_worker_for(&self, request: &RunRequest) -> Result<Worker, AdapterError> {
        let in_class = |worker: &Worker| worker.record.slot.as_ref().is_some_and(|slot| slot.class == request.class);
        let mut workers = self.all().into_iter();
        let worker = workers
            .find(|worker| worker.record.pool == request.pool && in_class(worker) && worker.is_open(&self.hosts));
        let worker = worker.ok_or_else(|| AdapterError::passing(ReasonCode::AdapterDown, "no worker is ready"))?;
        lock(&self.runs).insert(request.key, worker.record.name.clone());
        Ok(worker)
    }

    /// The workers that have connected at least once.
    fn placed(&self) -> impl Iterator<Item = Worker> {
        self.all().into_iter().filter(|worker| worker.record.slot.is_some())
    }

    /// Fails at once if the run's worker is offline. The error is final if the run is not worth a longer wait.
    fn reachable(&self, worker: &Worker, key: RunKey) -> Result<(), AdapterError> {
        let name = &worker.record.name;
        let limit = if lock(&self.abandoned).contains(&key) { ABANDONED_AFTER } else { LOST_AFTER };
        if worker.adapter.connection().is_some() {
            Ok(())
        } else if worker.seen_at.elapsed() < limit {
            Err(AdapterError::passing(ReasonCode::AdapterDown, format!("worker {name} is offline")))
        } else {
            let minutes = worker.seen_at.elapsed().as_secs() / 60;
            Err(AdapterError::fatal(
                ReasonCode::RunLost,
                format!("worker {name} has been offline for {minutes} minutes"),
            ))
        }
    }

    /// Reports the run of an offline worker as frozen if its lease there has lapsed.
    pub(crate) fn report_lapse(&self, key: RunKey) {
        if lock(&self.lapses).get(&key).is_some_and(|lapse| *lapse <= Instant::now()) {
            let _ = self.events.send(RunEvent { key, state: RunState::Frozen });
        }
    }
}

#[async_trait]
impl Adapter for Workers {
    /// A feature is offered only if every worker has it.
    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: WORKERS_BACKEND.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runs_commands: true,
            runs_images: self.placed().all(|worker| worker.record.runs_images),
            stops_on_lapse: true,
            firmness: Firmness::Held,
        }
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities { volumes: VolumePlace::Server, ..Capabilities::default() }
    }

    fn job_features(&self) -> JobFeatures {
        let common = self.placed().map(|worker| worker.record.features.0).reduce(|a, b| a & b);
        JobFeatures(common.unwrap_or_default())
    }

    async fn manage_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        self.manage_worker_volume(request).await
    }

    async fn health(&self) -> AdapterHealth {
        let workers = self.all();
        let ready = workers.iter().filter(|worker| worker.is_ready()).count();
        AdapterHealth { ready: ready > 0, notes: vec![format!("{ready} of {} workers are ready", workers.len())] }
    }

    async fn usage(&self, key: RunKey) -> Result<Vec<adapter_contract::usage::Sample>, AdapterError> {
        let worker = self.required_worker_of(key).await?;
        self.reachable(&worker, key)?;
        worker.adapter.usage(key).await
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        let names: BTreeSet<String> = self.placed().map(|worker| worker.record.pool).collect();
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
        let worker = match self.worker_of(request.key).await? {
            Some(worker) => worker,
            None if self.leases().await?.iter().any(|lease| key_of(lease) == request.key) => {
                return Err(AdapterError::fatal(ReasonCode::AdapterDown, "the run's worker was removed"));
            }
            None => self.any_worker_for(&request)?,
        };
        let fits = worker.record.slot.as_ref().is_some_and(|slot| slot.hardware.capacity.fits(&request.need));
        if !fits {
            let why = format!("worker {} is too small for the run", worker.record.name);
            return Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, why));
        }
        (request.pool, request.class) = (WORKER_POOL.to_owned(), WORKER_POOL.to_owned());
        let (key, lapse) = (request.key, Instant::now() + Duration::from_millis(request.lease_ttl_ms));
        let status = worker.adapter.submit_job(request, options).await?;
        lock(&self.lapses).entry(key).or_insert(lapse);
        Ok(status)
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        match self.worker_of(key).await? {
            Some(worker) => {
                self.reachable(&worker, key)?;
                worker.adapter.status(key).await
            }
            None if lock(&self.runs).contains_key(&key) => {
                Err(AdapterError::fatal(ReasonCode::RunLost, "the run's worker was removed"))
            }
            None => Ok(None),
        }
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
        self.required_worker_of(key).await?.adapter.logs(key, stream, offset, bytes_max).await
    }

    async fn attach(&self, key: RunKey, rank: u32, target: Target) -> Result<RunStream, AttachError> {
        let worker = self.required_worker_of(key).await?;
        self.reachable(&worker, key)?;
        worker.adapter.attach(key, rank, target).await
    }

    async fn log_index(&self, key: RunKey, offset: u64, bytes_max: usize) -> Result<LogChunk, AdapterError> {
        self.required_worker_of(key).await?.adapter.log_index(key, offset, bytes_max).await
    }

    /// Does not wait for the worker: a pool's runs are renewed in turn, and one slow worker would freeze the others'.
    async fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError> {
        let worker = self.required_worker_of(key).await?;
        if worker.adapter.connection().is_some() {
            let (lapses, lapse) = (Arc::clone(&self.lapses), Instant::now() + Duration::from_millis(ttl_ms));
            tokio::spawn(async move {
                if let Err(error) = worker.adapter.renew(key, ttl_ms).await {
                    tracing::debug!(task_id = %key.task, %error, "failed to renew the lease of a run on a worker");
                } else if let Some(known) = lock(&lapses).get_mut(&key) {
                    *known = lapse;
                }
            });
        }
        Ok(())
    }

    async fn cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        let Some(worker) = self.worker_of(key).await? else { return Ok(()) };
        self.reachable(&worker, key).inspect_err(|_| lock(&self.abandoned).extend([key]))?;
        worker.adapter.cancel(key, grace_ms).await
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        let worker = self.worker_of(key).await?;
        lock(&self.lapses).remove(&key);
        lock(&self.abandoned).remove(&key);
        if let Some(worker) = &worker {
            match worker.adapter.remove(key).await {
                Ok(()) => {}
                // The run is an orphan from now on, and the worker's next check removes it.
                Err(error) if error.retryable => {
                    lock(&self.runs).remove(&key);
                    self.update(&worker.record.name, |worker| worker.checked = None);
                }
                Err(error) => return Err(error),
            }
        }
        lock(&self.runs).remove(&key);
        Ok(())
    }

    async fn hold_folder(&self, key: RunKey, folder: FolderHold) -> Result<bool, AdapterError> {
        self.required_worker_of(key).await?.adapter.hold_folder(key, folder).await
    }

    async fn checkpoint(&self, key: RunKey, after: u64) -> Result<Option<CheckpointFound>, AdapterError> {
        let worker = self.required_worker_of(key).await?;
        self.reachable(&worker, key)?;
        worker.adapter.checkpoint(key, after).await
    }

    async fn progress(&self, key: RunKey) -> Result<Option<String>, AdapterError> {
        let Some(worker) = self.worker_of(key).await? else { return Ok(None) };
        self.reachable(&worker, key)?;
        worker.adapter.progress(key).await
    }
}
