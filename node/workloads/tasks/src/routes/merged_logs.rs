//! `/v1/tasks/{id}/logs:merged`: both streams of a task in their order and with their times, as a download or a stream.

use super::logs::{LOG_PAUSE, is_transient, stream_of};
use super::tasks::task_id;
use crate::service::TaskService;
use crate::service::logs::{Entry, Merger, RunLog};
use adapter_contract::contract::LogStream;
use adapter_files::log::{STREAMS, name};
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use cpi::ids::TaskId;
use node_api::problem::ApiError;
use node_api::tasks::{LogEntry, LogRun};
use node_http::extract::{Path, Query, Service};
use node_http::state::AppState;
use node_http::stream::{EventSink, ReaderGone, stream, wants_stream};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};

/// How often a download waits for bytes that exist but cannot be read, as while an ended run's logs move to this node.
const DOWNLOAD_WAITS_MAX: u32 = 30;
/// How many earlier runs a follower catches up on. Another origin could claim any number of runs.
const RUNS_BEHIND_MAX: u32 = 64;
/// In place of a fence in `Last-Event-ID`, requests the logs of all runs.
const BEFORE_FIRST_RUN: &str = "start";

/// Selects the streams and where to start.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct MergedQuery {
    /// `stdout` or `stderr`. Default: both.
    pub stream: Option<String>,
    /// Run number, starting at 1 as in the task's `runs`. Default: the current run, or the one whose result counts.
    pub run: Option<u32>,
    /// Only the log of this rank, counted from 0. Default: rank 0's, which the others follow once the run has ended.
    pub rank: Option<u32>,
    /// Start with this many of the last lines. Default: at the beginning.
    pub tail: Option<u32>,
    /// Stream server-sent events until the task (or `run`) ends: `log` for output, `run` when another run takes over,
    /// and a final `end`.
    #[serde(default)]
    pub follow: bool,
}

/// The data of an event in a followed log.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
enum MergedLogEvent {
    /// `log`: a chunk of output.
    Log(LogEntry),
    /// `run`: the log continues with another run.
    Run(LogRun),
    /// `end`: the logs are complete.
    End {
        /// Always true.
        complete: bool,
    },
}

/// Returns a task's standard output and standard error in the order in which they were written: one JSON object per
/// line or, with `follow=true`, resumable events. If a download cannot be completed, the connection is aborted.
#[utoipa::path(get, path = "/v1/tasks/{id}/logs:merged", tag = "tasks",
    params(("id" = String, Path, description = "The task's id"), MergedQuery,
        ("Last-Event-ID" = Option<String>, Header, description = "Resume after this event")),
    responses((status = 200, description = "The entries so far, or a stream of `log`, `run` and `end` events", content(
        (LogEntry = "application/x-ndjson"), (MergedLogEvent = "text/event-stream")))))]
pub async fn merged_logs(
    State(state): State<AppState>,
    Service(service): Service<Arc<TaskService>>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Query(query): Query<MergedQuery>,
) -> Result<Response, ApiError> {
    let task = task_id(&id)?;
    service.check_logs_are_plain(task)?;
    let only = query.stream.as_deref().map(stream_of).transpose()?;
    let wanted = STREAMS.map(|stream: LogStream| only.is_none_or(|only| only == stream));
    let (follows, resumed) = (query.follow || wants_stream(&headers), position_of(&headers)?);
    let rank = service.log_rank(task, query.rank)?;
    let log = service.open_rank_log(task, query.run, rank).await?;
    let endless = wanted.map(|wanted| if wanted { u64::MAX } else { 0 });
    let (fence, merger) = match (resumed.filter(|_| follows), query.tail) {
        (Some((fence, offsets)), _) => (Some(fence), Merger::new(offsets, endless)),
        (None, None) if follows => (log.fence.clone(), Merger::new([0; 2], endless)),
        (None, tail) => {
            let lengths = log.lengths(wanted).await?;
            let from = match tail {
                Some(lines) => log.tail(lengths, lines.into()).await?,
                None => [0; 2],
            };
            (log.fence.clone(), Merger::new(from, if follows { endless } else { lengths }))
        }
    };
    let number = match fence.as_deref().filter(|_| query.run.is_none()) {
        Some(BEFORE_FIRST_RUN) => 1,
        fence => fence.and_then(|fence| log.number_of(fence)).unwrap_or(log.run),
    };
    drop(log);
    let mut reader = Reader { service, task, run: query.run, rank, number, fence, merger, endless };
    // Reject a lost or expired log before the response starts.
    let first = match reader.step().await {
        Err(error) if follows && is_transient(&error) => Step::Entries(Vec::new()),
        step => step?,
    };
    if follows {
        return stream(&state, move |sink| async move {
            let _ = reader.follow(first, &sink).await;
        });
    }
    let lines = futures::stream::try_unfold((reader, Some(first)), |(mut reader, first)| async move {
        Ok::<_, io::Error>(reader.next_lines(first).await?.map(|lines| (lines, (reader, None))))
    });
    let headers = [(header::CONTENT_TYPE, "application/x-ndjson"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok((headers, Body::from_stream(lines)).into_response())
}

/// Parses `Last-Event-ID`: the run's fence and the offsets in both streams.
fn position_of(headers: &HeaderMap) -> Result<Option<(String, [u64; 2])>, ApiError> {
    let Some(id) = headers.get("last-event-id").filter(|id| !id.is_empty()) else { return Ok(None) };
    let parse = || match id.to_str().ok()?.split(':').collect::<Vec<_>>()[..] {
        [fence, stdout, stderr] => Some((fence.to_owned(), [stdout.parse().ok()?, stderr.parse().ok()?])),
        _ => None,
    };
    let wrong = || ApiError::parameter("Last-Event-ID", "expected a log event id, such as 1.m1.1:4096:0");
    parse().map(Some).ok_or_else(wrong)
}

fn view(entry: &Entry) -> LogEntry {
    let at = entry.at_ms.and_then(|at_ms| jiff::Timestamp::from_millisecond(at_ms.try_into().ok()?).ok());
    LogEntry {
        stream: name(entry.stream).to_owned(),
        at: at.map(|at| format!("{at:.3}")),
        offset: entry.offset,
        base64: data_encoding::BASE64.encode(&entry.bytes),
    }
}

/// Returns an entry as a line of JSON. No field needs escaping, and checking that would be most of a download's work.
fn line(entry: &Entry) -> String {
    let LogEntry { stream, at, offset, base64 } = view(entry);
    let at = serde_json::Value::from(at);
    format!("{{\"stream\":\"{stream}\",\"at\":{at},\"offset\":{offset},\"base64\":\"{base64}\"}}\n")
}

struct Reader {
    service: Arc<TaskService>,
    task: TaskId,
    /// If set, read only this run's logs.
    run: Option<u32>,
    rank: Option<u32>,
    /// The number of the run that is being read or awaited.
    number: u32,
    /// The run that `merger` reads, once it is known.
    fence: Option<String>,
    merger: Merger,
    /// The `until` of a merger that reads all of the wanted streams.
    endless: [u64; 2],
}

enum Step {
    /// Empty if there is nothing new.
    Entries(Vec<Entry>),
    /// Another run has taken over, and is read from its beginning.
    Run(LogRun),
    End,
}

impl Reader {
    /// Reads each run to its end before the next, however far the task is ahead.
    async fn step(&mut self) -> Result<Step, ApiError> {
        let service = Arc::clone(&self.service);
        let current = service.open_rank_log(self.task, self.run, self.rank).await?;
        for number in self.number.max(current.run.saturating_sub(RUNS_BEHIND_MAX))..current.run {
            self.number = number;
            let step = match service.open_rank_log(self.task, Some(number), self.rank).await {
                Ok(log) => self.step_in(&log).await,
                Err(error) => Err(error.into()),
            };
            match step {
                Ok(Step::End) if !self.merger.is_done() => {}
                // This run's log is lost.
                Err(error) if !is_transient(&error) => {}
                step => return step,
            }
        }
        self.number = current.run;
        self.step_in(&current).await
    }

    async fn step_in(&mut self, log: &RunLog<'_>) -> Result<Step, ApiError> {
        if log.fence.is_some()
            && log.fence != self.fence
            && std::mem::replace(&mut self.fence, log.fence.clone()).is_some()
        {
            self.merger = Merger::new([0; 2], self.endless);
            return Ok(Step::Run(LogRun { fence: log.fence.clone(), region: log.provider()? }));
        }
        // A task that ended while it had no run has no logs, whatever was read from an earlier run.
        let entries = if log.fence.is_some() { self.merger.next(log).await? } else { Vec::new() };
        let is_over = entries.is_empty() && (log.is_complete() || self.merger.is_done());
        Ok(if is_over { Step::End } else { Step::Entries(entries) })
    }

    /// Returns the next lines of a download. `step` is one that was taken already.
    async fn next_lines(&mut self, mut step: Option<Step>) -> io::Result<Option<Vec<u8>>> {
        let mut pause = LOG_PAUSE.0;
        for _ in 0..DOWNLOAD_WAITS_MAX {
            let next = match step.take() {
                Some(step) => Ok(step),
                None => self.step().await,
            };
            match next {
                Ok(Step::End) => return Ok(None),
                Ok(Step::Run(_)) => return Err(io::Error::other("another run took over while the log was read")),
                Ok(Step::Entries(entries)) if !entries.is_empty() => {
                    return Ok(Some(entries.iter().map(line).collect::<String>().into_bytes()));
                }
                Err(error) if !is_transient(&error) => return Err(io::Error::other(error.detail)),
                _ => tokio::time::sleep(pause).await,
            }
            pause = (pause * 2).min(LOG_PAUSE.1);
        }
        Err(io::Error::other("the rest of the log cannot be read now"))
    }

    async fn follow(&mut self, first: Step, sink: &EventSink) -> Result<(), ReaderGone> {
        let (mut step, mut pause) = (Ok(first), LOG_PAUSE.0);
        loop {
            let id = |[stdout, stderr]: [u64; 2]| self.fence.as_ref().map(|fence| format!("{fence}:{stdout}:{stderr}"));
            match step {
                Ok(Step::End) => {
                    return sink.send(id(self.merger.offsets()), "end", &MergedLogEvent::End { complete: true }).await;
                }
                Ok(Step::Run(run)) => sink.send(id([0; 2]), "run", &MergedLogEvent::Run(run)).await?,
                Ok(Step::Entries(entries)) if !entries.is_empty() => {
                    for entry in entries {
                        sink.send(id(entry.next), "log", &MergedLogEvent::Log(view(&entry))).await?;
                    }
                    pause = LOG_PAUSE.0;
                }
                // The log is lost. A client that reconnects receives the error.
                Err(error) if !is_transient(&error) => return Ok(()),
                _ => {
                    tokio::select! {
                        () = sink.closed() => return Err(ReaderGone),
                        () = tokio::time::sleep(pause) => {}
                    }
                    pause = (pause * 2).min(LOG_PAUSE.1);
                }
            }
            step = self.step().await;
        }
    }
}
