//! `/v1/project-invitations`.

use super::links::page_url;
use super::scheme::Scheme;
use super::sessions::respond;
use crate::Access;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use node_api::access::{
    InvitedUser, IssuedProjectInvitation, NewProjectInvitation, ProjectInvitation, ProjectInvitationCode, Session,
};
use node_api::page::{Page, PageRequest};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;

/// A filter and paging.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct InvitationQuery {
    /// Only those of this project.
    project: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

/// Lists the unused invitations to the projects that the caller manages.
#[utoipa::path(get, path = "/v1/project-invitations", tag = "projects",
    params(InvitationQuery),
    responses((status = 200, description = "A page", body = Page<ProjectInvitation>)))]
pub(super) async fn list_invitations(
    Service(access): Service<Access>,
    caller: Caller,
    Query(query): Query<InvitationQuery>,
) -> Result<Json<Page<ProjectInvitation>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "project-invitations")?;
    let mut invitations = access.invitations(&caller);
    invitations.retain(|one| query.project.as_ref().is_none_or(|project| *project == one.project));
    Ok(Json(page.cut(invitations, |one| one.id.clone())))
}

/// Creates a link that gives one person a role in a project.
#[utoipa::path(post, path = "/v1/project-invitations", tag = "projects", request_body = NewProjectInvitation,
    responses((status = 201, description = "The link", body = IssuedProjectInvitation)))]
pub(super) async fn invite(
    State(state): State<AppState>,
    Service(access): Service<Access>,
    caller: Caller,
    scheme: Scheme,
    uri: Uri,
    headers: HeaderMap,
    Json(request): Json<NewProjectInvitation>,
) -> Result<Response, ApiError> {
    let mut issued = IssuedProjectInvitation::default();
    (issued.code, issued.details) = access.invite(&caller, request).await?;
    issued.url = format!("{}#invitation={}", page_url("/join", &state, scheme, &uri, &headers), issued.code);
    Ok((StatusCode::CREATED, [(header::CACHE_CONTROL, "no-store")], Json(issued)).into_response())
}

/// Revokes an invitation.
#[utoipa::path(delete, path = "/v1/project-invitations/{id}", tag = "projects",
    params(("id" = String, Path, description = "Its id")),
    responses((status = 204, description = "Done")))]
pub(super) async fn revoke_invitation(
    Service(access): Service<Access>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError> {
    access.revoke_invitation(&caller, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the invitation that has this code.
#[utoipa::path(post, path = "/v1/project-invitations:inspect", tag = "projects", security(()), request_body = ProjectInvitationCode,
    responses((status = 200, description = "The invitation", body = ProjectInvitation)))]
pub(super) async fn inspect_invitation(
    Service(access): Service<Access>,
    Json(request): Json<ProjectInvitationCode>,
) -> Result<Json<ProjectInvitation>, ApiError> {
    Ok(Json(access.inspect_invitation(&request.code)?))
}

/// Accepts an invitation as the caller.
#[utoipa::path(post, path = "/v1/project-invitations:accept", tag = "projects", request_body = ProjectInvitationCode,
    responses((status = 200, description = "Joined", body = ProjectInvitation)))]
pub(super) async fn accept_invitation(
    Service(access): Service<Access>,
    caller: Caller,
    Json(request): Json<ProjectInvitationCode>,
) -> Result<Json<ProjectInvitation>, ApiError> {
    Ok(Json(access.accept_invitation(&caller, &request.code).await?))
}

/// Accepts an invitation with a new account, and logs in.
#[utoipa::path(post, path = "/v1/project-invitations:register", tag = "projects", security(()), request_body = InvitedUser,
    responses((status = 201, description = "Logged in", body = Session)))]
pub(super) async fn register(
    State(state): State<AppState>,
    Service(access): Service<Access>,
    scheme: Scheme,
    Json(request): Json<InvitedUser>,
) -> Result<Response, ApiError> {
    let as_cookie = request.cookie;
    let started = access.register(request).await?;
    respond(&state, scheme, &access, started, as_cookie).await
}
