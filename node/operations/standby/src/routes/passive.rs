//! The HTTP API of a node on which the region does not run. Without accounts, it knows only the API key.

use super::{add_headers, not_active, passive_reason, problem};
use crate::Standby;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use node_api::auth::{ApiKey, read_key};
use node_api::problem::{ApiError, Code};
use node_api::standby::PromoteStandby;
use node_api::system::{Check, NodeStatus, Readiness, Version};
use node_telemetry::metrics::Metrics;
use std::sync::Arc;

const BODY_BYTES_MAX: usize = 4096;

/// Serves the probes, the metrics, the status and the promotion. Every other request gets 503.
pub fn passive_router(standby: Standby) -> Router {
    let metrics = Arc::new(Metrics::new());
    crate::metrics::watch(&metrics, &standby);
    Router::new().fallback(handle).with_state((standby, metrics))
}

async fn handle(State((standby, metrics)): State<(Standby, Arc<Metrics>)>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let (local, path) = (&standby.0.driver.local, parts.uri.path());
    let has_key = || {
        let authorization = parts.headers.get(header::AUTHORIZATION).map(|value| value.as_bytes());
        read_key(&local.config.api_key_file()).is_ok_and(|key| ApiKey::of(&key).accepts(authorization))
    };
    let mut response = match path {
        "/livez" => "ok\n".into_response(),
        "/readyz" => (StatusCode::SERVICE_UNAVAILABLE, axum::Json(readiness(&standby))).into_response(),
        "/v1/status" => axum::Json(readiness(&standby).status).into_response(),
        "/metrics" => {
            let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
            // The region's metrics would be zero here, which would set off alerts.
            let is_own = |line: &&str| line.contains("causeway_standby_") || line.starts_with("# EOF");
            let text: String = metrics.text().split_inclusive('\n').filter(is_own).collect();
            ([(header::CONTENT_TYPE, kind)], text).into_response()
        }
        "/version" => {
            let (version, region) = (env!("CARGO_PKG_VERSION").to_owned(), local.config.region.name.to_string());
            axum::Json(Version { version, node: region.clone(), region }).into_response()
        }
        "/v1/standby" if parts.method == Method::GET && has_key() => axum::Json(standby.status()).into_response(),
        "/v1/standby:promote" if parts.method == Method::POST && has_key() => {
            promote(&standby, body).await.unwrap_or_else(|error| problem(&standby, error, path))
        }
        _ => not_active(&standby, path),
    };
    add_headers(&standby, &mut response, true);
    response
}

fn readiness(standby: &Standby) -> Readiness {
    let name = if standby.is_demoted() { "role" } else { "standby" };
    let check = Check { name: name.to_owned(), ok: false, detail: passive_reason(standby) };
    let status = NodeStatus::waiting(name, check.detail.clone(), "`causeway standby status` shows both nodes.");
    Readiness { ready: false, status, checks: vec![check] }
}

async fn promote(standby: &Standby, body: axum::body::Body) -> Result<Response, ApiError> {
    let malformed = |cause: String| ApiError::new(Code::MalformedBody, cause);
    let bytes = axum::body::to_bytes(body, BODY_BYTES_MAX).await.map_err(|error| malformed(error.to_string()))?;
    let request: PromoteStandby = serde_json::from_slice(&bytes).map_err(|error| malformed(error.to_string()))?;
    let before = standby.status();
    standby.promote(request.force).await?;
    Ok((StatusCode::ACCEPTED, axum::Json(before)).into_response())
}
