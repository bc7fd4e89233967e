//! `/v1/clock`.

use crate::service::{Clock, ClockParts};
use crate::view::view;
use node_api::clock::ClockView;
use node_api::problem::ApiError;
use node_http::extract::{Json, Service};
use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![status => Region(Catalog), confirm => Region(Members)]
}

/// Shows the node's time, the system's clock and the peers' times, and whether the clock is credible.
#[utoipa::path(get, path = "/v1/clock", tag = "clock",
    responses((status = 200, description = "The clock's state", body = ClockView)))]
async fn status(Service(clock): Service<Clock>, Service(parts): Service<ClockParts>) -> Json<ClockView> {
    Json(clock.update(|guard| view(guard, &parts.mesh)))
}

/// States that the system's clock is right. The node adopts it, and deletes what has expired by it.
///
/// It also succeeds if there is nothing to confirm.
#[utoipa::path(post, path = "/v1/clock/confirm", tag = "clock",
    responses((status = 200, description = "The clock's state afterwards", body = ClockView)))]
async fn confirm(
    clock: Result<Service<Clock>, ApiError>,
    parts: Result<Service<ClockParts>, ApiError>,
) -> Result<Json<ClockView>, ApiError> {
    let Service(clock) = clock?;
    let Service(parts) = parts?;

    let before = clock.update(|guard| {
        let before = view(guard, &parts.mesh);
        guard.confirm();
        before
    });
    node_http::audited::note("state", before.state);
    node_http::audited::note("node_time", before.node_time);
    node_http::audited::note("system_time", before.system_time);

    clock.store().await;
    Ok(Json(clock.update(|guard| view(guard, &parts.mesh))))
}
