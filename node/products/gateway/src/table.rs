//! What the services controller gives the gateway to route by, and what it gets back.

use cpi::ids::TaskId;
use node_api::services::ServiceSpec;

/// A service, and where its requests go.
#[derive(Debug, Clone, Default)]
pub struct ServiceRoute {
    /// The project that owns it.
    pub project: String,
    /// Its name in the project.
    pub name: String,
    /// The settings of its current version.
    pub spec: ServiceSpec,
    /// The number of replicas that it should have.
    pub wanted: u32,
    /// Whether a replica is placed and not ready yet.
    pub is_starting: bool,
    /// If set, no replica will be started, so a request is refused at once if there is none.
    pub is_stopped: bool,
    /// The replicas that may get requests.
    pub replicas: Vec<ReplicaRoute>,
}

/// A replica that has passed its probe.
#[derive(Debug, Clone)]
pub struct ReplicaRoute {
    /// How it is reached.
    pub address: ReplicaAddress,
    /// The names that its version declares, the main one first.
    pub models: Vec<String>,
    /// If set, it gets a new request only if no other replica is usable.
    pub is_draining: bool,
    /// Its version has never served a request, and there is an earlier one to return to.
    pub is_on_trial: bool,
}

/// How a replica is reached.
#[derive(Debug, Clone)]
pub struct ReplicaAddress {
    /// Its task.
    pub task: TaskId,
    /// The port on which rank 0 listens.
    pub port: u16,
    /// The `Authorization` header that its engine expects.
    pub authorization: Option<String>,
}

/// What real traffic shows of a replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Why it was taken out, if it was.
    pub fault: Option<String>,
    /// It has served a request.
    pub has_answered: bool,
    /// It has served none, but will soon show whether it can.
    pub is_untried: bool,
    /// It has requests, or has just had one.
    pub is_busy: bool,
}

/// Whether other runs on a replica's machine can connect to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaNetwork {
    /// They cannot.
    Own,
    /// It is in the machine's network.
    Shared {
        /// Why, for the user.
        cause: String,
    },
}

/// Why a probe did not pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeError {
    /// The cause, for the user.
    pub cause: String,
    /// The replica accepted the connection and did not respond in time, as a busy one may not.
    pub is_late: bool,
}
