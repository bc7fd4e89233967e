//! `/v1/tokens`.

use crate::Access;
use axum::http::StatusCode;
use node_api::access::{IssuedToken, NewToken, RevokeToken, TokenView};
use node_api::page::{Page, PageRequest};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};

/// Filters and paging.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct TokenQuery {
    /// Only those of this user.
    user: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

/// Lists the caller's tokens and sessions; with the permission `directory`, everyone's.
#[utoipa::path(get, path = "/v1/tokens", tag = "tokens",
    params(TokenQuery),
    responses((status = 200, description = "A page", body = Page<TokenView>)))]
pub(super) async fn list(
    Service(access): Service<Access>,
    caller: Caller,
    Query(query): Query<TokenQuery>,
) -> Result<Json<Page<TokenView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "tokens")?;
    Ok(Json(page.cut(access.tokens(&caller, query.user.as_deref()), |token| token.id.clone())))
}

/// Creates an API token: one's own from a session or, with the permission `users`, another user's.
#[utoipa::path(post, path = "/v1/tokens", tag = "tokens", request_body = NewToken,
    responses((status = 201, description = "Created", body = IssuedToken)))]
pub(super) async fn create(
    Service(access): Service<Access>,
    caller: Caller,
    Json(request): Json<NewToken>,
) -> Result<(StatusCode, Json<IssuedToken>), ApiError> {
    Ok((StatusCode::CREATED, Json(access.create_token(&caller, request).await?)))
}

/// Returns a token without its secret.
#[utoipa::path(get, path = "/v1/tokens/{id}", tag = "tokens",
    params(("id" = String, Path, description = "Its id")),
    responses((status = 200, description = "The token", body = TokenView)))]
pub(super) async fn get(
    Service(access): Service<Access>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<TokenView>, ApiError> {
    Ok(Json(access.token(&caller, &id)?))
}

/// Revokes a token or session, and ends its open streams: one's own from a session or, with the permission `users`, anyone's.
#[utoipa::path(delete, path = "/v1/tokens/{id}", tag = "tokens",
    params(("id" = String, Path, description = "Its id")),
    responses((status = 204, description = "Done")))]
pub(super) async fn revoke(
    Service(access): Service<Access>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError> {
    access.revoke_token(&caller, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Revokes the token whose text is given. Knowing it is permission enough.
#[utoipa::path(post, path = "/v1/tokens:revoke", tag = "tokens", request_body = RevokeToken,
    responses((status = 200, description = "Revoked", body = TokenView)))]
pub(super) async fn revoke_by_text(
    Service(access): Service<Access>,
    caller: Caller,
    Json(request): Json<RevokeToken>,
) -> Result<Json<TokenView>, ApiError> {
    Ok(Json(access.revoke_token_by_text(&caller, &request.token).await?))
}
