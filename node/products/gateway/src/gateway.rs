//! The gateway's shared state, and its interface to the controller of services.

use crate::check;
use crate::keys::Keys;
use crate::link::Link;
use crate::service::Service;
use crate::service_id;
use crate::table::{ProbeError, ReplicaAddress, ReplicaNetwork, ServiceRoute, Verdict};
use crate::traffic::GatewayMetrics;
use crate::usage::Accounts;
use adapter_contract::sync::lock;
use consensus_base::shared::Shared;
use consensus_store::{Records, StoreError};
use cpi::ids::TaskId;
use futures::future::join_all;
use node_api::problem::ApiError;
use node_api::services::{ServiceProbe, ServiceSpec};
use node_config::ServiceGatewaySection;
use node_mesh::MeshHandle;
use node_streams::Streams;
use node_telemetry::background;
use node_telemetry::metrics::Metrics;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

const ROUND_EVERY: Duration = Duration::from_secs(1);

/// The open requests of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Load {
    /// The requests that replicas have.
    pub in_flight: u32,
    /// The requests that wait for a replica.
    pub queued: u32,
    /// The highest sum of both since the last [`Gateway::take_load`].
    pub peak: u32,
    /// The requests of each replica that has any, also of those that have left the route.
    pub replicas: BTreeMap<TaskId, u32>,
}

/// Routes requests to replicas. Clones share their state.
#[derive(Clone)]
pub struct Gateway(pub(crate) Shared<Inner>);

pub(crate) struct Inner {
    pub config: ServiceGatewaySection,
    pub keys: Keys,
    pub accounts: Accounts,
    pub metrics: GatewayMetrics,
    pub demand: Notify,
    /// The bytes of request bodies that are in memory.
    pub buffered: AtomicUsize,
    services: Mutex<BTreeMap<String, Arc<Service>>>,
    streams: Streams,
    mesh: MeshHandle,
    listener_url: OnceLock<String>,
}

impl Gateway {
    /// Reads the keys, and starts the background tasks.
    pub fn open(
        config: ServiceGatewaySection,
        records: Records,
        streams: Streams,
        mesh: MeshHandle,
        metrics: &Metrics,
        stop: &CancellationToken,
    ) -> Result<Self, StoreError> {
        let gateway = Self(Shared::new(Inner {
            config,
            keys: Keys::open(records.clone())?,
            accounts: Accounts::new(records),
            metrics: GatewayMetrics::register(metrics),
            demand: Notify::new(),
            buffered: AtomicUsize::new(0),
            services: Mutex::default(),
            streams,
            mesh,
            listener_url: OnceLock::new(),
        }));
        background::every("gateway", ROUND_EVERY, stop, gateway.clone(), Self::round);
        let inner = gateway.0.clone();
        let stop = stop.clone();
        background::spawn("gateway_usage", async move { inner.accounts.keep_stored(stop).await });
        Ok(gateway)
    }

    async fn round(self) {
        let services = self.services();
        let links: Vec<Arc<Link>> = services.iter().flat_map(|service| service.links()).collect();
        let mut checks = Vec::new();
        for link in &links {
            checks.push(link.maintain());
        }
        join_all(checks).await;
        let (mut in_flight, mut queued) = (0, 0);
        for service in &services {
            service.refresh();
            let load = service.load(false);
            (in_flight, queued) = (in_flight + load.in_flight, queued + load.queued);
        }
        self.0.metrics.set_open(in_flight, queued);
    }

    pub(crate) fn service(&self, id: &str) -> Option<Arc<Service>> {
        lock(&self.0.services).get(id).cloned()
    }

    pub(crate) fn services(&self) -> Vec<Arc<Service>> {
        lock(&self.0.services).values().cloned().collect()
    }

    fn link(&self, address: &ReplicaAddress) -> Link {
        Link::new(address, self.0.streams.clone(), self.0.mesh.clone())
    }

    /// Adds or updates a service. A replica that is left out gets no new request, and its open ones continue.
    pub fn set_route(&self, route: ServiceRoute) {
        let mut services = lock(&self.0.services);
        let entry = services.entry(service_id(&route.project, &route.name));
        let service = entry.or_insert_with(|| Arc::new(Service::new(&route.project, &route.name)));
        service.set(route, |address| self.link(address));
    }

    /// What real traffic shows of a service's replicas.
    pub fn verdicts(&self, project: &str, name: &str) -> BTreeMap<TaskId, Verdict> {
        self.service(&service_id(project, name)).map(|service| service.verdicts()).unwrap_or_default()
    }

    /// The names under which a service is called.
    pub fn models(&self, project: &str, name: &str) -> Vec<String> {
        self.service(&service_id(project, name)).map(|service| service.models()).unwrap_or_default()
    }

    /// Refuses a service's queued requests and revokes its keys. Its usage is kept.
    pub async fn remove(&self, project: &str, name: &str) -> Result<(), ApiError> {
        let id = service_id(project, name);
        let removed = lock(&self.0.services).remove(&id);
        if let Some(service) = removed {
            service.close();
        }
        self.0.keys.revoke_all(&id).await
    }

    /// A service's open requests.
    pub fn load(&self, project: &str, name: &str) -> Load {
        self.service(&service_id(project, name)).map(|service| service.load(false)).unwrap_or_default()
    }

    /// Like [`Self::load`], and resets the peak.
    pub fn take_load(&self, project: &str, name: &str) -> Load {
        self.service(&service_id(project, name)).map(|service| service.load(true)).unwrap_or_default()
    }

    /// Returns once a request has queued at a service that has no usable replica. It wakes one caller.
    pub async fn demand(&self) {
        self.0.demand.notified().await;
    }

    /// Sends `GET path` to a replica, and succeeds on a status of 200 to 399. The error is the cause, for the user.
    pub async fn probe(&self, task: TaskId, port: u16, path: &str, timeout: Duration) -> Result<(), String> {
        let link = self.link(&ReplicaAddress { task, port, authorization: None });
        check::probe(&link, path, &ServiceProbe::default(), timeout).await.map_err(|error| error.cause)
    }

    /// Sends the probe of `spec` to a replica.
    pub async fn probe_as(&self, mut address: ReplicaAddress, spec: &ServiceSpec) -> Result<(), ProbeError> {
        address.port = spec.probe.port.unwrap_or(address.port);
        let link = self.link(&address);
        check::probe(&link, &spec.ready, &spec.probe, Duration::from_secs(spec.probe.timeout_s)).await
    }

    /// Which network a replica has got that asked for its own. `None` if it does not respond.
    pub async fn network_of(&self, task: TaskId) -> Option<ReplicaNetwork> {
        crate::network::network_of(&self.0.streams, task).await
    }

    /// Records the base URL of the listener of `gateway.listen`, unless `gateway.url` overrides it.
    pub fn announce_listener(&self, url: String) {
        let configured = self.0.config.url.trim_end_matches('/');
        let _ = self.0.listener_url.set(if configured.is_empty() { url } else { configured.to_owned() });
    }

    /// The URL of a service without a model, if the node has a listener for them.
    pub fn listener_url(&self, project: &str, name: &str) -> Option<String> {
        Some(format!("{}/{}/", self.0.listener_url.get()?, service_id(project, name)))
    }
}
