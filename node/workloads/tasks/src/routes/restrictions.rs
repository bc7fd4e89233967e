//! The restrictions of a task's results, and `/v1/projects/{project}/policy`.

use super::tasks::task_id;
use crate::places::{LIFTED, authorize_lifting, failed, remaining};
use crate::service::TaskService;
use axum::extract::State;
use axum::http::StatusCode;
use node_alerts::Alerts;
use node_api::access::{DEFAULT_PROJECT, Permission};
use node_api::places::{Declassification, ProjectPolicy, ProjectPolicyView, Restrictions};
use node_api::problem::{ApiError, Code};
use node_dependencies::Dependencies;
use node_http::audited;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use std::sync::Arc;

/// The service for a route with a body, so that a malformed body is reported before a missing service.
type AfterBody = Result<Service<Arc<TaskService>>, ApiError>;

/// Returns what binds a task's outputs, logs and checkpoints: its own restrictions, and those of all that it reads.
#[utoipa::path(get, path = "/v1/tasks/{id}/restrictions", tag = "tasks",
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The restrictions", body = Restrictions)))]
pub(super) async fn restrictions(
    Service(tasks): Service<Arc<TaskService>>,
    Path(id): Path<String>,
) -> Result<Json<Restrictions>, ApiError> {
    Ok(Json(tasks.result_restrictions(task_id(&id)?)?))
}

/// Lifts restrictions from the results of an ended task or array. It needs the role `declassifier` or `admin`.
#[utoipa::path(post, path = "/v1/tasks/{id}/declassify", tag = "tasks", request_body = Declassification,
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The restrictions that remain", body = Restrictions)))]
pub(super) async fn declassify(
    State(state): State<AppState>,
    tasks: AfterBody,
    caller: Caller,
    Path(id): Path<String>,
    Json(request): Json<Declassification>,
) -> Result<Json<Restrictions>, ApiError> {
    let id = task_id(&id)?;
    let tasks = tasks?.0;
    let task = tasks.get(id)?;
    if tasks.read_model().is_kept(id) {
        return Err(ApiError::new(Code::Conflict, format!("task {id} was submitted to {}: ask there", task.origin)));
    }
    if task.ended_at.is_none() {
        let error = ApiError::new(Code::Conflict, format!("task {id} has not ended: it is {}", task.state));
        return Err(error.hint("Only results that can be reviewed can be declassified. Wait for its end."));
    }

    let before = tasks.result_restrictions(id)?;
    let after = remaining(&before, request)?;
    authorize_lifting(&state, &caller, &task.project, &before, &after)?;

    LIFTED.store(tasks.store_of_records(), &id, &after).await.map_err(failed)?;
    Ok(Json(after))
}

/// A project that the caller may not see is reported like one that does not exist.
fn check_project(state: &AppState, caller: &Caller, project: &str) -> Result<(), ApiError> {
    let exists = project == DEFAULT_PROJECT || state.authority().is_some_and(|all| all.has_project(project));
    let is_visible = caller.may(Permission::View, project)
        || [Permission::Directory, Permission::Users].into_iter().any(|it| caller.rights().region.has(it));

    if exists && is_visible {
        return Ok(());
    }
    Err(audited::hidden_if(exists, ApiError::not_found(format!("project {project:?}"))))
}

async fn view(state: &AppState, tasks: &TaskService, project: &str) -> Result<Json<ProjectPolicyView>, ApiError> {
    let dependencies = state.extension::<Arc<Dependencies>>().map(|record| &**record);
    Ok(Json(tasks.policy_view(project, dependencies).await?))
}

/// Returns a project's policy, the regions that it allows, and the older objects that do not meet it.
#[utoipa::path(get, path = "/v1/projects/{project}/policy", tag = "projects",
    params(("project" = String, Path, description = "The project's name")),
    responses((status = 200, description = "The policy", body = ProjectPolicyView)))]
pub(super) async fn get_policy(
    State(state): State<AppState>,
    Service(tasks): Service<Arc<TaskService>>,
    caller: Caller,
    Path(project): Path<String>,
) -> Result<Json<ProjectPolicyView>, ApiError> {
    check_project(&state, &caller, &project)?;
    view(&state, &tasks, &project).await
}

#[derive(serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct PolicyQuery {
    /// Cancel the open tasks that could reach an excluded region, and purge the project's data there. Refused while one of them runs without a checkpoint.
    #[serde(default)]
    cascade: bool,
}

/// Replaces a project's policy. It binds all that is submitted, created or copied from now on.
#[utoipa::path(put, path = "/v1/projects/{project}/policy", tag = "projects", request_body = ProjectPolicy,
    params(("project" = String, Path, description = "The project's name"), PolicyQuery),
    responses((status = 200, description = "The policy", body = ProjectPolicyView)))]
pub(super) async fn set_policy(
    State(state): State<AppState>,
    tasks: AfterBody,
    caller: Caller,
    Path(project): Path<String>,
    Query(query): Query<PolicyQuery>,
    Json(policy): Json<ProjectPolicy>,
) -> Result<Json<ProjectPolicyView>, ApiError> {
    check_project(&state, &caller, &project)?;
    let tasks = tasks?.0;
    if query.cascade {
        caller.require(Permission::Cancel, Some(project.as_str()))?;
    }

    tasks.set_policy(&project, Some(&policy), query.cascade).await?;
    audited::note("policy", &policy);
    if query.cascade {
        tasks.enforce_policy(&project, caller.user(), state.extension::<Alerts>()).await?;
    }
    view(&state, &tasks, &project).await
}

/// Removes a project's policy, so that all regions are allowed.
#[utoipa::path(delete, path = "/v1/projects/{project}/policy", tag = "projects",
    params(("project" = String, Path, description = "The project's name")),
    responses((status = 204, description = "Done")))]
pub(super) async fn remove_policy(
    State(state): State<AppState>,
    Service(tasks): Service<Arc<TaskService>>,
    caller: Caller,
    Path(project): Path<String>,
) -> Result<StatusCode, ApiError> {
    check_project(&state, &caller, &project)?;
    tasks.set_policy(&project, None, false).await?;
    Ok(StatusCode::NO_CONTENT)
}
