//! `/v1/tasks/{id}/checkpoint`: a task's latest checkpoint.

use super::tasks::task_id;
use crate::checkpoints::TaskCheckpoints;
use crate::service::TaskService;
use node_api::problem::ApiError;
use node_api::tasks::checkpoint::TaskCheckpointView;
use node_http::extract::{Json, Path, Service};
use std::sync::Arc;

/// Returns a task's latest checkpoint; download its archive from `/v1/artifacts/{digest}`. If only another custodian
/// stores it, it is fetched first, and the response is `busy` until it has arrived.
#[utoipa::path(get, path = "/v1/tasks/{id}/checkpoint", tag = "tasks",
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The checkpoint", body = TaskCheckpointView)))]
pub async fn checkpoint(
    Service(tasks): Service<Arc<TaskService>>,
    Service(checkpoints): Service<TaskCheckpoints>,
    Path(id): Path<String>,
) -> Result<Json<TaskCheckpointView>, ApiError> {
    let task = tasks.find(task_id(&id)?)?;
    tasks.check_not_deleted(task.record.task)?;
    Ok(Json(checkpoints.download(&task).await?))
}
