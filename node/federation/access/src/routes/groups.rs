//! `/v1/groups`.

use crate::Access;
use crate::service::missing;
use axum::http::StatusCode;
use node_api::access::{GroupView, NewGroup};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};

/// Lists groups with their members.
#[utoipa::path(get, path = "/v1/groups", tag = "groups",
    params(PageQuery),
    responses((status = 200, description = "A page", body = Page<GroupView>)))]
pub(super) async fn list(
    Service(access): Service<Access>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<GroupView>>, ApiError> {
    Ok(Json(
        PageRequest::new(query.limit, query.page_token.as_deref(), "groups")?
            .cut(access.groups(), |item| item.name.clone()),
    ))
}

/// Creates a group.
#[utoipa::path(post, path = "/v1/groups", tag = "groups", request_body = NewGroup,
    responses((status = 201, description = "Created", body = GroupView)))]
pub(super) async fn create(
    Service(access): Service<Access>,
    caller: Caller,
    Json(request): Json<NewGroup>,
) -> Result<(StatusCode, Json<GroupView>), ApiError> {
    Ok((StatusCode::CREATED, Json(access.create_group(&caller, request).await?)))
}

/// Returns a group.
#[utoipa::path(get, path = "/v1/groups/{group}", tag = "groups",
    params(("group" = String, Path, description = "The group's name")),
    responses((status = 200, description = "The group", body = GroupView)))]
pub(super) async fn get(
    Service(access): Service<Access>,
    Path(group): Path<String>,
) -> Result<Json<GroupView>, ApiError> {
    Ok(Json(access.groups().into_iter().find(|item| item.name == group).ok_or_else(|| missing("group", &group))?))
}

/// Removes a group and its grants.
#[utoipa::path(delete, path = "/v1/groups/{group}", tag = "groups",
    params(("group" = String, Path, description = "The group's name")),
    responses((status = 204, description = "Done")))]
pub(super) async fn remove(
    Service(access): Service<Access>,
    caller: Caller,
    Path(group): Path<String>,
) -> Result<StatusCode, ApiError> {
    access.remove_group(&caller, &group).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Adds a user to a group.
#[utoipa::path(put, path = "/v1/groups/{group}/members/{user}", tag = "groups",
    params(("group" = String, Path, description = "The group's name"), ("user" = String, Path, description = "The user's name")),
    responses((status = 204, description = "Done")))]
pub(super) async fn add_member(
    Service(access): Service<Access>,
    caller: Caller,
    Path((group, user)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    access.set_member(&caller, &group, &user, true).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Removes a user from a group.
#[utoipa::path(delete, path = "/v1/groups/{group}/members/{user}", tag = "groups",
    params(("group" = String, Path, description = "The group's name"), ("user" = String, Path, description = "The user's name")),
    responses((status = 204, description = "Done")))]
pub(super) async fn remove_member(
    Service(access): Service<Access>,
    caller: Caller,
    Path((group, user)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    access.set_member(&caller, &group, &user, false).await?;
    Ok(StatusCode::NO_CONTENT)
}
