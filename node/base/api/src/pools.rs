//! Request and response types of `/v1/pools` and `/v1/guests`.

use cpi::resource::Quantity;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Amounts of resources, per server or in total.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuantityView {
    /// Thousandths of a core.
    pub cpu_milli: u64,
    /// Bytes of memory.
    pub memory_bytes: u64,
    /// Bytes of scratch storage.
    pub storage_bytes: u64,
    /// Thousandths of a chip.
    pub chip_milli: u64,
}

impl From<Quantity> for QuantityView {
    fn from(q: Quantity) -> Self {
        Self {
            cpu_milli: q.cpu_milli,
            memory_bytes: q.memory_bytes,
            storage_bytes: q.storage_bytes,
            chip_milli: q.chip_milli,
        }
    }
}

impl From<QuantityView> for Quantity {
    fn from(QuantityView { cpu_milli, memory_bytes, storage_bytes, chip_milli }: QuantityView) -> Self {
        Self { cpu_milli, memory_bytes, storage_bytes, chip_milli }
    }
}

/// An update of a pool's carbon intensity and prices. Omitted fields keep their values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolSignal {
    /// Grams of CO2 per kWh.
    #[serde(default)]
    pub carbon_g_per_kwh: Option<u32>,
    /// Price per core-hour, in millionths of the pool's currency. Prices are at most a billion units.
    #[serde(default)]
    pub cpu_core_hour_micro: Option<u64>,
    /// Price per GiB-hour of memory, in millionths of the pool's currency.
    #[serde(default)]
    pub memory_gib_hour_micro: Option<u64>,
    /// Price per chip-hour, in millionths of the pool's currency.
    #[serde(default)]
    pub chip_hour_micro: Option<u64>,
}

/// A server class of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClassView {
    /// Its name.
    pub name: String,
    /// Dictionary code of the accelerator.
    pub chip_model: Option<String>,
    /// Kind of the accelerator, for example `GPU`.
    pub chip_kind: Option<String>,
    /// Number of servers.
    pub servers: u32,
    /// Capacity of one idle server.
    pub per_server: QuantityView,
    /// Total capacity of all servers.
    pub total: QuantityView,
    /// Free capacity of all servers.
    pub free: QuantityView,
    /// The most that one task could get on one server now.
    pub largest_fit: QuantityView,
}

/// How a pool is connected to its node. Peers receive it by position: only append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AccessMode {
    /// The node drives the platform's API, or runs tasks itself.
    DeepIntegration,
    /// A plugin inside the platform dials out to the node.
    CloudNative,
    /// People fulfil work orders.
    StaticFlow,
}

impl AccessMode {
    /// All modes.
    pub const ALL: [Self; 3] = [Self::DeepIntegration, Self::CloudNative, Self::StaticFlow];

    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::DeepIntegration => "deep_integration",
            Self::CloudNative => "cloud_native",
            Self::StaticFlow => "static_flow",
        }
    }
}

/// A pool of this or another region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolView {
    /// Its region.
    pub region: String,
    /// The region's member id.
    pub member: String,
    /// Its name.
    pub name: String,
    /// The pool's adapter. Known only for this region's pools.
    pub backend: Option<String>,
    /// How it is connected. Null if its region does not say, as with release 0.1.0.
    #[serde(default)]
    pub access_mode: Option<AccessMode>,
    /// `GC`, `IC`, `SC`, `EC`, `HC`.
    pub class: String,
    /// How firm offers are: `held`, `reserved` or `estimate`.
    pub firmness: String,
    /// Whether the pool accepts no new work.
    pub cordoned: bool,
    /// Whether the whole region accepts no new work.
    pub draining: bool,
    /// Whether the region accepts no new work because its disk is full. `draining` is then true as well.
    #[serde(default)]
    pub disk_full: bool,
    /// Whether the pool's plugin or platform is down. Tasks for it wait until it is back.
    #[serde(default)]
    pub down: bool,
    /// Why it is down. Known only for this region's pools.
    #[serde(default)]
    pub down_reason: Option<String>,
    /// ISO 4217 currency code.
    pub currency: String,
    /// Price per core-hour, in millionths of the currency.
    pub cpu_core_hour_micro: u64,
    /// Price per GiB-hour of memory, in millionths of the currency.
    pub memory_gib_hour_micro: u64,
    /// Price per chip-hour, in millionths of the currency.
    pub chip_hour_micro: u64,
    /// Grams of CO2 per kWh.
    pub carbon_g_per_kwh: Option<u32>,
    /// For a manual pool, the expected seconds from an award until a work order has started the run.
    #[serde(default)]
    pub ready_in_s: Option<u64>,
    /// Number of runs in the pool. Known only for this region's pools.
    pub runs: Option<u32>,
    /// Stable keys of its identifiers.
    pub identifiers: Vec<String>,
    /// Its server classes.
    pub classes: Vec<ClassView>,
    /// Milliseconds since the figures were reported; 0 for this region's pools.
    pub age_ms: u64,
    /// Whether the figures are too old to rely on.
    pub stale: bool,
}

/// A run in one of this region's pools.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = PoolRunView)]
pub struct RunView {
    /// The task.
    pub task: String,
    /// Its fence.
    pub fence: String,
    /// The region that submitted it.
    pub origin: String,
    /// `accepted`, `bound`, `started`, `ended`.
    pub phase: String,
    /// The server class.
    pub class: String,
    /// Index of the server within its class.
    pub server: u32,
    /// The resources allocated to the run.
    pub quantity: QuantityView,
}

/// A pool and its runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InventoryView {
    /// The pool.
    pub pool: PoolView,
    /// Its runs.
    pub runs: Vec<RunView>,
}

/// A run of another region's task in one of this region's pools.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GuestView {
    /// The task.
    pub task: String,
    /// Its fence.
    pub fence: String,
    /// The region that it runs for: the task's origin, or the custodian that adopted it.
    pub origin: String,
    /// The pool.
    pub pool: String,
    /// `accepted`, `bound`, `started`.
    pub phase: String,
    /// The server class.
    pub class: String,
    /// Index of the server within its class.
    pub server: u32,
    /// The resources allocated to the run.
    pub quantity: QuantityView,
}

/// A request to evict a guest's run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Eviction {
    /// Shown to the task's origin and written to the audit log. At most 300 characters, without control characters.
    #[serde(default)]
    pub reason: Option<String>,
}
