//! The `Adapter` implementation for Kubernetes.

use crate::config::Config;
use crate::inner::Inner;
use crate::runs::not_found;
use crate::{admission, health, inventory, job, timeouts};
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunState, RunStatus,
};
use adapter_contract::limits::PoolLimits;
use adapter_contract::resources::{Capabilities, InventoryEvent, Reservation, ReserveRequest};
use adapter_contract::sync::lock;
use adapter_contract::ticket::RunnerTicket;
use adapter_contract::volume::{VolumeReport, VolumeRequest};
use adapter_rules::{RuleLibrary, Rules};
use async_trait::async_trait;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, PoolSpec};
use cpi::task::job::JobFeatures;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{broadcast, mpsc};
use tokio_util::sync::DropGuard;

/// Inventory changes within this interval are sent as one batch.
const INVENTORY_DEBOUNCE: Duration = Duration::from_millis(200);
/// Capacity of the inventory channel.
const INVENTORY_CAPACITY: usize = 64;

/// The Kubernetes adapter. Holds no state that it cannot rebuild from the cluster.
pub struct KubernetesAdapter {
    pub(super) inner: Arc<Inner>,
    _stop: DropGuard,
}

impl KubernetesAdapter {
    /// Starts connecting, and waits briefly for the first lists. Fails only if the configuration is invalid; a cluster
    /// that is unavailable shows in the health.
    pub(super) async fn open(
        config: Config,
        pools: Vec<PoolSpec>,
        built_in: Arc<Rules>,
        library: Option<RuleLibrary>,
    ) -> Result<Self, AdapterError> {
        let inner = Arc::new(Inner::new(config, pools, built_in, library).await?);
        if let Some(name) = &inner.config.credential {
            inner.connection.set_secret(adapter_protocol::plugin::credential(name).ok_or_else(|| {
                let why = format!("config.credential: the call did not include the credential {name:?}");
                AdapterError::fatal(ReasonCode::NotPermitted, why)
            })?);
        }
        let guard = inner.shutdown.clone().drop_guard();
        inner.spawn(health::probe_forever(Arc::clone(&inner)));
        inner.spawn(admission::check_forever(Arc::clone(&inner)));
        inner.spawn(timeouts::enforce_timeouts(Arc::clone(&inner)));
        inner.settle().await?;
        Ok(Self { inner, _stop: guard })
    }

    /// Takes over the vault secret that came with this call.
    fn refresh(&self) {
        if let Some(name) = &self.inner.config.credential
            && let Some(secret) = adapter_protocol::plugin::credential(name)
        {
            self.inner.connection.set_secret(secret);
        }
    }
}

#[async_trait]
impl Adapter for KubernetesAdapter {
    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: "kubernetes".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runs_commands: self.inner.config.image.is_some(),
            runs_images: true,
            stops_on_lapse: self.inner.config.runner.is_some(),
            firmness: Firmness::Estimate,
        }
    }

    async fn health(&self) -> AdapterHealth {
        self.refresh();
        self.inner.health()
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        self.refresh();
        self.inner.check_inventory()?;
        Ok(self.inner.classes().pools.clone())
    }

    async fn limits(&self) -> Result<BTreeMap<String, PoolLimits>, AdapterError> {
        let limits = PoolLimits {
            // The runner replaces the image's entry point, and Kubernetes does not reveal what that was.
            needs_command: self.inner.config.runner.is_some(),
            ranks_max: (!self.capabilities().gangs).then_some(1),
            ..Default::default()
        };
        Ok(self.inner.classes().limits(&limits))
    }

    async fn dead_servers(&self) -> Result<BTreeMap<String, String>, AdapterError> {
        self.inner.check_inventory()?;
        Ok(self.inner.classes().dead.clone())
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.refresh();
        if !request.inputs.is_empty() || !request.outputs.is_empty() {
            return Err(AdapterError::unsupported("transfer inputs or outputs without a runner"));
        }
        self.inner.submit(request, None).await
    }

    async fn submit_by_runner(&self, request: RunRequest, ticket: RunnerTicket) -> Result<RunStatus, AdapterError> {
        self.refresh();
        self.inner.submit(request, Some(&ticket)).await
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        self.refresh();
        let run = self.inner.run(key).await?;
        lock(&self.inner.cache).claim_unowned(&key);
        Ok(run.map(|run| run.status))
    }

    async fn waiting(&self, key: RunKey) -> Result<Option<Reason>, AdapterError> {
        self.refresh();
        self.inner.waiting(key).await
    }

    async fn image_digests(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        Ok(lock(&self.inner.cache).image_digests(&key))
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        self.refresh();
        if let Some(error) = self.inner.stale() {
            return Err(error);
        }
        Ok(lock(&self.inner.cache).own_runs())
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        lock(&self.inner.cache).subscribe()
    }

    async fn logs(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        self.refresh();
        self.inner.logs(key, stream, offset, bytes_max).await
    }

    async fn renew(&self, key: RunKey, _ttl_ms: u64) -> Result<(), AdapterError> {
        self.refresh();
        // The node tracks leases; nothing on the cluster expires them.
        self.inner.run(key).await?.map(drop).ok_or_else(|| not_found(key))
    }

    async fn cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        self.refresh();
        if lock(&self.inner.cache).is_over(&key) {
            return Ok(());
        }
        self.inner.stop(key, ReasonCode::Cancelled, "by its owner", Some(grace_ms)).await
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        self.refresh();
        let inner = &self.inner;
        match inner.run(key).await? {
            None => return Ok(()),
            // With a runner, the runner gateway decides when the run has ended; the pod may still be terminating.
            Some(run) if inner.config.runner.is_none() && !matches!(run.status.state, RunState::Ended(_)) => {
                return Err(AdapterError::fatal(ReasonCode::Internal, "cannot remove a run that has not ended"));
            }
            Some(_) => {}
        }
        inner.await_job_status(key).await;
        inner.delete_job(&key).await
    }

    fn job_features(&self) -> JobFeatures {
        match self.inner.lasting_config() {
            Some(config) if config.shared => JobFeatures::LASTING_VOLUMES.with(JobFeatures::SHARED_FOLDER),
            Some(_) => JobFeatures::LASTING_VOLUMES,
            None => JobFeatures::NONE,
        }
    }

    async fn manage_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        self.refresh();
        self.inner.manage_volume(request).await
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            reserves: self.inner.reserves(),
            streams_inventory: true,
            by_runner: self.inner.config.runner.is_some(),
            volumes: self.inner.volume_place(),
            gangs: job::has_gangs(self.inner.minor(), self.inner.config.runner.is_some()),
            ..Capabilities::default()
        }
    }

    async fn reserve(&self, request: ReserveRequest) -> Result<Reservation, AdapterError> {
        self.refresh();
        if !self.inner.reserves() {
            return Err(AdapterError::unsupported("reserve without an image for the placeholder pod"));
        }
        self.inner.reserve(&request).await
    }

    async fn unreserve(&self, key: RunKey) -> Result<(), AdapterError> {
        self.refresh();
        if !self.inner.reserves() {
            return Err(AdapterError::unsupported("reserve without an image for the placeholder pod"));
        }
        self.inner.unreserve(key).await
    }

    async fn servers(&self, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        self.refresh();
        self.inner.check_inventory()?;
        let (sender, receiver) = mpsc::channel(INVENTORY_CAPACITY);
        let inner = Arc::clone(&self.inner);
        let mut changes = lock(&inner.cache).changes.subscribe();
        tokio::spawn(async move {
            let mut before = inventory::Inventory::default();
            let mut first = true;
            loop {
                changes.borrow_and_update();
                let now = inner.inventory();
                for event in now.changes(&before) {
                    if sender.send(event).await.is_err() {
                        return;
                    }
                }
                if std::mem::take(&mut first) && sender.send(InventoryEvent::Synced).await.is_err() || !follow {
                    return;
                }
                before = now;
                tokio::select! {
                    () = sender.closed() => return,
                    changed = changes.changed() => if changed.is_err() { return },
                }
                tokio::time::sleep(INVENTORY_DEBOUNCE).await;
            }
        });
        Ok(receiver)
    }
}
