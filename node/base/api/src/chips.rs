//! Request and response types of `/v1/chips`.

use crate::identifiers::ResolvedView;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The `health` of a chip that is in service.
pub const HEALTHY: &str = "healthy";

/// One chip, as its owner knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChipView {
    /// Its identifier: that of its pool, with a path.
    pub cpi: String,
    /// The unique id in that path, such as `S5D41402ABC4B2A76B971`.
    pub chip_uid: String,
    /// The owner's region.
    pub region: String,
    /// Its pool.
    pub pool: String,
    /// The worker's name, or `@node`.
    pub server: String,
    /// The device's id on that server, such as `GPU-5fd4`.
    pub device: String,
    /// Its dictionary code, such as `NVH800S80`.
    pub model: String,
    /// `healthy`, or why it gets no runs: `quarantined`, `excluded`, `shutting_down`, `offline` or `unavailable`.
    pub health: String,
    /// What was found, unless it is healthy.
    pub reason: Option<String>,
    /// Whether a run has it, or a part of it.
    pub in_use: bool,
}

/// The result of resolving the identifier of a chip that is not in the registry.
#[derive(Debug, Clone, Serialize)]
pub struct ResolvedChip {
    /// The state, revision and status are those of its pool's identifier.
    #[serde(flatten)]
    pub resolved: ResolvedView,
    /// The owner's response.
    pub chip: ChipView,
}

/// Selects chips.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ChipsQuery {
    /// The owner's region. Default: this one, unless only one other region has the pool.
    pub region: Option<String>,
    /// Only the chips of this pool.
    pub pool: Option<String>,
    /// A filter on the chips' identifiers. `address` also matches a server's name, and `chip_uid` a device's id.
    pub filter: Option<String>,
    /// Page size, 1 to 1,000. Default 50.
    pub limit: Option<usize>,
    /// `next_page_token` of the previous page.
    pub page_token: Option<String>,
}

/// Names one chip.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ChipQuery {
    /// The chip's identifier.
    pub cpi: String,
}

/// A time during which a chip was out of service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChipFaultView {
    /// The server that had the chip: a worker's name, or `@node`.
    pub server: String,
    /// `quarantined`, `excluded` or `unavailable`.
    pub state: String,
    /// What was found, or the operator's reason.
    pub reason: String,
    /// When it began, RFC 3339 UTC.
    pub since: String,
    /// When it ended, RFC 3339 UTC. Null while it lasts.
    pub until: Option<String>,
}

/// A chip with its faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChipHistoryView {
    /// Its present state.
    pub chip: ChipView,
    /// Its latest 100 faults, oldest first.
    pub faults: Vec<ChipFaultView>,
}

/// Who may see a pool's chips.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChipPrivacy {
    /// If true, other regions cannot list or resolve them, or confine tasks to them.
    pub private: bool,
}

/// A chip that a run had.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AssignedChipView {
    /// Its identifier. Null if its pool has none.
    pub cpi: Option<String>,
    /// The worker's name, or `@node`.
    pub server: String,
    /// The device's id on that server, such as `GPU-5fd4`.
    pub device: String,
    /// Its dictionary code, such as `NVH800S80`.
    pub model: String,
}

/// The chips of one run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunChipsView {
    /// Run number, from 1.
    pub run: u32,
    /// Its fence, as `epoch.member.attempt`.
    pub fence: String,
    /// The region where it ran.
    pub region: String,
    /// The chips of all its ranks.
    pub chips: Vec<AssignedChipView>,
    /// Why they are not known.
    pub problem: Option<String>,
}
