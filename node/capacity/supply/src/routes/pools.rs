//! `/v1/pools` and `/v1/region`: list pools, and take pools or the region in and out of service.

use super::hosts::HostService;
use crate::hosts::{Scope, deadline_of};
use crate::plugins::Plugins;
use crate::pools::PoolService;
use axum::extract::State;
use node_api::hosts::DrainRequest;
use node_api::page::{Page, PageRequest};
use node_api::pools::{InventoryView, PoolSignal, PoolView};
use node_api::prices::PricedPool;
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_registry::routes::identifiers::Nothing;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

/// Filter and paging for the pool list.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct PoolQuery {
    /// Only this region's pools.
    #[serde(default)]
    pub own: bool,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<usize>,
    /// `next_page_token` from the previous page.
    pub page_token: Option<String>,
}

/// Lists this region's pools, and other regions' pools as of their latest capacity digests. A partner's staff
/// see only its pools.
#[utoipa::path(get, path = "/v1/pools", tag = "pools", params(PoolQuery),
    responses((status = 200, description = "A page", body = Page<PricedPool>)))]
pub async fn list(
    State(state): State<AppState>,
    caller: Caller,
    Query(query): Query<PoolQuery>,
) -> Result<Json<Page<PricedPool>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("pools\n{}", query.own))?;
    let service = state.service::<Arc<PoolService>>()?;
    let mut all = service.list(query.own).await?;
    if caller.rights().is_supplier_only()
        && let Some(plugins) = state.extension::<Arc<Plugins>>()
    {
        let stored = plugins.stored();
        all.retain(|pool| pool.backend.is_some() && stored.is_staff_of_pool(caller.user(), &pool.name));
    }

    let mut all = service.priced(all).await?;
    PricedPool::add_hourly_prices(&mut all);

    let order = |priced: &PricedPool| format!("{}\n{}", priced.pool.region, priced.pool.name);
    all.sort_by_cached_key(order);
    Ok(Json(page.cut(all, order)))
}

/// Returns one of this region's pools and its runs.
#[utoipa::path(get, path = "/v1/pools/{pool}/inventory", tag = "pools",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool and its runs", body = InventoryView)))]
pub async fn inventory(
    Service(pools): Service<Arc<PoolService>>,
    Path(pool): Path<String>,
) -> Result<Json<InventoryView>, ApiError> {
    Ok(Json(pools.inventory(&pool).await?))
}

/// Takes a pool out of service for new work.
#[utoipa::path(post, path = "/v1/pools/{pool}/cordon", tag = "pools", request_body = Nothing,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolView)))]
pub async fn cordon(
    pools: Result<Service<Arc<PoolService>>, ApiError>,
    Path(pool): Path<String>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<PoolView>, ApiError> {
    Ok(Json(pools?.0.cordon(&pool, true).await?))
}

/// Puts a pool back into service.
#[utoipa::path(post, path = "/v1/pools/{pool}/uncordon", tag = "pools", request_body = Nothing,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolView)))]
pub async fn uncordon(
    pools: Result<Service<Arc<PoolService>>, ApiError>,
    Path(pool): Path<String>,
    hosts: HostService,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<PoolView>, ApiError> {
    if let Ok(hosts) = hosts {
        hosts.0.clear_deadline(Scope::Pool(pool.clone())).await?;
    }
    Ok(Json(pools?.0.cordon(&pool, false).await?))
}

/// Takes a pool out of service and lets its runs finish, or moves them at a deadline.
#[utoipa::path(post, path = "/v1/pools/{pool}/drain", tag = "pools", request_body = DrainRequest,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolView)))]
pub async fn drain(
    pools: Result<Service<Arc<PoolService>>, ApiError>,
    Path(pool): Path<String>,
    hosts: HostService,
    Json(request): Json<DrainRequest>,
) -> Result<Json<PoolView>, ApiError> {
    let deadline = deadline_of(&request)?;
    // Draining a pool is the same as cordoning it: existing runs are left to finish.
    let drained = Json(pools?.0.cordon(&pool, true).await?);
    if let Some(deadline) = deadline {
        hosts?.0.set_deadline(Scope::Pool(pool), deadline).await?;
    } else if let Ok(hosts) = hosts {
        hosts.0.note_drain(Scope::Pool(pool)).await?;
    }
    Ok(drained)
}

/// Sets a pool's prices and carbon intensity, until the next signal or node restart.
#[utoipa::path(post, path = "/v1/pools/{pool}/signal", tag = "pools", request_body = PoolSignal,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolView)))]
pub async fn signal(
    pools: Result<Service<Arc<PoolService>>, ApiError>,
    Path(pool): Path<String>,
    Json(signal): Json<PoolSignal>,
) -> Result<Json<PoolView>, ApiError> {
    Ok(Json(pools?.0.signal(&pool, signal).await?))
}

/// Stops all of this region's pools from accepting new work. Each pool's own cordon setting is unchanged.
#[utoipa::path(post, path = "/v1/region/cordon", tag = "pools", request_body = Nothing,
    responses((status = 200, description = "The region's pools", body = Page<PoolView>)))]
pub async fn cordon_region(
    State(state): State<AppState>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<Page<PoolView>>, ApiError> {
    switch_region(&state, true).await
}

/// Puts the region back into service.
#[utoipa::path(post, path = "/v1/region/uncordon", tag = "pools", request_body = Nothing,
    responses((status = 200, description = "The region's pools", body = Page<PoolView>)))]
pub async fn uncordon_region(
    State(state): State<AppState>,
    hosts: HostService,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<Page<PoolView>>, ApiError> {
    if let Ok(hosts) = hosts {
        hosts.0.clear_deadline(Scope::Region).await?;
    }
    switch_region(&state, false).await
}

/// Takes the region out of service and lets its runs finish, or moves them at a deadline.
#[utoipa::path(post, path = "/v1/region/drain", tag = "pools", request_body = DrainRequest,
    responses((status = 200, description = "The region's pools", body = Page<PoolView>)))]
pub async fn drain_region(
    State(state): State<AppState>,
    hosts: HostService,
    Json(request): Json<DrainRequest>,
) -> Result<Json<Page<PoolView>>, ApiError> {
    let deadline = deadline_of(&request)?;
    let drained = switch_region(&state, true).await?;
    if let Some(deadline) = deadline {
        hosts?.0.set_deadline(Scope::Region, deadline).await?;
    } else if let Ok(hosts) = hosts {
        hosts.0.note_drain(Scope::Region).await?;
    }
    Ok(drained)
}

async fn switch_region(state: &AppState, cordoned: bool) -> Result<Json<Page<PoolView>>, ApiError> {
    let items = state.service::<Arc<PoolService>>()?.drain_region(cordoned).await?;
    let total = Some(items.len() as u64);
    Ok(Json(Page { items, next_page_token: None, total }))
}
