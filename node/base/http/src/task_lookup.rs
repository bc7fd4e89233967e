//! Task lookups for authorization. `node-tasks` implements them, and depends on this crate for its routes.

use async_trait::async_trait;
use cpi::ids::TaskId;
use node_api::access::Rights;
use node_api::problem::ApiError;
use node_api::tasks::TaskView;
use node_api::tasks::table::Intent;

/// Finds tasks for the middleware and for the crates below `node-tasks`. Installed as an `Arc<dyn TaskLookup>`.
#[async_trait]
pub trait TaskLookup: Send + Sync {
    /// Returns a task as it is stored.
    fn task(&self, id: TaskId) -> Result<TaskView, ApiError>;

    /// Returns the task that a short id or a name stands for, among those that `viewer` may view. `project` narrows the
    /// search. `actor` is the user who will stop the task or delete its results.
    async fn find_id(
        &self,
        text: &str,
        viewer: &Rights,
        project: Option<&str>,
        actor: Option<(String, Intent)>,
    ) -> Result<TaskId, ApiError>;
}
