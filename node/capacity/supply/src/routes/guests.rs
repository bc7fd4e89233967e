//! `/v1/guests`: list and evict the runs of other regions' tasks.

use crate::pools::PoolService;
use cpi::ids::TaskId;
use node_api::page::{Page, PageRequest};
use node_api::pools::{Eviction, GuestView};
use node_api::problem::ApiError;
use node_http::extract::{Json, Path, Query, Service};
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

/// Filters and paging for the guest list.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct GuestQuery {
    /// Only runs in this pool.
    pub pool: Option<String>,
    /// Only runs for this region.
    pub origin: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<usize>,
    /// `next_page_token` from the previous page.
    pub page_token: Option<String>,
}

/// Lists the runs of other regions' tasks in this region's pools.
#[utoipa::path(get, path = "/v1/guests", tag = "pools", params(GuestQuery),
    responses((status = 200, description = "A page", body = Page<GuestView>)))]
pub async fn guests(
    pools: Result<Service<Arc<PoolService>>, ApiError>,
    Query(query): Query<GuestQuery>,
) -> Result<Json<Page<GuestView>>, ApiError> {
    let list = format!("guests\n{:?}\n{:?}", query.pool, query.origin);
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &list)?;
    let mut all = pools?.0.guests(query.pool.as_deref()).await?;
    all.retain(|guest| query.origin.as_ref().is_none_or(|origin| guest.origin == *origin));
    let order = |guest: &GuestView| format!("{}\n{}", guest.task, guest.fence);
    all.sort_by_cached_key(order);
    Ok(Json(page.cut(all, order)))
}

/// Stops the run of another region's task. Its origin places the task again, and this region declines it for an hour.
#[utoipa::path(post, path = "/v1/guests/{id}/evict", tag = "pools", request_body = Eviction,
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The run, which is being stopped", body = GuestView)))]
pub async fn evict(
    pools: Result<Service<Arc<PoolService>>, ApiError>,
    Path(task): Path<String>,
    Json(eviction): Json<Eviction>,
) -> Result<Json<GuestView>, ApiError> {
    let task = task.parse::<TaskId>().map_err(|error| ApiError::parameter("id", error.to_string()))?;
    Ok(Json(pools?.0.evict(task, eviction.reason.unwrap_or_default()).await?))
}
