//! The download of `causeway-runner`. The runner gateway serves it, not the API, and it needs no credential.

use crate::plugins::RunnerProgram;
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use std::sync::Arc;

/// Serves `GET /causeway-runner/SHA256`.
pub(crate) fn router(program: Arc<RunnerProgram>) -> Router {
    Router::new().route("/causeway-runner/{sha256}", axum::routing::get(download)).with_state(program)
}

async fn download(State(program): State<Arc<RunnerProgram>>, Path(sha256): Path<String>) -> Result<Body, StatusCode> {
    let failed = |error: std::io::Error| {
        tracing::warn!(%error, "failed to read the runner program");
        StatusCode::INTERNAL_SERVER_ERROR
    };
    if program.digest().await.map_err(failed)?.hex() != sha256 {
        return Err(StatusCode::NOT_FOUND);
    }
    Ok(Body::from_stream(program.content().map_err(failed)?))
}
