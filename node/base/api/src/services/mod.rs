//! Services: replicas of a task that serve HTTP behind one endpoint.

mod document;
mod probe;

pub use document::{REPLICAS_MAX, parse_replicas, parse_service};
pub use probe::ServiceProbe;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The `service` block of a document, with its defaults filled in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceSpec {
    /// The name under which `/openai/v1` serves it. Null for other HTTP services.
    pub model: Option<String>,
    /// The path that a replica answers with a status below 400 once it can serve.
    pub ready: String,
    /// The port of all replicas. If null, each gets its own in `PORT`.
    pub port: Option<u16>,
    /// The fewest replicas.
    pub min_replicas: u32,
    /// The most replicas.
    pub max_replicas: u32,
    /// The requests in flight for which one replica is started.
    pub concurrency: u32,
    /// How many replicas have guaranteed capacity, whatever the task's `capacity`.
    pub guaranteed: u32,
    /// How many more replicas may exist while others are replaced. If null, a quarter of them, rounded up.
    pub surge: Option<u32>,
    /// A replica fails if it has run for this long without becoming ready.
    pub start_timeout_s: u64,
    /// A replica is removed once the load has not needed it for this long.
    pub scale_down_after_s: u64,
    /// The longest that a replica may finish its requests before it is stopped.
    pub drain_timeout_s: u64,
    /// Further names that the engine serves. Those that its `/v1/models` lists are served too.
    #[serde(default)]
    pub other_models: Vec<String>,
    /// How `ready` is requested.
    #[serde(default)]
    pub probe: ServiceProbe,
    /// The web origins whose pages may call it, such as `https://chat.example.org`, or `*`.
    #[serde(default)]
    pub cors_origins: Vec<String>,
    /// The variable in which replicas get a key. The gateway sends it as a bearer token.
    #[serde(default)]
    pub engine_key: Option<String>,
    /// Whether replicas stay in their machine's network if their pool has `network = "host"`.
    #[serde(default)]
    pub host_network: bool,
    /// A replica is replaced if it has requests and sends no byte for this long.
    #[serde(default = "stall_timeout_s")]
    pub stall_timeout_s: u64,
    /// The service stops this long after a replica first ran. `up` and `restart` of a stopped one begin the time again.
    #[serde(default)]
    pub max_duration_s: Option<u64>,
}

fn stall_timeout_s() -> u64 {
    300
}

impl Default for ServiceSpec {
    fn default() -> Self {
        Self {
            model: None,
            ready: "/health".to_owned(),
            port: None,
            min_replicas: 1,
            max_replicas: 1,
            concurrency: 16,
            guaranteed: 0,
            surge: None,
            start_timeout_s: 3600,
            scale_down_after_s: 600,
            drain_timeout_s: 1800,
            other_models: Vec::new(),
            probe: ServiceProbe::default(),
            cors_origins: Vec::new(),
            engine_key: None,
            host_network: false,
            stall_timeout_s: stall_timeout_s(),
            max_duration_s: None,
        }
    }
}

/// A service document in its long form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ParsedService {
    /// The task of its replicas.
    #[schema(value_type = Object)]
    pub document: serde_json::Value,
    /// Its `service` block.
    #[schema(value_type = Object)]
    pub service: serde_json::Value,
}

/// A new range for the number of replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScaleService {
    /// The fewest replicas.
    pub min_replicas: u32,
    /// The most replicas.
    pub max_replicas: u32,
}

/// The version to return to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RollbackService {
    /// Default: the one that served before the current one.
    pub version: Option<u32>,
}

/// The state of a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceState {
    /// No replica is ready yet.
    #[default]
    Starting,
    /// Fewer replicas are ready than are wanted.
    Scaling,
    /// Replicas of another version are being replaced.
    Updating,
    /// All wanted replicas are ready, and of the current version.
    Ready,
    /// It is scaled to zero, or has reached its `max_duration`.
    Idle,
    /// Its version is broken, and there is no other to return to. No replica is started.
    Failed,
    /// It is removed once its replicas have stopped.
    Stopping,
}

/// The state of a replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    /// Its task waits for capacity.
    #[default]
    Waiting,
    /// Its task is being staged, or has not passed a probe yet.
    Starting,
    /// It gets requests.
    Ready,
    /// It fails its probes or its requests, or was preempted. It gets requests only if no other replica can.
    Unready,
    /// It finishes its requests.
    Draining,
    /// Its task is being cancelled.
    Stopping,
}

/// A replica of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceReplica {
    /// Its number in the service, from 1. Numbers are not reused.
    pub number: u32,
    /// Its version.
    pub version: u32,
    /// Its state.
    pub state: ReplicaState,
    /// The id of its task.
    pub task: Option<String>,
    /// Where its task is placed.
    pub region: Option<String>,
    /// The pool there.
    pub pool: Option<String>,
    /// Whether it may run on spot capacity.
    pub spot: bool,
    /// The price of an hour, in millionths of the currency.
    pub price_hour_micro: Option<u64>,
    /// ISO 4217 currency code.
    pub currency: Option<String>,
    /// Its requests in flight.
    pub in_flight: u32,
    /// When its program started, RFC 3339 UTC.
    pub started_at: Option<String>,
    /// Why it waits, is not ready or must leave its machine.
    pub detail: Option<String>,
}

/// A version of a service's document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceVersion {
    /// Its number, from 1.
    pub number: u32,
    /// Whether one of its replicas has been ready.
    pub served: bool,
    /// Why it was given up, if it was.
    pub broken: Option<String>,
    /// Who created it.
    pub created_by: String,
    /// When, RFC 3339 UTC.
    pub created_at: String,
}

/// A service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceView {
    /// Its id in the list of costs. A later service of the same name has another.
    #[serde(default)]
    pub id: String,
    /// Its name in its project.
    pub name: String,
    /// Its project.
    pub project: String,
    /// Its state.
    pub state: ServiceState,
    /// Why it is not ready, or why its latest version was given up.
    pub detail: Option<String>,
    /// The version that new replicas get.
    pub version: u32,
    /// The version to which a rollback returns.
    pub previous_version: Option<u32>,
    /// The settings of the current version, with the current range of replicas.
    pub spec: ServiceSpec,
    /// The number of ready replicas.
    pub ready: u32,
    /// The number that the load calls for.
    pub wanted: u32,
    /// Requests that replicas are serving.
    pub in_flight: u32,
    /// Requests that wait for a replica.
    pub queued: u32,
    /// The address of a service without a model.
    pub url: Option<String>,
    /// Its path at this node's API: `/openai/v1` with a model, and otherwise `/gateway/PROJECT/NAME/`.
    #[serde(default)]
    pub path: String,
    /// The names under which `/openai/v1` serves it, with those that its engine lists.
    #[serde(default)]
    pub models: Vec<String>,
    /// When it reaches its `max_duration`, RFC 3339 UTC.
    #[serde(default)]
    pub stops_at: Option<String>,
    /// In the response to a change: why that will wait or interrupt the service.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Its replicas, oldest first.
    pub replicas: Vec<ServiceReplica>,
    /// The versions that are kept, oldest first.
    pub versions: Vec<ServiceVersion>,
    /// The task of the replica that failed last.
    pub failed_task: Option<String>,
    /// When it was created, RFC 3339 UTC.
    pub created_at: String,
}
