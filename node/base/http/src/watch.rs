//! `/v1/watch`: one event stream of changes, selected by topic.
//!
//! - `tasks`: every event of every task here that the caller may view. The event id is its index and can be used to
//!   resume. If the needed events have expired, a `gone` event is sent and the stream ends.
//! - `registry`: the applied index, whenever it grows.
//! - `members`: the whole member list, whenever it changes.
//! - `operations`: each change of a machine operation. Not resumable; read `/v1/operations` to catch up.
//!
//! `registry` and `members` report state, not history: a reconnecting client first receives the current value.

use crate::caller::Caller;
use crate::extract::Query;
use crate::ports::TaskPort;
use crate::state::AppState;
use crate::stream::{EventSink, ReaderGone, resume_after, stream};
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use consensus_core::operation::OperationRecord;
use node_api::access::Permission;
use node_api::operations::OperationView;
use node_api::problem::ApiError;
use node_api::tasks::EventView;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

/// Events read at once.
const BATCH: usize = 500;
/// How often the member list is compared.
const MEMBERS_EVERY: Duration = Duration::from_secs(1);
/// Minimum interval between `registry` events.
const REGISTRY_EVERY: Duration = Duration::from_millis(200);

/// What to watch.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct WatchQuery {
    /// Comma-separated topics: `tasks`, `registry`, `members`, `operations`. Default: the first three.
    pub topics: Option<String>,
    /// Send task events after this index. Default: only new events.
    pub from: Option<u64>,
}

/// Streams changes. `Last-Event-ID` resumes a stream; returns 410 if the requested events have expired.
#[utoipa::path(get, path = "/v1/watch", tag = "watch", params(WatchQuery,
        ("Last-Event-ID" = Option<u64>, Header, description = "Resume after this event")),
    responses((status = 200, description = "A stream: `task` with `EventView`, `registry` with the applied index, `members` with the \
            list, `operation` with `OperationView`; `gone` if events expired before they were sent, which ends the stream",
        body = String, content_type = "text/event-stream")))]
pub async fn watch(
    State(state): State<AppState>,
    caller: Caller,
    headers: HeaderMap,
    Query(query): Query<WatchQuery>,
) -> Result<Response, ApiError> {
    let topics: Vec<String> = match query.topics.as_deref() {
        None | Some("") => ["tasks", "registry", "members"].map(str::to_owned).to_vec(),
        Some(text) => text.split(',').map(|topic| topic.trim().to_owned()).collect(),
    };
    if let Some(unknown) =
        topics.iter().find(|topic| !matches!(topic.as_str(), "tasks" | "registry" | "members" | "operations"))
    {
        return Err(ApiError::parameter(
            "topics",
            format!("{unknown:?}: expected tasks, registry, members, operations"),
        ));
    }
    let has = |topic: &str| topics.iter().any(|one| one == topic);
    let after = resume_after(&headers, query.from)?;
    let tasks = if has("tasks") { Some(state.services().tasks()?.clone()) } else { None };
    let after = match (&tasks, after) {
        // Reject an expired index before the stream starts.
        (Some(tasks), Some(after)) => tasks.events_from(after, 1).await.map(|_| after)?,
        // Take the index now, so that no event after the response is missed.
        (Some(tasks), None) => tasks.last_index(),
        (None, _) => 0,
    };
    // Subscribe before responding, for the same reason.
    let operations = if has("operations") { Some(state.services().operations()?.subscribe()) } else { None };
    let (registry, members) = (has("registry"), has("members"));
    let shared = state.clone();
    stream(&state, move |sink| async move {
        let one = async {
            match tasks {
                Some(tasks) => watch_tasks(tasks, after, &caller, &sink).await,
                None => std::future::pending().await,
            }
        };
        let two = async { if registry { watch_registry(&shared, &sink).await } else { std::future::pending().await } };
        let three = async { if members { watch_members(&shared, &sink).await } else { std::future::pending().await } };
        let four = async {
            match operations {
                Some(operations) => watch_operations(operations, &caller, &sink).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = sink.closed() => {}
            _ = four => {}
            _ = one => {}
            _ = two => {}
            _ = three => {}
        }
    })
}

async fn watch_tasks(
    tasks: Arc<dyn TaskPort>,
    after: u64,
    caller: &Caller,
    sink: &EventSink,
) -> Result<(), ReaderGone> {
    let mut news = tasks.subscribe();
    let Some(mut last) = catch_up(&tasks, after, caller, sink).await? else { return Ok(()) };
    loop {
        match news.recv().await {
            Ok(event) if event.index.is_none_or(|index| index <= last) => {}
            Ok(event) if event.index == Some(last + 1) => {
                last += 1;
                send_visible(&tasks, last, &event, caller, sink).await?;
            }
            // The broadcast skipped events; read them from storage.
            Ok(_) | Err(RecvError::Lagged(_)) => match catch_up(&tasks, last, caller, sink).await? {
                Some(newest) => last = newest,
                None => return Ok(()),
            },
            Err(RecvError::Closed) => return Ok(()),
        }
    }
}

/// Sends all events after `after` and returns the last index. If some have expired, sends `gone` and returns `None`.
async fn catch_up(
    tasks: &Arc<dyn TaskPort>,
    mut after: u64,
    caller: &Caller,
    sink: &EventSink,
) -> Result<Option<u64>, ReaderGone> {
    loop {
        let batch = match tasks.events_from(after, BATCH).await {
            Ok(batch) => batch,
            Err(error) => {
                sink.send(None, "gone", &json!({ "after": after, "detail": error.detail })).await?;
                return Ok(None);
            }
        };
        let whole = batch.len() < BATCH;
        for event in batch {
            after = event.index.unwrap_or(after);
            send_visible(tasks, after, &event, caller, sink).await?;
        }
        if whole {
            return Ok(Some(after));
        }
    }
}

/// Sends a task's event if the caller may view the task.
async fn send_visible(
    tasks: &Arc<dyn TaskPort>,
    index: u64,
    event: &EventView,
    caller: &Caller,
    sink: &EventSink,
) -> Result<(), ReaderGone> {
    if !caller.rights().everywhere(Permission::View) {
        // Skipping events never waits, so let other requests run.
        tokio::task::coop::consume_budget().await;
        let Ok(id) = event.task.parse() else { return Ok(()) };
        if !tasks.get(id).await.is_ok_and(|task| caller.may(Permission::View, &task.project)) {
            return Ok(());
        }
    }
    sink.send(Some(index.to_string()), "task", event).await
}

async fn watch_operations(
    mut news: Receiver<Arc<OperationRecord>>,
    caller: &Caller,
    sink: &EventSink,
) -> Result<(), ReaderGone> {
    loop {
        match news.recv().await {
            Ok(record) => {
                let operation = OperationView::from(record.as_ref());
                if caller.may(Permission::Machines, &operation.project) {
                    sink.send(None, "operation", &operation).await?;
                }
            }
            // A slow client can recover missed changes from `/v1/operations`.
            Err(RecvError::Lagged(missed)) => sink.send(None, "missed", &json!({ "operations": missed })).await?,
            Err(RecvError::Closed) => return Ok(()),
        }
    }
}

async fn watch_registry(state: &AppState, sink: &EventSink) -> Result<(), ReaderGone> {
    let Ok(registry) = state.services().registry() else { return std::future::pending().await };
    let mut applied = registry.watch_applied();
    loop {
        let index = *applied.borrow_and_update();
        sink.send(None, "registry", &json!({ "applied_index": index })).await?;
        if applied.changed().await.is_err() {
            return Ok(());
        }
        tokio::time::sleep(REGISTRY_EVERY).await;
    }
}

async fn watch_members(state: &AppState, sink: &EventSink) -> Result<(), ReaderGone> {
    let Ok(members) = state.services().members() else { return std::future::pending().await };
    let mut known = String::new();
    loop {
        let list = members.list();
        // Ignore round-trip times, which change constantly.
        let shape =
            list.iter().map(|m| format!("{} {} {} {}\n", m.id, m.state, m.role, m.connection)).collect::<String>();
        if shape != known {
            sink.send(None, "members", &json!({ "items": list })).await?;
            known = shape;
        }
        tokio::time::sleep(MEMBERS_EVERY).await;
    }
}

/// The route of the event stream.
pub fn router() -> OpenApiRouter<AppState> {
    crate::routes![watch => Region(Catalog)]
}
