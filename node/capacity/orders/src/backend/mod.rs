//! The `manual` backend: every run and every machine is a work order.
//!
//! It stores nothing of its own. A run is its record at the runner gateway plus its order, which `runs` keeps in step,
//! and a machine is its order (`machines`). `command` builds what the engineer pastes, `lead_times` learns from past
//! orders, and `driver` reacts to changes.

mod command;
mod driver;
mod lead_times;
mod machines;
mod runs;

use crate::Orders;
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunStatus,
};
use adapter_contract::job::{CheckpointFound, RunOptions};
use adapter_contract::resources::{Capabilities, ProvisionRequest, Resource, ResourceTag};
use adapter_runner::RunnerGateway;
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use cpi::resource::{Firmness, PoolSpec, VolumePlace};
use cpi::task::job::JobFeatures;
use node_api::problem::ApiError;
use node_supply::plugins::{MANUAL, ManualBackend, NO_GATEWAY, Plugins, RunnerProgram};
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, broadcast};

/// Events that the executor may lag behind before it polls instead.
const EVENTS_MAX: usize = 1_024;

/// The backend of pools whose servers are prepared by people.
pub struct Manual {
    orders: Orders,
    /// Weak, because it owns this backend.
    plugins: Weak<Plugins>,
    gateway: Option<(Arc<RunnerGateway>, Arc<RunnerProgram>)>,
    events: broadcast::Sender<RunEvent>,
    /// Held during each step that reads orders and then changes them.
    stepping: Mutex<()>,
}

impl Manual {
    /// Creates the backend and adds it to `plugins`. Call it before the stored pools are restored, and [`Self::run`]
    /// once placement has started.
    pub fn install(orders: Orders, plugins: &Arc<Plugins>) -> Arc<Self> {
        let has_work = orders.all().iter().any(|order| !order.view.state.has_ended());
        let backend = Arc::new(Self {
            orders,
            plugins: Arc::downgrade(plugins),
            gateway: plugins.gateway(),
            events: broadcast::Sender::new(EVENTS_MAX),
            stepping: Mutex::new(()),
        });
        plugins.set_manual(backend.clone(), has_work);
        backend
    }

    fn gateway(&self) -> Result<&Arc<RunnerGateway>, AdapterError> {
        let gateway = self.gateway.as_ref().map(|(gateway, _)| gateway);
        gateway.ok_or_else(|| AdapterError::fatal(ReasonCode::BackendUnsupported, NO_GATEWAY))
    }

    /// The gateway, if it has this run for this backend.
    fn gateway_of(&self, key: &RunKey) -> Option<&Arc<RunnerGateway>> {
        self.gateway().ok().filter(|gateway| gateway.view(MANUAL, key).is_some())
    }

    /// Calls the gateway on a blocking thread, because it syncs to disk.
    async fn at_gateway<T: Send + 'static>(
        &self,
        call: impl FnOnce(&RunnerGateway) -> Result<T, AdapterError> + Send + 'static,
    ) -> Result<T, AdapterError> {
        let gateway = Arc::clone(self.gateway()?);
        let done = spawn_blocking(move || call(&gateway)).await;
        done.map_err(|error| AdapterError::passing(ReasonCode::Internal, error.to_string()))?
    }

    fn pools(&self) -> Vec<PoolSpec> {
        let mut pools = self.plugins.upgrade().map(|plugins| plugins.backends().pools()).unwrap_or_default();
        pools.retain(|pool| pool.backend == MANUAL);
        pools
    }
}

/// A failure to store an order.
fn unstored(error: ApiError) -> AdapterError {
    AdapterError::passing(ReasonCode::DiskFull, format!("failed to store the work order: {}", error.detail))
}

impl ManualBackend for Manual {
    fn ready_in_ms(&self, pools: &[&str]) -> BTreeMap<String, u64> {
        lead_times::ready_in_ms(&self.orders, node_api::orders::OrderKind::Task, pools)
    }
}

#[async_trait]
impl Adapter for Manual {
    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: MANUAL.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runs_commands: true,
            runs_images: false,
            stops_on_lapse: true,
            firmness: Firmness::Estimate,
        }
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities { provisions: true, by_runner: true, volumes: VolumePlace::Server, ..Capabilities::default() }
    }

    fn uses_work_orders(&self) -> bool {
        true
    }

    async fn health(&self) -> AdapterHealth {
        let ready = self.gateway.is_some();
        AdapterHealth { ready, notes: (!ready).then(|| NO_GATEWAY.to_owned()).into_iter().collect() }
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        Ok(self.pools())
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.submit_job(request, RunOptions::default()).await
    }

    fn job_features(&self) -> JobFeatures {
        self.gateway().map_or(JobFeatures::NONE, |gateway| gateway.job_features())
    }

    async fn checkpoint(&self, key: RunKey, after: u64) -> Result<Option<CheckpointFound>, AdapterError> {
        let Some(gateway) = self.gateway_of(&key) else { return Ok(None) };
        gateway.whole_checkpoint(key, after).await
    }

    async fn download_digests(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        Ok(self.gateway_of(&key).map(|gateway| gateway.download_digests(&key)).unwrap_or_default())
    }

    async fn progress(&self, key: RunKey) -> Result<Option<String>, AdapterError> {
        Ok(self.gateway_of(&key).and_then(|gateway| gateway.progress(&key)))
    }

    async fn submit_job(&self, request: RunRequest, options: RunOptions) -> Result<RunStatus, AdapterError> {
        let key = request.key;
        self.accept(request, options).await?;
        self.status(key).await?.ok_or_else(|| AdapterError::passing(ReasonCode::Fenced, "the run was removed"))
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        Ok(self.reconcile(key).await?.map(|state| RunStatus { key, state }))
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        let runs = self.gateway().map(|gateway| gateway.list(MANUAL)).unwrap_or_default();
        Ok(runs.into_iter().map(|(key, view)| RunStatus { key, state: view.state }).collect())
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
        self.at_gateway(move |gateway| gateway.logs(&key, stream, offset, bytes_max)).await
    }

    async fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError> {
        self.gateway_of(&key).inspect(|gateway| gateway.renew(&key, ttl_ms));
        Ok(())
    }

    async fn cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        if self.gateway_of(&key).is_some() {
            self.at_gateway(move |gateway| gateway.cancel(&key, grace_ms)).await?;
        }
        self.reconcile(key).await.map(drop)
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        // The order must have ended first, or a crash would leave it without its run's result.
        self.cancel(key, 0).await?;
        if self.gateway_of(&key).is_some() {
            self.at_gateway(move |gateway| gateway.remove(&key)).await?;
        }
        self.reconcile(key).await.map(drop)
    }

    async fn provision(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        self.order_machine(request).await
    }

    async fn release(&self, tag: ResourceTag) -> Result<Resource, AdapterError> {
        self.orders.release(tag).await.map_err(unstored)?;
        Ok(machines::released(tag))
    }

    async fn resource(&self, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
        Ok(self.machine(tag))
    }
}
