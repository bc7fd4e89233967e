//! `/v1/tasks/{id}/extend` and its quote.

use super::task_id;
use crate::Streams;
use crate::task_extension::{ExtensionRequest, quote_of};
use cpi::ids::TaskId;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::quotes::{QuoteView, QuotedAction};
use node_api::tasks::extension::{ExtendTask, TaskExtensionView};
use node_http::audited;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_tasks::routes::QuoteQuery;
use node_tasks::service::TaskService;
use node_telemetry::spawn::spawn_task;
use node_telemetry::trace::TraceId;
use std::sync::Arc;

fn request_of(
    tasks: &TaskService,
    caller: &Caller,
    id: TaskId,
    body: ExtendTask,
) -> Result<ExtensionRequest, ApiError> {
    let project = tasks.get(id)?.project;
    let owner = Owner { user: caller.user(), project: &project };

    Ok(ExtensionRequest {
        task: id,
        limit_ms: body.max_runtime_s.saturating_mul(1_000),
        user: caller.user().to_owned(),
        action: QuotedAction::new(&owner, "extend-task", &(id, body)),
        terms: None,
    })
}

/// Returns what an extension costs. `costs` is the task's whole new quote, and `expected` the price of the added time.
/// Only the extension itself asks the provider.
#[utoipa::path(post, path = "/v1/tasks/{id}/extend:quote", tag = "tasks", request_body = ExtendTask,
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub(super) async fn quote_extension(
    tasks: Result<Service<Arc<TaskService>>, ApiError>,
    caller: Caller,
    Path(id): Path<String>,
    Json(body): Json<ExtendTask>,
) -> Result<Json<QuoteView>, ApiError> {
    let id = task_id(&id)?;
    let Service(tasks) = tasks?;
    let request = request_of(&tasks, &caller, id, body)?;

    let priced = tasks.price_extension(&request.user, id, request.limit_ms).await?;
    Ok(Json(quote_of(&tasks, &request, &priced).await))
}

/// Raises the `max_runtime` of a task that waits or runs, and its quote by the price of the added time. The run is not
/// restarted. If its provider cannot lengthen it, a task with a checkpoint continues in a further run, and any other is
/// refused. Budgets, approvals and policies apply as to a submission.
#[utoipa::path(post, path = "/v1/tasks/{id}/extend", tag = "tasks", request_body = ExtendTask,
    params(("id" = String, Path, description = "The task's id"), QuoteQuery),
    responses((status = 200, description = "The new limit and quote", body = TaskExtensionView)))]
pub(super) async fn extend(
    tasks: Result<Service<Arc<TaskService>>, ApiError>,
    streams: Result<Service<Streams>, ApiError>,
    caller: Caller,
    Path(id): Path<String>,
    Query(query): Query<QuoteQuery>,
    Json(body): Json<ExtendTask>,
) -> Result<Json<TaskExtensionView>, ApiError> {
    let id = task_id(&id)?;
    let Service(tasks) = tasks?;
    let Service(streams) = streams?;

    let mut request = request_of(&tasks, &caller, id, body)?;
    request.terms = query.terms(request.action)?;

    // Spawn, so that time which the provider has granted is recorded even if the caller disconnects.
    let extension = async move { streams.extend_task(&tasks, &request).await };
    let finished = spawn_task(TraceId::current().scope(extension)).await;
    let extended = finished.map_err(|error| ApiError::new(Code::Internal, error.to_string()))??;

    audited::note("effect", extended.effect);
    Ok(Json(extended))
}
