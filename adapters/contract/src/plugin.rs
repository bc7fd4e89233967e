//! The limits and errors of the plugin host that the node's configuration and HTTP API also use.

use serde::{Deserialize, Serialize};

/// Maximum number of plugins per node.
pub const PLUGINS_MAX: usize = 64;

/// Whether `name` is a valid plugin name.
pub fn is_name(name: &str) -> bool {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=32).contains(&name.len()) && name.chars().all(good)
}

/// Resource limits of a plugin process; 0 means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Memory in bytes; a process that exceeds it is killed and replaced. Default 256 MiB.
    pub memory_bytes: u64,
    /// Thousandths of a core. Enforced by a cgroup if available; otherwise a process is replaced if its average over
    /// ten heartbeats exceeds this. Default 2,000.
    pub cpu_milli: u64,
    /// Open files. Child processes inherit the limit. Default 1,024.
    pub files: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { memory_bytes: 256 << 20, cpu_milli: 2000, files: 1024 }
    }
}

/// There is no such plugin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no plugin is called {name:?}")]
pub struct UnknownPlugin {
    /// The requested name.
    pub name: String,
}

/// Why a swap failed. The old version keeps running.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SwapError {
    /// The new version did not start or was not healthy.
    #[error("the new version is not healthy, so the old one keeps running: {why}")]
    Unhealthy {
        /// The failure.
        why: String,
    },
    /// The old version's calls did not drain in time; only for exclusive backends.
    #[error("calls of the old version did not end within {waited_ms} ms, so it keeps running")]
    Busy {
        /// The drain timeout, in ms.
        waited_ms: u64,
    },
    /// There is no previous version.
    #[error("there is no earlier version to go back to")]
    NoPrevious,
    /// The node cannot swap a remote plugin.
    #[error(
        "plugin {name} dials in: start the new version alongside the old one; the newest healthy version gets the calls"
    )]
    Dialled {
        /// The plugin.
        name: String,
    },
    /// Another swap is in progress.
    #[error("another swap of this plugin is in progress")]
    UnderWay,
}
