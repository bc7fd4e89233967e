//! `/v1/tasks:estimate`.

use super::DocumentBody;
use crate::service::TaskService;
use axum::extract::State;
use node_api::access::Permission;
use node_api::problem::ApiError;
use node_api::spending::EstimateView;
use node_http::caller::Creator;
use node_http::extract::{Json, Service};
use node_http::state::AppState;
use std::sync::Arc;

/// Returns the total cost of a task or an array at list prices, and whether it needs approval. No region is asked, and
/// the inputs need not be uploaded.
#[utoipa::path(post, path = "/v1/tasks:estimate", tag = "estimates",
    request_body(content = ref("#/components/schemas/TaskSpec")),
    responses((status = 200, description = "The estimate", body = EstimateView)))]
pub async fn task(
    State(state): State<AppState>,
    service: Result<Service<Arc<TaskService>>, ApiError>,
    creator: Creator,
    body: DocumentBody,
) -> Result<Json<EstimateView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let spec = body.parse(&state)?;
    let Service(service) = service?;

    let spec = service.with_known_tasks(owner, spec).await;
    let spec = service.with_elements(owner.project, spec).await?;
    Ok(Json(service.estimate_submission(&owner, &spec).await?))
}
