//! The API's listener, which opens before the node's other parts so that the status can be read throughout the start.
//!
//! Until the API is up, `/readyz` and `/v1/status` respond with the status. Other requests wait for the API, as with socket activation.
//! They fail with the status if the start is slow, or waits for other members.

use super::{node_file, shown_certificate};
use anyhow::Context as _;
use axum::Json;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use node_api::auth::ApiKey;
use node_api::failover::STANDBY_HEADER;
use node_api::node_file::Published;
use node_api::problem::{ApiError, Code};
use node_api::system::Version;
use node_config::Config;
use node_http::server::HttpServer;
use node_http::status::StatusHandle;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long a request waits for the API. The CLI's own timeout is longer.
const HOLD_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

type SelectRouter = Box<dyn Fn() -> Router + Send + Sync>;

struct Start {
    status: StatusHandle,
    region: String,
    is_paired: bool,
    api: OnceLock<SelectRouter>,
}

/// The listener of a starting node.
pub(super) struct Listener {
    pub http: HttpServer,
    /// The copy of its certificate for local clients.
    pub ca_file: Option<PathBuf>,
    published: Published,
    start: Arc<Start>,
}

impl Listener {
    /// Listens, and lets the CLI find this node.
    pub async fn open(
        config: &Config,
        status: StatusHandle,
        is_paired: bool,
        stop: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let start = Arc::new(Start { status, region: config.region.name.to_string(), is_paired, api: OnceLock::new() });
        let starting = Router::new().fallback(respond).with_state(Arc::clone(&start));
        let shared = Arc::clone(&start);
        let select = move || shared.api.get().map_or_else(|| starting.clone(), |api| api());

        // The CLI reads the key as soon as it finds the node.
        ApiKey::open_or_create(&config.api_key_file())?;
        let http = node_http::server::serve_selected(config.http.clone(), select).await?;
        let ca_file = shown_certificate(config, &http, stop)?;

        // A file that is left shows that the node did not stop cleanly. A start that fails does not change that.
        let has_crashed = config.node_file().exists();
        let mut published =
            node_file(config, &http, Vec::new(), ca_file.clone())?.publish().context("writing node.json")?;
        if has_crashed {
            published.keep_in_data_folder();
        }
        Ok(Self { http, ca_file, published, start })
    }

    /// Publishes the mesh's addresses, and passes all requests to `api` from now on.
    pub fn finish(
        self,
        config: &Config,
        mesh: Vec<String>,
        api: SelectRouter,
    ) -> anyhow::Result<(HttpServer, Published)> {
        let file = node_file(config, &self.http, mesh, self.ca_file)?;
        let published = self.published.replace(&file).context("writing node.json")?;

        self.start.api.get_or_init(|| api);
        Ok((self.http, published))
    }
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
