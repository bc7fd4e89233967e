//! Removes what this region has of another region's task, at the request of its origin.

use crate::copies::RepairError;
use crate::service::TaskService;
use crate::service::storage::{delete_copies, uploads};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_mesh::Endpoint;
use node_telemetry::spawn::spawn_blocking;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The response is whether nothing is left. If it is false, the origin asks again.
pub(super) const REMOVE: Endpoint<RemovalRequest, bool> =
    Endpoint::new("tasks.remove_files").bytes_max(2 << 20, 1 << 10).timeout(Duration::from_secs(30));
/// Does nothing. A region that responds can purge now.
pub(super) const CAN_PURGE: Endpoint<(), ()> = Endpoint::new("artifacts.can_purge").timeout(Duration::from_secs(2));
/// The most cached files that one request names.
pub(super) const CACHED_MAX: usize = 20_000;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RemovalRequest {
    pub task: TaskId,
    /// Whether the chunks leave the engine at once, and a custodian removes its record of the task.
    pub is_purge: bool,
    /// The files that the origin lacks. A region that has one of them removes nothing yet.
    pub missing: Vec<ContentDigest>,
    /// Removed unless something else needs them, such as the inputs that a run has left.
    pub cached: Vec<ContentDigest>,
}

impl TaskService {
    pub(super) fn serve_removals(self: &Arc<Self>) {
        let mesh = &self.parts.mesh;
        mesh.serve(CAN_PURGE, (), |(), _, ()| async { Ok(()) });
        mesh.serve(REMOVE, Arc::clone(self), |this, from, request: RemovalRequest| async move {
            let removed = spawn_blocking(move || this.remove_files(from, &request)).await;
            removed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
        });
    }

    /// Blocking.
    fn remove_files(&self, origin: MemberId, request: &RemovalRequest) -> Result<bool, RepairError> {
        let id = request.task;
        let tasks = self.read_model();
        let store = if request.is_purge { self.parts.store.purging() } else { self.parts.store.clone() };

        let task = tasks.task(id)?;
        if task.as_ref().is_some_and(|task| task.custody.origin != origin || !task.custody.closed) {
            return Ok(false);
        }

        let pinned = store.artifacts_of(id);
        if request.missing.iter().any(|digest| pinned.contains(digest) && store.has(digest)) {
            return Ok(false);
        }

        // A run that is still ending has pins of its own.
        delete_copies(tasks, &store, origin, id);
        if !store.artifacts_of(id).is_empty() || store.staged_runs().iter().any(|run| run.task == id) {
            return Ok(false);
        }
        uploads(tasks, &store).forget(None, &request.cached).map_err(|error| io::Error::other(error.detail))?;

        if let Some(task) = task.filter(|_| request.is_purge) {
            tasks.forget(&[task], node_api::time::now())?;
        }
        Ok(true)
    }
}

#[cfg(test)]
golden::calls!(REMOVE, CAN_PURGE);
