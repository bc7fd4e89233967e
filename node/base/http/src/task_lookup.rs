//! Task lookups for authorization. `node-tasks` implements them, and depends on this crate for its routes.

use crate::caller::Caller;
use async_trait::async_trait;
use cpi::ids::TaskId;
use node_api::problem::ApiError;
use node_api::tasks::TaskView;
use node_api::tasks::table::Intent;

/// Finds tasks for the middleware and for the crates below `node-tasks`. Installed as an `Arc<dyn TaskLookup>`.
#[async_trait]
pub trait TaskLookup: Send + Sync {
    /// Returns a task as it is stored.
    fn task(&self, id: TaskId) -> Result<TaskView, ApiError>;

    /// Returns the task that a short id or a name stands for, among those that `caller` may view. `project` narrows the
    /// search.
    async fn find_id(
        &self,
        text: &str,
        caller: &Caller,
        project: Option<&str>,
        intent: Intent,
    ) -> Result<TaskId, ApiError>;
}
