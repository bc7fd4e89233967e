//! What the controller stores. Everything else is observed again after a restart.

use cpi::ids::TaskId;
use node_api::services::ServiceSpec;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub versions: BTreeMap<u32, Version>,
    /// The version of new replicas. It is in `versions`.
    pub current: u32,
    pub min_replicas: u32,
    pub max_replicas: u32,
    /// The number of replicas that the load calls for.
    pub wanted: u32,
    /// By number. A replica is added before its task is submitted, and removed after that has ended.
    pub replicas: BTreeMap<u32, Replica>,
    pub last_number: u32,
    /// Recent failures of the current version.
    pub failures: u32,
    /// Recent replicas that were denied. They delay the next one, but are not the fault of the version.
    #[serde(default)]
    pub denials: u32,
    pub last_failure: Option<Failure>,
    pub is_down: bool,
    /// When a replica first ran under a `max_duration`.
    #[serde(default)]
    pub began_ms: Option<u64>,
    /// It has reached its `max_duration`.
    #[serde(default)]
    pub is_expired: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    /// Its range of replicas is only the initial one.
    pub spec: ServiceSpec,
    pub max_runtime_ms: u64,
    /// Orders the versions by when they last became the current one.
    #[serde(default)]
    pub turn: u64,
    /// A replica has been ready, so that a broken successor returns to this version.
    pub has_served: bool,
    /// A replica has served a real request.
    #[serde(default)]
    pub has_answered: bool,
    /// A replica has been ready for so long that failures are blamed on the surroundings.
    pub is_proven: bool,
    pub broken: Option<String>,
    /// The regions in which a replica has been ready.
    #[serde(default)]
    pub regions: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub at_ms: u64,
    pub task: Option<TaskId>,
    pub cause: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replica {
    pub version: u32,
    /// It is one of the `guaranteed` replicas of a spot service.
    pub is_floor: bool,
    /// `None` until the outcome of its submission is known.
    pub task: Option<TaskId>,
    /// The run of that task, once it has started. A later run is no longer this replica.
    pub run: Option<u32>,
    pub was_ready: bool,
    pub is_preempted: bool,
    pub stage: Stage,
    /// The only region for a replica that evens out the regions.
    #[serde(default)]
    pub moves_to: Option<String>,
    /// Set while its provider wants it to leave its machine.
    #[serde(default)]
    pub notice: Option<Notice>,
}

/// The notice of a drain or a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notice {
    pub since_ms: u64,
    /// When the provider stops the replica.
    pub deadline_ms: Option<u64>,
    /// The machine's shutdown waits for the replica.
    pub is_shutdown: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    #[default]
    Active,
    Draining {
        since_ms: u64,
    },
    Stopping,
}
