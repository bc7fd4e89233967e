//! `/v1/tasks/{id}/usage`.

use super::tasks::task_id;
use crate::service::TaskService;
use node_api::problem::ApiError;
use node_api::tasks::usage::TaskUsageView;
use node_http::extract::{Json, Path, Service};
use std::sync::Arc;

/// Returns the cores, memory, disk and chips that a task uses: now, over time, and in sum.
#[utoipa::path(get, path = "/v1/tasks/{id}/usage", tag = "tasks",
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The usage", body = TaskUsageView)))]
pub async fn task_usage(
    service: Result<Service<Arc<TaskService>>, ApiError>,
    Path(id): Path<String>,
) -> Result<Json<TaskUsageView>, ApiError> {
    let (id, Service(service)) = (task_id(&id)?, service?);
    Ok(Json(service.usage(id).await?))
}
