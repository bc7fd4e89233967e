//! `/v1/storage` and `/v1/tasks/{id}/results`: what takes space in the artifact store, and keeping or deleting it.

use super::tasks::task_id;
use crate::records::copies::SCRUB;
use crate::service::TaskService;
use axum::http::StatusCode;
use consensus_base::time::Timestamp;
use cpi::units::DurationText;
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::storage::{DeletedResults, EngineView, ResultsView, StorageView, StoredTaskView};
use node_api::time::rfc3339;
use node_artifacts::{Deletion, Engine};
use node_http::audited;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_telemetry::spawn::spawn_blocking;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

type Tasks = Result<Service<Arc<TaskService>>, ApiError>;

/// Returns the size of this node's artifact store, whether it is full, and whether records are damaged.
#[utoipa::path(get, path = "/v1/storage", tag = "artifacts",
    responses((status = 200, description = "The store", body = StorageView)))]
pub async fn storage(
    service: Tasks,
    engine: Result<Service<Arc<Engine>>, ApiError>,
) -> Result<Json<StorageView>, ApiError> {
    let engine = engine.ok().map(|engine| engine.0.status());
    let view = move |service: &TaskService| {
        let mut view = service.parts.store.status();
        view.engine =
            engine.map(|engine| EngineView { waiting_chunks: service.parts.store.waiting_chunks(), ..engine });
        for row in service.read_model().records().records().damaged_rows() {
            *view.damaged_rows.entry(node_storage::tables::name(row.table).to_owned()).or_default() += 1;
        }

        let scrub = SCRUB.get(service.read_model().records().records(), &()).ok().flatten();
        view.verified_at = scrub.and_then(|scrub| scrub.ended_ms).map(|ms| rfc3339(Timestamp(ms)));
        Ok(view)
    };
    service?.0.read_blocking(view).await.map(Json)
}

/// Options for listing tasks by size.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct LargestQuery {
    /// The number of tasks, 1 to 1000. Default 50.
    limit: Option<usize>,
    /// Only tasks of this project.
    project: Option<String>,
}

/// Lists the tasks and arrays that store the most at this node, largest first.
#[utoipa::path(get, path = "/v1/storage/tasks", tag = "artifacts", params(LargestQuery),
    responses((status = 200, description = "The tasks", body = Page<StoredTaskView>)))]
pub async fn largest(
    service: Tasks,
    caller: Caller,
    Query(query): Query<LargestQuery>,
) -> Result<Json<Page<StoredTaskView>>, ApiError> {
    let limit = PageRequest::new(query.limit, None, "storage")?.limit;
    let list = move |service: &TaskService| Ok(service.largest(caller.rights(), query.project.as_deref(), limit));
    Ok(Json(Page { items: service?.0.read_blocking(list).await?, next_page_token: None, total: None }))
}

/// Begins to read and verify all stored files, and repairs damaged ones from other regions. This also happens weekly.
#[utoipa::path(post, path = "/v1/storage/verify", tag = "artifacts",
    responses((status = 204, description = "Begun; the store's `verified_at` changes at the end")))]
pub async fn verify(service: Tasks) -> Result<StatusCode, ApiError> {
    service?.0.read_model().repairs().scrub().notify_one();
    Ok(StatusCode::NO_CONTENT)
}

/// Returns which regions store a task's outputs and checkpoint, what copying them has moved, and when they expire.
#[utoipa::path(get, path = "/v1/tasks/{id}/results", tag = "tasks",
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The copies", body = ResultsView)))]
pub async fn results(service: Tasks, Path(id): Path<String>) -> Result<Json<ResultsView>, ApiError> {
    let id = task_id(&id)?;
    service?.0.results_view(id).await.map(Json)
}

/// Options for keeping results.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct KeepQuery {
    /// For how long from now, such as `90d`. Default 30 days, at most 365.
    #[serde(rename = "for")]
    duration: Option<String>,
}

/// Keeps the inputs, outputs, logs and checkpoints of an ended task or array for longer. They still count towards the quota.
#[utoipa::path(post, path = "/v1/tasks/{id}/results/keep", tag = "tasks",
    params(("id" = String, Path, description = "The task's id"), KeepQuery),
    responses((status = 200, description = "The copies, with the new expiry", body = ResultsView)))]
pub async fn keep_results(
    service: Tasks,
    Path(id): Path<String>,
    Query(query): Query<KeepQuery>,
) -> Result<Json<ResultsView>, ApiError> {
    let id = task_id(&id)?;
    let duration = query.duration.as_deref().unwrap_or("30d").parse::<DurationText>();
    let duration = duration.map_err(|_| ApiError::parameter("for", "expected a duration such as 30d"))?;

    let Service(service) = service?;
    audited::note_project(&service.get(id)?.project);
    service.keep_results(id, duration.ms).await?;
    service.results_view(id).await.map(Json)
}

/// Options for deleting results.
#[derive(Debug, Clone, Copy, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct DeleteQuery {
    /// Also delete its uploaded inputs.
    #[serde(default)]
    inputs: bool,
    /// Instead, give up the results that wait for space, so that the task ends with the others.
    #[serde(default)]
    waiting: bool,
    /// Also erase the metrics and other regions' records of the task, and remove the chunks from the storage engines of all
    /// regions at once. Otherwise chunks stay for some days, for backups.
    #[serde(default)]
    purge: bool,
    /// Only report what would be freed.
    #[serde(default)]
    dry_run: bool,
}

/// Deletes the outputs, logs and checkpoints of an ended task or array. Content that other tasks have stays for them.
#[utoipa::path(delete, path = "/v1/tasks/{id}/results", tag = "tasks",
    params(("id" = String, Path, description = "The task's id"), DeleteQuery),
    responses((status = 200, description = "What was freed", body = DeletedResults)))]
pub async fn delete_results(
    service: Tasks,
    Path(id): Path<String>,
    Query(query): Query<DeleteQuery>,
) -> Result<Json<DeletedResults>, ApiError> {
    let (id, Service(service)) = (task_id(&id)?, service?);
    let task = service.get(id)?;
    audited::note_project(&task.project);
    let mut deletion = Deletion::default();
    (deletion.with_inputs, deletion.is_dry_run) = (query.inputs, query.dry_run);

    let deleter = Arc::clone(&service);
    let deleted = spawn_blocking(move || match query.waiting {
        true => deleter.abandon_results(&task, id, query.dry_run).map(|()| Default::default()),
        false => deleter.delete_results(&task, id, deletion, query.purge),
    });
    let deleted = deleted.await.map_err(|_| ApiError::new(Code::Internal, "failed to delete the results"))?;
    let (mut deleted, members) = deleted?;
    if query.purge && !query.dry_run {
        deleted.purge = Some(service.purge_view(members).await);
        audited::note("purge", true);
    }

    deleted.task = id.to_string();
    audited::note("freed_bytes", deleted.freed_bytes);
    audited::note("inputs", query.inputs);
    audited::note("waiting", query.waiting);
    Ok(Json(deleted))
}
