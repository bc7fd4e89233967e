//! `/v1/restore/holds`.

use crate::service::TaskService;
use axum::extract::State;
use node_api::access::Permission;
use node_api::backups::{ReleasedHolds, RestoreHolds};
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
///
/// That needs the permission `users`. With only `submit` in the project, it releases the caller's own tasks.
#[utoipa::path(delete, path = "/v1/restore/holds/{project}", tag = "backups",
    params(("project" = String, Path, description = "The project's name")),
    responses((status = 200, description = "What was released", body = ReleasedHolds)))]
pub(super) async fn release_restore_hold(
    Service(tasks): Service<Arc<TaskService>>,
    caller: Caller,
    Path(project): Path<String>,
) -> Result<Json<ReleasedHolds>, ApiError> {
    let administration = caller.require(Permission::Users, None);
    if administration.is_err() {
        caller.require(Permission::Submit, Some(&project))?;
    }

    let Some(released) = tasks.release_project(&project, caller.user(), administration.is_ok()).await? else {
        administration
            .map_err(|error| error.hint("Without it, you can release only your own tasks, and none is held."))?;

        let error = ApiError::not_found(format!("hold of project {project:?}"));
        return Err(error.hint("`causeway restore --status` lists the holds."));
    };

    audited::note_project(&project);
    Ok(Json(released))
}
