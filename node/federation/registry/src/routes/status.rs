//! `/v1/registry`: status and snapshots of the local replica.

use super::identifiers::Nothing;
use axum::extract::State;
use axum::http::StatusCode;
use node_api::identifiers::RegistryStatusView;
use node_api::identifiers::SnapshotView;
use node_api::problem::ApiError;
use node_http::extract::Json;
use node_http::state::AppState;

/// Returns the leader, term, indexes, voters and freshness.
#[utoipa::path(get, path = "/v1/registry", tag = "registry",
    responses((status = 200, description = "The status", body = RegistryStatusView)))]
pub async fn status(State(state): State<AppState>) -> Result<Json<RegistryStatusView>, ApiError> {
    Ok(Json(state.services().registry()?.status()))
}

/// Takes a snapshot immediately.
#[utoipa::path(post, path = "/v1/registry/snapshots", tag = "registry", request_body = Nothing,
    responses((status = 201, description = "Created", body = SnapshotView)))]
pub async fn snapshot(
    State(state): State<AppState>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<(StatusCode, Json<SnapshotView>), ApiError> {
    let (path, index) = state.services().registry()?.snapshot().await?;
    Ok((StatusCode::CREATED, Json(SnapshotView { path, index })))
}
