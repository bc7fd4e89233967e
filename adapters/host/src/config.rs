//! Plugin configuration, resource limits and the host's timeouts.

pub use adapter_contract::{Limits, is_name};

use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// A program of a plugin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProgramSpec {
    /// Path of the executable. The host runs a copy, so a script must not rely on files in its own folder.
    pub path: PathBuf,
    /// Arguments. No secrets: every process of the machine can read them.
    #[serde(default)]
    pub args: Vec<String>,
    /// Expected content digest: `sha256:` and 64 hex digits. A program that differs is not run.
    pub sha256: ContentDigest,
}

/// A plugin's container image, which must already be present in the engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImageSpec {
    /// The image's name in the engine. Its entry point is the plugin.
    pub image: String,
    /// Arguments of the entry point. No secrets.
    #[serde(default)]
    pub args: Vec<String>,
    /// The image's id, or its digest in a registry. An image that differs is not run.
    pub sha256: ContentDigest,
    /// Host paths to bind-mount at the same path in the container; a `:ro` suffix makes one read-only.
    #[serde(default)]
    pub mounts: Vec<String>,
}

/// How a plugin is started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Launch {
    /// As a child process of the node.
    Program(ProgramSpec),
    /// As a container on the node's machine.
    Container(ImageSpec),
    /// Remotely, by its own supervisor. It dials in with a client certificate (see [`crate::Authority`]).
    Dialled,
}

impl Launch {
    /// The content digest of the program or image; `None` for a remote plugin.
    pub fn digest(&self) -> Option<ContentDigest> {
        match self {
            Self::Program(program) => Some(program.sha256),
            Self::Container(image) => Some(image.sha256),
            Self::Dialled => None,
        }
    }
}

impl std::fmt::Display for Launch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Program(program) => program.sha256.fmt(f),
            Self::Container(image) => write!(f, "{} ({})", image.image, image.sha256),
            Self::Dialled => f.write_str("a remote plugin"),
        }
    }
}

impl From<ImageSpec> for Launch {
    fn from(image: ImageSpec) -> Self {
        Self::Container(image)
    }
}

impl From<ProgramSpec> for Launch {
    fn from(program: ProgramSpec) -> Self {
        Self::Program(program)
    }
}

/// A plugin's current and previous versions, after swaps and rollbacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Versions {
    /// The version that runs or would be started.
    pub current: Launch,
    /// The version that a rollback restores.
    pub previous: Option<Launch>,
}

/// The configuration of one plugin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PluginSpec {
    /// The name that pools refer to in `backend`.
    pub name: String,
    /// How the plugin is started.
    pub launch: Launch,
    /// Its own configuration, which its schema describes. Default: an empty object.
    #[serde(default = "empty")]
    pub config: serde_json::Value,
    /// Names of the vault's secrets that each call carries. Default: none.
    #[serde(default)]
    pub credentials: Vec<String>,
    /// Number of processes that share the calls, 1 to 8; for a remote plugin, the number that may serve or stand by.
    /// Default 1, which is also the maximum for an exclusive backend.
    #[serde(default = "one")]
    pub replicas: u8,
    /// Resource limits per process.
    #[serde(default)]
    pub limits: Limits,
}

fn empty() -> serde_json::Value {
    serde_json::Value::Object(serde_json::Map::new())
}

fn one() -> u8 {
    1
}

/// Timeouts, intervals and rate limits of the plugin host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timing {
    /// Time for a new process to open its backend and, in a swap, to become healthy, in ms. Default 10,000.
    pub start_ms: u64,
    /// Timeout for one call, in ms. Default 10,000.
    pub call_ms: u64,
    /// How long a call waits for a plugin that is being started or replaced, in ms. Default 5,000.
    pub wait_ms: u64,
    /// Heartbeat interval, in ms. Default 1,000.
    pub heartbeat_ms: u64,
    /// Consecutive missed heartbeats after which a process is replaced; each times out after `heartbeat_ms`. Default 3.
    pub heartbeats_missed_max: u32,
    /// The first wait before a restart, in ms; it doubles, with jitter. Default 200.
    pub backoff_ms_min: u64,
    /// The longest wait before a restart, in ms. Default 30,000.
    pub backoff_ms_max: u64,
    /// Failures within `flap_window_ms` after which a plugin is quarantined. Default 5.
    pub flaps_max: u32,
    /// See `flaps_max`, in ms. Default 60,000.
    pub flap_window_ms: u64,
    /// How long a quarantine lasts, in ms; a reset and a swap end it. Default 600,000.
    pub quarantine_ms: u64,
    /// How long the old process may take to finish its calls in a swap, in ms. Default 30,000.
    pub drain_ms: u64,
    /// How long after a swap a failure triggers a rollback, in ms. Default 30,000.
    pub probation_ms: u64,
    /// Run events that a plugin may send per second. Default 20,000.
    pub events_per_second_max: u32,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            start_ms: 10_000,
            call_ms: 10_000,
            wait_ms: 5_000,
            heartbeat_ms: 1_000,
            heartbeats_missed_max: 3,
            backoff_ms_min: 200,
            backoff_ms_max: 30_000,
            flaps_max: 5,
            flap_window_ms: 60_000,
            quarantine_ms: 600_000,
            drain_ms: 30_000,
            probation_ms: 30_000,
            events_per_second_max: 20_000,
        }
    }
}

impl Timing {
    pub(super) fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms.max(1))
    }

    pub(super) fn call(&self) -> Duration {
        Duration::from_millis(self.call_ms)
    }

    pub(super) fn start(&self) -> Duration {
        Duration::from_millis(self.start_ms)
    }
}
