//! Request and response types of `/v1/machines`, `/v1/hosted-machines` and `/v1/pools/{pool}/machines`.

use crate::pools::QuantityView;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The user of the operations on machines that are charged as rent. No account can have this name.
pub const RENT_USER: &str = "(rent)";
/// The user whose login gets the SSH keys, unless the pool names another.
pub const DEFAULT_LOGIN: &str = "causeway";

/// The state of a machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MachineState {
    /// It is ordered. `reason` says what it waits for.
    #[default]
    Creating,
    /// It runs, and is charged.
    Ready,
    /// It is switched off, and keeps its disk.
    Stopped,
    /// It is being switched on or restarted.
    Starting,
    /// It is being switched off.
    Stopping,
    /// It is getting a new size.
    Resizing,
    /// It is being deleted, and is not charged.
    Deleting,
    /// It was deleted.
    Deleted,
    /// Its platform could not create it, or reports an error. It is not charged.
    Failed,
    /// Its platform does not have it. It is not charged, and becomes ready again if it returns.
    Lost,
}

impl MachineState {
    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Creating => "creating",
            Self::Ready => "ready",
            Self::Stopped => "stopped",
            Self::Starting => "starting",
            Self::Stopping => "stopping",
            Self::Resizing => "resizing",
            Self::Deleting => "deleting",
            Self::Deleted => "deleted",
            Self::Failed => "failed",
            Self::Lost => "lost",
        }
    }

    /// Whether a change is in progress.
    pub fn is_changing(self) -> bool {
        matches!(self, Self::Creating | Self::Starting | Self::Stopping | Self::Resizing | Self::Deleting)
    }

    /// Whether the platform has the machine, or is about to. Such a machine counts against quotas.
    pub fn exists(self) -> bool {
        !matches!(self, Self::Deleted | Self::Failed | Self::Lost)
    }
}

/// A machine to rent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMachine {
    /// 1 to 32 of a-z, 0-9 and `-`.
    pub name: String,
    /// Its chips, as `MODEL:COUNT` or a count. Default: none.
    #[schema(example = "H800:8")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpus: Option<String>,
    /// Thousandths of cores. Default: the chips' share of a server, or two cores without chips.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_milli: Option<u64>,
    /// Default: the chips' share of a server, or 4 GiB without chips.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The least size of its disk. Default: what its image and platform give it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_bytes: Option<u64>,
    /// The name of an image that the pool lists. Default: the pool's default image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// At most 8 public keys, each as a line of `authorized_keys` without options. Their comments stay in this region.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ssh_keys: Vec<String>,
    /// Only this region's offers count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Only the offers of pools with this name count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
}

/// A new size for a machine. What is left out stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MachineSize {
    /// A count, or `MODEL:COUNT` with the model of its server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpus: Option<String>,
    /// Thousandths of cores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_milli: Option<u64>,
    /// Its memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The least size of its disk, which never shrinks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_bytes: Option<u64>,
}

/// A machine, as its region last reported it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RentedMachine {
    /// The id that its receipts, its platform and `/v1/operations` use.
    pub id: String,
    /// Its name in its project. A machine from `/v1/operations` is named by its id. Empty for a guest's machine.
    pub name: String,
    /// The project that owns it. Empty for a guest's machine.
    pub project: String,
    /// The region of that project.
    pub origin: String,
    /// The region that provides it.
    pub region: String,
    /// Its pool.
    pub pool: String,
    /// Its server class.
    pub class: String,
    /// The model of that class's chips.
    pub chip_model: Option<String>,
    /// Its state.
    pub state: MachineState,
    /// Why it waits, failed, was stopped or is lost, or why its region has not confirmed its state.
    pub reason: Option<String>,
    /// The code of that reason.
    pub reason_code: Option<String>,
    /// Whether the last creation, start, stop, resize or deletion failed. `reason` says why.
    pub last_change_failed: bool,
    /// Since when its region has not responded, RFC 3339 UTC. The machine keeps running.
    pub unreachable_since: Option<String>,
    /// What its provider announces, such as a drain.
    pub notice: Option<String>,
    /// The size that was ordered and is charged.
    pub size: QuantityView,
    /// The size that its platform reports, which may be rounded up.
    pub has: Option<QuantityView>,
    /// The name of its image, unless that is the platform's default.
    pub image: Option<String>,
    /// The user whose login has the SSH keys.
    pub login: Option<String>,
    /// Its addresses in its provider's network.
    pub addresses: Vec<String>,
    /// Its name on its platform, or its work order.
    pub handle: String,
    /// The price while it runs, in millionths per hour.
    pub price_hour_micro: u64,
    /// The price while it is stopped.
    pub stopped_hour_micro: u64,
    /// The currency of both.
    pub currency: String,
    /// For a machine that needs a work order: the lead time that its offer named, in seconds.
    pub lead_time_s: Option<u64>,
    /// The user who created it. Empty for a guest's machine.
    pub created_by: String,
    /// When it was ordered, RFC 3339 UTC.
    pub created_at: String,
}

/// How a pool rents machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct MachineTerms {
    /// Whether other regions may rent its machines. Pools that predate release 0.5.0 begin with `false`.
    pub guests: bool,
    /// The images that guests may boot: for each name that users type, the platform's name or id.
    pub images: BTreeMap<String, String>,
    /// The name in `images` for a machine that names none. Without one, the adapter's default applies.
    pub default_image: Option<String>,
    /// The user whose login gets the SSH keys. cloud-init creates it.
    pub login: String,
    /// The networks of its machines, such as `10.20.0.0/16`. `ssh` and `port-forward` connect only into these. Without
    /// any, they connect only to the addresses that a machine had at first.
    pub networks: Vec<String>,
    /// Whether a stopped machine costs as much as a running one. Otherwise only its storage is charged.
    pub charge_stopped: bool,
}

impl Default for MachineTerms {
    fn default() -> Self {
        Self {
            guests: true,
            images: BTreeMap::new(),
            default_image: None,
            login: DEFAULT_LOGIN.to_owned(),
            networks: Vec::new(),
            charge_stopped: false,
        }
    }
}

/// A change of a pool's [`MachineTerms`]. What is left out stays as it is. Existing machines keep their prices.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MachineTermsChange {
    /// Whether other regions may rent further machines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guests: Option<bool>,
    /// Images to list or, with `null`, to remove.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, Option<String>>,
    /// A listed name, or an empty string for the adapter's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_image: Option<String>,
    /// A Unix user name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
    /// Replaces the networks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networks: Option<Vec<String>>,
    /// Whether a stopped machine costs as much as a running one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub charge_stopped: Option<bool>,
}
