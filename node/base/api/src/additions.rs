//! Request and response types of `/v1/adapters/{adapter}/addition`, the node's side of `causeway adapter add`.

use crate::pools::QuantityView;
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// The name of the vault secret with the credential of an added adapter.
pub fn credential_name(adapter: &str) -> String {
    format!("adapters/{adapter}")
}

/// A platform whose plugin is installed with the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PlatformKind {
    /// Kubernetes.
    Kubernetes,
    /// Slurm.
    Slurm,
    /// OpenStack.
    Openstack,
    /// VMware vSphere.
    Vsphere,
}

impl PlatformKind {
    /// The file name of the plugin's program.
    pub fn program(self) -> &'static str {
        match self {
            Self::Kubernetes => "causeway-adapter-kubernetes",
            Self::Slurm => "causeway-adapter-slurm",
            Self::Openstack => "causeway-adapter-openstack",
            Self::Vsphere => "causeway-adapter-vmware",
        }
    }
}

/// A request to test a platform and then share it. If the adapter exists, its settings stay unless they are given.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddAdapter {
    /// The platform.
    pub kind: PlatformKind,
    /// The plugin's configuration, without secrets. Null removes a key.
    #[schema(value_type = Object)]
    pub config: Map<String, Value>,
    /// Values for keys that neither `config` nor the existing adapter has.
    #[schema(value_type = Object)]
    #[serde(default)]
    pub defaults: Map<String, Value>,
    /// The pools to share. Default: those of the existing adapter, or else all that have servers.
    #[serde(default)]
    pub pools: Vec<String>,
    /// The prices of the pools.
    #[serde(default)]
    pub prices: PriceChanges,
    /// The runner gateway to open if the node has none.
    pub gateway: GatewayAddress,
    /// Whether the gateway's address was chosen explicitly, so that an open gateway with another one is an error.
    #[serde(default)]
    pub exact_gateway: bool,
    /// Only discover the pools.
    #[serde(default)]
    pub dry_run: bool,
    /// Register the adapter without running a job.
    #[serde(default)]
    pub skip_job: bool,
    /// How long the job may take from submission to its end, in seconds: 1 to 86400.
    #[schema(minimum = 1, maximum = 86_400)]
    pub job_timeout_s: u64,
}

impl AddAdapter {
    /// The vault entry that authorizes exactly this request, once. It holds the platform's credential, or any text if
    /// the configuration names none. Only the node's user can write it.
    pub fn approval_name(&self, adapter: &str) -> String {
        let request = serde_json::json!([adapter, self]).to_string();
        format!("approvals/{}", ContentDigest::of(request.as_bytes()).hex())
    }
}

/// Hourly prices in millionths of the currency's main unit. A null keeps the pool's value, which is at first empty or 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PriceChanges {
    /// ISO 4217 code.
    pub currency: Option<String>,
    /// Price per core.
    pub cpu_core_hour_micro: Option<u64>,
    /// Price per GiB of memory.
    pub memory_gib_hour_micro: Option<u64>,
    /// Price per chip.
    pub chip_hour_micro: Option<u64>,
}

impl PriceChanges {
    /// Refuses another currency unless each of the `old` prices is stated again.
    pub fn check_currency(&self, old: &cpi::resource::PriceList) -> Result<(), String> {
        let new = self.currency.as_ref().filter(|new| !old.currency.is_empty() && **new != old.currency);
        let Some(new) = new else { return Ok(()) };
        let prices = [
            ("--core-price", old.cpu_core_hour_micro, self.cpu_core_hour_micro),
            ("--memory-price", old.memory_gib_hour_micro, self.memory_gib_hour_micro),
            ("--chip-price", old.chip_hour_micro, self.chip_hour_micro),
        ];
        let kept: Vec<_> = prices.iter().filter(|(_, old, new)| *old > 0 && new.is_none()).map(|it| it.0).collect();
        if kept.is_empty() {
            return Ok(());
        }
        let (old, flags) = (&old.currency, kept.join(" and "));
        Err(format!("the pool's prices are in {old}, and are not converted: give {flags} in {new}"))
    }
}

/// Where a runner gateway listens, and how jobs reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GatewayAddress {
    /// `IP:PORT`.
    pub listen: String,
    /// The URL for jobs, as `https://HOST:PORT`.
    pub url: String,
}

/// Whether an addition has ended, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AdditionState {
    /// In progress.
    Running,
    /// The adapter is registered, or the dry run is complete.
    Succeeded,
    /// A step failed, and nothing has changed.
    Failed,
    /// It was cancelled, and nothing has changed.
    Cancelled,
}

/// The steps of an addition, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AdditionStep {
    /// Starting the plugin and connecting to the platform.
    Connect,
    /// Selecting the pools.
    Pools,
    /// Opening the runner gateway.
    Gateway,
    /// Running the test job.
    Job,
    /// Registering the adapter.
    Register,
}

/// A server class that the plugin discovered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiscoveredClass {
    /// The pool.
    pub pool: String,
    /// The class.
    pub class: String,
    /// Number of servers.
    pub servers: u32,
    /// Capacity of one server.
    pub per_server: QuantityView,
    /// Dictionary code of its accelerators.
    pub chip_model: Option<String>,
}

/// The progress and result of an addition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AdditionView {
    /// The adapter.
    pub adapter: String,
    /// Whether it has ended.
    pub state: AdditionState,
    /// The current step, or the last one.
    pub step: AdditionStep,
    /// Why the step failed.
    pub failure: Option<String>,
    /// The server classes of the selected pools.
    pub classes: Vec<DiscoveredClass>,
    /// The plugin's health notes, and remarks on the pools.
    pub notes: Vec<String>,
    /// The runner gateway, once it is known.
    pub gateway: Option<GatewayAddress>,
    /// Whether this addition opens the gateway.
    pub opens_gateway: bool,
    /// The test job's name, once it is submitted.
    pub job: Option<String>,
    /// The platform's reason why the job has not started.
    pub waiting: Option<String>,
    /// The plugin's entry and its pools, in the format of the configuration file.
    #[schema(value_type = Option<Object>)]
    pub registration: Option<Value>,
}
