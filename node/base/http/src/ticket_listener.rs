//! The listener of `tickets.listen`. It lets other regions' users reach their tasks without exposing the rest of the API.

use crate::server::{HttpServer, ServeError};
use crate::state::AppState;
use adapter_contract::vault::replace_file;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use node_api::auth::bearer;
use node_api::problem::{ApiError, Code};
use node_api::tasks::ticket::TICKET_PREFIX;
use node_config::HttpConfig;
use node_telemetry::trace::TraceId;
use std::io;
use std::path::{Path, PathBuf};

/// The listener's certificate in the key folder.
pub fn certificate_file(keys: &Path) -> PathBuf {
    keys.join("tickets.pem")
}

/// Serves `router` on `listen` to holders of tickets. The first start creates a certificate for `host` in `keys`.
pub async fn serve(
    listen: &str,
    host: &str,
    keys: &Path,
    router: Router,
    state: AppState,
) -> Result<HttpServer, ServeError> {
    let (tls_cert, tls_key) = (certificate_file(keys), keys.join("tickets.key"));
    if !tls_cert.exists() || !tls_key.exists() {
        create_certificate(host, &tls_cert, &tls_key).map_err(ServeError::Tls)?;
    }
    let config = HttpConfig { listen: listen.to_owned(), tls_cert, tls_key, ..HttpConfig::default() };
    crate::server::serve(config, router.layer(axum::middleware::from_fn_with_state(state, only_tickets))).await
}

fn create_certificate(host: &str, cert: &Path, key: &Path) -> io::Result<()> {
    let created = rcgen::generate_simple_self_signed([host.to_owned()]).map_err(io::Error::other)?;
    replace_file(key, created.signing_key.serialize_pem().as_bytes())?;
    replace_file(cert, created.cert.pem().as_bytes())
}

/// Refuses other credentials, and the routes that need none.
async fn only_tickets(State(state): State<AppState>, request: Request, next: Next) -> Response {
    let credential = request.headers().get(header::AUTHORIZATION).and_then(|value| bearer(value.as_bytes()));
    let path = request.uri().path();
    if credential.is_some_and(|text| text.starts_with(TICKET_PREFIX.as_bytes()))
        && (path.starts_with("/v1/tasks/") || path.starts_with("/v1/artifacts/"))
    {
        return next.run(request).await;
    }
    let problem = ApiError::new(Code::Unauthenticated, "this port serves only a task and its files, to a ticket")
        .hint("Get a ticket at the task's origin with `causeway task ticket ID`.")
        .into_problem(path, TraceId::random().to_string(), state.region().as_str());
    let headers = [(header::CONTENT_TYPE, "application/problem+json"), (header::WWW_AUTHENTICATE, "Bearer")];
    (StatusCode::UNAUTHORIZED, headers, axum::Json(problem)).into_response()
}
