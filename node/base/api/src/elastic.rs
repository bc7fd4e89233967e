//! Elastic pools: pools of workers that start and release their own machines.

use crate::pools::QuantityView;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The principal of the operations on these machines. No project can have this name, and none is charged for them.
pub const ELASTIC_PRINCIPAL: &str = "elastic/(region)";

/// Makes a pool elastic, or changes its settings. An absent field keeps its value. A change to the machines replaces
/// each existing one once it is idle.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeElastic {
    /// This region's pool whose adapter provisions the machines. Required at first.
    pub source_pool: Option<String>,
    /// Its server class. Required at first if it has several.
    pub source_class: Option<String>,
    /// The machines that are kept even if idle. At first 0.
    pub min: Option<u32>,
    /// The most machines at one time. Required at first.
    pub max: Option<u32>,
    /// How long a machine is idle before it is released, 1 s to 30 days. At first 10 minutes.
    pub idle_s: Option<u64>,
    /// How long a machine may take to join before it is released, 1 s to a day. At first 30 minutes.
    pub join_timeout_s: Option<u64>,
    /// The cores of one machine, in thousandths. At first those of a whole server of the class, as are the next three.
    pub cpu_milli: Option<u64>,
    /// Its memory.
    pub memory_bytes: Option<u64>,
    /// Its disk.
    pub storage_bytes: Option<u64>,
    /// Its number of chips.
    pub chips: Option<u32>,
    /// The model that its worker detects, if that is not the class's.
    pub chip_model: Option<String>,
    /// The boot image. Empty for the class's own.
    pub image: Option<String>,
    /// Shell commands that run as root before the machine joins, at most 8 KiB.
    pub setup: Option<String>,
    /// Where machines reach the node, as `HOST:PORT`. Empty for the address in `[adapters.remote]`.
    pub address: Option<String>,
}

/// How far a machine of an elastic pool has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ElasticMachineState {
    /// It was requested, and has not taken work yet.
    #[default]
    Booting,
    /// It has a run, a reservation, a booking or a lasting volume, or a waiting task counts on it.
    Busy,
    /// It has none of these.
    Idle,
    /// It has joined, and is not connected now.
    Offline,
    /// It accepts no new work, and is about to be released.
    Draining,
    /// Its platform has yet to confirm its deletion.
    Releasing,
}

impl ElasticMachineState {
    /// All states.
    pub const ALL: [Self; 6] = [Self::Booting, Self::Busy, Self::Idle, Self::Offline, Self::Draining, Self::Releasing];

    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Booting => "booting",
            Self::Busy => "busy",
            Self::Idle => "idle",
            Self::Offline => "offline",
            Self::Draining => "draining",
            Self::Releasing => "releasing",
        }
    }
}

/// A machine of an elastic pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ElasticMachine {
    /// The name of its worker.
    pub name: String,
    /// Its id in operations, which is also its tag on the platform.
    pub machine: String,
    /// Its state.
    pub state: ElasticMachineState,
    /// When it was requested, in RFC 3339.
    pub requested_at: String,
    /// What it waits for, or why it stays.
    pub notes: Vec<String>,
}

/// An elastic pool's settings and machines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ElasticPool {
    /// The pool of workers.
    pub pool: String,
    /// The pool whose adapter provisions the machines.
    pub source_pool: String,
    /// Its server class.
    pub source_class: String,
    /// The machines that are kept even if idle.
    pub min: u32,
    /// The most machines at one time.
    pub max: u32,
    /// How long a machine is idle before it is released.
    pub idle_s: u64,
    /// How long a machine may take to join.
    pub join_timeout_s: u64,
    /// The size that is requested from the platform.
    pub machine_size: Option<QuantityView>,
    /// The part of it that a worker offers to runs.
    pub worker_size: Option<QuantityView>,
    /// The model of its chips.
    pub chip_model: Option<String>,
    /// The boot image, if it is not the class's own.
    pub image: Option<String>,
    /// The commands that run before a machine joins.
    pub setup: String,
    /// Where machines reach the node, if not at the address in `[adapters.remote]`.
    pub address: Option<String>,
    /// The time from a request until the machine takes work, as a moving average. Null until one has joined.
    pub lead_time_ms: Option<u64>,
    /// The waiting tasks that count on this pool.
    pub waiting_tasks: u32,
    /// Failed attempts to start machines, in a row.
    pub failures: u32,
    /// The cause of the last of them.
    pub last_error: Option<String>,
    /// Until when no machine is requested after that failure, in RFC 3339.
    pub retry_at: Option<String>,
    /// Whether it was turned off, and only waits to release its machines.
    pub ending: bool,
    /// Whether it starts no machine since a restore, which may have lost a later change. Any change releases it.
    #[serde(default)]
    pub held: bool,
    /// Its machines.
    pub machines: Vec<ElasticMachine>,
}

impl ElasticPool {
    /// The command that ends its hold, and changes nothing else.
    pub fn release_command(&self) -> String {
        format!("causeway pool elastic {} --max {}", self.pool, self.max)
    }
}
