//! The machine-related part of the northbound contract: the inventory stream of servers and volumes, reservations, and
//! machines that a platform creates, resizes and deletes.

use crate::run_key::RunKey;
use cpi::reason::Reason;
use cpi::resource::{ChipModel, ComputeClass, Firmness, PoolSpec, PriceList, Quantity, VolumePlace};
use serde::{Deserialize, Serialize};

/// Optional features of a backend. All are off by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Capabilities {
    /// The backend can reserve capacity on its platform.
    pub reserves: bool,
    /// The backend can create, resize and delete machines.
    pub provisions: bool,
    /// The backend reports individual servers.
    pub streams_inventory: bool,
    /// At most one instance may be open at a time.
    pub exclusive: bool,
    /// Jobs execute `causeway-runner`, which reports to the node's runner gateway.
    #[serde(default)]
    pub by_runner: bool,
    /// Where the backend puts scratch volumes.
    #[serde(default)]
    pub volumes: VolumePlace,
    /// The backend can run one task on several servers at once.
    #[serde(default)]
    pub gangs: bool,
}

/// One server of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// The server's name on the platform.
    pub id: String,
    /// The pool.
    pub pool: String,
    /// Its server class.
    pub class: String,
    /// Total capacity.
    pub total: Quantity,
    /// Currently free capacity.
    pub free: Quantity,
    /// Its accelerators.
    pub chip: Option<ChipModel>,
    /// How the accelerators are partitioned, if they are.
    pub partitions: Vec<Partition>,
    /// Location, from the outermost level (such as a row) to the innermost.
    pub topology: Vec<String>,
    /// Whether the server accepts new work.
    pub schedulable: bool,
    /// Why the server is not schedulable, if it is not.
    pub note: String,
}

/// A set of equal chip partitions, such as MIG instances of one profile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The platform's name for the profile, for example `1g.10gb`.
    pub profile: String,
    /// Size of one partition, in thousandths of a chip.
    pub chip_milli: u32,
    /// Number of partitions.
    pub total: u32,
    /// Number of free partitions.
    pub free: u32,
}

/// Storage that a platform has for tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// The volume's name on the platform.
    pub id: String,
    /// The pool.
    pub pool: String,
    /// Storage class, volume type or datastore kind.
    pub class: String,
    /// Total size in bytes.
    pub size_bytes: u64,
    /// Free space in bytes.
    pub free_bytes: u64,
}

/// An inventory item or a change to one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", content = "of", rename_all = "snake_case")]
pub enum InventoryEvent {
    /// The current state of a server.
    Server(Server),
    /// The current state of a volume.
    Volume(Volume),
    /// The server or volume with this id was removed.
    Gone(String),
    /// The initial listing is complete.
    Synced,
}

/// A request to reserve capacity for a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReserveRequest {
    /// The run, which also identifies the reservation.
    pub key: RunKey,
    /// Pool name.
    pub pool: String,
    /// Server class within the pool.
    pub class: String,
    /// Resources to reserve.
    pub need: Quantity,
    /// Time until the reservation expires, in ms.
    pub ttl_ms: u64,
}

/// Capacity reserved on a platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The run that the capacity is reserved for.
    pub key: RunKey,
    /// How reliable the reservation is.
    pub firmness: Firmness,
    /// Remaining time, in ms.
    pub ttl_ms: u64,
}

/// Identifies a resource both in Causeway and on its platform. Printed as 26 characters of Crockford base32.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ResourceTag(pub cpi::ids::TaskId);

impl std::fmt::Display for ResourceTag {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// Asks a platform for a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProvisionRequest {
    /// Idempotency key: the same tag refers to the same machine.
    pub tag: ResourceTag,
    /// Pool name.
    pub pool: String,
    /// Server class within the pool.
    pub class: String,
    /// Requested size.
    pub need: Quantity,
    /// Boot image, if the platform offers a choice.
    pub image: Option<String>,
    /// Passed to the machine on its first boot.
    pub user_data: String,
    /// Volumes to create for the machine.
    pub volumes: Vec<VolumeNeed>,
    /// Whether it will be one of the region's own workers, between which the ranks of a task connect. Any other machine
    /// is a tenant's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_worker: bool,
}

/// A volume requested for a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeNeed {
    /// Its name in the task.
    pub name: String,
    /// Storage class; empty for the platform's default.
    pub class: String,
    /// Size in bytes.
    pub size_bytes: u64,
}

/// A machine that a platform provisioned for Causeway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// Its tag.
    pub tag: ResourceTag,
    /// Current state.
    pub state: ResourceState,
    /// The machine's name on the platform; empty until one is assigned.
    pub handle: String,
    /// Its size as the platform reports it, which is never a record of what was requested.
    pub has: Quantity,
    /// Network addresses.
    pub addresses: Vec<String>,
}

/// The lifecycle state of a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", content = "reason", rename_all = "snake_case")]
pub enum ResourceState {
    /// Being created or modified.
    Pending,
    /// Usable.
    Ready,
    /// Switched off.
    Stopped,
    /// Deleted.
    Released,
    /// Provisioning failed.
    Failed(Reason),
}

/// What to do with a machine's power.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PowerAction {
    /// Switch on.
    Start,
    /// Ask the guest to shut down, and cut the power only if it has not after a timeout.
    Stop,
    /// Ask the guest to reboot, and reset the machine only if it does not respond.
    Restart,
}

/// A pool that a backend found on its platform: shared with other users, unpriced, and as yet without classes.
pub fn discovered_pool(name: String, backend: &str) -> PoolSpec {
    PoolSpec {
        name,
        backend: backend.to_owned(),
        class: ComputeClass::General,
        identifiers: Vec::new(),
        classes: Vec::new(),
        firmness: Firmness::Estimate,
        price: PriceList::default(),
        carbon_g_per_kwh: None,
        cordoned: false,
    }
}
