//! Request and response types of `/v1/adapters`.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use utoipa::ToSchema;

/// An adapter: the backend that runs the work of pools.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdapterView {
    /// The name that pools give as their `backend`.
    pub name: String,
    /// The kind of backend.
    pub backend: String,
    /// Its version.
    pub version: String,
    /// `built_in`, `configured` (a plugin in the configuration) or `registered` (a plugin added at run time).
    pub origin: String,
    /// For a plugin: `idle`, `starting`, `running` or `quarantined`.
    pub state: Option<String>,
    /// Whether new runs can be started.
    pub ready: bool,
    /// Whether it runs commands.
    pub runs_commands: bool,
    /// Whether it runs container images.
    pub runs_images: bool,
    /// Whether a run stops on its own when its lease expires.
    pub stops_on_lapse: bool,
    /// Whether it can reserve capacity on its platform.
    pub reserves: bool,
    /// Whether it can create, modify and delete machines.
    pub provisions: bool,
    /// Location of tasks' scratch volumes: `server`, `platform`, or `none` if they are not supported.
    pub volumes: String,
    /// Whether it runs one task on several servers at once.
    pub gangs: bool,
    /// Whether it lists its platform's servers.
    #[serde(default)]
    pub lists_servers: bool,
    /// How firm offers are: `held`, `reserved` or `estimate`.
    pub firmness: String,
    /// The pools it drives.
    pub pools: Vec<String>,
    /// Current problems and limitations.
    pub notes: Vec<String>,
}

/// An adapter and the status of its plugin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AdapterDetail {
    /// The adapter.
    pub adapter: AdapterView,
    /// The plugin. Null for a built-in adapter.
    pub plugin: Option<PluginDetail>,
    /// Whether the conformance suite has been run for it since the node started.
    #[serde(default)]
    pub tested: bool,
}

/// A plugin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PluginDetail {
    /// SHA-256 of the program, or the image id. Null for a remote plugin.
    pub sha256: Option<String>,
    /// SHA-256 or image id of the version that a rollback would restore.
    pub previous_sha256: Option<String>,
    /// The processes that accept calls.
    pub processes: Vec<PluginProcess>,
    /// Number of process starts.
    pub starts: u64,
    /// Number of process failures.
    pub failures: u64,
    /// Why it is quarantined, or why its last process failed.
    pub reason: Option<String>,
    /// Lifecycle events, newest last.
    pub history: Vec<String>,
    /// JSON Schema of the plugin's configuration, once a process has reported it.
    #[schema(value_type = Option<Object>)]
    pub config_schema: Option<serde_json::Value>,
}

/// A process of a plugin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PluginProcess {
    /// Sequence number among the plugin's processes.
    pub number: u64,
    /// The PID, or 0 if the process is not a child of the node.
    pub pid: u32,
    /// The local process, the container, or the address that it connected from.
    pub place: String,
    /// The plugin's version.
    pub version: String,
    /// The negotiated protocol version.
    pub protocol: u32,
    /// Uptime in milliseconds.
    pub up_ms: u64,
    /// Calls in flight.
    pub calls: u64,
    /// Calls completed.
    pub answers: u64,
    /// Whether its last heartbeat reported it ready.
    pub ready: bool,
    /// Notes from its last heartbeat.
    pub notes: Vec<String>,
}

/// The most recent log lines of a plugin, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdapterLog {
    /// Each line is prefixed with its process number and stream. Credentials are redacted.
    pub lines: Vec<String>,
}

/// A plugin to register at run time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RegisterPlugin {
    /// The name that its pools give as their `backend`: 1 to 32 lower-case letters, digits and hyphens.
    #[schema(example = "slurm-east")]
    pub name: String,
    /// The program, which must be under the node's `adapters.host.plugins_dir`. Default: the plugin of this name in
    /// that folder.
    #[schema(value_type = Option<String>)]
    #[serde(default)]
    pub path: Option<PathBuf>,
    /// The program's arguments. No secrets.
    #[serde(default)]
    pub args: Vec<String>,
    /// Expected SHA-256 of the program. Omit it for a remote plugin.
    #[schema(example = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855")]
    #[serde(default)]
    pub sha256: Option<String>,
    /// Whether the plugin runs elsewhere and connects with a client certificate from `causeway adapter invite`.
    #[serde(default)]
    pub remote: bool,
    /// The plugin's configuration. Put secrets in the vault, not here.
    #[schema(value_type = Object)]
    #[serde(default)]
    pub config: serde_json::Map<String, serde_json::Value>,
    /// Names of the vault secrets to send with each call.
    #[serde(default)]
    pub credentials: Vec<String>,
    /// How many processes share the calls, 1 to 8. Default 1.
    #[serde(default)]
    pub replicas: Option<u8>,
    /// Resource limits per process: `memory_bytes`, `cpu_milli`, `files`.
    #[schema(value_type = Object)]
    #[serde(default)]
    pub limits: adapter_contract::Limits,
    /// Its pools, as the configuration would declare them.
    #[schema(value_type = Vec<Object>)]
    #[serde(default)]
    pub pools: Vec<cpi::resource::PoolSpec>,
}

/// A new version of a plugin. A program can only be replaced by a program, and an image by an image.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SwapPlugin {
    /// The program, which must be under the node's `adapters.host.plugins_dir`.
    #[schema(value_type = Option<String>)]
    #[serde(default)]
    pub path: Option<PathBuf>,
    /// The image, from the same repository as the one that the configuration names.
    #[schema(example = "registry.example/causeway-slurm:2")]
    #[serde(default)]
    pub image: Option<String>,
    /// Its arguments.
    #[serde(default)]
    pub args: Vec<String>,
    /// Expected SHA-256 of the program, or the image id.
    pub sha256: String,
}

/// A request to run the conformance suite.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TestPlugin {
    /// Must be true, to confirm that the suite starts and stops real runs, and creates and deletes machines if the
    /// backend can.
    pub starts_runs: bool,
    /// The pool, which must be cordoned and have no runs. Default: the adapter's only pool.
    #[serde(default)]
    pub pool: Option<String>,
    /// The server class. Default: the pool's first class without chips, or else its first class.
    #[serde(default)]
    pub class: Option<String>,
}

/// Status and results of an adapter's conformance suite.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdapterTestView {
    /// The adapter.
    pub adapter: String,
    /// `running` or `done`.
    pub state: String,
    /// The pool.
    pub pool: String,
    /// The server class.
    pub class: String,
    /// Number of cases that passed.
    pub passed: u32,
    /// Number of cases for features that the backend does not offer.
    pub not_offered: u32,
    /// Number of cases that failed.
    pub failed: u32,
    /// All cases, once it is done.
    pub cases: Vec<CaseView>,
}

/// A case of the suite.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CaseView {
    /// The name of the case.
    pub case: String,
    /// The kind of accelerator, for cases about one.
    pub chip: Option<String>,
    /// `held` (passed), `not_offered` or `failed`.
    pub state: String,
    /// The error, if the case failed.
    pub failure: Option<String>,
    /// The substitute that was tested, if the case's own condition could not be produced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instead: Option<String>,
}
