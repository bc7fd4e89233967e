//! `/v1/login-links` and `/v1/sessions:redeem`.

use super::scheme::Scheme;
use super::sessions::respond;
use crate::{Access, Sso};
use axum::extract::State;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use node_api::access::{LoginLink, NewLoginLink, RedeemLoginLink, Session};
use node_api::problem::ApiError;
use node_config::PortalSection;
use node_http::caller::Caller;
use node_http::extract::{Json, Service};
use node_http::state::AppState;

/// The URL of a page of the portal: below `oidc.public_url`, or else at the address that the caller used.
pub(super) fn page_url(page: &str, state: &AppState, scheme: Scheme, uri: &Uri, headers: &HeaderMap) -> String {
    if let Some(url) = state.extension::<Sso>().and_then(|sso| sso.url_of(page).ok()) {
        return url;
    }
    let host = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let host = host.as_ref().or(uri.authority()).map_or(state.limits().listen.as_str(), Authority::as_str);
    format!("{}://{host}{page}", scheme.name())
}

/// Creates a link that logs one browser in to the portal, with the caller's permissions.
#[utoipa::path(post, path = "/v1/login-links", tag = "sessions", request_body = NewLoginLink,
    responses((status = 201, description = "The link", body = LoginLink)))]
pub(super) async fn create_link(
    State(state): State<AppState>,
    Service(access): Service<Access>,
    caller: Caller,
    scheme: Scheme,
    uri: Uri,
    headers: HeaderMap,
    Json(request): Json<NewLoginLink>,
) -> Result<Response, ApiError> {
    if state.extension::<PortalSection>().is_some_and(|portal| !portal.enabled) {
        return Err(
            ApiError::not_found("portal at this node").hint("Set `portal.enabled = true` and restart the node.")
        );
    }
    let (code, expires) = access.create_link(&caller, state.key(), request.ttl_s)?;
    // Browsers send the fragment to no server, so the code stays out of proxies' logs.
    let url = format!("{}#code={code}", page_url("/login", &state, scheme, &uri, &headers));
    let link = LoginLink { url, code, expires_at: expires.to_string() };
    Ok((StatusCode::CREATED, [(header::CACHE_CONTROL, "no-store")], Json(link)).into_response())
}

/// Logs in with the code of a login link, and sets the session cookie.
#[utoipa::path(post, path = "/v1/sessions:redeem", tag = "sessions", security(()), request_body = RedeemLoginLink,
    responses((status = 201, description = "Logged in", body = Session)))]
pub(super) async fn redeem(
    State(state): State<AppState>,
    Service(access): Service<Access>,
    scheme: Scheme,
    Json(request): Json<RedeemLoginLink>,
) -> Result<Response, ApiError> {
    respond(&state, scheme, &access, access.redeem_link(&request.code).await?, true).await
}
