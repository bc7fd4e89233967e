//! `/v1/tasks/{id}/transfer`: the progress of a task's files between regions.

use super::tasks::task_id;
use crate::service::TaskService;
use node_api::artifacts::TransferView;
use node_api::problem::ApiError;
use node_http::extract::{Json, Path, Service};
use std::sync::Arc;

/// Returns the progress of the inputs or checkpoint that a task's provider is fetching, or else of the results that
/// this region is fetching.
#[utoipa::path(get, path = "/v1/tasks/{id}/transfer", tag = "tasks",
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The progress; all zero if nothing travels", body = TransferView)))]
pub async fn transfer(
    Service(tasks): Service<Arc<TaskService>>,
    Path(id): Path<String>,
) -> Result<Json<TransferView>, ApiError> {
    Ok(Json(tasks.transfer(task_id(&id)?).await?))
}
