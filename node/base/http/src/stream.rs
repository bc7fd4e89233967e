//! Server-sent event streams: bounded, resumable, and closed when the client disconnects.

use crate::state::AppState;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use node_api::problem::ApiError;
use node_telemetry::spawn::spawn_task;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

/// Events buffered for a slow client before the producer has to wait.
const WAITING_MAX: usize = 64;
/// Interval of keep-alive comments.
const HEARTBEAT: Duration = Duration::from_secs(10);

/// The producer's end of an event stream.
pub struct EventSink {
    sender: mpsc::Sender<Event>,
    _permit: OwnedSemaphorePermit,
    _user_permit: Option<OwnedSemaphorePermit>,
}

/// The client disconnected.
#[derive(Debug, Clone, Copy)]
pub struct ReaderGone;

impl EventSink {
    /// Sends an event with its resumption id.
    ///
    /// # Errors
    /// [`ReaderGone`]: the producer should end.
    pub async fn send(&self, id: Option<String>, kind: &str, data: &impl serde::Serialize) -> Result<(), ReaderGone> {
        let text = serde_json::to_string(data).expect("a view has only plain fields");
        let event = Event::default().event(kind).data(text);
        let event = id.map_or_else(|| event.clone(), |id| event.clone().id(id));
        self.sender.send(event).await.map_err(|_| ReaderGone)
    }

    /// Resolves when the client disconnects.
    pub async fn closed(&self) {
        self.sender.closed().await;
    }
}

/// Spawns `produce` and returns a response that streams its events.
///
/// # Errors
/// More streams than `http.streams_max`, or than the user's share of it, are open.
pub fn stream<F>(state: &AppState, produce: impl FnOnce(EventSink) -> F) -> Result<Response, ApiError>
where
    F: Future<Output = ()> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    let sink = EventSink { sender, _user_permit: crate::guard::stream_permit(state)?, _permit: state.stream_permit()? };
    spawn_task(produce(sink));
    let events = futures::stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|event| (Ok::<_, Infallible>(event), receiver))
    });
    let mut response = Sse::new(events).keep_alive(KeepAlive::new().interval(HEARTBEAT)).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no"));
    Ok(response)
}

/// Counts a stream of another kind towards the same limits, until it is dropped.
#[derive(Debug)]
pub struct StreamPermit {
    _of_user: Option<OwnedSemaphorePermit>,
    _of_node: OwnedSemaphorePermit,
}

/// Takes a [`StreamPermit`] for the caller of the current request.
pub fn permit(state: &AppState) -> Result<StreamPermit, ApiError> {
    Ok(StreamPermit { _of_user: crate::guard::stream_permit(state)?, _of_node: state.stream_permit()? })
}

/// Whether the caller asks for a stream.
pub fn wants_stream(headers: &HeaderMap) -> bool {
    headers
        .get(header::ACCEPT)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|accept| accept.contains("text/event-stream"))
}

/// The position to resume after: `Last-Event-ID` if present, otherwise `parameter`.
///
/// # Errors
/// The header is not a valid event id.
pub fn resume_after(headers: &HeaderMap, parameter: Option<u64>) -> Result<Option<u64>, ApiError> {
    match headers.get("last-event-id").map(|value| value.to_str().unwrap_or_default()) {
        None | Some("") => Ok(parameter),
        Some(text) => {
            text.parse().map(Some).map_err(|_| ApiError::parameter("Last-Event-ID", "expected the id of an event"))
        }
    }
}
