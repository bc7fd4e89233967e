//! Request and response types of `/v1/workers`: the plain machines that have joined this region's pools.

use crate::pools::QuantityView;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The backend of pools that consist of workers.
pub const WORKERS_BACKEND: &str = "workers";

/// Whether a worker accepts work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WorkerState {
    /// It is connected and accepts work.
    Ready,
    /// It is connected and cannot accept work yet; the notes say why.
    NotReady,
    /// It accepts no new work, and still has runs.
    Draining,
    /// It accepts no new work, and has no runs.
    Drained,
    /// It is not connected.
    Offline,
}

/// A plain machine in one of this region's pools.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WorkerView {
    /// Its name.
    pub name: String,
    /// Its pool.
    pub pool: String,
    /// Whether it accepts work.
    pub state: WorkerState,
    /// Whether an operator has drained it. This also applies while it is offline.
    pub drained: bool,
    /// Its server class. Null before its first connection.
    pub class: Option<String>,
    /// Its number in the class, as in the runs of the pool's inventory.
    pub server: Option<u32>,
    /// What it offers to runs.
    pub capacity: Option<QuantityView>,
    /// Dictionary code of its accelerators.
    pub chip_model: Option<String>,
    /// Whether it runs container images.
    pub runs_images: bool,
    /// The number of its runs.
    pub runs: u32,
    /// The address that it is connected from.
    pub address: Option<String>,
    /// The version of its program, if it is connected.
    pub version: Option<String>,
    /// When it was enrolled (RFC 3339).
    pub joined_at: String,
    /// Why it is offline or not ready, and how it isolates runs.
    pub notes: Vec<String>,
    /// Its network domain. All ranks of a task run in one. Null for the default one.
    pub domain: Option<String>,
    /// The IP address at which other ranks reach it. Null for the one that it connects from.
    pub rank_address: Option<String>,
}

/// A request for an enrolment token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InviteWorker {
    /// A pool whose backend is `workers`.
    pub pool: String,
    /// Validity in seconds, 1 to 86400. Default 900.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 86400)]
    pub ttl_s: Option<u64>,
    /// `HOST:PORT` at which the machine reaches the plugin listener. Default: from `[adapters.remote]`.
    #[serde(default)]
    pub address: Option<String>,
}

/// An enrolment token. It admits one machine, and is shown once.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WorkerInvitation {
    /// The token.
    pub token: String,
    /// The command to run on the machine.
    pub command: String,
    /// The pool that the machine will join.
    pub pool: String,
    /// The address that it will connect to.
    pub address: String,
    /// When the token expires (RFC 3339).
    pub expires_at: String,
}

/// Where a worker is in the network, for tasks with several ranks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WorkerNetwork {
    /// All ranks of a task run in one domain. Null for the default one.
    pub domain: Option<String>,
    /// The IP address at which other ranks reach it. Null for the one that it connects from.
    pub rank_address: Option<String>,
}
