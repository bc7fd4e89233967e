//! The responses of a node that is starting.
//!
//! Until the API is up, `/readyz` and `/v1/status` respond with the status. Other requests wait for the API, as with socket activation.
//! They fail with the status if the start is slow, or waits for other members.

use axum::Json;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use node_api::failover::STANDBY_HEADER;
use node_api::problem::{ApiError, Code};
use node_api::system::Version;
use node_http::status::StatusHandle;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for the API. The CLI's own timeout is longer.
const HOLD_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) type SelectRouter = Box<dyn Fn() -> Router + Send + Sync>;

pub(crate) struct Start {
    status: StatusHandle,
    region: String,
    is_paired: bool,
    api: OnceLock<SelectRouter>,
}

async fn respond(State(start): State<Arc<Start>>, request: Request) -> Response {
    let is_about_node = matches!(request.uri().path(), "/readyz" | "/v1/status" | "/version");
    let deadline = Instant::now() + HOLD_MAX;
    loop {
        if let Some(api) = start.api.get() {
            return node_http::server::forward(api(), request).await;
        }
        if is_about_node || start.status.is_start_blocked() || Instant::now() >= deadline {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let mut response = start.respond_without_api(request.uri().path());
    if start.is_paired {
        // Clients then keep looking for the active node.
        response.headers_mut().insert(STANDBY_HEADER, HeaderValue::from_static("true"));
    }
    response
}

impl Start {
    pub fn new(status: StatusHandle, region: String, is_paired: bool) -> Arc<Self> {
        Arc::new(Self { status, region, is_paired, api: OnceLock::new() })
    }

    /// Selects the router of a request.
    pub fn selector(self: &Arc<Self>) -> SelectRouter {
        let starting = Router::new().fallback(respond).with_state(Arc::clone(self));
        let this = Arc::clone(self);
        Box::new(move || this.api.get().map_or_else(|| starting.clone(), |api| api()))
    }

    /// Passes all requests to `api` from now on.
    pub fn finish(&self, api: SelectRouter) {
        self.api.get_or_init(|| api);
    }

    fn respond_without_api(&self, path: &str) -> Response {
        const UNAVAILABLE: StatusCode = StatusCode::SERVICE_UNAVAILABLE;
        let readiness = self.status.starting();
        let status = &readiness.status;

        match path {
            "/livez" => "ok\n".into_response(),
            "/readyz" => (UNAVAILABLE, Json(readiness)).into_response(),
            "/v1/status" => Json(status).into_response(),
            "/version" => {
                let version = env!("CARGO_PKG_VERSION").to_owned();
                Json(Version { version, node: self.region.clone(), region: self.region.clone() }).into_response()
            }
            _ if path.starts_with("/v1/") => {
                // Without a trace id, clients treat it like an unreachable node, and turn to a task's custodians.
                let error = ApiError::new(Code::Unavailable, status.to_string()).hint(status.next_step.clone());
                let problem = error.into_problem(path, "-".to_owned(), &self.region);
                (UNAVAILABLE, [(header::CONTENT_TYPE, "application/problem+json")], Json(problem)).into_response()
            }
            // A browser reloads this until it gets the portal.
            _ => (UNAVAILABLE, [(header::REFRESH, "5")], format!("{status}\n\n{}\n", status.next_step)).into_response(),
        }
    }
}
