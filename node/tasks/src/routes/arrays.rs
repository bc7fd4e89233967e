//! `/v1/tasks/{id}/retry`.

use super::tasks::task_id;
use crate::service::TaskService;
use node_api::problem::ApiError;
use node_api::tasks::TaskView;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Service};
use node_registry::routes::identifiers::Nothing;
use std::sync::Arc;

/// Runs the failed and cancelled elements of an array again. A task that ended while it waited for its dependencies waits
/// for them again.
#[utoipa::path(post, path = "/v1/tasks/{id}/retry", tag = "tasks", request_body = Nothing,
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The task", body = TaskView)))]
pub async fn retry(
    service: Result<Service<Arc<TaskService>>, ApiError>,
    caller: Caller,
    Path(id): Path<String>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<TaskView>, ApiError> {
    Ok(Json(service?.0.retry(caller.user(), task_id(&id)?).await?))
}
