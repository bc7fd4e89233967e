//! `/v1/sessions` and `/v1/whoami`.

use super::scheme::Scheme;
use crate::Access;
use crate::sessions::Started;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use node_api::access::{Identity, NewSession, Session};
use node_api::problem::ApiError;
use node_api::time::timestamp;
use node_http::authenticate::{csrf_token, session_cookie};
use node_http::caller::Caller;
use node_http::extract::{Json, Service};
use node_http::guard::PasswordGate;
use node_http::state::AppState;

/// The header that sets the session cookie. `Lax` lets a link from another site open a page that is signed in.
pub(super) fn set_cookie(state: &AppState, scheme: Scheme, token: &str, lifetime_s: i64) -> [(HeaderName, String); 1] {
    let (name, secure) = (state.session_cookie_name(), scheme.secure_attribute());
    [(header::SET_COOKIE, format!("{name}={token}; Path=/; Max-Age={lifetime_s}; HttpOnly; SameSite=Lax{secure}"))]
}

/// The response to a login that this node has checked by itself. Unless its session is a cookie, each use renews it.
pub(super) async fn respond(
    state: &AppState,
    scheme: Scheme,
    access: &Access,
    started: Started,
    as_cookie: bool,
) -> Result<Response, ApiError> {
    let started = if as_cookie { started } else { access.make_renewing(started, None).await? };
    Ok(session_response(state, scheme, access, started, as_cookie))
}

pub(super) fn session_response(
    state: &AppState,
    scheme: Scheme,
    access: &Access,
    started: Started,
    as_cookie: bool,
) -> Response {
    let Started { user, token, expires } = started;
    let cookie = as_cookie.then(|| set_cookie(state, scheme, &token, expires.as_second() - timestamp().as_second()));
    let session = Session {
        csrf_token: as_cookie.then(|| csrf_token(&token)),
        token: (!as_cookie).then_some(token),
        principal: access.principal(&user),
        expires_at: expires.to_string(),
    };
    (StatusCode::CREATED, cookie, [(header::CACHE_CONTROL, "no-store")], Json(session)).into_response()
}

/// Logs in with a password. A cookie's session lasts 12 hours. Each use renews another, until its `expires_at`.
#[utoipa::path(post, path = "/v1/sessions", tag = "sessions", security(()), request_body = NewSession,
    responses((status = 201, description = "Logged in", body = Session)))]
pub(super) async fn create(
    State(state): State<AppState>,
    Service(access): Service<Access>,
    scheme: Scheme,
    gate: PasswordGate,
    Json(request): Json<NewSession>,
) -> Result<Response, ApiError> {
    let started = access.log_in(&request.user, request.password, &gate).await?;
    respond(&state, scheme, &access, started, request.cookie).await
}

/// Logs out: ends the caller's session and clears its cookie.
#[utoipa::path(delete, path = "/v1/sessions/current", tag = "sessions", responses((status = 204, description = "Logged out")))]
pub(super) async fn end(
    State(state): State<AppState>,
    Service(access): Service<Access>,
    scheme: Scheme,
    caller: Caller,
) -> Result<Response, ApiError> {
    access.log_out(&caller).await?;
    Ok((StatusCode::NO_CONTENT, set_cookie(&state, scheme, "", 0)).into_response())
}

/// Returns the caller's name and permissions.
#[utoipa::path(get, path = "/v1/whoami", tag = "sessions", responses((status = 200, description = "The caller", body = Identity)))]
pub(super) async fn whoami(
    State(state): State<AppState>,
    Service(access): Service<Access>,
    caller: Caller,
    headers: HeaderMap,
) -> Json<Identity> {
    let cookie = session_cookie(&state, &headers).filter(|_| !headers.contains_key(header::AUTHORIZATION));
    Json(access.identity(&caller, cookie.map(csrf_token)))
}
