//! `/v1/tasks/{id}/quote` and `/v1/tasks/{id}/raise`.

use super::tasks::task_id;
use crate::service::TaskService;
use node_api::problem::ApiError;
use node_api::tasks::quote::{RaiseQuote, TaskQuoteView};
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Service};
use std::sync::Arc;

/// Returns the most that a task, or each element of an array, is charged, and whether that is too little.
#[utoipa::path(get, path = "/v1/tasks/{id}/quote", tag = "tasks",
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The quote", body = TaskQuoteView)))]
pub async fn quote(
    service: Result<Service<Arc<TaskService>>, ApiError>,
    Path(id): Path<String>,
) -> Result<Json<TaskQuoteView>, ApiError> {
    let id = task_id(&id)?;
    Ok(Json(service?.0.quote_view(id)?))
}

/// Raises the quote of a task, or of each element of an array. The new total needs approval like a submission. The
/// task's own `budget` and its project's budgets still apply.
#[utoipa::path(post, path = "/v1/tasks/{id}/raise", tag = "tasks", request_body = RaiseQuote,
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The new quote", body = TaskQuoteView)))]
pub async fn raise(
    service: Result<Service<Arc<TaskService>>, ApiError>,
    caller: Caller,
    Path(id): Path<String>,
    Json(request): Json<RaiseQuote>,
) -> Result<Json<TaskQuoteView>, ApiError> {
    let id = task_id(&id)?;
    let Service(service) = service?;

    Ok(Json(service.raise(caller.user(), id, request).await?))
}
