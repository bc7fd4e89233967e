//! The terms on which other regions book this region's pools.

use crate::plugins::Plugins;
use crate::pools::PoolService;
use axum::http::StatusCode;
use consensus_core::negotiation::Negotiator;
use node_api::booking_terms::{BookingTermsView, ChangeBookingTerms};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_http::extract::{Json, Path, Query, Service};
use std::sync::Arc;

type Supply = Result<Service<Arc<Plugins>>, ApiError>;
type Pools = Result<Service<Arc<PoolService>>, ApiError>;

/// Sorted by pool.
async fn views(plugins: &Plugins, pools: &PoolService) -> Result<Vec<BookingTermsView>, ApiError> {
    let read = |machine: &Negotiator| {
        let provider = machine.provider();
        let mut views = Vec::new();

        for pool in provider.capacity().specs() {
            let terms = provider.booking_terms(&pool.name);
            views.push(BookingTermsView {
                pool: pool.name.clone(),
                is_default: true,
                is_bookable: provider.is_bookable(pool),
                share_percent: terms.share_percent,
                allow_unpriced: terms.allow_unpriced,
                cancellation: terms.cancellation.into(),
                can_be_blocked_for_free: provider.can_be_blocked_for_free(pool),
            });
        }
        views
    };

    let mut views = pools.negotiation.inspect(read).await?;
    for view in &mut views {
        view.is_default = !plugins.has_booking_terms(&view.pool);
    }
    views.sort_by(|a, b| a.pool.cmp(&b.pool));
    Ok(views)
}

/// Lists the terms on which other regions book each of this region's pools.
#[utoipa::path(get, path = "/v1/booking-terms", tag = "pools", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<BookingTermsView>)))]
pub async fn list_booking_terms(
    plugins: Supply,
    pools: Pools,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<BookingTermsView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "booking terms")?;
    let plugins = plugins?.0;
    let pools = pools?.0;

    let all = views(&plugins, &pools).await?;
    Ok(Json(page.cut(all, |view| view.pool.clone())))
}

/// Gives a pool booking terms of its own, or changes them. Existing bookings keep theirs.
#[utoipa::path(post, path = "/v1/pools/{pool}/booking-terms", tag = "pools", request_body = ChangeBookingTerms,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool's terms", body = BookingTermsView)))]
pub async fn set_booking_terms(
    plugins: Supply,
    pools: Pools,
    Path(pool): Path<String>,
    Json(change): Json<ChangeBookingTerms>,
) -> Result<Json<BookingTermsView>, ApiError> {
    let plugins = plugins?.0;
    let pools = pools?.0;
    pools.own(&pool).await?;

    plugins.set_booking_terms(&pools.negotiation, &pool, Some(change)).await?;
    let view = views(&plugins, &pools).await?.into_iter().find(|view| view.pool == pool);
    view.map(Json).ok_or_else(|| ApiError::not_found("the pool's booking terms"))
}

/// Gives a pool the region's booking terms again. Existing bookings keep theirs.
#[utoipa::path(delete, path = "/v1/pools/{pool}/booking-terms", tag = "pools",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 204, description = "Removed")))]
pub async fn remove_booking_terms(
    plugins: Supply,
    pools: Pools,
    Path(pool): Path<String>,
) -> Result<StatusCode, ApiError> {
    let plugins = plugins?.0;
    let pools = pools?.0;
    pools.own(&pool).await?;

    plugins.set_booking_terms(&pools.negotiation, &pool, None).await?;
    Ok(StatusCode::NO_CONTENT)
}
