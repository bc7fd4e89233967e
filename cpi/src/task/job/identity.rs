//! The ids by which all runs of a job know themselves.
//!
//! A retry and a resumed task are new tasks, but further runs of the same job. Programs put these ids into the paths
//! that they save to, so they must not change.

use crate::ids::TaskId;
use serde::{Deserialize, Serialize};

/// The variable with the id of the job's first task.
pub const TASK_VARIABLE: &str = "CAUSEWAY_TASK";
/// The variable with the id of the task that is running.
pub const CURRENT_TASK_VARIABLE: &str = "CAUSEWAY_CURRENT_TASK";

/// Identifies a job by its first task. It is only a name, and gives access to nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobId {
    /// The first task.
    pub task: TaskId,
    /// Its array, if it was an element.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub array: Option<TaskId>,
}
