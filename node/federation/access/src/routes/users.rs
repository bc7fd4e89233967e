//! `/v1/users`.

use crate::Access;
use axum::http::StatusCode;
use node_api::access::{NewUser, SetPassword, UserChange, UserView};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_dependencies::{Kind, Removal, RemovalQuery};
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::guard::PasswordGate;

/// Lists users and service accounts.
#[utoipa::path(get, path = "/v1/users", tag = "users",
    params(PageQuery),
    responses((status = 200, description = "A page", body = Page<UserView>)))]
pub(super) async fn list(
    Service(access): Service<Access>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<UserView>>, ApiError> {
    Ok(Json(
        PageRequest::new(query.limit, query.page_token.as_deref(), "users")?
            .cut(access.users(), |item| item.name.clone()),
    ))
}

/// Creates a user or service account. It may do nothing until it is granted a role.
#[utoipa::path(post, path = "/v1/users", tag = "users", request_body = NewUser,
    responses((status = 201, description = "Created", body = UserView)))]
pub(super) async fn create(
    Service(access): Service<Access>,
    caller: Caller,
    Json(request): Json<NewUser>,
) -> Result<(StatusCode, Json<UserView>), ApiError> {
    Ok((StatusCode::CREATED, Json(access.create_user(&caller, request).await?)))
}

/// Returns a user. Other users than the caller need the permission `directory`.
#[utoipa::path(get, path = "/v1/users/{user}", tag = "users",
    params(("user" = String, Path, description = "The user's name")),
    responses((status = 200, description = "The user", body = UserView)))]
pub(super) async fn get(
    Service(access): Service<Access>,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<Json<UserView>, ApiError> {
    Ok(Json(access.user(&caller, &user)?))
}

/// Disables, enables or describes a user.
#[utoipa::path(patch, path = "/v1/users/{user}", tag = "users", request_body = UserChange,
    params(("user" = String, Path, description = "The user's name")),
    responses((status = 200, description = "The user", body = UserView)))]
pub(super) async fn change(
    Service(access): Service<Access>,
    caller: Caller,
    Path(user): Path<String>,
    Json(request): Json<UserChange>,
) -> Result<Json<UserView>, ApiError> {
    Ok(Json(access.change_user(&caller, &user, request).await?))
}

/// Removes a user with its grants and tokens. Its tasks stay in their projects. Refused while it has service keys.
#[utoipa::path(delete, path = "/v1/users/{user}", tag = "users",
    params(("user" = String, Path, description = "The user's name"), RemovalQuery),
    responses((status = 204, description = "Done")))]
pub(super) async fn remove(
    removal: Removal,
    Query(query): Query<RemovalQuery>,
    Service(access): Service<Access>,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<StatusCode, ApiError> {
    access.read().managed_user(&caller, &user, "remove this user")?;
    removal.prepare(Kind::User.named(&user), query.mode()).await?;

    access.remove_user(&caller, &user).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Sets the caller's password or, with the permission `users`, another user's.
#[utoipa::path(put, path = "/v1/users/{user}/password", tag = "users", request_body = SetPassword,
    params(("user" = String, Path, description = "The user's name")),
    responses((status = 204, description = "Done")))]
pub(super) async fn set_password(
    Service(access): Service<Access>,
    caller: Caller,
    Path(user): Path<String>,
    gate: PasswordGate,
    Json(request): Json<SetPassword>,
) -> Result<StatusCode, ApiError> {
    access.set_password(&caller, &user, request, &gate).await?;
    Ok(StatusCode::NO_CONTENT)
}
