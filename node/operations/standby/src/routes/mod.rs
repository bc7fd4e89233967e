//! `/v1/standby` on the active node, and the layer that holds responses back until the standby has their writes.

mod passive;

pub use passive::passive_router;

use crate::Standby;
use crate::service::blocking;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use consensus_registry::pair::Mode;
use node_api::access::Permission;
use node_api::failover::{ADDRESSES_HEADER, STANDBY_HEADER};
use node_api::problem::{ApiError, Code};
use node_api::standby::{InviteStandby, PromoteStandby, StandbyInvitation, StandbyStatus};
use node_http::caller::Caller;
use node_http::extract::{Json, Service};
use node_http::state::AppState;
use std::time::Duration;
use utoipa_axum::router::OpenApiRouter;

/// How long a response waits for the standby or the registry.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(30);

/// The standby's routes.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        status => Region(Inspect),
        remove => Region(Backup),
        invite => Region(Backup),
        promote => Region(Backup),
    ]
}

/// Reports this node's role, and the state of the region's standby. A standby responds too, to the API key.
#[utoipa::path(get, path = "/v1/standby", tag = "standby",
    responses((status = 200, description = "The status", body = StandbyStatus)))]
async fn status(Service(standby): Service<Standby>) -> Json<StandbyStatus> {
    Json(standby.status())
}

/// Removes the standby, or revokes an unused token.
#[utoipa::path(delete, path = "/v1/standby", tag = "standby", responses((status = 204, description = "Removed")))]
async fn remove(Service(standby): Service<Standby>) -> Result<StatusCode, ApiError> {
    blocking(move || standby.remove()).await??;
    Ok(StatusCode::NO_CONTENT)
}

/// Issues a token for one standby. Since that receives all data and keys, the caller needs every permission.
#[utoipa::path(post, path = "/v1/standby:invite", tag = "standby", request_body = InviteStandby,
    responses((status = 201, description = "The token, shown once", body = StandbyInvitation)))]
async fn invite(
    standby: Result<Service<Standby>, ApiError>,
    caller: Caller,
    Json(request): Json<InviteStandby>,
) -> Result<(StatusCode, Json<StandbyInvitation>), ApiError> {
    Permission::ALL.iter().try_for_each(|permission| caller.require(*permission, None))?;
    let (standby, ttl_s) = (standby?.0, request.ttl_s.unwrap_or(900));
    if !(1..=86_400).contains(&ttl_s) {
        return Err(ApiError::parameter("ttl_s", "expected 1 to 86400"));
    }
    Ok((StatusCode::CREATED, Json(blocking(move || standby.invite(Duration::from_secs(ttl_s))).await??)))
}

/// Makes the standby the active node: by a planned switch if both run. A standby responds too, to the API key.
#[utoipa::path(post, path = "/v1/standby:promote", tag = "standby", request_body = PromoteStandby,
    responses((status = 202, description = "The status before the change", body = StandbyStatus)))]
async fn promote(
    standby: Result<Service<Standby>, ApiError>,
    Json(request): Json<PromoteStandby>,
) -> Result<(StatusCode, Json<StandbyStatus>), ApiError> {
    let standby = standby?.0;
    let before = standby.status();
    standby.promote(request.force).await?;
    Ok((StatusCode::ACCEPTED, Json(before)))
}

/// Selects the router for a request to the active node: `api`, behind the pair's layer while there is a pair.
pub fn guard(api: Router, standby: Standby) -> impl Fn() -> Router + Send + Sync {
    let (api, guarded): (Router, _) = (api.with_state(()), std::sync::OnceLock::new());
    move || {
        if standby.0.driver.addresses.borrow().urls.is_empty() {
            return api.clone();
        }
        guarded
            .get_or_init(|| api.clone().layer(axum::middleware::from_fn_with_state(standby.clone(), in_pair)))
            .clone()
    }
}

async fn in_pair(State(standby): State<Standby>, request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let is_exempt = ["/v1/standby", "/openai/", "/gateway/"].iter().any(|prefix| path.starts_with(prefix));
    let is_write = !matches!(*request.method(), Method::GET | Method::HEAD) && !is_exempt;
    let (applied_index, is_demoted) = (standby.applied_index(), standby.is_demoted());
    let mut response = if is_demoted { not_active(&standby, &path) } else { next.run(request).await };
    if is_write && response.status().is_success() {
        let late = || ApiError::new(Code::Timeout, "neither the standby nor the registry confirms the write");
        let confirmed = tokio::time::timeout(BARRIER_TIMEOUT, standby.barrier(applied_index)).await;
        if let Err(error) = confirmed.unwrap_or_else(|_| Err(late())) {
            response = problem(&standby, error, &path);
        }
    }
    add_headers(&standby, &mut response, is_demoted);
    response
}

fn add_headers(standby: &Standby, response: &mut Response, is_passive: bool) {
    let urls = standby.0.driver.addresses.borrow().urls.join(", ");
    if let Some(urls) = HeaderValue::from_str(&urls).ok().filter(|urls| !urls.is_empty()) {
        response.headers_mut().insert(ADDRESSES_HEADER, urls);
    }
    if is_passive {
        response.headers_mut().insert(STANDBY_HEADER, HeaderValue::from_static("true"));
    }
}

/// Why the region does not run on this node.
fn passive_reason(standby: &Standby) -> String {
    let status = standby.status();
    let other = status.peer.map(|peer| peer.url).unwrap_or_default();
    match standby.0.driver.current_mode() {
        Mode::Standby => format!("this node is the region's standby; the active node is {other}"),
        Mode::Blocked => format!("this node waits for the registry or for {other}, which may have taken over"),
        Mode::Alone | Mode::Both => {
            format!(
                "this node is taking over{}",
                status.last_error.map(|error| format!(": {error}")).unwrap_or_default()
            )
        }
    }
}

fn not_active(standby: &Standby, path: &str) -> Response {
    let error = ApiError::new(Code::Unavailable, passive_reason(standby));
    problem(standby, error.hint("Use the active node; `causeway standby status` shows both."), path)
}

/// Problem details for a response that does not pass the API's middleware.
fn problem(standby: &Standby, error: ApiError, path: &str) -> Response {
    let status = StatusCode::from_u16(error.code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let (retry_after, trace) = (error.retry_after_s, format!("{:032x}", rand::random::<u128>()));
    let body = error.into_problem(path, trace, standby.0.driver.local.config.region.name.as_str());
    let mut response = (status, axum::Json(body)).into_response();
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
    if let Some(seconds) = retry_after {
        response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
    }
    response
}
