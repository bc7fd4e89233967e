//! Lasting volumes in a task document: the entries of `volumes` that have no `size`.

use crate::ids::{MemberId, TaskId};
use serde::{Deserialize, Serialize};

/// A volume of the task's project, which keeps its files from one task to the next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastingVolume {
    /// Its name in the project.
    pub name: String,
    /// Relative path in the run's directory.
    pub path: String,
    /// Whether it is the command's `HOME`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub home: bool,
    /// Where it is. The origin sets this at submission, and users never see it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<VolumeSite>,
}

impl LastingVolume {
    /// The volume `name` at `path`.
    pub fn new(name: impl Into<String>, path: impl Into<String>) -> Self {
        Self { name: name.into(), path: path.into(), home: false, site: None }
    }
}

/// Where a lasting volume is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSite {
    /// The volume.
    pub id: TaskId,
    /// The region that keeps it.
    pub member: MemberId,
    /// The pools whose runs can use it.
    pub pools: Vec<String>,
    /// The worker that has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// That worker's server class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
}

impl VolumeSite {
    /// A volume that every server of `pools` can use.
    pub fn new(id: TaskId, member: MemberId, pools: Vec<String>) -> Self {
        Self { id, member, pools, host: None, class: None }
    }
}
