//! Finds tasks on behalf of a caller, for the routes and the HTTP middleware.

use super::names::Scope;
use super::{TaskError, TaskService};
use async_trait::async_trait;
use cpi::ids::TaskId;
use node_api::problem::ApiError;
use node_api::tasks::TaskView;
use node_api::tasks::table::Intent;
use node_http::caller::Caller;
use node_http::task_lookup::TaskLookup;

impl TaskService {
    /// Returns the task that a short id or a name stands for, among those that `caller` may view. `project` narrows the
    /// search.
    pub async fn resolve_visible(
        &self,
        text: &str,
        caller: &Caller,
        project: Option<&str>,
    ) -> Result<TaskId, TaskError> {
        self.resolve(text, Scope::of_caller(caller, project, Intent::Use)).await
    }
}

#[async_trait]
impl TaskLookup for TaskService {
    fn task(&self, id: TaskId) -> Result<TaskView, ApiError> {
        Ok(self.get(id)?)
    }

    async fn find_id(
        &self,
        text: &str,
        caller: &Caller,
        project: Option<&str>,
        intent: Intent,
    ) -> Result<TaskId, ApiError> {
        Ok(self.resolve(text, Scope::of_caller(caller, project, intent)).await?)
    }
}
