//! The middleware for all routes: tracing, load shedding, authentication, authorization, write rate limit, timeout, problem details
//! and metrics.
//!
//! It is one function instead of a stack of layers, because identifier resolution calls it 20,000 times per second.

use crate::audited::Audited;
use crate::authenticate::{authenticate, end_on_revocation};
use crate::authorize::{Need, authorize};
use crate::caller::{CURRENT, Caller};
use crate::guard::Screening;
use crate::state::AppState;
use crate::task_names;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, MatchedPath, Request, State};
use axum::http::{HeaderName, HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::Response;
use futures::FutureExt as _;
use node_api::backups::ESCROW_HEADER;
use node_api::problem::{ApiError, Code};
use node_storage::restore::EscrowBarrier;
use node_telemetry::metrics::RouteCode;
use node_telemetry::trace::TraceId;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Paths that need no authentication.
pub const OPEN_PATHS: &[&str] = &["/livez", "/readyz", "/metrics", "/version", "/v1/status", "/v1/openapi.json"];

/// Reads that use POST because their input does not fit in a query string. They are exempt from the write rate limit.
const POSTED_READS: &[&str] = &[
    "/v1/identifiers:resolve",
    "/v1/identifiers:decode",
    "/v1/identifiers:encode",
    "/v1/tasks:validate",
    "/v1/tasks:estimate",
    "/v1/tasks/{id}/extend:quote",
    "/v1/bookings:estimate",
    "/v1/services:estimate",
    "/v1/datasets/{dataset}/versions:estimate",
    "/v1/volumes:estimate",
    "/v1/volumes/{volume}/snapshots:estimate",
    "/v1/workspaces:estimate",
    "/v1/tasks:quote",
    "/v1/tasks/{id}/retry:quote",
    "/v1/workspaces:quote",
    "/v1/workspaces/{workspace}/start:quote",
    "/v1/workspaces/{workspace}/extend:quote",
    "/v1/services:quote",
    "/v1/machines:quote",
    "/v1/bookings:quote",
    "/v1/artifacts:missing",
    "/v1/scheduling-policy:preview",
];

/// Frequent writes that cancel, revoke and restrict nothing. The responses to all others wait for the escrow.
const UNESCROWED_PATHS: &[&str] = &["/v1/artifacts", "/v1/callbacks", "/v1/identifiers", "/v1/plans"];

// Static header names avoid validating and copying a string for every response.
static X_SOURCE_NODE: HeaderName = HeaderName::from_static("x-source-node");
static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// Wraps the handling of one request.
pub async fn front(State(state): State<AppState>, mut request: Request, next: Next) -> Response {
    let started = Instant::now();
    let trace = TraceId::from_header(request.headers().get("traceparent").map(HeaderValue::as_bytes));
    let path = request.uri().path().to_owned();
    let route = request.extensions().get::<MatchedPath>().cloned();
    let template = route.as_ref().map_or("", MatchedPath::as_str);

    let mut audited = Audited::begin(&state, &request, trace, template, &path);
    let (method, need) = (request.method().clone(), state.need_of(request.method(), template));
    let barrier = awaits_escrow(&method, template).then(|| state.extension::<EscrowBarrier>()).flatten();
    let revision = barrier.map(EscrowBarrier::revision);
    let mut screening = Screening::new(&state, &request, template);
    let answer = match screening.admit(&request, audited.during(|| admit(&state, &request, &path, need))) {
        Err(refusal) => Err(refusal),
        Ok((_permit, caller)) => {
            audited.identify(caller.as_ref());
            let limit = time_limit(&state, request.method(), template);
            // Applied here to save a layer. A route can override the limit with an inner layer.
            DefaultBodyLimit::max(state.limits().body_bytes_max).apply(&mut request);
            // Pinned in place, or each wrapper would copy the whole future.
            let handled = pin!(async {
                let Some(caller) = &caller else {
                    audited.before_change().await?;
                    return Ok(next.run(request).await);
                };
                // An unknown path gets its 404 from the router.
                if route.is_some() {
                    let named = task_names::resolve(&state, caller, need, &path, request.headers()).await?;
                    match named {
                        Some(named) => {
                            authorize(&state, caller, need, &format!("/v1/tasks/{}", named.0)).await?;
                            request.extensions_mut().insert(named);
                        }
                        None => authorize(&state, caller, need, &path).await?,
                    }
                }
                limit_writes(&state, &method, template)?;
                audited.before_change().await?;
                Ok(end_on_revocation(&state, caller, next.run(request).await))
            });
            let served = AssertUnwindSafe(trace.scope(CURRENT.scope(caller.clone(), handled))).catch_unwind();
            match tokio::time::timeout(limit, audited.scope(served)).await {
                Ok(Ok(result)) => result,
                Ok(Err(_panic)) => {
                    tracing::error!(%trace, route = template, "a request panicked");
                    Err(ApiError::new(Code::Internal, "internal error while handling the request"))
                }
                Err(_) => {
                    Err(ApiError::new(Code::Timeout, format!("the request timed out after {} ms", limit.as_millis())))
                }
            }
        }
    };
    let mut response = match audited.finish(answer).await {
        Err(error) => problem_response(error, &path, trace, &state),
        Ok(mut response) => match response.extensions_mut().remove::<Arc<ApiError>>() {
            Some(error) => problem_response(Arc::unwrap_or_clone(error), &path, trace, &state),
            None if is_bare_error(&response) => {
                let mut problem = problem_response(bare_error(&response), &path, trace, &state);
                if let Some(allow) = response.headers_mut().remove(header::ALLOW) {
                    problem.headers_mut().insert(header::ALLOW, allow);
                }
                problem
            }
            None => response,
        },
    };
    if let Some(barrier) = barrier
        && response.status().is_success()
        && Some(barrier.revision()) != revision
    {
        let escrow = Box::pin(barrier.wait()).await;
        response.headers_mut().insert(ESCROW_HEADER, HeaderValue::from_static(escrow.as_str()));
    }
    screening.finish(&method, &path, &mut response);
    let headers = response.headers_mut();
    headers.insert(&X_SOURCE_NODE, state.source_node());
    if let Ok(value) = HeaderValue::from_bytes(&trace.traceparent(started_span(&trace))) {
        headers.insert(&TRACEPARENT, value);
    }
    let code = response.status().as_u16();
    let elapsed = started.elapsed();
    let metrics = state.metrics();
    if code == 403 {
        metrics.authz_denied.inc();
    }
    metrics.http_requests.get_or_create(&RouteCode { route: state.route_label(template), code }).inc();
    metrics.http_request_duration.observe(elapsed.as_secs_f64());
    tracing::debug!(%trace, route = template, code, elapsed_us = elapsed.as_micros() as u64, "request completed");
    response
}

/// The span id returned to callers: the low, random half of the trace id, made non-zero.
fn started_span(trace: &TraceId) -> u64 {
    u64::from_be_bytes(trace.0[8..].try_into().expect("eight bytes")) | 1
}

/// Counts a request as in flight until dropped.
struct Permit(AppState);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.in_flight().fetch_sub(1, Ordering::Relaxed);
    }
}

/// Sheds load and identifies the caller, unless the route is open.
fn admit(
    state: &AppState,
    request: &Request,
    path: &str,
    need: Option<Need>,
) -> Result<(Permit, Option<Caller>), ApiError> {
    let in_flight = state.in_flight().fetch_add(1, Ordering::Relaxed);
    let permit = Permit(state.clone());
    if OPEN_PATHS.contains(&path) {
        return Ok((permit, None));
    }
    if in_flight >= state.limits().concurrency_max {
        return Err(ApiError::new(Code::Overloaded, "more requests than `http.concurrency_max` are being served"));
    }
    if path == "/v1/tasks" && request.method() == Method::POST {
        state.refusals().check(request.headers(), Instant::now())?;
    }
    if need == Some(Need::Open) {
        return Ok((permit, None));
    }
    let caller = authenticate(state, request.method(), request.headers()).inspect_err(|error| {
        if error.code == Code::Unauthenticated {
            state.metrics().authz_denied.inc();
        }
    })?;
    Ok((permit, Some(caller)))
}

/// Whether a request counts against the write rate limits.
pub(crate) fn is_write(method: &Method, template: &str) -> bool {
    !matches!(*method, Method::GET | Method::HEAD) && !POSTED_READS.contains(&template)
}

fn awaits_escrow(method: &Method, template: &str) -> bool {
    let is_frequent = || template == "/v1/tasks" || UNESCROWED_PATHS.iter().any(|start| template.starts_with(start));
    is_write(method, template) && template.starts_with("/v1/") && !is_frequent()
}

fn limit_writes(state: &AppState, method: &Method, template: &str) -> Result<(), ApiError> {
    if is_write(method, template) && !state.may_write() {
        return Err(ApiError::new(Code::RateLimited, "the write rate exceeds `http.writes_per_second`"));
    }
    Ok(())
}

fn time_limit(state: &AppState, method: &Method, template: &str) -> Duration {
    let transfer = matches!(template, "/v1/artifacts" | "/v1/artifacts/{digest}" | "/v1/artifacts/{digest}/chunks")
        && matches!(*method, Method::PUT | Method::POST);
    // A download by SHA-256 may wait until the node has hashed the file.
    let transfer = transfer || (template == "/v1/artifacts/{digest}" && *method == Method::GET);
    let is_slow = transfer || matches!(template, "/v1/audit:verify" | "/v1/tasks/{id}/results" | "/v1/tasks/{id}/apps");
    if is_slow {
        // A terabyte takes five days at 20 Mbit/s.
        return Duration::from_secs(7 * 24 * 3600);
    }

    let configured = Duration::from_millis(state.limits().request_timeout_ms);
    match template {
        // They wait for the timeouts of dials, and are needed most when those add up.
        "/v1/paths/check" | "/v1/members/{member}/test" => configured.max(Duration::from_secs(90)),
        _ => configured,
    }
}

/// Whether this is an error from axum (405, a truncated body) that has no problem body yet.
fn is_bare_error(response: &Response) -> bool {
    let status = response.status();
    (status.is_client_error() || status.is_server_error())
        && response.headers().get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/problem+json")
        && response.extensions().get::<OwnBody>().is_none()
}

/// Marks an error response whose body must not be replaced by problem details (`/readyz`).
#[derive(Debug, Clone, Copy)]
pub struct OwnBody;

fn bare_error(response: &Response) -> ApiError {
    match response.status().as_u16() {
        404 => ApiError::new(Code::NoRoute, "there is no such path"),
        405 => ApiError::new(Code::MethodNotAllowed, "this path does not support the method"),
        413 => ApiError::new(Code::TooLarge, "the body is longer than `http.body_bytes_max`"),
        415 => ApiError::new(Code::UnsupportedMediaType, "expected `Content-Type: application/json`"),
        400..=499 => ApiError::new(Code::InvalidParameter, "the request is not valid"),
        _ => ApiError::new(Code::Internal, "internal error while handling the request"),
    }
}

fn problem_response(error: ApiError, path: &str, trace: TraceId, state: &AppState) -> Response {
    if error.code == Code::Internal {
        tracing::error!(%trace, path, detail = %error.detail, "request failed with an internal error");
    }
    let status = error.code.status();
    let retry_after = error.retry_after_s;
    let problem = error.into_problem(path, trace.to_string(), state.region().as_str());
    let body = serde_json::to_vec(&problem).expect("a problem has only plain fields");
    let mut response = Response::builder().status(status).header(header::CONTENT_TYPE, "application/problem+json");
    if let Some(seconds) = retry_after {
        response = response.header(header::RETRY_AFTER, seconds);
    }
    if status == 401 {
        response = response.header(header::WWW_AUTHENTICATE, "Bearer");
    }
    response.body(Body::from(body)).expect("all parts are valid")
}
