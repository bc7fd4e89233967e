//! `/v1/tasks/{id}/events`: a task's history, as pages or as a stream.

#[cfg(test)]
pub(super) mod tests;

use super::tasks::task_id;
use crate::service::TaskService;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use cpi::ids::TaskId;
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::tasks::EventView;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_http::stream::{EventSink, ReaderGone, resume_after, stream, wants_stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

/// Events read at once.
const BATCH: usize = 500;
/// Interval at which the task is polled if no event arrives.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Whether `state` is a terminal task state.
pub fn is_ended(state: &str) -> bool {
    matches!(state, "succeeded" | "failed" | "cancelled")
}

/// The events of one task. Tests replace it with a script.
trait EventSource: Send + Sync + 'static {
    /// At most `limit` events after `seq`, oldest first.
    fn after(&self, seq: u32, limit: usize) -> Result<Vec<EventView>, ApiError>;
    /// Subscribes to the new events of all tasks.
    fn subscribe(&self) -> Receiver<EventView>;
    fn is_task_ended(&self) -> Result<bool, ApiError>;
}

struct TaskEvents {
    service: Arc<TaskService>,
    task: TaskId,
}

impl EventSource for TaskEvents {
    fn after(&self, seq: u32, limit: usize) -> Result<Vec<EventView>, ApiError> {
        Ok(self.service.events(self.task, seq, limit)?)
    }

    fn subscribe(&self) -> Receiver<EventView> {
        self.service.subscribe_events()
    }

    fn is_task_ended(&self) -> Result<bool, ApiError> {
        Ok(is_ended(&self.service.get(self.task)?.state))
    }
}

/// Lists a task's events, oldest first. With `Accept: text/event-stream`, streams them until the task ends;
/// `Last-Event-ID` (an event's `seq`) resumes the stream.
#[utoipa::path(get, path = "/v1/tasks/{id}/events", tag = "tasks",
    params(("id" = String, Path, description = "The task's id"), PageQuery,
        ("Last-Event-ID" = Option<u64>, Header, description = "Resume after this `seq`")),
    responses((status = 200, description = "A page, or a stream of `EventView`", content(
        (Page<EventView> = "application/json"), (String = "text/event-stream")))))]
pub async fn events(
    State(state): State<AppState>,
    Service(service): Service<Arc<TaskService>>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Query(query): Query<PageQuery>,
) -> Result<Response, ApiError> {
    let task = task_id(&id)?;
    let source = TaskEvents { service, task };
    if wants_stream(&headers) {
        follow(&state, source, task, &headers)
    } else {
        Ok(Json(read_page(&source, &id, &query)?).into_response())
    }
}

fn follow(state: &AppState, source: impl EventSource, id: TaskId, headers: &HeaderMap) -> Result<Response, ApiError> {
    let after = resume_after(headers, None)?.unwrap_or(0);
    let after = u32::try_from(after).unwrap_or(u32::MAX);
    // Reject an unknown task before the stream starts.
    source.is_task_ended()?;

    stream(state, move |sink| async move {
        let _ = follow_events(source, id, after, &sink).await;
    })
}

fn read_page(source: &impl EventSource, id: &str, query: &PageQuery) -> Result<Page<EventView>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("events\n{id}"))?;
    let wrong = || ApiError::new(Code::InvalidPageToken, "`page_token` was not issued by this list");
    let after = page.after_text()?.map_or(Ok(0), |seq| seq.parse().map_err(|_| wrong()))?;
    let mut items = source.after(after, page.limit + 1)?;
    let more = items.len() > page.limit;
    items.truncate(page.limit);
    let next_page_token = items.last().filter(|_| more).map(|last| page.token(last.seq.to_string().as_bytes()));
    Ok(Page { items, next_page_token, total: None })
}

async fn follow_events(
    source: impl EventSource,
    id: TaskId,
    mut after: u32,
    sink: &EventSink,
) -> Result<(), ReaderGone> {
    let wanted = id.to_string();
    let mut news = source.subscribe();
    loop {
        loop {
            let Ok(batch) = source.after(after, BATCH) else { return Ok(()) };
            let whole = batch.len() < BATCH;
            for event in batch {
                after = event.seq;
                sink.send(Some(after.to_string()), "event", &event).await?;
                if is_ended(&event.state) {
                    return Ok(());
                }
            }
            if whole {
                break;
            }
        }
        if source.is_task_ended().unwrap_or(false) && source.after(after, 1).is_ok_and(|rest| rest.is_empty()) {
            return Ok(());
        }
        // Wait for a new event of this task. The next iteration reads any missed events from the records.
        let wait = async {
            loop {
                match news.recv().await {
                    Ok(event) if event.task == wanted && event.seq > after => return true,
                    Ok(_) => {}
                    Err(RecvError::Lagged(_)) => return true,
                    Err(RecvError::Closed) => return false,
                }
            }
        };
        tokio::select! {
            () = sink.closed() => return Err(ReaderGone),
            more = wait => if !more { return Ok(()) },
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}
