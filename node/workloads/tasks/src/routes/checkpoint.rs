//! `/v1/tasks/{id}/checkpoint` and `/checkpoints`: a task's checkpoints.

use super::outputs::NamePreference;
use super::tasks::task_id;
use crate::checkpoints::{TaskCheckpoints, not_ready, view};
use crate::service::TaskService;
use axum::http::HeaderMap;
use node_api::problem::ApiError;
use node_api::tasks::checkpoint::{TaskCheckpointList, TaskCheckpointView};
use node_http::extract::{Json, Path, Query, Service};
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for the SHA-256 of an archive.
const ARCHIVE_WAIT: Duration = Duration::from_secs(3);

/// Selects a checkpoint.
#[derive(serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CheckpointQuery {
    /// Its number, or at least 8 digits of its digest. Default: the latest.
    checkpoint: Option<String>,
}

/// Returns a checkpoint of a task; download its archive from `/v1/artifacts/{digest}`. If only another region
/// stores it, it is fetched first. The response is `busy` until it has arrived and its archive's digest is computed.
#[utoipa::path(get, path = "/v1/tasks/{id}/checkpoint", tag = "tasks",
    params(("id" = String, Path, description = "The task's id"), CheckpointQuery, NamePreference),
    responses((status = 200, description = "The checkpoint", body = TaskCheckpointView)))]
pub async fn checkpoint(
    Service(tasks): Service<Arc<TaskService>>,
    Service(checkpoints): Service<TaskCheckpoints>,
    Path(id): Path<String>,
    Query(query): Query<CheckpointQuery>,
    headers: HeaderMap,
) -> Result<Json<TaskCheckpointView>, ApiError> {
    let task = tasks.find(task_id(&id)?)?;
    tasks.check_not_deleted(task.record.task)?;
    let found = checkpoints.obtain(&task, query.checkpoint.as_deref(), true).await?;
    let mut found = found.ok_or_else(|| ApiError::not_found(format!("checkpoint of task {id}")))?;

    if !NamePreference::of(&headers).is_stored_names() {
        let sha256 = tasks.uploads().archive_name(found.digest, ARCHIVE_WAIT).await?;
        found.digest = sha256.ok_or_else(|| not_ready("preparing the checkpoint's archive"))?;
    }
    Ok(Json(view(&found, &tasks.parts.members)))
}

/// Lists the checkpoints that are kept of a task, and reports if none is being saved.
#[utoipa::path(get, path = "/v1/tasks/{id}/checkpoints", tag = "tasks",
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The checkpoints", body = TaskCheckpointList)))]
pub async fn checkpoints(
    Service(tasks): Service<Arc<TaskService>>,
    Path(id): Path<String>,
) -> Result<Json<TaskCheckpointList>, ApiError> {
    let id = task_id(&id)?;
    tasks.read_blocking(move |tasks| Ok(tasks.list_checkpoints(id))).await?.map(Json)
}
