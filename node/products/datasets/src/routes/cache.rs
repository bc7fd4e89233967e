//! `/v1/dataset-cache`: what this region caches and stores for others, and the return of such copies, for the operator.

use super::{Served, check_pools, wrong};
use axum::http::StatusCode;
use node_api::datasets::{DatasetCacheSettings, DatasetCacheView, DatasetRecoveryView, HandOver, HandOverView};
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

/// Gives a region the datasets and keys that this one holds for an expelled member, whose successor it is. It can then read
/// them, so confirm that with its operator.
#[utoipa::path(post, path = "/v1/dataset-cache/guests/{region}/hand-over", tag = "datasets", request_body = HandOver,
    params(("region" = String, Path, description = "The successor's name or member id, such as `dalian`")),
    responses((status = 200, description = "What was handed over", body = HandOverView)))]
pub(super) async fn hand_over(
    datasets: Served,
    Path(region): Path<String>,
    Json(request): Json<HandOver>,
) -> Result<Json<HandOverView>, ApiError> {
    let former =
        request.former_member.parse().map_err(|_| wrong("former_member", "expected a member id, such as m3"))?;
    let datasets = datasets?.0;
    Ok(Json(datasets.hand_over(former, datasets.member(&region)?).await?))
}

/// Adds the datasets that other regions have handed over to the project `_restored`. This region then pays for their copies.
#[utoipa::path(post, path = "/v1/datasets:recover", tag = "datasets",
    responses((status = 200, description = "What was found", body = DatasetRecoveryView)))]
pub(super) async fn recover(datasets: Served) -> Result<Json<DatasetRecoveryView>, ApiError> {
    Ok(Json(datasets?.0.recover().await))
}
