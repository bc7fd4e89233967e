//! The northbound contract: the interface that every backend offers to the node, whatever its platform.
//!
//! An `Adapter` lists its pools with `inventory` and executes runs. `submit` takes a `RunRequest` and returns once the
//! intent is on disk and the run is starting. The node then extends the run's lease with `renew`, may `cancel` it, and
//! calls `remove` after its end. Optional methods have defaults, so a backend implements only what its platform
//! supports.
//!
//! A `RunKey` names the run in all these calls. `status` returns its `RunStatus`, which has its `RunState`. `watch`
//! sends changes as `RunEvent`s, but those may be late, duplicated or reordered, so `status` is authoritative.
//!
//! The node persists each run's intent and outcome. A backend must be able to recover all its state from its platform
//! and Causeway's tags, because runs outlive both processes. After a lost response the node cannot know whether a call
//! took effect, so every call may be repeated: `submit` with the same `RunKey` returns the existing run. An
//! `AdapterError` states whether the same call may succeed later.

pub use crate::attach::{AttachError, RunStream, Target};
pub use crate::run_key::RunKey;

use crate::host::{HostReport, HostRequest};
use crate::job::{CheckpointFound, FolderHold, RunOptions};
use crate::limits::PoolLimits;
use crate::resources::{
    Capabilities, InventoryEvent, PowerAction, ProvisionRequest, Reservation, ReserveRequest, Resource, ResourceTag,
};
use crate::role::RunRole;
use crate::ticket::RunnerTicket;
use crate::volume::{ExportPiece, ExportRequest, VolumeReport, VolumeRequest};
use async_trait::async_trait;
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, PoolSpec, Quantity};
use cpi::task::job::{CURRENT_TASK_VARIABLE, JobFeatures, TASK_VARIABLE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Everything a backend needs to start a run. Inputs are files on the node's disk, verified against their digests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRequest {
    /// The run's tag.
    pub key: RunKey,
    /// The pool it runs in.
    pub pool: String,
    /// The server class chosen in the pool.
    pub class: String,
    /// Resources per server. Includes volumes if they are stored on the server.
    pub need: Quantity,
    /// Number of servers of the class that run the command at once; 1 unless the backend has the `gangs` capability.
    /// All ranks start or none does, and the first failure ends the others.
    #[serde(default = "one_rank")]
    pub ranks: u32,
    /// Program and arguments.
    pub command: Vec<String>,
    /// Container image, if any.
    pub image: Option<String>,
    /// Environment; the backend adds [`Self::own_variables`].
    pub env: BTreeMap<String, String>,
    /// Files to put into the run's folder.
    pub inputs: Vec<RunInput>,
    /// Files to keep after the end.
    pub outputs: Vec<RunOutput>,
    /// Scratch folders with dedicated space; only for backends with the `volumes` capability.
    #[serde(default)]
    pub volumes: Vec<RunVolume>,
    /// The run is ended with [`ReasonCode::TimeLimit`] after this time.
    pub max_runtime_ms: u64,
    /// The lease: without a renewal for this time the run freezes (`freeze_on_lapse`) until renewed or cancelled.
    pub lease_ttl_ms: u64,
    /// Whether a lapse freezes the run (`on_partition = stop`) or leaves it running (`finish`).
    pub freeze_on_lapse: bool,
    /// What the run is for.
    #[serde(default)]
    pub role: RunRole,
    /// The first task of the job, if the run's task continues one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_task: Option<TaskId>,
}

impl RunRequest {
    /// The id that all runs of the job have. Two of them may run at once, so only `key` identifies a run and its files.
    pub fn job_id(&self) -> TaskId {
        self.first_task.unwrap_or(self.key.task)
    }

    /// The variables that every backend adds to `env`.
    pub fn own_variables(&self) -> [(String, String); 4] {
        [
            (TASK_VARIABLE, self.job_id().to_string()),
            (CURRENT_TASK_VARIABLE, self.key.task.to_string()),
            ("CAUSEWAY_FENCE", self.key.fence.to_string()),
            ("CAUSEWAY_CHIPS", chips(self.need.chip_milli)),
        ]
        .map(|(name, value)| (name.to_owned(), value))
    }
}

/// Default for stored requests that have no `ranks` field.
fn one_rank() -> u32 {
    1
}

/// An input of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunInput {
    /// Relative path in the run's folder.
    pub path: String,
    /// Path of the content on the node's disk.
    pub source: PathBuf,
    /// Expected content digest.
    pub digest: ContentDigest,
    /// Whether to make the file executable.
    pub executable: bool,
}

/// An output of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunOutput {
    /// Relative path in the run's folder.
    pub path: String,
    /// Whether the run may succeed without producing this file.
    pub optional: bool,
}

/// A scratch volume, created when the run starts and deleted when the run is removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunVolume {
    /// Its name in the task: 1 to 32 lower-case letters, digits and hyphens.
    pub name: String,
    /// Path relative to the run's folder.
    pub path: String,
    /// Capacity in bytes.
    pub size_bytes: u64,
}

/// The lifecycle state of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum RunState {
    /// Accepted by the backend, not running yet.
    Starting,
    /// Running.
    Running,
    /// The lease lapsed and the run is stopped until it is renewed.
    Frozen,
    /// Finished, successfully or not.
    Ended(RunEnd),
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunEnd {
    /// The exit code, if the program exited.
    pub exit_code: Option<i32>,
    /// The signal that terminated the program, if any.
    pub signal: Option<i32>,
    /// `None` if the exit code is 0 and all required outputs exist.
    pub reason: Option<Reason>,
    /// Resources consumed.
    pub usage: Usage,
    /// Outputs found in the run's folder.
    pub outputs: Vec<OutputFound>,
}

/// An output file after the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputFound {
    /// Relative path in the run's folder, as declared.
    pub path: String,
    /// Path of the file on the node's disk.
    pub source: PathBuf,
    /// SHA-256 of the content.
    pub digest: ContentDigest,
    /// File size in bytes.
    pub size_bytes: u64,
}

pub use cpi::run::Usage;

/// A run as the backend knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunStatus {
    /// The run's tag.
    pub key: RunKey,
    /// Current state.
    pub state: RunState,
}

/// A state change of a run. Events may be late, duplicated or reordered; `status` is authoritative.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunEvent {
    /// The run that changed.
    pub key: RunKey,
    /// Its new state.
    pub state: RunState,
}

/// One of a run's two output streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// A piece of a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogChunk {
    /// Offset of the first byte in the stream.
    pub offset: u64,
    /// The bytes.
    pub bytes: Vec<u8>,
    /// Whether the run ended and nothing follows.
    pub end: bool,
}

/// A backend's kind, version and basic features.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdapterDescription {
    /// Backend kind, for example `local`.
    pub backend: String,
    /// Backend version.
    pub version: String,
    /// Whether it runs commands.
    pub runs_commands: bool,
    /// Whether it runs container images.
    pub runs_images: bool,
    /// Whether a run stops by itself once its lease lapsed.
    pub stops_on_lapse: bool,
    /// How reliable the reported capacity is.
    pub firmness: Firmness,
}

/// Result of a backend's health check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdapterHealth {
    /// Whether new runs can be started.
    pub ready: bool,
    /// Problems or limitations, such as a missing writable cgroup.
    pub notes: Vec<String>,
}

/// The error of an [`Adapter`] call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{reason}")]
pub struct AdapterError {
    /// Whether the same call may succeed later.
    pub retryable: bool,
    /// The reason shown to users.
    pub reason: Reason,
}

impl AdapterError {
    /// An error that retrying will not fix.
    pub fn fatal(code: ReasonCode, detail: impl Into<String>) -> Self {
        Self { retryable: false, reason: Reason::new(code, detail) }
    }

    /// A transient error: the call may be retried.
    pub fn passing(code: ReasonCode, detail: impl Into<String>) -> Self {
        Self { retryable: true, reason: Reason::new(code, detail) }
    }

    /// The error for an operation that the backend does not support. `verb` completes "the backend cannot ...".
    pub fn unsupported(verb: &str) -> Self {
        Self::fatal(ReasonCode::BackendUnsupported, format!("the backend cannot {verb}"))
    }
}

/// Rejects a run with several ranks. For backends without gang support.
pub fn on_one_server(request: &RunRequest) -> Result<(), AdapterError> {
    if request.ranks == 1 { Ok(()) } else { Err(AdapterError::unsupported("run one task on several servers")) }
}

/// Refuses more ranks than a class has servers.
pub fn has_servers(class: &str, servers: u32, ranks: u32) -> Result<(), AdapterError> {
    if ranks <= 1 || ranks <= servers {
        return Ok(());
    }
    let why = format!("class {class} has {servers} servers for {ranks} ranks");
    Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, why))
}

/// Rejects a run that needs more cores or memory than an empty server of its class has, or more ranks than the class
/// has servers. A class that is not in `pools` is left to the caller.
pub fn fits_class(pools: &[PoolSpec], request: &RunRequest) -> Result<(), AdapterError> {
    let classes = pools.iter().filter(|pool| pool.name == request.pool).flat_map(|pool| &pool.classes);
    let Some(class) = classes.into_iter().find(|class| class.name == request.class) else { return Ok(()) };
    let (has, need) = (&class.per_server, &request.need);
    if need.cpu_milli > has.cpu_milli || need.memory_bytes > has.memory_bytes {
        let why = format!("a server of class {} has {} thousandths of a core", class.name, has.cpu_milli);
        return Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, why));
    }
    has_servers(&class.name, class.servers, request.ranks)
}

/// Formats thousandths of a chip as the decimal in `CAUSEWAY_CHIPS`, such as `8` or `0.25`.
pub fn chips(milli: u64) -> String {
    let text = format!("{}.{:03}", milli / 1000, milli % 1000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// A backend that executes runs, and optionally manages machines, on one platform.
#[async_trait]
pub trait Adapter: Send + Sync + 'static {
    /// Returns the backend's kind, version and basic features.
    fn describe(&self) -> AdapterDescription;

    /// Checks whether the backend can start runs.
    async fn health(&self) -> AdapterHealth;

    /// Lists the backend's pools, configured or discovered.
    async fn inventory(&self) -> Result<Vec<PoolSpec>, AdapterError>;

    /// Returns the platform's limits, by pool. A pool without an entry has none. Polled together with `inventory`.
    async fn limits(&self) -> Result<BTreeMap<String, PoolLimits>, AdapterError> {
        Ok(BTreeMap::new())
    }

    /// Returns the platform's reason, by name, for each server of the pools that has failed. A server that is out of
    /// service on purpose has not. Polled together with `inventory`.
    async fn dead_servers(&self) -> Result<BTreeMap<String, String>, AdapterError> {
        Ok(BTreeMap::new())
    }

    /// Reports the disk and chips of the machine on which the backend runs commands. Empty for other backends.
    async fn check_host(&self, request: HostRequest) -> Result<HostReport, AdapterError> {
        let _ = request;
        Ok(HostReport::default())
    }

    /// Returns what each rank of a running run is using. Empty if the backend does not measure that.
    async fn usage(&self, key: RunKey) -> Result<Vec<crate::usage::Sample>, AdapterError> {
        let _ = key;
        Ok(Vec::new())
    }

    /// Returns the digest, as `sha256:HEX`, that the tag of a run's image stood for on each rank that has pulled it. The
    /// task's later runs get the image by that digest. Empty if the backend does not know it.
    async fn image_digests(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        let _ = key;
        Ok(Vec::new())
    }

    /// Returns the digest, as `sha256:HEX`, of all that each rank has fetched from the run's URL inputs. The task's
    /// later runs get it in [`crate::job::DOWNLOADS_DIGEST_VARIABLE`]. Empty if the backend does not know it.
    async fn download_digests(&self, key: RunKey) -> Result<Vec<String>, AdapterError> {
        let _ = key;
        Ok(Vec::new())
    }

    /// Starts a run, or finds the one that has this key. Returns once the intent is on disk and the run is starting.
    async fn submit(&self, request: RunRequest) -> Result<RunStatus, AdapterError>;

    /// Like `submit`, for backends with the `by_runner` capability: the job executes `causeway-runner` with this
    /// ticket.
    async fn submit_by_runner(&self, request: RunRequest, ticket: RunnerTicket) -> Result<RunStatus, AdapterError> {
        let _ = (request, ticket);
        Err(AdapterError::unsupported("start the runner"))
    }

    /// Returns a run's status, or `None` if no run has this key.
    async fn status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError>;

    /// Whether a person prepares each run on a work order. Such a backend refuses or ends a run with `PolicyRefused` only
    /// if its order was not fulfilled.
    fn uses_work_orders(&self) -> bool {
        false
    }

    /// What the coordinator of a run that has ended or was refused found to be the cause. `None` without a coordinator.
    fn verdict(&self, key: RunKey) -> Option<consensus_gang::Verdict> {
        let _ = key;
        None
    }

    /// Returns why an accepted run has not started. `None` if it is running or has ended, or if the platform gives no
    /// reason.
    async fn waiting(&self, key: RunKey) -> Result<Option<Reason>, AdapterError> {
        let _ = key;
        Ok(None)
    }

    /// Lists all known runs, including ended ones. A restarted node uses this to re-attach to them.
    async fn list(&self) -> Result<Vec<RunStatus>, AdapterError>;

    /// A subscription to changes of all runs.
    fn watch(&self) -> tokio::sync::broadcast::Receiver<RunEvent>;

    /// At most `bytes_max` bytes of a log from `offset`. Empty and not `end` while the run has not written more.
    /// If the bytes at `offset` were left out of a long log, the chunk starts at a later offset.
    async fn logs(
        &self,
        key: RunKey,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError>;

    /// Reads the time index of a run's logs, as `logs` reads a log. It consists of 24-byte marks: the Unix time of a
    /// write in ms, and the lengths of stdout and stderr before it, each a little-endian `u64`. Empty if there is none.
    async fn log_index(&self, key: RunKey, offset: u64, bytes_max: usize) -> Result<LogChunk, AdapterError> {
        let _ = (key, bytes_max);
        Ok(LogChunk { offset, bytes: Vec::new(), end: true })
    }

    /// Reads a log of one rank of a gang, or without `stream` its time index.
    async fn rank_log(
        &self,
        key: RunKey,
        rank: u32,
        stream: Option<LogStream>,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        let _ = (key, rank, stream, offset, bytes_max);
        Err(AdapterError::unsupported("read the log of one rank"))
    }

    /// Whether a run's logs may stand still although it does not: it is out of contact, or is sending its files.
    fn is_silence_expected(&self, key: RunKey) -> bool {
        let _ = key;
        false
    }

    /// Opens a stream into one rank of a running run.
    async fn attach(&self, key: RunKey, rank: u32, target: Target) -> Result<RunStream, AttachError> {
        let _ = (key, rank, target);
        Err(AttachError::unsupported())
    }

    /// Extends a run's lease to `ttl_ms` from now, and resumes the run if it is frozen.
    async fn renew(&self, key: RunKey, ttl_ms: u64) -> Result<(), AdapterError>;

    /// Renews several leases to `until`, and returns the failures. By default it calls [`Self::renew`] for each in turn.
    async fn renew_all(&self, keys: Vec<RunKey>, until: tokio::time::Instant) -> Vec<(RunKey, AdapterError)> {
        let mut failures = Vec::new();
        for key in keys {
            // Recompute the TTL for each run, so a slow backend does not lengthen later leases.
            let ttl_ms = until.saturating_duration_since(tokio::time::Instant::now()).as_millis() as u64;
            failures.extend(self.renew(key, ttl_ms.max(1)).await.err().map(|error| (key, error)));
        }
        failures
    }

    /// Asks a run to terminate, and after `grace_ms` kills everything that it started. Idempotent.
    async fn cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError>;

    /// Forgets an ended run and removes its folder. Idempotent.
    async fn remove(&self, key: RunKey) -> Result<(), AdapterError>;

    // ---- job features: only for backends with the matching `job_features` ----

    /// Returns the job features that the backend supports.
    fn job_features(&self) -> JobFeatures {
        JobFeatures::NONE
    }

    /// Like `submit`, with options. A backend must honour every option of its `job_features`.
    async fn submit_job(&self, request: RunRequest, options: RunOptions) -> Result<RunStatus, AdapterError> {
        if !options.is_empty() {
            return Err(AdapterError::unsupported("run a task with these options"));
        }
        self.submit(request).await
    }

    /// Keeps a folder in the backend's own cache until the run `key` is removed, and returns whether it is complete.
    /// Called before the run is submitted, and only with the job feature `CACHE`.
    async fn hold_folder(&self, key: RunKey, folder: FolderHold) -> Result<bool, AdapterError> {
        let _ = (key, folder);
        Err(AdapterError::unsupported("cache folders"))
    }

    /// Like [`Self::hold_folder`], with parts that are unpacked as they arrive. `None` if the backend cannot do that.
    async fn fill_folder(
        &self,
        key: RunKey,
        fill: crate::job::FolderFill,
    ) -> Result<Option<crate::job::FillState>, AdapterError> {
        let _ = (key, fill);
        Ok(None)
    }

    /// Deletes folders from the backend's own cache, each as soon as no run holds it. Returns those that may remain.
    async fn purge_folders(
        &self,
        folders: Vec<cpi::ids::ContentDigest>,
    ) -> Result<Vec<cpi::ids::ContentDigest>, AdapterError> {
        Ok(folders)
    }

    /// Returns the run's latest checkpoint if its sequence number is greater than `after`.
    async fn checkpoint(&self, key: RunKey, after: u64) -> Result<Option<CheckpointFound>, AdapterError> {
        let _ = (key, after);
        Ok(None)
    }

    /// The calls by which checkpoints and outputs move as chunks. Without them they move as whole files.
    fn chunks(&self) -> Option<&dyn crate::chunks::ChunkBackend> {
        None
    }

    /// Creates, grows, inspects or deletes a lasting volume. Only with the job feature `LASTING_VOLUMES`.
    async fn manage_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        let _ = request;
        Err(AdapterError::unsupported("keep lasting volumes"))
    }

    /// Reads a lasting volume for a snapshot. If the backend cannot, a task reads it.
    async fn export_volume(&self, request: ExportRequest) -> Result<ExportPiece, AdapterError> {
        let _ = request;
        Err(AdapterError::unsupported("export volumes"))
    }

    /// Returns whether one rank of a [gang](crate::gang) is ready for its command. With `release`, lets that start.
    /// Idempotent, and only called with the job feature `RANKS`.
    async fn barrier(&self, key: RunKey, release: bool) -> Result<bool, AdapterError> {
        let _ = (key, release);
        Err(AdapterError::unsupported("run one rank of a gang"))
    }

    /// Returns the state of one rank's checkpoints. Only called with the job feature `RANKS`.
    async fn rank_checkpoint(&self, key: RunKey) -> Result<crate::gang::RankCheckpoint, AdapterError> {
        let _ = key;
        Err(AdapterError::unsupported("run one rank of a gang"))
    }

    /// Describes what a starting run is doing, such as pulling its image or downloading an input.
    async fn progress(&self, key: RunKey) -> Result<Option<String>, AdapterError> {
        let _ = key;
        Ok(None)
    }

    // ---- machines: only for backends with the matching `capabilities` ----

    /// Returns the optional features that the backend supports.
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    /// Streams all servers and volumes, then [`InventoryEvent::Synced`], then with `follow` each change until the
    /// receiver is dropped. A slow receiver applies backpressure; no event is dropped.
    async fn servers(&self, follow: bool) -> Result<tokio::sync::mpsc::Receiver<InventoryEvent>, AdapterError> {
        let _ = follow;
        Err(AdapterError::unsupported("list individual servers"))
    }

    /// Reserves capacity on the platform, or extends the reservation with this key.
    async fn reserve(&self, request: ReserveRequest) -> Result<Reservation, AdapterError> {
        let _ = request;
        Err(AdapterError::unsupported("reserve capacity"))
    }

    /// Releases a reservation. Idempotent.
    async fn unreserve(&self, key: RunKey) -> Result<(), AdapterError> {
        let _ = key;
        Err(AdapterError::unsupported("reserve capacity"))
    }

    /// Starts creating a machine, or returns the existing one with this tag. It gets at least the requested size, its disk
    /// included. It admits only the node, and a worker also the other workers. A backend that cannot ensure that must
    /// declare [`PoolLimits::unisolated`].
    async fn provision(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        let _ = request;
        Err(AdapterError::unsupported("make machines"))
    }

    /// Resizes a machine.
    async fn modify(&self, tag: ResourceTag, need: Quantity) -> Result<Resource, AdapterError> {
        let _ = (tag, need);
        Err(AdapterError::unsupported("change machines"))
    }

    /// Switches a machine on or off. A guest may need minutes to shut down, so the node repeats a stop until it has taken effect.
    async fn power(&self, tag: ResourceTag, action: PowerAction) -> Result<Resource, AdapterError> {
        let _ = (tag, action);
        Err(AdapterError::unsupported("switch machines"))
    }

    /// Deletes a machine. Idempotent.
    async fn release(&self, tag: ResourceTag) -> Result<Resource, AdapterError> {
        let _ = tag;
        Err(AdapterError::unsupported("delete machines"))
    }

    /// Returns a machine's status, or `None` if no machine has this tag.
    async fn resource(&self, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
        let _ = tag;
        Err(AdapterError::unsupported("make machines"))
    }
}

/// Builds the result of a run for which no runner reported one: no exit code, usage or outputs.
pub fn without_program(reason: Reason) -> RunEnd {
    RunEnd { exit_code: None, signal: None, reason: Some(reason), usage: Usage::default(), outputs: Vec::new() }
}
