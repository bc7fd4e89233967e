//! Plugin status as shown by the API and the CLI.

use cpi::ids::ContentDigest;
use serde::Serialize;

/// The lifecycle state of a plugin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PluginState {
    /// Not started, because nothing has called it yet.
    Idle,
    /// Being started, or waiting to be started again.
    Starting,
    /// At least one process takes calls.
    Running,
    /// It failed too often, or in a way that a restart cannot fix.
    Quarantined,
}

/// The status of a plugin.
#[derive(Debug, Clone, Serialize)]
pub struct PluginView {
    /// Its name.
    pub name: String,
    /// Current state.
    pub state: PluginState,
    /// Expected content digest of its program or image; absent for a remote plugin.
    pub sha256: Option<ContentDigest>,
    /// The content digest of the version that `rollback` would restore.
    pub previous_sha256: Option<ContentDigest>,
    /// Its processes.
    pub instances: Vec<InstanceView>,
    /// How often a process of it was started.
    pub starts: u64,
    /// How many of its processes failed.
    pub failures: u64,
    /// Why it is quarantined, or why its last process failed.
    pub reason: Option<String>,
    /// Recent events, newest last.
    pub history: Vec<String>,
    /// JSON Schema of its configuration, once a process has reported it.
    pub config_schema: Option<serde_json::Value>,
}

/// A process of a plugin.
#[derive(Debug, Clone, Serialize)]
pub struct InstanceView {
    /// Sequence number among the plugin's processes.
    pub number: u64,
    /// The PID; 0 unless it is a child process of the node.
    pub pid: u32,
    /// Where it runs, as display text.
    pub place: String,
    /// The backend's kind.
    pub backend: String,
    /// The plugin's version.
    pub version: String,
    /// The negotiated protocol version.
    pub protocol: u32,
    /// Uptime in ms.
    pub up_ms: u64,
    /// Calls in flight.
    pub calls: usize,
    /// The number of calls that it responded to.
    pub answers: u64,
    /// Whether it reported ready at its last heartbeat.
    pub ready: bool,
    /// The health notes from that heartbeat.
    pub notes: Vec<String>,
}
