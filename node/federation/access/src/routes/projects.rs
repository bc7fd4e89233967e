//! `/v1/projects`.

use crate::Access;
use crate::service::missing;
use axum::http::StatusCode;
use node_api::access::{NewProject, ProjectView};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_dependencies::{Kind, Removal, RemovalQuery};
use node_http::audited::hidden_if;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};

/// Lists the projects in which the caller has a role.
#[utoipa::path(get, path = "/v1/projects", tag = "projects",
    params(PageQuery),
    responses((status = 200, description = "A page", body = Page<ProjectView>)))]
pub(super) async fn list(
    Service(access): Service<Access>,
    caller: Caller,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<ProjectView>>, ApiError> {
    Ok(Json(
        PageRequest::new(query.limit, query.page_token.as_deref(), "projects")?
            .cut(access.projects(&caller), |item| item.name.clone()),
    ))
}

/// Creates a project.
#[utoipa::path(post, path = "/v1/projects", tag = "projects", request_body = NewProject,
    responses((status = 201, description = "Created", body = ProjectView)))]
pub(super) async fn create(
    Service(access): Service<Access>,
    caller: Caller,
    Json(request): Json<NewProject>,
) -> Result<(StatusCode, Json<ProjectView>), ApiError> {
    Ok((StatusCode::CREATED, Json(access.create_project(&caller, request).await?)))
}

/// Returns a project.
#[utoipa::path(get, path = "/v1/projects/{project}", tag = "projects",
    params(("project" = String, Path, description = "The project's name")),
    responses((status = 200, description = "The project", body = ProjectView)))]
pub(super) async fn get(
    Service(access): Service<Access>,
    caller: Caller,
    Path(project): Path<String>,
) -> Result<Json<ProjectView>, ApiError> {
    Ok(Json(
        access
            .projects(&caller)
            .into_iter()
            .find(|item| item.name == project)
            .ok_or_else(|| hidden_if(access.read().has_project(&project), missing("project", &project)))?,
    ))
}

/// Removes a project with its grants, tokens and secrets. Refused while it has open tasks or other objects.
#[utoipa::path(delete, path = "/v1/projects/{project}", tag = "projects",
    params(("project" = String, Path, description = "The project's name"), RemovalQuery),
    responses((status = 204, description = "Done")))]
pub(super) async fn remove(
    removal: Removal,
    Query(query): Query<RemovalQuery>,
    Service(access): Service<Access>,
    caller: Caller,
    Path(project): Path<String>,
) -> Result<StatusCode, ApiError> {
    access.read().removable_project(&caller, &project)?;
    removal.prepare(Kind::Project.named(&project), query.mode()).await?;

    access.remove_project(&caller, &project).await?;
    Ok(StatusCode::NO_CONTENT)
}
