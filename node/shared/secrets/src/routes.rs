//! `/v1/secrets`: the secrets of the project that `X-Project` names, which is chosen as for a submission.

use crate::Secrets;
use adapter_contract::vault::Secret;
use axum::extract::State;
use axum::http::StatusCode;
use node_api::access::Permission;
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, FieldError};
use node_api::secrets::{SecretValue, SecretView, check_name, check_value, trimmed};
use node_dependencies::{Kind, Mode, Removal};
use node_http::caller::Creator;
use node_http::extract::{Json, Path, Query, Service};
use node_http::precondition::Precondition;
use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![list => AnyProject(Secrets), set => AnyProject(Secrets), delete => AnyProject(Secrets)]
}

/// Lists a project's secrets by name, without their values.
#[utoipa::path(get, path = "/v1/secrets", tag = "secrets",
    params(PageQuery),
    responses((status = 200, description = "A page", body = Page<SecretView>)))]
async fn list(
    State(state): State<AppState>,
    Service(secrets): Service<Secrets>,
    creator: Creator,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<SecretView>>, ApiError> {
    let project = creator.owner(&state, Permission::Secrets)?.project;
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("secrets\n{project}"))?;
    Ok(Json(page.cut(secrets.list(project)?, |secret| secret.name.clone())))
}

/// Stores or replaces a project's secret. Runs that start afterwards get the new value.
#[utoipa::path(put, path = "/v1/secrets/{secret}", tag = "secrets", request_body = SecretValue,
    params(("secret" = String, Path, description = "The secret's name, such as `HF_TOKEN`"), Precondition),
    responses((status = 200, description = "Stored", body = SecretView)))]
async fn set(
    State(state): State<AppState>,
    secrets: Result<Service<Secrets>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    precondition: Precondition,
    Json(SecretValue { value }): Json<SecretValue>,
) -> Result<Json<SecretView>, ApiError> {
    let owner = creator.owner(&state, Permission::Secrets)?;
    check_name(&name).map_err(|problem| ApiError::parameter("secret", problem))?;

    let value = trimmed(&value);
    check_value(value).map_err(|problem| ApiError::field(FieldError::new("value", problem)))?;
    Ok(Json(secrets?.0.set(&owner, &name, Secret::new(value.as_bytes().to_vec()), precondition).await?))
}

/// Options for deleting a secret.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct DeleteQuery {
    /// End the dependants that can neither move nor wait. Repeat the request while it fails with `busy`.
    #[serde(default)]
    cascade: bool,
    /// Leave its dependants. Runs that have started keep it; tasks that still need it fail with `secret_missing`.
    #[serde(default)]
    force: bool,
}

/// Deletes a project's secret. Refused while an open task, a service or a workspace uses it.
#[utoipa::path(delete, path = "/v1/secrets/{secret}", tag = "secrets",
    params(("secret" = String, Path, description = "The secret's name, such as `HF_TOKEN`"), DeleteQuery),
    responses((status = 204, description = "Done")))]
async fn delete(
    removal: Removal,
    Query(query): Query<DeleteQuery>,
    State(state): State<AppState>,
    Service(secrets): Service<Secrets>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let project = creator.owner(&state, Permission::Secrets)?.project;
    check_name(&name).map_err(|problem| ApiError::parameter("secret", problem))?;

    removal.prepare(Kind::Secret.in_project(project, &name), Mode::new(query.cascade, query.force)).await?;
    secrets.delete(project, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}
