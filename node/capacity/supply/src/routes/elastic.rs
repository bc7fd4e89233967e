//! The settings and the machines of elastic pools.

use crate::elastic::Elastic;
use node_api::elastic::{ChangeElastic, ElasticPool};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_http::extract::{Json, Path, Query, Service};
use std::sync::Arc;

type Pools = Result<Service<Arc<Elastic>>, ApiError>;

/// Lists this region's elastic pools with their machines.
#[utoipa::path(get, path = "/v1/elastic-pools", tag = "pools", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<ElasticPool>)))]
pub async fn list_elastic(pools: Pools, Query(query): Query<PageQuery>) -> Result<Json<Page<ElasticPool>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "elastic-pools")?;
    Ok(Json(page.cut(pools?.0.list(), |it| it.pool.clone())))
}

/// Returns an elastic pool's settings, machines and learned lead time.
#[utoipa::path(get, path = "/v1/pools/{pool}/elastic", tag = "pools",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = ElasticPool)))]
pub async fn show_elastic(pools: Pools, Path(pool): Path<String>) -> Result<Json<ElasticPool>, ApiError> {
    pools?.0.get(&pool).map(Json)
}

/// Lets a pool of workers provision its own machines, or changes how it does. This also ends a pause after failures.
#[utoipa::path(post, path = "/v1/pools/{pool}/elastic", tag = "pools", request_body = ChangeElastic,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = ElasticPool)))]
pub async fn set_elastic(
    pools: Pools,
    Path(pool): Path<String>,
    Json(change): Json<ChangeElastic>,
) -> Result<Json<ElasticPool>, ApiError> {
    let pools = pools?.0;
    crate::adapters::to_its_end(async move { pools.change(&pool, change).await.map(Json) }).await
}

/// Stops a pool from provisioning machines. Each of its machines is released once it is unused.
#[utoipa::path(delete, path = "/v1/pools/{pool}/elastic", tag = "pools",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool, with the machines that remain", body = ElasticPool)))]
pub async fn remove_elastic(pools: Pools, Path(pool): Path<String>) -> Result<Json<ElasticPool>, ApiError> {
    let pools = pools?.0;
    crate::adapters::to_its_end(async move { pools.end(&pool).await.map(Json) }).await
}
