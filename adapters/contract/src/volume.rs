//! Lasting volumes: folders that a backend keeps from one run to the next.
//!
//! The node knows their owners, names and prices. A backend knows only an id, and gets a volume's `source` back as a
//! writable mount of each run that uses it.

use cpi::ids::TaskId;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The variable of a run's `env` that lists the ids of its lasting volumes, separated by commas. A backend that starts
/// the runner uses it to make their folders visible to the job.
pub const VOLUME_IDS_VARIABLE: &str = "CAUSEWAY_VOLUME_IDS";

/// The variable of a run's `env` that names its home folder, relative to the run's folder, if that is a volume.
pub const HOME_VARIABLE: &str = "CAUSEWAY_HOME";

/// The variable of a run's `env` that holds the name of its workspace, if it is one. Such a run is not stopped for a
/// full folder: its writes fail instead.
pub const WORKSPACE_VARIABLE: &str = "CAUSEWAY_WORKSPACE";

/// The variable of a workspace's `env` that holds its scratch storage, in bytes.
pub const WORKSPACE_STORAGE_VARIABLE: &str = "CAUSEWAY_WORKSPACE_STORAGE";

/// The ids of a run's lasting volumes.
pub fn volume_ids(env: &BTreeMap<String, String>) -> Vec<TaskId> {
    env.get(VOLUME_IDS_VARIABLE).into_iter().flat_map(|ids| ids.split(',')).filter_map(|id| id.parse().ok()).collect()
}

/// What to do with a volume. Each action may be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeAction {
    /// Reports its state.
    Inspect,
    /// Fails if it could not be created, and otherwise reports where it would be. Changes nothing.
    Check,
    /// Creates it, unless it exists.
    Create,
    /// Raises its size, if it exists.
    Grow,
    /// Deletes it and its files. It `exists` in the report until that is done.
    Delete,
}

/// A call about one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeRequest {
    /// The volume.
    pub id: TaskId,
    /// What to do.
    pub action: VolumeAction,
    /// Its size.
    pub size_bytes: u64,
    /// The pool that it is created in.
    pub pool: String,
    /// The worker that has it. A check without one chooses one.
    pub host: Option<String>,
}

impl VolumeRequest {
    /// A request that names no worker.
    pub fn new(id: TaskId, action: VolumeAction, size_bytes: u64, pool: String) -> Self {
        Self { id, action, size_bytes, pool, host: None }
    }
}

/// The state of a volume after a call. Start from `default()`, because fields may be added.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeReport {
    /// Whether the backend has it.
    pub exists: bool,
    /// Its folder, as the backend's machines or jobs see it.
    pub source: PathBuf,
    /// What its files took when they were last counted, if the backend can count them.
    pub used_bytes: Option<u64>,
    /// Whether runs on several servers can use it at once.
    pub is_shared: bool,
    /// The worker that has it, and that worker's server class.
    pub host: Option<(String, String)>,
}

/// Asks for a piece of a volume's files as a tar stream. Pieces are read in order, and only the last can be read again.
#[derive(Debug, Clone)]
pub struct ExportRequest {
    /// The volume.
    pub id: TaskId,
    /// The worker that has it.
    pub host: Option<String>,
    /// Names the stream. A new one ends the volume's previous.
    pub stream: u64,
    /// The bytes of it that the caller has.
    pub offset: u64,
}

/// A piece of that stream. It is empty if the next is not ready yet.
#[derive(Debug, Clone, Default)]
pub struct ExportPiece {
    /// At most 1 MiB.
    pub bytes: Vec<u8>,
    /// Whether the stream is complete with it.
    pub is_last: bool,
}
