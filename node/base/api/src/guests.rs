//! The users of other regions, as a provider traces and bans them, and as their origin resolves them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A user of another region that has run work here, or is banned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PseudonymView {
    /// Such as `5f0c1d9be2a47733c08a61de@beijing`. All users of an origin of release 0.4.0 are `unnamed` there.
    pub guest: String,
    /// Its region.
    pub origin: String,
    /// How many runs it has here now, without its machines.
    pub running: u32,
    /// When its newest task or machine started here, RFC 3339 UTC.
    pub last_started_at: Option<String>,
    /// Present if it is banned.
    pub ban: Option<BanView>,
}

/// Why and since when a guest is banned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BanView {
    /// The explanation that its user sees. It may be empty.
    pub reason: String,
    /// Whether its runs and machines were stopped.
    pub stop: bool,
    /// The user of this region who banned it.
    pub banned_by: String,
    /// RFC 3339 UTC.
    pub banned_at: String,
}

/// A request to ban a guest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewBan {
    /// Shown to the guest. At most 250 characters, without control characters.
    pub reason: String,
    /// Also evict its runs and stop its machines.
    pub stop: bool,
    /// With `stop`: the most seconds that a run gets to save its checkpoint, 1 to 3600. Default 5.
    pub grace_s: Option<u64>,
    /// Ban it although it has run nothing here, for example on another site's report.
    pub unseen: bool,
}

/// What a guest ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GuestWork {
    /// A batch task, an element of an array, a build, or a copy of a volume.
    Task,
    /// A replica of a service.
    Replica,
    /// One start of a workspace.
    Workspace,
    /// A rented machine, from its order to its deletion.
    Machine,
}

/// One run or machine of a guest in this region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GuestRunView {
    /// Such as `5f0c1d9be2a47733c08a61de@beijing`.
    pub guest: String,
    /// The id of the task or the machine.
    pub task: String,
    /// The run's fence. A machine has none.
    pub fence: Option<String>,
    /// What it is.
    pub kind: GuestWork,
    /// The pool.
    pub pool: String,
    /// The worker of each rank, or its class and number. For a machine, its id on the platform and its addresses.
    pub hosts: Vec<String>,
    /// RFC 3339 UTC.
    pub started_at: String,
    /// RFC 3339 UTC. Absent while it lasts.
    pub ended_at: Option<String>,
}

/// Who is behind a pseudonym of this region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResolvedPseudonym {
    /// Such as `5f0c1d9be2a47733c08a61de@beijing`.
    pub guest: String,
    /// The user, who may have been deleted since. Absent for a probe.
    pub user: Option<String>,
    /// Whether it was a probe, with which this node tested a provider.
    pub is_probe: bool,
    /// The projects in which the user has had tasks or machines.
    pub projects: Vec<String>,
}
