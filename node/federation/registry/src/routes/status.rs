//! `/v1/registry`: status and snapshots of the local replica.

use super::identifiers::Nothing;
use crate::interface::Registry;
use axum::http::StatusCode;
use node_api::identifiers::RegistryStatusView;
use node_api::identifiers::SnapshotView;
use node_api::problem::ApiError;
use node_http::extract::{Json, Service};
use std::sync::Arc;

/// Returns the leader, term, indexes, voters and freshness.
#[utoipa::path(get, path = "/v1/registry", tag = "registry",
    responses((status = 200, description = "The status", body = RegistryStatusView)))]
pub async fn status(Service(registry): Service<Arc<dyn Registry>>) -> Result<Json<RegistryStatusView>, ApiError> {
    Ok(Json(registry.status()))
}

/// Takes a snapshot immediately.
#[utoipa::path(post, path = "/v1/registry/snapshots", tag = "registry", request_body = Nothing,
    responses((status = 201, description = "Created", body = SnapshotView)))]
pub async fn snapshot(
    registry: Result<Service<Arc<dyn Registry>>, ApiError>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<(StatusCode, Json<SnapshotView>), ApiError> {
    let (path, index) = registry?.0.snapshot().await?;
    Ok((StatusCode::CREATED, Json(SnapshotView { path: path.display().to_string(), index })))
}
