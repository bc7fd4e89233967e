//! Lets an origin learn which of its runs are on machines that are being drained or shut down, while they still run.

use crate::service::TaskService;
use cpi::ids::{MemberId, TaskId};
use node_mesh::{CallError, Endpoint};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Served by providers. The request names tasks of the caller, and the response has those that must leave.
pub const DEPARTURES: Endpoint<BTreeSet<TaskId>, Vec<Departure>> =
    Endpoint::new("runs.departures").bytes_max(1 << 20, 1 << 20).timeout(Duration::from_secs(5));

/// A run that its provider wants to move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    /// Its task.
    pub task: TaskId,
    /// Why.
    pub cause: DepartureCause,
    /// The time until the provider stops it, if that is set.
    pub left_ms: Option<u64>,
}

/// Why a run must leave its machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DepartureCause {
    /// The machine's shutdown waits for it.
    Shutdown,
    /// Its machine, pool or region is drained or excluded.
    #[serde(other)]
    Drain,
}

impl TaskService {
    /// Asks `provider` which of `tasks` must leave.
    pub async fn departures(&self, provider: MemberId, tasks: &BTreeSet<TaskId>) -> Result<Vec<Departure>, CallError> {
        self.parts.mesh.call(DEPARTURES, provider, tasks).await
    }

    /// The region of a task's current run.
    pub fn provider_of(&self, id: TaskId) -> Option<MemberId> {
        let task = self.read_model().task(id).ok()??;
        task.custody.binding.as_ref().map(|binding| binding.provider)
    }
}

#[cfg(test)]
golden::calls!(DEPARTURES);
