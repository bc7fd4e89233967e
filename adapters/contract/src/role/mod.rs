//! What a run is for, as far as its backend must know.
//!
//! The provider's node derives the role from the task's admission. It is a field of the run's request, of a runner's order
//! and of the run's stored record.

pub mod reserved_variable;
pub mod variables;

use serde::{Deserialize, Serialize};

/// The network of a service's replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaNetwork {
    /// That of any run in its pool.
    Pool,
    /// One of its own, even if its pool has the machine's.
    Own,
    /// It requested one of its own, which its machine cannot provide for this cause.
    Shared(String),
}

/// The kind of a run's task, with what a backend needs to act on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunRole {
    #[default]
    Batch,
    /// Its origin stops it once a replacement is ready, so a shutdown waits for that.
    Replica(ReplicaNetwork),
    /// Sessions wait until its command has created `ready_file` in the run's folder.
    Workspace { ready_file: Option<String> },
    /// A runner makes the output `streamed_output` a named pipe, and sends what the command writes to it.
    Snapshot { streamed_output: Option<String> },
}

impl RunRole {
    pub fn wants_own_network(&self) -> bool {
        *self == Self::Replica(ReplicaNetwork::Own)
    }
}
