//! `/v1/tasks/{id}/events`: a task's history, as pages or as a stream.

use super::tasks::task_id;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use cpi::ids::TaskId;
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::tasks::EventView;
use node_http::extract::{Json, Path, Query};
use node_http::ports::TaskPort;
use node_http::state::AppState;
use node_http::stream::{EventSink, ReaderGone, resume_after, stream, wants_stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;

/// Events read at once.
const BATCH: usize = 500;
/// Interval at which the task is polled if no event arrives.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Whether `state` is a terminal task state.
pub fn is_ended(state: &str) -> bool {
    matches!(state, "succeeded" | "failed" | "cancelled")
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
    Path(id): Path<String>,
    headers: HeaderMap,
    Query(query): Query<PageQuery>,
) -> Result<Response, ApiError> {
    let text = id;
    let id = task_id(&text)?;
    let tasks = state.services().tasks()?.clone();
    if wants_stream(&headers) {
        let after = resume_after(&headers, None)?.unwrap_or(0);
        tasks.get(id).await?;
        let after = u32::try_from(after).unwrap_or(u32::MAX);
        return stream(&state, move |sink| async move {
            let _ = follow_events(tasks, id, after, &sink).await;
        });
    }
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("events\n{text}"))?;
    let wrong = || ApiError::new(Code::InvalidPageToken, "`page_token` was not issued by this list");
    let after = page.after_text()?.map_or(Ok(0), |seq| seq.parse().map_err(|_| wrong()))?;
    let mut items = tasks.events(id, after, page.limit + 1).await?;
    let more = items.len() > page.limit;
    items.truncate(page.limit);
    let next_page_token = items.last().filter(|_| more).map(|last| page.token(last.seq.to_string().as_bytes()));
    Ok(Json(Page { items, next_page_token, total: None }).into_response())
}

async fn follow_events(
    tasks: Arc<dyn TaskPort>,
    id: TaskId,
    mut after: u32,
    sink: &EventSink,
) -> Result<(), ReaderGone> {
    let wanted = id.to_string();
    let mut news = tasks.subscribe();
    loop {
        loop {
            let Ok(batch) = tasks.events(id, after, BATCH).await else { return Ok(()) };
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
        if tasks.get(id).await.is_ok_and(|task| is_ended(&task.state)) && after_is_last(&tasks, id, after).await {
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

async fn after_is_last(tasks: &Arc<dyn TaskPort>, id: TaskId, after: u32) -> bool {
    tasks.events(id, after, 1).await.is_ok_and(|rest| rest.is_empty())
}
