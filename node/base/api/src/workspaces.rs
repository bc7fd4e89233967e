//! Workspaces: tasks for interactive work, with a lasting home volume.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The fields of a task document that a workspace cannot have.
pub const BATCH_FIELDS: &[&str] = &[
    "run",
    "command",
    "args",
    "ranks",
    "variants",
    "outputs",
    "checkpoint",
    "shared_folder",
    "sweep",
    "each",
    "reuse",
    "array",
    "after",
    "after_any",
    "max_failures",
    "element_inputs",
    "deadline",
    "stall_timeout",
    "start",
];

/// A workspace's idle time, and the commonest fields of its task document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct WorkspaceSpec {
    /// A container image, which needs `sh` and `sleep`.
    pub image: Option<String>,
    /// Accelerators, such as `H800:1`.
    pub gpus: Option<String>,
    /// Cores, such as `4`. Default: the accelerators' share of the server, or 1.
    pub cpu: Option<String>,
    /// Memory, such as `16 GiB`. Default: the accelerators' share of the server, or 2 GiB.
    pub memory: Option<String>,
    /// Scratch storage outside the home volume, such as `50 GiB`.
    pub storage: Option<String>,
    /// The longest time from a start to its stop, such as `14d`. Default 7 days.
    pub max_runtime: Option<String>,
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// Secrets of the project, passed as variables.
    pub secrets: Vec<String>,
    /// It stops after being idle for this long; 0 for never. Default 3,600.
    pub idle_after_s: Option<u64>,
}

/// A workspace to create and start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewWorkspace {
    /// 1 to 27 of a-z, 0-9 and `-`. Its tasks have this name, and its volume is `NAME-home`.
    pub name: String,
    /// The size of its home volume. Default 20 GiB.
    #[serde(default)]
    pub size_bytes: Option<u64>,
    /// The region that keeps the volume and runs the workspace. Default: that of the best offer.
    #[serde(default)]
    pub region: Option<String>,
    /// A pool of that region. Default: that of the best offer.
    #[serde(default)]
    pub pool: Option<String>,
    /// Its idle time, and fields that override those of `document`.
    #[serde(default)]
    pub spec: WorkspaceSpec,
    /// A task document without a command: its inputs, environment, volumes, secrets, resources and placement.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schema(value_type = Object)]
    pub document: Map<String, Value>,
}

/// More time for a running workspace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExtendWorkspace {
    /// The time to add to this start. Later starts have the document's `max_runtime`.
    pub by_s: u64,
}

/// Options of one start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StartWorkspace {
    /// Start without accelerators, on 1 core and 2 GiB.
    pub without_chips: bool,
}

/// The state of a workspace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WorkspaceState {
    /// Its task waits for capacity, or is being staged.
    Starting,
    /// It can be entered.
    Running,
    /// Its task is ending.
    Stopping,
    /// Only its volume is charged.
    #[default]
    Stopped,
}

/// A workspace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WorkspaceView {
    /// Its id in the list of costs. A later workspace of the same name has another.
    #[serde(default)]
    pub id: String,
    /// Its name in its project.
    pub name: String,
    /// Its project.
    pub project: String,
    /// Its state.
    pub state: WorkspaceState,
    /// Why it waits, or why it has stopped if nobody stopped it.
    pub detail: Option<String>,
    /// The id of its current or last task.
    pub task: Option<String>,
    /// The region that keeps and runs it.
    pub region: String,
    /// The name of its home volume.
    pub volume: String,
    /// The id of that volume.
    #[serde(default)]
    pub volume_id: Option<String>,
    /// What it runs on.
    pub spec: WorkspaceSpec,
    /// Its whole task document, without its name, command and home.
    #[serde(default)]
    #[schema(value_type = Object)]
    pub document: Map<String, Value>,
    /// Whether its current or last task was started without accelerators.
    pub without_chips: bool,
    /// The time until it stops, once it has been warned that it is idle or its time limit is less than an hour away.
    pub stops_in_s: Option<u64>,
    /// While it runs: the time until its time limit.
    pub time_left_s: Option<u64>,
    /// If its provider could not extend the run: the time for which it starts again at its time limit.
    pub restarts_for_s: Option<u64>,
    /// What will stop it soon, and how to prevent that.
    pub warning: Option<String>,
    /// Who created it.
    pub created_by: String,
    /// When, RFC 3339 UTC.
    pub created_at: String,
}
