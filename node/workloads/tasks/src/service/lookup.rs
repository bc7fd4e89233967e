//! Finds tasks on behalf of a caller, for the routes and the HTTP middleware.

use super::{TaskError, TaskService};
use async_trait::async_trait;
use cpi::ids::TaskId;
use node_api::access::{Permission, Rights};
use node_api::problem::ApiError;
use node_api::tasks::TaskView;
use node_api::tasks::table::Intent;
use node_http::task_lookup::TaskLookup;

/// Accepts the projects whose tasks `viewer` may view, or `only` one of them.
fn visible_to(viewer: &Rights, only: Option<&str>) -> impl Fn(&str) -> bool + Send + use<> {
    let viewer = viewer.clone();
    let only = only.map(str::to_owned);
    move |project| only.as_ref().is_none_or(|only| only == project) && viewer.in_project(project).has(Permission::View)
}

impl TaskService {
    /// Returns the task that a short id or a name stands for, among those that `viewer` may view. `project` narrows the
    /// search.
    pub async fn resolve_visible(
        &self,
        text: &str,
        viewer: &Rights,
        project: Option<&str>,
    ) -> Result<TaskId, TaskError> {
        self.resolve(text, visible_to(viewer, project)).await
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
        viewer: &Rights,
        project: Option<&str>,
        actor: Option<(String, Intent)>,
    ) -> Result<TaskId, ApiError> {
        Ok(self.resolve_for(text, visible_to(viewer, project), actor).await?)
    }
}
