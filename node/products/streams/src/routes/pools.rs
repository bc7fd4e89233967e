//! `/v1/pools/{pool}/exec`: whether a pool's runs can be entered.

use crate::Provider;
use node_api::problem::{ApiError, Code};
use node_api::streams::PoolExec;
use node_http::extract::{Json, Path, Service};
use node_supply::pools::PoolService;
use std::sync::Arc;

/// Returns whether the runs of one of this region's pools can be entered.
#[utoipa::path(get, path = "/v1/pools/{pool}/exec", tag = "pools",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The setting", body = PoolExec)))]
pub(super) async fn get_exec(
    Service(pools): Service<Arc<PoolService>>,
    Service(provider): Service<Provider>,
    Path(pool): Path<String>,
) -> Result<Json<PoolExec>, ApiError> {
    pools.inventory(&pool).await?;
    let setting = PoolExec { allowed: provider.allows(&pool) };
    Ok(Json(setting))
}

/// Allows or refuses exec, SSH, ports and files in the runs of one of this region's pools.
#[utoipa::path(put, path = "/v1/pools/{pool}/exec", tag = "pools", request_body = PoolExec,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "Stored", body = PoolExec)))]
pub(super) async fn set_exec(
    pools: Result<Service<Arc<PoolService>>, ApiError>,
    Path(pool): Path<String>,
    provider: Result<Service<Provider>, ApiError>,
    Json(setting): Json<PoolExec>,
) -> Result<Json<PoolExec>, ApiError> {
    pools?.0.inventory(&pool).await?;
    node_http::audited::note("allowed", setting.allowed);
    let stored = provider?.0.set_allowed(&pool, setting.allowed).await;
    stored.map_err(|error| ApiError::new(Code::Internal, format!("failed to store the setting: {error}")))?;
    Ok(Json(setting))
}
