//! `/v1/tasks/{id}/retry`.

use super::tasks::task_id;
use crate::checkpoints::internal;
use crate::service::TaskService;
use node_api::problem::ApiError;
use node_api::tasks::TaskView;
use node_api::tasks::checkpoint::RetryRequest;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Service};
use node_telemetry::spawn::spawn_task;
use node_telemetry::trace::TraceId;
use std::sync::Arc;

/// Runs a failed or cancelled task again from its checkpoint, as a new task. An array keeps its id, and runs its failed
/// and cancelled elements again. A task that ended while it waited for its dependencies waits for them again.
#[utoipa::path(post, path = "/v1/tasks/{id}/retry", tag = "tasks", request_body = RetryRequest,
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The task to follow", body = TaskView)))]
pub async fn retry(
    service: Result<Service<Arc<TaskService>>, ApiError>,
    caller: Caller,
    Path(id): Path<String>,
    Json(request): Json<RetryRequest>,
) -> Result<Json<TaskView>, ApiError> {
    let retry = service?.0.run_again(caller.user().to_owned(), task_id(&id)?, request);
    // Spawn, so that the new task is linked to the old one even if the caller disconnects.
    spawn_task(TraceId::current().scope(retry)).await.map_err(internal)?.map(Json)
}
