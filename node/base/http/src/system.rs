//! Routes about the node itself: liveness, readiness, metrics, version and the OpenAPI document.

use crate::extract::Json;
use crate::middleware::OwnBody;
use crate::state::AppState;
use crate::status::StatusHandle;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use node_api::system::{NodeStatus, Readiness, Version};
use node_telemetry::spawn::spawn_blocking;
use utoipa_axum::router::OpenApiRouter;

/// Liveness probe: succeeds if the process responds.
#[utoipa::path(get, path = "/livez", tag = "node", security(()),
    responses((status = 200, description = "The process is alive", body = String, content_type = "text/plain")))]
pub async fn livez() -> &'static str {
    "ok\n"
}

/// Readiness probe: succeeds if the node can accept new work.
#[utoipa::path(get, path = "/readyz", tag = "node", security(()),
    responses(
        (status = 200, description = "Ready", body = Readiness),
        (status = 503, description = "Not ready; see the failed checks", body = Readiness)))]
pub async fn readyz(State(state): State<AppState>) -> Response {
    let readiness = readiness_of(&state).await;
    let code = if readiness.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let mut response = (code, Json(readiness)).into_response();
    response.extensions_mut().insert(OwnBody);
    response
}

/// The node's status: serving, waiting for something, keys retired, or expelled. It responds throughout the start.
#[utoipa::path(get, path = "/v1/status", tag = "node", security(()),
    responses((status = 200, description = "The status", body = NodeStatus)))]
pub async fn status(State(state): State<AppState>) -> Json<NodeStatus> {
    Json(readiness_of(&state).await.status)
}

async fn readiness_of(state: &AppState) -> Readiness {
    let checks = state.readiness().await;
    state.extension::<StatusHandle>().cloned().unwrap_or_default().running(checks)
}

/// Metrics in the OpenMetrics text format.
#[utoipa::path(get, path = "/metrics", tag = "node", security(()),
    responses((status = 200, description = "OpenMetrics 1.0", body = String, content_type = "application/openmetrics-text")))]
pub async fn metrics(State(state): State<AppState>) -> Response {
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], state.metrics().text()).into_response()
}

/// The running program's version.
#[utoipa::path(get, path = "/version", tag = "node", security(()),
    responses((status = 200, description = "The version", body = Version)))]
pub async fn version(State(state): State<AppState>) -> Json<Version> {
    Json(Version {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        region: state.region().to_string(),
        node: state.source_node().to_str().unwrap_or_default().to_owned(),
    })
}

/// This document.
#[utoipa::path(get, path = "/v1/openapi.json", tag = "node", security(()),
    responses((status = 200, description = "OpenAPI 3.1", body = Object, content_type = "application/json")))]
pub async fn openapi(State(state): State<AppState>) -> Response {
    match spawn_blocking(move || state.openapi()).await {
        Ok(document) => ([(header::CONTENT_TYPE, "application/json")], document).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// The routes of health, metrics, version and the OpenAPI document.
pub fn router() -> OpenApiRouter<AppState> {
    crate::routes![livez => Open, readyz => Open, status => Open, metrics => Open, version => Open, openapi => Open]
}
