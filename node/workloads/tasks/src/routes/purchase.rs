//! `/v1/tasks/{id}/purchase`.

use super::tasks::task_id;
use crate::service::TaskService;
use node_api::problem::ApiError;
use node_api::tasks::purchase::PurchaseView;
use node_http::extract::{Json, Path, Query, Service};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use utoipa::IntoParams;

/// How long a quote waits for a new task's own round, with which it would compete.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// Options for reading a purchase.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct PurchaseQuery {
    /// If the task is not placed yet, ask the regions for their price or refusal.
    #[serde(default)]
    quote: bool,
}

/// Returns what a task buys: its amounts, its time limit and its price.
#[utoipa::path(get, path = "/v1/tasks/{id}/purchase", tag = "tasks",
    params(("id" = String, Path, description = "The task's id"), PurchaseQuery),
    responses((status = 200, description = "The purchase", body = PurchaseView)))]
pub async fn purchase(
    service: Result<Service<Arc<TaskService>>, ApiError>,
    Path(id): Path<String>,
    Query(PurchaseQuery { quote }): Query<PurchaseQuery>,
) -> Result<Json<PurchaseView>, ApiError> {
    let (id, Service(service)) = (task_id(&id)?, service?);
    if quote {
        let _ = tokio::time::timeout(FIRST_ROUND_TIMEOUT, service.await_first_round(id)).await;
    }
    Ok(Json(service.purchase(id, quote).await?))
}
