//! `/v1/tasks/{id}/logs`: a task's stdout and stderr, as a download or as a stream.
//!
//! Each run has its own log, so a position consists of the run's fence and a byte offset. If another run takes over, a
//! following reader is notified and receives the new log from the start.

#[cfg(test)]
mod tests;

use super::events::is_ended;
use super::tasks::task_id;
use crate::service::TaskService;
use adapter_contract::contract::LogStream;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use cpi::ids::TaskId;
use node_api::problem::ApiError;
use node_api::tasks::{LogEvent, LogPiece, LogSizes, RunView};
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_http::stream::{EventSink, ReaderGone, stream, wants_stream};
use serde::Deserialize;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use utoipa::IntoParams;

/// Bytes of a log in one event.
const EVENT_BYTES: u64 = 64 << 10;
/// Bytes read at once for a download. Each read opens a stored log and decrypts ahead, so small ones are slow.
const DOWNLOAD_BYTES: u64 = 2 << 20;
/// Initial and maximum delay before polling a log that has not grown.
pub(super) const LOG_PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Selects a log and a start position.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct LogQuery {
    /// `stdout` (default) or `stderr`.
    pub stream: Option<String>,
    /// Run number, starting at 1 as in the task's `runs`. Default: the current run, or the one whose result counts.
    pub run: Option<u32>,
    /// Only the log of this rank, counted from 0. Default: rank 0's, which the others follow once the run has ended.
    pub rank: Option<u32>,
    /// Byte offset in that run's log. Default 0.
    #[serde(default)]
    pub offset: u64,
    /// Return at most this many bytes. Default: all. Not with `follow`.
    pub limit: Option<u64>,
    /// Stream server-sent events until the task (or `run`) ends: `log` for output, `run` when another run takes over,
    /// and a final `end`.
    #[serde(default)]
    pub follow: bool,
}

/// The data of an event in a followed log.
#[derive(Debug, serde::Serialize, utoipa::ToSchema)]
#[serde(untagged)]
enum LogStreamEvent {
    /// `log`: a chunk of output.
    Log(LogEvent),
    /// `run`: the log continues with another run.
    Run {
        /// The new run, as `epoch.member.attempt`.
        fence: Option<String>,
        /// Its region.
        region: String,
    },
    /// `end`: the log is complete.
    End {
        /// Its length in bytes.
        offset: u64,
    },
}

/// The logs of a task's runs. Tests replace it with a script.
trait LogSource: Clone + Send + Sync + 'static {
    /// Reads a piece of the log of run number `run`, or of the current run.
    fn read(&self, run: Option<u32>, offset: u64) -> impl Future<Output = Result<LogPiece, ApiError>> + Send;
    fn ended_runs(&self) -> Vec<RunView>;
    fn is_task_ended(&self) -> bool;

    /// Waits for the task's next event, such as the start or the end of a run.
    fn next_event(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

/// Which log of a task is read.
#[derive(Clone)]
struct Log {
    service: Arc<TaskService>,
    task: TaskId,
    /// If set, read only this rank's log.
    rank: Option<u32>,
    stream: LogStream,
    /// The most bytes of one read.
    bytes_max: u64,
    /// Whether offsets count the bytes that were left out of a long log, even after the run has ended.
    as_written: bool,
}

impl LogSource for Log {
    async fn read(&self, run: Option<u32>, offset: u64) -> Result<LogPiece, ApiError> {
        let Self { task, rank, stream, bytes_max, as_written, .. } = *self;
        if rank.is_some() {
            let log = self.service.open_rank_log(task, run, rank).await?;
            Ok(log.piece(stream, offset, bytes_max as usize).await?)
        } else if as_written {
            Ok(self.service.logs_as_written(task, run, stream, offset, bytes_max as usize).await?)
        } else {
            Ok(self.service.logs(task, run, stream, offset, bytes_max as usize).await?)
        }
    }

    fn ended_runs(&self) -> Vec<RunView> {
        self.service.get(self.task).map(|task| task.ended_runs).unwrap_or_default()
    }

    fn is_task_ended(&self) -> bool {
        self.service.get(self.task).is_ok_and(|task| is_ended(&task.state))
    }

    async fn next_event(&self) {
        let mut events = self.service.watch();
        while let Ok((_, event)) = events.recv().await {
            if event.task == self.task {
                return;
            }
        }

        // This reader lags behind the events, so it relies on its polls.
        std::future::pending().await
    }
}

/// A position in a task's logs.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Place {
    /// The run, once it is known.
    fence: Option<String>,
    offset: u64,
}

impl Place {
    /// Returns the start position: `Last-Event-ID` if present, otherwise `offset` in the current run.
    fn of(headers: &HeaderMap, offset: u64) -> Result<Self, ApiError> {
        let id = headers.get("last-event-id").map(|value| value.to_str().unwrap_or("?")).unwrap_or_default();
        if id.is_empty() {
            return Ok(Self { fence: None, offset });
        }
        let (fence, octet) = id.rsplit_once(':').map_or((None, id), |(fence, octet)| (Some(fence.to_owned()), octet));
        let wrong = |_| ApiError::parameter("Last-Event-ID", "expected a log event id, such as 1.m1.1:4096");
        Ok(Self { fence, offset: octet.parse().map_err(wrong)? })
    }

    fn id(&self) -> String {
        match &self.fence {
            Some(fence) => format!("{fence}:{}", self.offset),
            None => self.offset.to_string(),
        }
    }

    /// Moves to the start of a run and announces it, unless this position is in that run.
    async fn enter(&mut self, fence: Option<String>, region: String, sink: &EventSink) -> Result<(), ReaderGone> {
        if self.fence == fence {
            return Ok(());
        }
        *self = Self { fence: fence.clone(), offset: 0 };
        sink.send(Some(self.id()), "run", &LogStreamEvent::Run { fence, region }).await
    }

    /// Sends `piece` and moves past it.
    async fn send(&mut self, piece: &LogPiece, sink: &EventSink) -> Result<(), ReaderGone> {
        self.offset = piece.offset + piece.bytes.len() as u64;
        let base64 = data_encoding::BASE64.encode(&piece.bytes);
        let event = LogEvent { offset: piece.offset, base64, region: piece.region.clone(), fence: self.fence.clone() };
        sink.send(Some(self.id()), "log", &LogStreamEvent::Log(event)).await
    }

    /// Whether `piece` belongs to a different run than this position.
    fn is_superseded_by(&self, piece: &LogPiece) -> bool {
        piece.fence.is_some() && self.fence.is_some() && piece.fence != self.fence
    }
}

/// Returns a task's log as raw bytes or, with `follow=true`, as resumable events. If a download cannot be completed or
/// its run is replaced, the connection is aborted, so a log is never silently truncated.
#[utoipa::path(get, path = "/v1/tasks/{id}/logs", tag = "tasks",
    params(("id" = String, Path, description = "The task's id"), LogQuery,
        ("Last-Event-ID" = Option<String>, Header, description = "Resume after this event")),
    responses((status = 200, description = "The log so far, or a stream of `log`, `run` and `end` events", content(
        (String = "application/octet-stream"), (LogStreamEvent = "text/event-stream")))))]
pub async fn logs(
    State(state): State<AppState>,
    Service(service): Service<Arc<TaskService>>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Query(query): Query<LogQuery>,
) -> Result<Response, ApiError> {
    let task = task_id(&id)?;
    let which = query.stream.as_deref().map_or(Ok(LogStream::Stdout), stream_of)?;
    service.check_logs_are_plain(task)?;
    let status = service.get(task)?;
    let (is_over, follows) = (is_ended(&status.state), query.follow || wants_stream(&headers));
    // A read that starts during a run must keep its place when the run ends.
    let as_written = follows || (!is_over && query.run.is_none_or(|run| run >= status.runs));
    let rank = service.log_rank(task, query.rank)?;
    let log = Log { service, task, rank, stream: which, bytes_max: EVENT_BYTES, as_written };
    if follows {
        if query.limit.is_some() {
            return Err(ApiError::parameter("limit", "a followed log has no limit: leave it out"));
        }
        let place = Place::of(&headers, query.offset)?;
        let must_exist = query.run.is_some() || rank.is_some() || is_over;
        return follow(&state, log, query.run, place, must_exist).await;
    }

    let limit = query.limit.unwrap_or(u64::MAX);
    download(Log { bytes_max: limit.clamp(1, DOWNLOAD_BYTES), ..log }, query.run, query.offset, limit).await
}

/// Streams a log as events. With `must_exist`, a nonexistent or lost log is rejected before the stream starts.
async fn follow(
    state: &AppState,
    log: impl LogSource,
    run: Option<u32>,
    place: Place,
    must_exist: bool,
) -> Result<Response, ApiError> {
    if must_exist
        && let Err(error) = log.read(run, place.offset).await
        && !is_transient(&error)
    {
        return Err(error);
    }
    stream(state, move |sink| async move {
        let _ = follow_log(log, run, place, &sink).await;
    })
}

/// Returns at most `limit` bytes of a log as the body.
async fn download(log: impl LogSource, run: Option<u32>, offset: u64, limit: u64) -> Result<Response, ApiError> {
    let first = log.read(run, offset).await?;
    let pieces = futures::stream::unfold(Some((Ok(first), limit)), move |next: Option<(io::Result<LogPiece>, u64)>| {
        let log = log.clone();
        async move {
            let (mut piece, left) = match next? {
                (Ok(piece), _) if piece.bytes.is_empty() => return None,
                (Ok(piece), left) => (piece, left),
                (Err(error), _) => return Some((Err(error), None)),
            };
            piece.bytes.truncate(usize::try_from(left).unwrap_or(usize::MAX));
            let left = left - piece.bytes.len() as u64;
            let following = if piece.end || left == 0 { None } else { Some((read_on(&log, run, &piece).await, left)) };
            Some((Ok(piece.bytes), following))
        }
    });
    let headers = [(header::CONTENT_TYPE, "application/octet-stream"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok((headers, Body::from_stream(pieces)).into_response())
}

/// Parses the parameter `stream`.
pub(super) fn stream_of(name: &str) -> Result<LogStream, ApiError> {
    match name {
        "stdout" => Ok(LogStream::Stdout),
        "stderr" => Ok(LogStream::Stderr),
        other => Err(ApiError::parameter("stream", format!("{other:?}: expected stdout or stderr"))),
    }
}

/// Selects a run.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct RunQuery {
    /// Run number, starting at 1 as in the task's `runs`. Default: the current run, or the one whose result counts.
    pub run: Option<u32>,
    /// Only the logs of this rank, counted from 0.
    pub rank: Option<u32>,
}

/// Returns the sizes of a task's logs, from which a reader computes the offset of their last bytes.
#[utoipa::path(get, path = "/v1/tasks/{id}/logs:size", tag = "tasks",
    params(("id" = String, Path, description = "The task's id"), RunQuery),
    responses((status = 200, description = "The sizes", body = LogSizes)))]
pub async fn log_sizes(
    Service(service): Service<Arc<TaskService>>,
    Path(id): Path<String>,
    Query(query): Query<RunQuery>,
) -> Result<Json<LogSizes>, ApiError> {
    let task = task_id(&id)?;
    service.check_logs_are_plain(task)?;
    let rank = service.log_rank(task, query.rank)?;
    Ok(Json(match rank {
        Some(rank) => service.rank_log_sizes(task, query.run, rank).await?,
        None => service.log_sizes(task, query.run).await?,
    }))
}

/// Selects a log and a position in it.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct EncryptedLogQuery {
    /// `stdout` or `stderr`.
    pub stream: String,
    /// Byte offset in the plain log. Default 0.
    #[serde(default)]
    pub offset: u64,
}

/// At a custodian, returns the next piece of the active run's log, encrypted with the key of the task's ticket.
#[utoipa::path(get, path = "/v1/tasks/{id}/logs:encrypted", tag = "tasks",
    params(("id" = String, Path, description = "The task's id"), EncryptedLogQuery),
    responses((status = 200, description = "One frame, or none if there is nothing new", body = LogEvent)))]
pub async fn encrypted_log(
    Service(service): Service<Arc<TaskService>>,
    Path(id): Path<String>,
    Query(query): Query<EncryptedLogQuery>,
) -> Result<Json<LogEvent>, ApiError> {
    Ok(Json(service.encrypted_log(task_id(&id)?, stream_of(&query.stream)?, query.offset).await?))
}

/// Reads the piece that follows `piece` in the same run.
async fn read_on(log: &impl LogSource, run: Option<u32>, piece: &LogPiece) -> io::Result<LogPiece> {
    let place = Place { fence: piece.fence.clone(), offset: piece.offset + piece.bytes.len() as u64 };
    let next = log.read(run, place.offset).await.map_err(|error| io::Error::other(error.detail))?;
    if place.is_superseded_by(&next) {
        Err(io::Error::other("another run took over while the log was read"))
    } else {
        Ok(next)
    }
}

/// Whether the same read may succeed later.
pub(super) fn is_transient(error: &ApiError) -> bool {
    error.code.is_retryable() || error.reason.is_some_and(|reason| reason.is_retryable())
}

async fn follow_log(
    log: impl LogSource,
    only_run: Option<u32>,
    mut place: Place,
    sink: &EventSink,
) -> Result<(), ReaderGone> {
    let mut pause = LOG_PAUSE.0;
    loop {
        match log.read(only_run, place.offset).await {
            Ok(piece) if place.is_superseded_by(&piece) => {
                // Discard the piece: it comes from the new run's log at the old run's offset. The rest of the old
                // run's log comes first, and the logs of any runs between them.
                let runs = log.ended_runs();
                let first = runs.iter().position(|run| Some(&run.fence) == place.fence.as_ref()).unwrap_or(runs.len());
                let next = runs.iter().position(|run| Some(&run.fence) == piece.fence.as_ref()).unwrap_or(runs.len());
                for run in runs.get(first..next).unwrap_or_default() {
                    place.enter(Some(run.fence.clone()), run.region.clone(), sink).await?;
                    while let Ok(piece) = log.read(Some(run.run), place.offset).await
                        && !piece.bytes.is_empty()
                    {
                        place.send(&piece, sink).await?;
                    }
                }
                let region = runs.get(next).map_or(piece.region, |run| run.region.clone());
                place.enter(piece.fence, region, sink).await?;
                continue;
            }
            Ok(piece) => {
                place.fence = piece.fence.clone().or(place.fence);
                if !piece.bytes.is_empty() {
                    place.send(&piece, sink).await?;
                    pause = LOG_PAUSE.0;
                }
                if piece.end {
                    return end(&place, sink).await;
                }
                if !piece.bytes.is_empty() {
                    continue;
                }
            }
            Err(error) if is_transient(&error) => {}
            // The log is lost. A client that reconnects receives the error.
            Err(_) if only_run.is_some() => return Ok(()),
            Err(_) if log.is_task_ended() => return Ok(()),
            Err(_) => {}
        }
        pause = tokio::select! {
            () = sink.closed() => return Err(ReaderGone),
            () = tokio::time::sleep(pause) => (pause * 2).min(LOG_PAUSE.1),
            () = log.next_event() => LOG_PAUSE.0,
        };
    }
}

async fn end(place: &Place, sink: &EventSink) -> Result<(), ReaderGone> {
    sink.send(Some(place.id()), "end", &LogStreamEvent::End { offset: place.offset }).await
}
