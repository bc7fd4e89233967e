//! `/v1/watch`: one event stream of changes, selected by topic.
//!
//! - `tasks`: every event of every task here that the caller may view. The event id is its index and can be used to
//!   resume. If the needed events have expired, a `gone` event is sent and the stream ends.
//! - `registry`: the applied index, whenever it grows.
//! - `members`: the whole member list, whenever it changes.
//! - `operations`: each change of a machine operation. Not resumable; read `/v1/operations` to catch up.
//!
//! `registry` and `members` report state, not history: a reconnecting client first receives the current value.

#[cfg(test)]
mod tests;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use consensus_core::operation::OperationRecord;
use cpi::ids::TaskId;
use node_api::access::Permission;
use node_api::operations::OperationView;
use node_api::problem::ApiError;
use node_api::tasks::EventView;
use node_http::caller::Caller;
use node_http::extract::Query;
use node_http::state::AppState;
use node_http::stream::{EventSink, ReaderGone, resume_after, stream};
use node_membership::service::MemberService;
use node_registry::interface::Registry;
use node_supply::operations::service::OperationService;
use node_tasks::service::TaskService;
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

/// The events of all tasks. Tests replace it with a script.
trait TaskFeed: Send + Sync {
    /// At most `limit` events after `index`, oldest first. Fails with `Gone` if some are no longer kept.
    fn after(&self, index: u64, limit: usize) -> Result<Vec<EventView>, ApiError>;
    fn newest_index(&self) -> u64;
    fn news(&self) -> Receiver<EventView>;
    fn project_of(&self, task: TaskId) -> Option<String>;
}

impl TaskFeed for TaskService {
    fn after(&self, index: u64, limit: usize) -> Result<Vec<EventView>, ApiError> {
        Ok(self.events_from(index, limit)?)
    }

    fn newest_index(&self) -> u64 {
        self.last_index()
    }

    fn news(&self) -> Receiver<EventView> {
        self.subscribe_events()
    }

    fn project_of(&self, task: TaskId) -> Option<String> {
        self.get(task).ok().map(|task| task.project)
    }
}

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
    let tasks = has("tasks").then(|| state.service::<Arc<TaskService>>().cloned()).transpose()?;
    let registry = has("registry").then(|| state.service::<Arc<dyn Registry>>().cloned()).transpose()?;
    let members = has("members").then(|| state.service::<Arc<MemberService>>().cloned()).transpose()?;
    let operations = has("operations").then(|| state.service::<Arc<OperationService>>()).transpose()?;

    // Take the index and subscribe now, so that no event after the response is missed.
    let after = tasks.as_deref().map_or(Ok(0), |tasks| start_index(tasks, after))?;
    let operations = operations.map(|operations| operations.subscribe());

    stream(&state, move |sink| async move {
        let one = async {
            match tasks {
                Some(tasks) => watch_tasks(tasks.as_ref(), after, &caller, &sink).await,
                None => std::future::pending().await,
            }
        };
        let two = async {
            match registry {
                Some(registry) => watch_registry(registry.as_ref(), &sink).await,
                None => std::future::pending().await,
            }
        };
        let three = async {
            match members {
                Some(members) => watch_members(&members, &sink).await,
                None => std::future::pending().await,
            }
        };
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

/// The index after which a stream starts. Fails if the requested one has expired.
fn start_index(tasks: &impl TaskFeed, requested: Option<u64>) -> Result<u64, ApiError> {
    match requested {
        Some(after) => tasks.after(after, 1).map(|_| after),
        None => Ok(tasks.newest_index()),
    }
}

async fn watch_tasks(tasks: &impl TaskFeed, after: u64, caller: &Caller, sink: &EventSink) -> Result<(), ReaderGone> {
    let mut news = tasks.news();
    let Some(mut last) = catch_up(tasks, after, caller, sink).await? else { return Ok(()) };
    loop {
        match news.recv().await {
            Ok(event) if event.index.is_none_or(|index| index <= last) => {}
            Ok(event) if event.index == Some(last + 1) => {
                last += 1;
                send_visible(tasks, last, &event, caller, sink).await?;
            }
            // The broadcast skipped events; read them from storage.
            Ok(_) | Err(RecvError::Lagged(_)) => match catch_up(tasks, last, caller, sink).await? {
                Some(newest) => last = newest,
                None => return Ok(()),
            },
            Err(RecvError::Closed) => return Ok(()),
        }
    }
}

/// Sends all events after `after` and returns the last index. If some have expired, sends `gone` and returns `None`.
async fn catch_up(
    tasks: &impl TaskFeed,
    mut after: u64,
    caller: &Caller,
    sink: &EventSink,
) -> Result<Option<u64>, ReaderGone> {
    loop {
        let batch = match tasks.after(after, BATCH) {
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
    tasks: &impl TaskFeed,
    index: u64,
    event: &EventView,
    caller: &Caller,
    sink: &EventSink,
) -> Result<(), ReaderGone> {
    if !caller.rights().everywhere(Permission::View) {
        // Skipping events never waits, so let other requests run.
        tokio::task::coop::consume_budget().await;
        let Ok(id) = event.task.parse() else { return Ok(()) };
        if !tasks.project_of(id).is_some_and(|project| caller.may(Permission::View, &project)) {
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

async fn watch_registry(registry: &dyn Registry, sink: &EventSink) -> Result<(), ReaderGone> {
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

async fn watch_members(members: &MemberService, sink: &EventSink) -> Result<(), ReaderGone> {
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
    node_http::routes![watch => Region(Catalog)]
}
