//! Request and response types of `/v1/hosts` and of drains. A host is a worker, or the node's own machine.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The name of the machine on which the node's `local` pools run.
pub const NODE_HOST: &str = "@node";
/// The latest deadline of a drain: 90 days.
pub const DEADLINE_S_MAX: u64 = 7_776_000;

/// What can be taken out of service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostPart {
    /// The whole machine.
    #[default]
    Machine,
    /// The disk of the runs' folders. Without it the machine takes no runs.
    Disk,
    /// One accelerator.
    Chip,
}

impl HostPart {
    /// The name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Machine => "machine",
            Self::Disk => "disk",
            Self::Chip => "chip",
        }
    }
}

/// Why a part gets no new runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostState {
    /// It failed a check, or runs in a row. It stays out until an operator returns it.
    Quarantined,
    /// An operator took it out.
    Excluded,
    /// The machine is shutting down or rebooting.
    ShuttingDown,
    /// The worker is not connected.
    Offline,
    /// It has a problem that may end by itself, such as a full disk.
    #[default]
    Unavailable,
}

impl HostState {
    /// The name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Quarantined => "quarantined",
            Self::Excluded => "excluded",
            Self::ShuttingDown => "shutting_down",
            Self::Offline => "offline",
            Self::Unavailable => "unavailable",
        }
    }
}

/// A machine, disk or chip that is out of service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostFault {
    /// The worker's name, or `@node`.
    pub host: String,
    /// What is out of service.
    pub part: HostPart,
    /// The device's id, for a chip.
    pub chip: Option<String>,
    /// Why, and how it ends.
    pub state: HostState,
    /// What was found, or the operator's reason.
    pub reason: String,
    /// Since when (RFC 3339).
    pub since: String,
    /// Whether it is excluded, or its machine is drained, excluded or shutting down.
    pub planned: bool,
    /// The tasks that have had a run on it since then; at most 100.
    pub tasks: Vec<String>,
}

impl HostFault {
    /// Names the part, as in "the disk of worker gpu-3".
    pub fn subject(&self) -> String {
        let host =
            if self.host == NODE_HOST { "the node's machine".to_owned() } else { format!("worker {}", self.host) };
        match (&self.chip, self.part) {
            (Some(chip), _) => format!("chip {chip} of {host}"),
            (None, HostPart::Disk) => format!("the disk of {host}"),
            (None, _) => host,
        }
    }
}

impl std::fmt::Display for HostFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let separator = if self.reason.is_empty() { "" } else { ": " };
        write!(f, "{} is {}{separator}{}", self.subject(), self.state.name().replace('_', " "), self.reason)
    }
}

/// A machine on which this region runs commands itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostView {
    /// The worker's name, or `@node`.
    pub name: String,
    /// The ids of its accelerators.
    pub chips: Vec<String>,
    /// What is out of service.
    pub faults: Vec<HostFault>,
}

/// A request to take a machine or a chip out of service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ExcludeHost {
    /// Only this chip.
    pub chip: Option<String>,
    /// At most 200 characters. The owners of moved tasks see it.
    pub reason: Option<String>,
    /// Also stop its runs, so that their tasks are placed again.
    pub move_runs: bool,
}

/// A request to end the quarantine or exclusion of a machine and its disk, or of a chip.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReturnHost {
    /// This chip, instead of the machine.
    pub chip: Option<String>,
}

/// A request to drain a region, a pool or a worker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DrainRequest {
    /// Seconds after which the remaining runs get their grace period, save their checkpoints and are placed again.
    /// Without it, an earlier deadline stays. Uncordoning removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 7776000)]
    pub deadline_s: Option<u64>,
}
