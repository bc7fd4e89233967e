//! A pool's spot terms, and its series of prices and carbon intensity.

use crate::plugins::Plugins;
use crate::pools::PoolService;
use axum::http::StatusCode;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::HOUR_MS;
use node_api::problem::{ApiError, Code};
use node_api::spot::{AddPoints, ChangeSpot, SeriesPoint, SeriesView, SpotView};
use node_api::time::rfc3339;
use node_http::extract::{Json, Path, Service};
use std::sync::Arc;

type Supply = Result<Service<Arc<Plugins>>, ApiError>;
type Pools = Result<Service<Arc<PoolService>>, ApiError>;

/// Lets a pool sell spot capacity, or changes its terms. A tariff's terms override these. Existing runs keep theirs.
#[utoipa::path(post, path = "/v1/pools/{pool}/spot", tag = "pools", request_body = ChangeSpot,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool's own terms", body = SpotView)))]
pub async fn set_spot(
    plugins: Supply,
    pools: Pools,
    Path(pool): Path<String>,
    Json(change): Json<ChangeSpot>,
) -> Result<Json<SpotView>, ApiError> {
    let (plugins, pools) = (plugins?.0, pools?.0);
    pools.own(&pool).await?;
    let terms = plugins.set_spot(&pools.negotiation, &pool, Some(change)).await?;
    terms.map(|terms| Json(terms.into())).ok_or_else(|| ApiError::not_found("the spot terms"))
}

/// Removes a pool's own spot terms. Existing runs keep theirs.
#[utoipa::path(delete, path = "/v1/pools/{pool}/spot", tag = "pools",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 204, description = "Removed")))]
pub async fn remove_spot(plugins: Supply, pools: Pools, Path(pool): Path<String>) -> Result<StatusCode, ApiError> {
    let (plugins, pools) = (plugins?.0, pools?.0);
    pools.own(&pool).await?;
    plugins.set_spot(&pools.negotiation, &pool, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the prices and carbon intensity that a pool's series gives or forecasts for the next 48 hours.
#[utoipa::path(get, path = "/v1/pools/{pool}/series", tag = "pools",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The series", body = SeriesView)))]
pub async fn series(pools: Pools, Path(pool): Path<String>) -> Result<Json<SeriesView>, ApiError> {
    view(&pools?.0, pool).await.map(Json)
}

/// Adds past or future prices and carbon intensities to a pool's series. It survives restarts.
#[utoipa::path(post, path = "/v1/pools/{pool}/series", tag = "pools", request_body = AddPoints,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The series", body = SeriesView)))]
pub async fn add_points(
    plugins: Supply,
    pools: Pools,
    Path(pool): Path<String>,
    Json(request): Json<AddPoints>,
) -> Result<Json<SeriesView>, ApiError> {
    let (plugins, pools) = (plugins?.0, pools?.0);
    let is_price =
        |it: &SeriesPoint| it.cpu_core_hour_micro.or(it.memory_gib_hour_micro).or(it.chip_hour_micro).is_some();
    let currency = pools.own(&pool).await?.currency;
    if currency.is_empty() && request.points.iter().any(is_price) {
        let refusal = ApiError::new(Code::Conflict, format!("pool {pool} has no currency for these prices"));
        return Err(refusal.hint("Give it a price and a currency, or a tariff, first."));
    }
    let kept = plugins.set_series(&pools.negotiation, &pool, Some((&request.points, &currency))).await?;
    let mut stored = view(&pools, pool).await?;
    (stored.kept_from, stored.kept_until) = (Some(hour_text(*kept.start())), Some(hour_text(*kept.end() + 1)));
    Ok(Json(stored))
}

/// Removes a pool's series.
#[utoipa::path(delete, path = "/v1/pools/{pool}/series", tag = "pools",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 204, description = "Removed")))]
pub async fn remove_series(plugins: Supply, pools: Pools, Path(pool): Path<String>) -> Result<StatusCode, ApiError> {
    let (plugins, pools) = (plugins?.0, pools?.0);
    pools.own(&pool).await?;
    plugins.set_series(&pools.negotiation, &pool, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn hour_text(hour: u64) -> String {
    rfc3339(Timestamp(hour * HOUR_MS))
}

async fn view(pools: &PoolService, pool: String) -> Result<SeriesView, ApiError> {
    let mut view = SeriesView { currency: pools.own(&pool).await?.currency, ..Default::default() };
    let (known, coming) = pools.negotiation.inspect(move |machine| machine.series(&pool)).await?;
    (view.known_hours, view.last_known) = (known.len() as u32, known.keys().next_back().copied().map(hour_text));
    for (hour, values) in coming {
        let mut point = SeriesPoint::default();
        (point.time, point.carbon_g_per_kwh) = (hour_text(hour), values.carbon_g_per_kwh);
        (point.cpu_core_hour_micro, point.memory_gib_hour_micro, point.chip_hour_micro) =
            (values.cpu_core_hour_micro, values.memory_gib_hour_micro, values.chip_hour_micro);
        view.hours.push(point);
    }
    Ok(view)
}
