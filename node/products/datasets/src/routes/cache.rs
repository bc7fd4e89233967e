//! `/v1/dataset-cache`: what this region caches and stores for others, for the operator.

use super::{Served, check_pools, wrong};
use axum::http::StatusCode;
use node_api::datasets::{DatasetCacheSettings, DatasetCacheView};
use node_api::problem::{ApiError, Code};
use node_http::extract::{Json, Path, Query, Service};
use node_runs::backends::Backends;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

/// Returns what this region caches, what it stores for other regions, and the settings for both.
#[utoipa::path(get, path = "/v1/dataset-cache", tag = "datasets",
    responses((status = 200, description = "The cache", body = DatasetCacheView)))]
pub(super) async fn cache(datasets: Served) -> Result<Json<DatasetCacheView>, ApiError> {
    Ok(Json(datasets?.0.cache_view()?))
}

/// Replaces the settings of the cache. What exceeds a smaller size is evicted, unless a run uses it.
#[utoipa::path(put, path = "/v1/dataset-cache", tag = "datasets", request_body = DatasetCacheSettings,
    responses((status = 200, description = "The cache", body = DatasetCacheView)))]
pub(super) async fn set_cache(
    datasets: Served,
    backends: Result<Service<Backends>, ApiError>,
    Json(settings): Json<DatasetCacheSettings>,
) -> Result<Json<DatasetCacheView>, ApiError> {
    if settings.shared_dir.is_some() == settings.shared_pools.is_empty() {
        return Err(wrong("shared_pools", "give both the shared folder and the pools that see it, or neither"));
    }
    check_pools(&backends?.0, "shared_pools", &settings.shared_pools)?;
    let datasets = datasets?.0;
    Arc::clone(&datasets).set_settings(settings).await?;
    Ok(Json(datasets.cache_view()?))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct DropGuestQuery {
    /// Delete them at once, even if they are the only copies.
    #[serde(default)]
    force: bool,
}

/// Deletes all datasets that this region stores for another, which first fetches those that have no other copy. Repeat
/// the request while it fails with `busy`.
#[utoipa::path(delete, path = "/v1/dataset-cache/guests/{region}", tag = "datasets",
    params(("region" = String, Path, description = "The region's name or member id, such as `dalian`"), DropGuestQuery),
    responses((status = 204, description = "Done")))]
pub(super) async fn drop_guest(
    datasets: Served,
    Path(region): Path<String>,
    Query(query): Query<DropGuestQuery>,
) -> Result<StatusCode, ApiError> {
    let datasets = datasets?.0;
    let member = datasets.member(&region)?;
    if member == datasets.me {
        return Err(ApiError::new(Code::Conflict, "this region's own datasets are deleted by their projects"));
    }
    if !query.force {
        datasets.return_guest(member).await?;
    }
    datasets.drop_guest(member).await?;
    Ok(StatusCode::NO_CONTENT)
}
