//! Streams into a running task, and its files.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The shell script with which the CLI and the node start JupyterLab in a run.
pub const JUPYTERLAB_SCRIPT: &str = include_str!("jupyterlab.sh");

/// A folder of a running task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunFolderView {
    /// The folder's absolute path in the run.
    pub path: String,
    /// Folders first, then by name.
    pub entries: Vec<RunFileView>,
    /// Whether the folder has more than the 5,000 entries that are listed.
    pub truncated: bool,
}

/// An entry of a running task's folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunFileView {
    /// Its name in the folder.
    pub name: String,
    /// Whether it is a folder, or a link to one.
    pub is_folder: bool,
    /// Its size.
    pub size_bytes: u64,
    /// When it was last changed, RFC 3339 UTC.
    pub modified_at: String,
}

/// Whether the runs of a pool can be entered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolExec {
    /// False refuses exec, SSH, ports and files, and closes those that are open.
    pub allowed: bool,
}
