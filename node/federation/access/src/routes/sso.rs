//! `/v1/login-methods` and `/v1/sso`.

use super::scheme::Scheme;
use super::sessions::{session_response, set_cookie};
use crate::sso::{CALLBACK_PATH, Callback, LOGIN_PATH, LOGIN_S, Polled};
use crate::{Access, Sso};
use axum::body::Body;
use axum::extract::{FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use node_api::access::{DeviceLogin, DevicePending, DevicePoll, LoginMethods, Session};
use node_api::problem::{ApiError, Code};
use node_api::time::timestamp;
use node_http::address::client_address;
use node_http::authenticate::{cookie, session_cookie};
use node_http::extract::{Json, Query, Service};
use node_http::state::AppState;
use serde::Deserialize;
use std::net::IpAddr;
use utoipa::IntoParams;

/// The cookie that binds logins to the browser that began them.
const LOGIN_COOKIE: &str = "causeway_login";
const BINDING_BYTES: usize = 16;
const PRIVATE: [(HeaderName, &str); 2] =
    [(header::CACHE_CONTROL, "no-store"), (header::REFERRER_POLICY, "no-referrer")];

/// The client's network address.
pub(super) struct Address(Option<IpAddr>);

impl FromRequestParts<AppState> for Address {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &AppState) -> Result<Self, ApiError> {
        Ok(Self(client_address(state, &Request::from_parts(parts.clone(), Body::empty()))))
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct LoginQuery {
    /// The path on this node to open after the login. Default: `/v1/whoami`. Also accepted as `next`.
    #[serde(alias = "next")]
    return_to: Option<String>,
}

fn configured(state: &AppState) -> Result<&Sso, ApiError> {
    state.extension().ok_or_else(|| {
        ApiError::not_found("single sign-on at this node")
            .hint("Log in with a password, or ask an administrator to configure `[oidc]`.")
    })
}

fn binding(headers: &HeaderMap) -> Option<&str> {
    let is_well_formed =
        |value: &&str| value.len() == 2 * BINDING_BYTES && value.bytes().all(|b| b.is_ascii_hexdigit());
    cookie(headers, LOGIN_COOKIE).filter(is_well_formed)
}

/// The details of these errors contain no code, token or secret.
fn log_failure(error: &ApiError) {
    match error.code {
        Code::Unavailable => tracing::warn!(cause = error.detail, "single sign-on is unavailable"),
        _ => tracing::debug!(cause = error.detail, "single sign-on was refused"),
    }
}

/// Lists the ways to log in at this node.
#[utoipa::path(get, path = "/v1/login-methods", tag = "sessions", security(()),
    responses((status = 200, description = "The methods", body = LoginMethods)))]
pub(super) async fn methods(State(state): State<AppState>, headers: HeaderMap) -> Response {
    let (sso, session) = (state.extension::<Sso>(), session_cookie(&state, &headers).zip(state.authority()));
    let methods = LoginMethods {
        password: true,
        sso: sso.is_some(),
        sso_url: sso.and_then(|sso| sso.url_of(LOGIN_PATH).ok()),
        signed_in: session.is_some_and(|(token, authority)| authority.authenticate(token.as_bytes()).is_ok()),
    };
    (PRIVATE, Json(methods)).into_response()
}

/// Begins single sign-on in a browser.
#[utoipa::path(get, path = LOGIN_PATH, tag = "sso", security(()), params(LoginQuery),
    responses((status = 303, description = "Continue at the identity provider")))]
pub(super) async fn login(
    State(state): State<AppState>,
    Address(address): Address,
    scheme: Scheme,
    headers: HeaderMap,
    Query(query): Query<LoginQuery>,
) -> Result<Response, ApiError> {
    let generate = || data_encoding::HEXLOWER.encode(&rand::random::<[u8; BINDING_BYTES]>());
    let binding = binding(&headers).map_or_else(generate, str::to_owned);
    let begun = configured(&state)?.begin_browser(address, &binding, query.return_to.as_deref()).await;
    let url = begun.inspect_err(log_failure)?;
    let secure = scheme.secure_attribute();
    let cookie = format!("{LOGIN_COOKIE}={binding}; Path=/v1/sso; Max-Age={LOGIN_S}; HttpOnly; SameSite=Lax{secure}");
    Ok((PRIVATE, [(header::SET_COOKIE, cookie)], Redirect::to(&url)).into_response())
}

/// Completes single sign-on in a browser, and sets the session cookie. The identity provider redirects here.
#[utoipa::path(get, path = CALLBACK_PATH, tag = "sso", security(()), params(Callback),
    responses((status = 303, description = "Logged in; continue at `return_to`")))]
pub(super) async fn callback(
    State(state): State<AppState>,
    Address(address): Address,
    scheme: Scheme,
    headers: HeaderMap,
    Query(query): Query<Callback>,
) -> Result<Response, ApiError> {
    let finished = configured(&state)?.finish_browser(address, binding(&headers), query).await;
    let (started, url) = finished.inspect_err(log_failure)?;
    let cookie = set_cookie(&state, scheme, &started.token, started.expires.as_second() - timestamp().as_second());
    Ok((PRIVATE, cookie, Redirect::to(&url)).into_response())
}

/// Begins single sign-on for a client without a browser.
#[utoipa::path(post, path = "/v1/sso/device", tag = "sso", security(()),
    responses((status = 201, description = "The user must now approve the login", body = DeviceLogin)))]
pub(super) async fn begin_device(
    State(state): State<AppState>,
    Address(address): Address,
) -> Result<Response, ApiError> {
    let login = configured(&state)?.begin_device(address).await.inspect_err(log_failure)?;
    Ok((StatusCode::CREATED, PRIVATE, Json(login)).into_response())
}

/// Returns the session of a device login once the user has approved it.
#[utoipa::path(post, path = "/v1/sso/device:poll", tag = "sso", security(()), request_body = DevicePoll,
    responses((status = 201, description = "Logged in", body = Session),
        (status = 202, description = "Not approved yet", body = DevicePending)))]
pub(super) async fn poll_device(
    State(state): State<AppState>,
    Service(access): Service<Access>,
    Address(address): Address,
    scheme: Scheme,
    Json(request): Json<DevicePoll>,
) -> Result<Response, ApiError> {
    Ok(match configured(&state)?.poll_device(address, &request.handle).await.inspect_err(log_failure)? {
        Polled::Pending(interval_s) => (StatusCode::ACCEPTED, Json(DevicePending { interval_s })).into_response(),
        Polled::Approved(started) => session_response(&state, scheme, &access, started, false),
    })
}
