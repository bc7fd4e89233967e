//! `/v1/grants`.

use crate::Access;
use axum::http::StatusCode;
use node_api::access::{GrantView, NewGrant};
use node_api::page::{Page, PageRequest};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};

/// Filters and paging.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct GrantQuery {
    /// Only those of this user.
    user: Option<String>,
    /// Only those of this group.
    group: Option<String>,
    /// Only those of this role.
    role: Option<String>,
    /// Only those of this project.
    project: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

/// Lists the grants that the caller holds or manages; with the permission `directory`, all of them.
#[utoipa::path(get, path = "/v1/grants", tag = "grants",
    params(GrantQuery),
    responses((status = 200, description = "A page", body = Page<GrantView>)))]
pub(super) async fn list(
    Service(access): Service<Access>,
    caller: Caller,
    Query(query): Query<GrantQuery>,
) -> Result<Json<Page<GrantView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "grants")?;
    let fits = |wanted: &Option<String>, value: Option<&String>| wanted.is_none() || wanted.as_ref() == value;
    let mut grants = access.grants(&caller);
    grants.retain(|grant| {
        fits(&query.user, grant.user.as_ref())
            && fits(&query.group, grant.group.as_ref())
            && fits(&query.role, Some(&grant.role))
            && fits(&query.project, grant.project.as_ref())
    });
    Ok(Json(page.cut(grants, |grant| grant.id.clone())))
}

/// Grants a role whose permissions the caller holds in the same place.
#[utoipa::path(post, path = "/v1/grants", tag = "grants", request_body = NewGrant,
    responses((status = 201, description = "Created", body = GrantView), (status = 200, description = "Already granted", body = GrantView)))]
pub(super) async fn create(
    Service(access): Service<Access>,
    caller: Caller,
    Json(request): Json<NewGrant>,
) -> Result<(StatusCode, Json<GrantView>), ApiError> {
    let (grant, created) = access.grant(&caller, request).await?;
    Ok((if created { StatusCode::CREATED } else { StatusCode::OK }, Json(grant)))
}

/// Revokes a grant.
#[utoipa::path(delete, path = "/v1/grants/{id}", tag = "grants",
    params(("id" = String, Path, description = "Its id")),
    responses((status = 204, description = "Done")))]
pub(super) async fn revoke(
    Service(access): Service<Access>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError> {
    access.revoke_grant(&caller, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}
