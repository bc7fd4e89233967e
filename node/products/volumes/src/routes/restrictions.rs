//! The restrictions that a volume has from the tasks that used it.

use crate::Volumes;
use axum::extract::State;
use cpi::ids::TaskId;
use node_api::access::Permission;
use node_api::places::{Declassification, Restrictions};
use node_api::problem::{ApiError, Code};
use node_http::caller::Creator;
use node_http::extract::{Json, Path, Service};
use node_http::state::AppState;
use node_tasks::places::{authorize_lifting, remaining, set_volume_restrictions, volume_restrictions};
use node_tasks::service::TaskService;
use std::sync::Arc;

impl Volumes {
    fn existing_id(&self, project: &str, name: &str) -> Result<TaskId, ApiError> {
        let owned = self.find(project, name)?.filter(|owned| !owned.is_deleting);
        owned.map(|owned| owned.id).ok_or_else(|| ApiError::not_found(format!("volume {name:?} in project {project}")))
    }
}

/// Returns what binds a volume, its snapshots, and all tasks that use it.
#[utoipa::path(get, path = "/v1/volumes/{volume}/restrictions", tag = "volumes",
    params(("volume" = String, Path, description = "The volume's name")),
    responses((status = 200, description = "The restrictions", body = Restrictions)))]
pub(crate) async fn restrictions(
    State(state): State<AppState>,
    Service(volumes): Service<Volumes>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<Json<Restrictions>, ApiError> {
    let project = creator.owner(&state, Permission::View)?.project;
    Ok(Json(volume_restrictions(&volumes.parts.records, volumes.existing_id(project, &name)?)?))
}

/// Lifts restrictions from a volume that no restricted task uses. It needs the role `declassifier` or `admin`.
#[utoipa::path(post, path = "/v1/volumes/{volume}/declassify", tag = "volumes", request_body = Declassification,
    params(("volume" = String, Path, description = "The volume's name")),
    responses((status = 200, description = "The restrictions that remain", body = Restrictions)))]
pub(crate) async fn declassify(
    State(state): State<AppState>,
    volumes: Result<Service<Volumes>, ApiError>,
    tasks: Result<Service<Arc<TaskService>>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(request): Json<Declassification>,
) -> Result<Json<Restrictions>, ApiError> {
    let project = creator.owner(&state, Permission::View)?.project;
    let volumes = volumes?.0;
    let tasks = tasks?.0;
    let records = &volumes.parts.records;
    let id = volumes.existing_id(project, &name)?;

    let _lock = tasks.lock_volume_restrictions().await;
    let before = volume_restrictions(records, id)?;
    let after = remaining(&before, request)?;
    authorize_lifting(&state, &creator.caller, project, &before, &after)?;

    if after != before
        && let Some(task) = tasks.users_of_volume(id)?.first()
    {
        let error = ApiError::new(Code::Conflict, format!("task {task} can still write restricted data to {name}"));
        return Err(error.hint("Wait for that task, or stop it."));
    }

    set_volume_restrictions(records, id, &after).await?;
    Ok(Json(after))
}
