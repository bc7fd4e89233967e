//! The `Adapter` implementation for OpenStack.

use super::chips::Chips;
use super::cloud::{Cloud, CloudError};
use super::flavours::{FlavourCache, FlavourList};
use super::inventory::{Hosts, Inventory};
use super::monitor::Monitor;
use super::names::Names;
use super::nova::NovaServer;
use super::runs::RunCache;
use adapter_contract::attach::{AttachError, RunStream, Target};
use adapter_contract::contract::{
    Adapter, AdapterDescription, AdapterError, AdapterHealth, LogChunk, LogStream, RunEvent, RunKey, RunRequest,
    RunStatus,
};
use adapter_contract::isolation::unisolated_note;
use adapter_contract::limits::PoolLimits;
use adapter_contract::resources::{Capabilities, InventoryEvent, PowerAction, ProvisionRequest, Resource, ResourceTag};
use adapter_contract::ticket::RunnerTicket;
use async_trait::async_trait;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, PoolSpec, Quantity, VolumePlace};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedMutexGuard, broadcast, mpsc};

/// How long a call waits for the platform to make progress. Well below the plugin host's call timeout.
const WAIT: Duration = Duration::from_secs(7);
/// Polling interval during that wait.
const WAIT_STEP: Duration = Duration::from_millis(150);

/// Named locks that stop two calls from creating the same server. Across processes, the oldest server wins.
#[derive(Default)]
pub(super) struct Locks {
    held: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl Locks {
    pub(super) async fn hold(&self, name: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
            held.retain(|_, lock| lock.strong_count() > 0);
            let there = held.get(name).and_then(Weak::upgrade);
            there.unwrap_or_else(|| {
                let made = Arc::new(tokio::sync::Mutex::new(()));
                held.insert(name.to_owned(), Arc::downgrade(&made));
                made
            })
        };
        lock.lock_owned().await
    }
}

/// The adapter for one cloud.
pub(super) struct OpenStackAdapter {
    pub(super) cloud: Arc<Cloud>,
    pub(super) chips: Arc<Chips>,
    pub(super) inventory: Arc<Inventory>,
    flavours: FlavourCache,
    pub(super) names: Names,
    pub(super) locks: Locks,
    pub(super) runs: RunCache,
    pub(super) monitor: Monitor,
}

impl OpenStackAdapter {
    pub(super) fn new(cloud: Arc<Cloud>, chips: Arc<Chips>, declared: Vec<PoolSpec>) -> Self {
        Self {
            inventory: Arc::new(Inventory::new(Arc::clone(&cloud), Arc::clone(&chips), declared)),
            flavours: FlavourCache::default(),
            names: Names::default(),
            locks: Locks::default(),
            runs: RunCache::new(),
            monitor: Monitor::default(),
            cloud,
            chips,
        }
    }

    pub(super) fn refused(&self) -> impl Fn(CloudError) -> AdapterError + '_ {
        |error| self.cloud.refusal(&error)
    }

    /// Maximum age of the cached host list when looking up a class.
    pub(super) fn hosts_age(&self) -> Duration {
        Duration::from_millis(self.cloud.config.poll_ms).max(Duration::from_secs(30))
    }

    /// Reads the hosts. Whatever the cause of a failure, the pools are down and not empty.
    async fn current_hosts(&self) -> Result<Arc<Hosts>, AdapterError> {
        let hosts = self.inventory.hosts(Duration::ZERO).await;
        hosts.map_err(|error| AdapterError::passing(ReasonCode::AdapterDown, error.to_string()))
    }

    pub(super) async fn flavour_list(&self) -> Result<Arc<FlavourList>, AdapterError> {
        self.flavours.list(&self.cloud, &self.chips).await.map_err(self.refused())
    }

    /// Polls until `wanted` holds or the timeout expires. Returns the server and whether `wanted` holds.
    pub(super) async fn until(
        &self,
        mut server: NovaServer,
        wanted: impl Fn(&NovaServer) -> bool,
    ) -> Result<(NovaServer, bool), AdapterError> {
        let deadline = Instant::now() + WAIT;
        while !wanted(&server) {
            if Instant::now() >= deadline {
                return Ok((server, false));
            }
            tokio::time::sleep(WAIT_STEP).await;
            let now = self.cloud.server(&server.id).await.map_err(self.refused())?;
            server = now.ok_or_else(|| {
                AdapterError::fatal(ReasonCode::RunLost, "the server was deleted during the operation")
            })?;
        }
        Ok((server, true))
    }

    /// Waits until a server is deleted and its capacity is released. After the timeout, a deletion in progress counts
    /// as success.
    pub(super) async fn until_gone(&self, id: &str) -> Result<(), AdapterError> {
        let deadline = Instant::now() + WAIT;
        loop {
            let server = self.cloud.server(id).await.map_err(self.refused())?;
            let left = server.as_ref().is_none_or(|server| !server.is_live());
            let status = server.as_ref().map_or("DELETED", |server| &server.status);
            // Only a credential that may not force a deletion leaves a server soft-deleted.
            if status == "SOFT_DELETED" {
                return Ok(());
            }
            if status == "DELETED" && !self.cloud.holds_capacity(id).await.map_err(self.refused())? {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let still = || AdapterError::passing(ReasonCode::Busy, "the server has not been deleted yet");
                return if left { Ok(()) } else { Err(still()) };
            }
            tokio::time::sleep(WAIT_STEP).await;
        }
    }
}

/// The adapter behind an `Arc`, which its background tasks share.
pub(super) struct SharedAdapter(pub Arc<OpenStackAdapter>);

impl std::ops::Deref for SharedAdapter {
    type Target = Arc<OpenStackAdapter>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

#[async_trait]
impl Adapter for SharedAdapter {
    fn describe(&self) -> AdapterDescription {
        AdapterDescription {
            backend: super::config::KIND.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runs_commands: true,
            runs_images: false,
            // The runner enforces the lease.
            stops_on_lapse: self.cloud.config.runner.is_some(),
            firmness: Firmness::Estimate,
        }
    }

    async fn health(&self) -> AdapterHealth {
        self.cloud.take_credential();

        let mut health = self.cached_health();
        health.notes.extend(self.cloud.why_unisolated().map(unisolated_note));
        health
    }

    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        self.cloud.take_credential();
        Ok(self.current_hosts().await?.pools.clone())
    }

    async fn limits(&self) -> Result<BTreeMap<String, PoolLimits>, AdapterError> {
        let declare = |why| PoolLimits::of_unisolated(&self.inventory.declared, why);
        Ok(self.cloud.why_unisolated().map(declare).unwrap_or_default())
    }

    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError> {
        self.cloud.take_credential();
        self.submit_run(request, None).await
    }

    async fn submit_by_runner(&self, request: RunRequest, ticket: RunnerTicket) -> Result<RunStatus, AdapterError> {
        self.cloud.take_credential();
        self.submit_run(request, Some(&ticket)).await
    }

    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        self.cloud.take_credential();
        self.run_status(key).await
    }

    async fn waiting(&self, key: RunKey) -> Result<Option<Reason>, AdapterError> {
        self.cloud.take_credential();
        self.why_waiting(key).await
    }

    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError> {
        self.cloud.take_credential();
        let runs = self.poll_runs().await?.runs;
        self.cloud.check_cells().await.map_err(self.refused())?;
        Ok(runs)
    }

    fn watch(&self) -> broadcast::Receiver<RunEvent> {
        self.runs.subscribe()
    }

    async fn logs(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        self.cloud.take_credential();
        self.read_log(key, stream, offset, bytes_max).await
    }

    async fn attach(&self, key: RunKey, _: u32, target: Target) -> Result<RunStream, AttachError> {
        self.cloud.take_credential();
        let Target::TimeLimit { limit_ms } = target else { return Err(AttachError::unsupported()) };

        // Without a runner, the limit is part of the server's script.
        if self.cloud.config.runner.is_none() {
            return Err(AttachError::unsupported());
        }

        self.raise_limit(key, limit_ms).await?;
        Ok(Box::new(tokio::io::empty()))
    }

    async fn renew(&self, key: RunKey, _ttl_ms: u64) -> Result<(), AdapterError> {
        self.cloud.take_credential();
        let lost = || AdapterError::fatal(ReasonCode::RunLost, format!("run {} {} not found", key.task, key.fence));
        // The platform does not expire runs, so there is nothing to extend.
        self.run_status(key).await?.map(drop).ok_or_else(lost)
    }

    async fn cancel(&self, key: RunKey, _grace_ms: u64) -> Result<(), AdapterError> {
        self.cloud.take_credential();
        self.cancel_run(key).await
    }

    async fn remove(&self, key: RunKey) -> Result<(), AdapterError> {
        self.cloud.take_credential();
        self.remove_run(key).await
    }

    fn capabilities(&self) -> Capabilities {
        let config = &self.cloud.config;
        let volumes = match (&config.runner, &config.volumes) {
            (Some(_), Some(_)) => VolumePlace::Platform,
            // The runner creates directories on the server's own disk.
            (Some(_), None) => VolumePlace::Server,
            (None, _) => VolumePlace::None,
        };
        Capabilities {
            provisions: true,
            streams_inventory: true,
            by_runner: config.runner.is_some(),
            volumes,
            ..Capabilities::default()
        }
    }

    async fn servers(&self, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        self.cloud.take_credential();
        let first = self.current_hosts().await?;
        Ok(Arc::clone(&self.inventory).stream_inventory(first, follow))
    }

    async fn provision(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        self.cloud.take_credential();
        self.provision_machine(request).await
    }

    async fn modify(&self, tag: ResourceTag, need: Quantity) -> Result<Resource, AdapterError> {
        self.cloud.take_credential();
        self.modify_machine(tag, need).await
    }

    async fn power(&self, tag: ResourceTag, action: PowerAction) -> Result<Resource, AdapterError> {
        self.cloud.take_credential();
        self.power_machine(tag, action).await
    }

    async fn release(&self, tag: ResourceTag) -> Result<Resource, AdapterError> {
        self.cloud.take_credential();
        self.release_machine(tag).await
    }

    async fn resource(&self, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
        self.cloud.take_credential();
        self.find_machine(tag).await
    }
}
