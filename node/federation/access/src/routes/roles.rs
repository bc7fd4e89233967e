//! `/v1/roles`.

use crate::Access;
use crate::service::missing;
use axum::http::StatusCode;
use node_api::access::{NewRole, RoleChange, RoleView};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};

/// Lists built-in and custom roles.
#[utoipa::path(get, path = "/v1/roles", tag = "roles",
    params(PageQuery),
    responses((status = 200, description = "A page", body = Page<RoleView>)))]
pub(super) async fn list(
    Service(access): Service<Access>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<RoleView>>, ApiError> {
    Ok(Json(
        PageRequest::new(query.limit, query.page_token.as_deref(), "roles")?
            .cut(access.roles(), |item| item.name.clone()),
    ))
}

/// Creates a custom role from permissions that the caller holds.
#[utoipa::path(post, path = "/v1/roles", tag = "roles", request_body = NewRole,
    responses((status = 201, description = "Created", body = RoleView)))]
pub(super) async fn create(
    Service(access): Service<Access>,
    caller: Caller,
    Json(request): Json<NewRole>,
) -> Result<(StatusCode, Json<RoleView>), ApiError> {
    Ok((StatusCode::CREATED, Json(access.create_role(&caller, request).await?)))
}

/// Returns a role.
#[utoipa::path(get, path = "/v1/roles/{role}", tag = "roles",
    params(("role" = String, Path, description = "The role's name")),
    responses((status = 200, description = "The role", body = RoleView)))]
pub(super) async fn get(
    Service(access): Service<Access>,
    Path(role): Path<String>,
) -> Result<Json<RoleView>, ApiError> {
    Ok(Json(access.roles().into_iter().find(|item| item.name == role).ok_or_else(|| missing("role", &role))?))
}

/// Changes a custom role for all its holders.
#[utoipa::path(patch, path = "/v1/roles/{role}", tag = "roles", request_body = RoleChange,
    params(("role" = String, Path, description = "The role's name")),
    responses((status = 200, description = "The role", body = RoleView)))]
pub(super) async fn change(
    Service(access): Service<Access>,
    caller: Caller,
    Path(role): Path<String>,
    Json(request): Json<RoleChange>,
) -> Result<Json<RoleView>, ApiError> {
    Ok(Json(access.change_role(&caller, &role, request).await?))
}

/// Removes a custom role that nobody holds.
#[utoipa::path(delete, path = "/v1/roles/{role}", tag = "roles",
    params(("role" = String, Path, description = "The role's name")),
    responses((status = 204, description = "Done")))]
pub(super) async fn remove(
    Service(access): Service<Access>,
    caller: Caller,
    Path(role): Path<String>,
) -> Result<StatusCode, ApiError> {
    access.remove_role(&caller, &role).await?;
    Ok(StatusCode::NO_CONTENT)
}
