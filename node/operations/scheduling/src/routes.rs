//! `/v1/scheduling-policy`.

use crate::Scheduling;
use node_api::problem::ApiError;
use node_api::scheduling::{
    PreviewSchedulingPolicy, ResetSchedulingPolicy, SchedulingPreview, SchedulingView, SetSchedulingPolicy,
};
use node_billing::Accounts;
use node_http::caller::Caller;
use node_http::extract::{Json, Service};
use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![get => Region(Inspect), set => Region(Pools), reset => Region(Pools), preview => Region(Inspect)]
}

/// Returns the scheduling policy, and that of the configuration file.
#[utoipa::path(get, path = "/v1/scheduling-policy", tag = "scheduling",
    responses((status = 200, description = "The policy", body = SchedulingView)))]
async fn get(Service(scheduling): Service<Scheduling>) -> Json<SchedulingView> {
    Json(scheduling.view().await)
}

/// Replaces the scheduling policy. It applies to the next placement, and survives restarts.
#[utoipa::path(put, path = "/v1/scheduling-policy", tag = "scheduling", request_body = SetSchedulingPolicy,
    responses((status = 200, description = "The new policy", body = SchedulingView)))]
async fn set(
    scheduling: Result<Service<Scheduling>, ApiError>,
    caller: Caller,
    Json(request): Json<SetSchedulingPolicy>,
) -> Result<Json<SchedulingView>, ApiError> {
    scheduling?.0.set(caller.user(), request.revision, Some(request.policy)).await.map(Json)
}

/// Returns to the scheduling policy of the configuration file.
#[utoipa::path(post, path = "/v1/scheduling-policy:reset", tag = "scheduling", request_body = ResetSchedulingPolicy,
    responses((status = 200, description = "The new policy", body = SchedulingView)))]
async fn reset(
    scheduling: Result<Service<Scheduling>, ApiError>,
    caller: Caller,
    Json(request): Json<ResetSchedulingPolicy>,
) -> Result<Json<SchedulingView>, ApiError> {
    scheduling?.0.set(caller.user(), request.revision, None).await.map(Json)
}

/// Shows which recent placements a policy would have changed, and which tasks of other regions it would have refused.
#[utoipa::path(post, path = "/v1/scheduling-policy:preview", tag = "scheduling", request_body = PreviewSchedulingPolicy,
    responses((status = 200, description = "The differences", body = SchedulingPreview)))]
async fn preview(
    scheduling: Result<Service<Scheduling>, ApiError>,
    accounts: Result<Service<Accounts>, ApiError>,
    caller: Caller,
    Json(request): Json<PreviewSchedulingPolicy>,
) -> Result<Json<SchedulingPreview>, ApiError> {
    scheduling?.0.preview(caller, accounts?.0, request).await.map(Json)
}
