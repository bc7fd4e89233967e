//! State shared by all handlers: services, the API key, limits and metrics.

use crate::authenticate::Authority;
use crate::authorize::{Need, Needs};
use crate::idempotency::Repeats;
use crate::refusals::RecentRefusals;
use async_trait::async_trait;
use axum::http::{Extensions, HeaderValue, Method};
use consensus_base::shared::Shared;
use consensus_store::{Records, StoreError};
use cpi::ids::RegionName;
use governor::{DefaultDirectRateLimiter, Quota};
use node_api::access::SESSION_COOKIE;
use node_api::auth::ApiKey;
use node_api::problem::{ApiError, Code};
use node_api::system::Check;
use node_config::HttpConfig;
use node_storage::disk::DiskSpace;
use node_telemetry::background::Supervisor;
use node_telemetry::metrics::Metrics;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One condition of `/readyz`.
#[async_trait::async_trait]
pub trait ReadinessCheck: Send + Sync {
    /// Evaluates the condition. Must return promptly.
    async fn check(&self) -> Check;
}

/// The conditions of `/readyz`, as they are installed with [`AppState::set_extensions`].
pub type ReadinessChecks = Vec<Arc<dyn ReadinessCheck>>;

/// Shared by all handlers; cheap to clone.
#[derive(Clone)]
pub struct AppState(Shared<Inner>);

/// The OpenAPI document, which few nodes are ever asked for.
type Document = LazyLock<String, Box<dyn FnOnce() -> String + Send>>;

struct Inner {
    region: RegionName,
    source_node: HeaderValue,
    session_cookie: String,
    key: ApiKey,
    limits: HttpConfig,
    metrics: Arc<Metrics>,
    in_flight: AtomicUsize,
    streams: Arc<Semaphore>,
    repeats: Repeats,
    refusals: RecentRefusals,
    writes: DefaultDirectRateLimiter,
    routes: OnceLock<BTreeMap<String, Arc<String>>>,
    needs: OnceLock<Needs>,
    document: OnceLock<Document>,
    extensions: OnceLock<Extensions>,
    unmatched: Arc<String>,
}

impl AppState {
    /// Installs the services that handlers take through [`crate::extract::Service`]. Only the first call has an effect.
    pub fn set_extensions(&self, extensions: Extensions) {
        let _ = self.0.extensions.set(extensions);
    }

    /// The clients whose submissions were just refused as overload.
    pub fn refusals(&self) -> &RecentRefusals {
        &self.0.refusals
    }

    /// The region's users and tokens, if they are installed as an `Arc<dyn Authority>`.
    pub fn authority(&self) -> Option<&Arc<dyn Authority>> {
        self.extension()
    }

    /// A service that [`AppState::set_extensions`] installed.
    pub fn extension<T: Send + Sync + 'static>(&self) -> Option<&T> {
        self.0.extensions.get()?.get()
    }

    /// Like [`Self::extension`], for a service without which the request fails with [`Code::NotJoined`].
    pub fn service<T: Send + Sync + 'static>(&self) -> Result<&T, ApiError> {
        let unavailable = || ApiError::new(Code::NotJoined, "this route is unavailable until the node has joined");
        self.extension().ok_or_else(unavailable)
    }

    /// Fails with [`Code::DiskFull`] if free space is below `data.free_bytes_min`. Call it before a write that needs
    /// space.
    pub fn check_free_space(&self) -> Result<(), ApiError> {
        Ok(self.extension::<DiskSpace>().map_or(Ok(()), DiskSpace::check)?)
    }

    /// Creates the state for the node of `region`. `node` is the value of `X-Source-Node`. Without `records`, the responses
    /// for idempotency keys are kept in memory only.
    ///
    /// # Errors
    /// Fails if the stored responses for idempotency keys cannot be read.
    pub fn new(
        region: RegionName,
        node: &str,
        key: ApiKey,
        limits: HttpConfig,
        metrics: Arc<Metrics>,
        records: Option<Records>,
    ) -> Result<Self, StoreError> {
        let rate = NonZeroU32::new(limits.writes_per_second.max(1)).expect("at least one");
        let streams = limits.streams_max;
        let repeats = Repeats::open(Duration::from_secs(limits.idempotency_ttl_s), records)?;
        let port = limits.listen.rsplit(':').next().unwrap_or_default();
        Ok(Self(Shared::new(Inner {
            session_cookie: format!("{SESSION_COOKIE}_{region}_{port}"),
            source_node: HeaderValue::from_str(node).unwrap_or_else(|_| HeaderValue::from_static("node")),
            region,
            key,
            limits,
            metrics,
            in_flight: AtomicUsize::new(0),
            streams: Arc::new(Semaphore::new(streams)),
            repeats,
            refusals: RecentRefusals::default(),
            writes: DefaultDirectRateLimiter::direct(Quota::per_second(rate)),
            routes: OnceLock::new(),
            needs: OnceLock::new(),
            document: OnceLock::new(),
            extensions: OnceLock::new(),
            unmatched: Arc::new("unmatched".to_owned()),
        })))
    }

    /// This node's region.
    pub fn region(&self) -> &RegionName {
        &self.0.region
    }

    /// The value of `X-Source-Node`.
    pub fn source_node(&self) -> HeaderValue {
        self.0.source_node.clone()
    }

    /// The name of this node's session cookie. Browsers share cookies between the ports of a host, so it contains the
    /// region and the configured port.
    pub fn session_cookie_name(&self) -> &str {
        &self.0.session_cookie
    }

    /// The node's API key.
    pub fn key(&self) -> &ApiKey {
        &self.0.key
    }

    /// The `[http]` configuration.
    pub fn limits(&self) -> &HttpConfig {
        &self.0.limits
    }

    /// The node's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// How many requests are being served.
    pub fn in_flight(&self) -> &AtomicUsize {
        &self.0.in_flight
    }

    /// Takes one token from the write rate limiter. Returns false if none is left.
    pub fn may_write(&self) -> bool {
        self.0.writes.check().is_ok()
    }

    /// Stores the routes' needs once, and interns their templates so that counting a request allocates nothing.
    pub(crate) fn set_routes(&self, needs: Needs, document: Box<dyn FnOnce() -> String + Send>) {
        let _ = self.0.routes.set(needs.templates().map(|name| (name.clone(), Arc::new(name.clone()))).collect());
        let _ = self.0.needs.set(needs);
        let _ = self.0.document.set(LazyLock::new(document));
    }

    /// What a route declares.
    pub fn need_of(&self, method: &Method, template: &str) -> Option<Need> {
        self.0.needs.get().and_then(|needs| needs.get(method, template))
    }

    /// The OpenAPI document. The first call builds it, and blocks meanwhile.
    pub fn openapi(&self) -> String {
        self.0.document.get().map(|document| LazyLock::force(document).clone()).unwrap_or_default()
    }

    /// Runs all readiness checks concurrently.
    pub async fn readiness(&self) -> Vec<Check> {
        let checks = self.extension::<ReadinessChecks>().map_or(&[][..], Vec::as_slice).iter().map(|one| one.check());
        futures::future::join_all(checks).await
    }

    /// A permit for one open stream.
    ///
    /// # Errors
    /// [`Code::RateLimited`] beyond `http.streams_max`.
    pub fn stream_permit(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        let permit = Arc::clone(&self.0.streams).try_acquire_owned();
        permit.map_err(|_| ApiError::new(Code::RateLimited, "more streams than `http.streams_max` are open"))
    }

    /// The cache of responses by idempotency key.
    pub fn repeats(&self) -> &Repeats {
        &self.0.repeats
    }

    /// The metric label for a route template.
    pub fn route_label(&self, template: &str) -> Arc<String> {
        let known = self.0.routes.get().and_then(|routes| routes.get(template));
        Arc::clone(known.unwrap_or(&self.0.unmatched))
    }
}

/// A readiness check that passes while free space is at least `data.free_bytes_min`.
pub struct DiskReady(pub DiskSpace);

#[async_trait]
impl ReadinessCheck for DiskReady {
    async fn check(&self) -> Check {
        let needed = self.0.free_bytes_min();
        let (ok, detail) = match self.0.free_bytes() {
            Ok(free) => (free >= needed, format!("{free} bytes free, {needed} needed")),
            Err(error) => (false, error.to_string()),
        };
        Check { name: "disk".to_owned(), ok, detail }
    }
}

#[async_trait]
impl ReadinessCheck for Supervisor {
    async fn check(&self) -> Check {
        let failed: Vec<_> = self.failures().iter().map(|(task, _)| *task).collect();
        // The causes stay in the log, because `/readyz` needs no credentials.
        let detail = match failed.join(", ").as_str() {
            "" => "no background task has failed".to_owned(),
            tasks => format!("failed: {tasks}; find the cause in the log, then restart the node"),
        };
        Check { name: "background".to_owned(), ok: failed.is_empty(), detail }
    }
}
