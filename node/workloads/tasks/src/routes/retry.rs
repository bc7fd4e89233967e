//! `/v1/tasks/{id}/retry` and its quote.

use super::QuoteQuery;
use super::tasks::task_id;
use crate::checkpoints::internal;
use crate::service::TaskService;
use cpi::ids::TaskId;
use node_api::access::Owner;
use node_api::problem::ApiError;
use node_api::quotes::{QuoteView, QuotedAction};
use node_api::tasks::TaskView;
use node_api::tasks::checkpoint::RetryRequest;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_telemetry::spawn::spawn_task;
use node_telemetry::trace::TraceId;
use std::sync::Arc;

fn action_of(service: &TaskService, user: &str, id: TaskId, request: &RetryRequest) -> Result<QuotedAction, ApiError> {
    let project = service.get(id)?.project;
    Ok(QuotedAction::new(&Owner { user, project: &project }, "retry-task", &(id, request)))
}

/// Quotes a retry.
#[utoipa::path(post, path = "/v1/tasks/{id}/retry:quote", tag = "quotes", request_body = RetryRequest,
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub async fn quote_retry(
    service: Result<Service<Arc<TaskService>>, ApiError>,
    caller: Caller,
    Path(id): Path<String>,
    Json(request): Json<RetryRequest>,
) -> Result<Json<QuoteView>, ApiError> {
    let Service(service) = service?;
    let id = task_id(&id)?;

    let action = action_of(&service, caller.user(), id, &request)?;
    Ok(Json(service.quote_retry(action, caller.user(), id, &request).await?))
}

/// Runs a failed or cancelled task again from its checkpoint, as a new task. An array keeps its id, and runs its failed
/// and cancelled elements again. A task that ended while it waited for its dependencies waits for them again. The
/// task of a workspace or a service is refused.
#[utoipa::path(post, path = "/v1/tasks/{id}/retry", tag = "tasks", request_body = RetryRequest,
    params(("id" = String, Path, description = "The task's id"), QuoteQuery),
    responses((status = 200, description = "The task to follow", body = TaskView)))]
pub async fn retry(
    service: Result<Service<Arc<TaskService>>, ApiError>,
    caller: Caller,
    Path(id): Path<String>,
    Query(query): Query<QuoteQuery>,
    Json(request): Json<RetryRequest>,
) -> Result<Json<TaskView>, ApiError> {
    let Service(service) = service?;
    let id = task_id(&id)?;
    let quote = query.terms(action_of(&service, caller.user(), id, &request)?)?;

    let retry = service.run_again(caller.user().to_owned(), id, request, quote);
    // Spawn, so that the new task is linked to the old one even if the caller disconnects.
    spawn_task(TraceId::current().scope(retry)).await.map_err(internal)?.map(Json)
}
