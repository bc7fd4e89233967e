//! `/v1/restore/holds`.

use crate::service::TaskService;
use axum::extract::State;
use axum::http::StatusCode;
use node_api::backups::RestoreHolds;
use node_api::problem::ApiError;
use node_dependencies::{Dependencies, Kind};
use node_http::audited;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Service};
use node_http::state::AppState;
use std::sync::Arc;

/// Lists what waits since a restore, because it may have been cancelled or restricted after the backup.
#[utoipa::path(get, path = "/v1/restore/holds", tag = "backups",
    responses((status = 200, description = "The holds", body = RestoreHolds)))]
pub(super) async fn restore_holds(
    State(state): State<AppState>,
    Service(tasks): Service<Arc<TaskService>>,
) -> Result<Json<RestoreHolds>, ApiError> {
    let mut projects = tasks.holds()?;

    let confined: Vec<_> =
        projects.iter().filter(|view| view.is_confined).map(|view| Kind::Project.named(&view.project)).collect();
    if let Some(record) = state.extension::<Arc<Dependencies>>().filter(|_| !confined.is_empty()) {
        let ids = record.dependants(&confined).await?.into_iter().map(|dependant| dependant.object.id);
        for service in ids.filter(|id| id.kind == Kind::Service) {
            if let Some(view) = projects.iter_mut().find(|view| service.project.as_ref() == Some(&view.project)) {
                view.services.push(service.name);
            }
        }
    }
    Ok(Json(RestoreHolds { projects }))
}

/// Confirms that a project's policy, tasks and services are as its owners want them, and lets all of them go on.
#[utoipa::path(delete, path = "/v1/restore/holds/{project}", tag = "backups",
    params(("project" = String, Path, description = "The project's name")),
    responses((status = 204, description = "Done")))]
pub(super) async fn release_restore_hold(
    Service(tasks): Service<Arc<TaskService>>,
    caller: Caller,
    Path(project): Path<String>,
) -> Result<StatusCode, ApiError> {
    if !tasks.release_project(&project, caller.user()).await? {
        let error = ApiError::not_found(format!("hold of project {project:?}"));
        return Err(error.hint("`causeway restore --status` lists the holds."));
    }

    audited::note_project(&project);
    Ok(StatusCode::NO_CONTENT)
}
