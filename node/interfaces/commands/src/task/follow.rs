//! Follows a task's events, and resumes interrupted streams.

use super::failover::TaskClient;
use super::logs::show_until_end;
use super::overview::{Activity, has_status_line, report_contact, time_limit, transfer_text};
use crate::client::{Client, StreamEvent};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, print_stream};
use crate::reply::Reply;
use crate::terminal;
use futures::StreamExt as _;
use node_api::tasks::{EventView, TaskView};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long to wait for an adoption, or for an ended task's record or log. `--timeout` replaces this limit.
pub(super) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to retry a node that has not responded yet.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before reconnecting.
const RESUME_PAUSE: Duration = Duration::from_millis(300);
const REDRAW_EVERY: Duration = Duration::from_millis(500);
/// The first and the longest interval between lines about a transfer.
const TRANSFER_REPORTS: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));

pub(crate) const EVENTS: &[Column] = &[
    column("AT", "at", Kind::Text),
    column("EVENT", "kind", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("ACTOR", "actor", Kind::Text),
    column("ACTOR REGION", "actor_region", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("REASON", "reason", Kind::Reason),
    column("DETAIL", "detail", Kind::Text),
    column("CAUSE", "reason.detail", Kind::Text),
];

/// Whether a task state is terminal.
pub fn is_ended(state: &str) -> bool {
    matches!(state, "succeeded" | "failed" | "cancelled")
}

/// What is shown of a task's log while a command waits for the task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Logs {
    None,
    All,
    /// From this many lines before its present end.
    Last(u32),
}

/// The stream to follow, and the time limit.
pub(super) struct Subscription<'a> {
    /// `events`, `logs` or `logs:merged`.
    pub part: &'a str,
    pub query: Vec<(&'a str, Option<String>)>,
    pub limit: Option<Duration>,
    /// The id of the event after which to begin.
    pub after: Option<&'a str>,
}

/// Calls `each` for every event until it returns false, the task has ended and the stream is exhausted, or the time
/// limit expires. Reconnects any number of times.
pub(super) async fn follow(
    task: &TaskClient<'_>,
    what: Subscription<'_>,
    mut each: impl FnMut(&StreamEvent) -> Result<bool, CliError>,
) -> Result<(), CliError> {
    let started = Instant::now();
    let path = task.path(&format!("/{}", what.part));
    task.want_ticket();
    let timed_out = || CliError::TimedOut {
        what: format!("waiting for the end of the {}", if what.part == "events" { "task" } else { "log" }),
        limit: what.limit.unwrap_or_default(),
    };
    let mut last_id = what.after.map(str::to_owned);
    let mut away_since = None;
    // Whether the task had ended before the current stream was opened. If so, an empty stream is the last one.
    let mut is_over = false;
    loop {
        let left = match what.limit {
            Some(limit) => limit.checked_sub(started.elapsed()).ok_or_else(timed_out)?,
            None => Duration::from_secs(365 * 86_400),
        };
        let mut received_event = false;
        let one = task.call(async |client: &Client| {
            let mut events = client.events(&path, what.query.clone(), last_id.as_deref()).await?;
            away_since = None;
            task.note_response();
            while let Some(event) = events.next().await {
                let event = event?;
                received_event = true;
                if !event.id.is_empty() {
                    last_id = Some(event.id.clone());
                }
                if !each(&event)? {
                    return Ok(true);
                }
            }
            Ok(false)
        });
        match tokio::time::timeout(left, one).await {
            Err(_) => return Err(timed_out()),
            Ok(Ok(true)) => return Ok(()),
            Ok(Ok(false)) if is_over && !received_event => return Ok(()),
            // A proxy may have closed the stream cleanly, so check the task's state to see if more can follow.
            Ok(Ok(false)) => {
                is_over = task.status().await.is_ok_and(|task| is_ended(&task.state));
            }
            Ok(Err(error)) if error.exit() == Exit::Unavailable => {
                if let Some(pause) = task.note_outage(&error) {
                    away_since = None;
                    tokio::time::sleep(pause.min(left)).await;
                    continue;
                }
                let away = away_since.get_or_insert_with(Instant::now).elapsed();
                let is_hopeless = match task.has_responded() {
                    true => away > RECONNECT_TIMEOUT && task.status().await.is_ok_and(|task| is_ended(&task.state)),
                    false => away > FIRST_CONNECT_TIMEOUT,
                };
                if is_hopeless && what.limit.is_none() {
                    return Err(error);
                }
            }
            Ok(Err(error)) => return Err(error),
        }
        tokio::time::sleep(RESUME_PAUSE).await;
    }
}

/// Calls `each` for every event of a task, up to and including the one that ends it.
async fn follow_events(
    task: &TaskClient<'_>,
    limit: Option<Duration>,
    each: impl Fn(&Reply<EventView>) -> Result<(), CliError>,
) -> Result<(), CliError> {
    follow(task, Subscription { part: "events", query: Vec::new(), limit, after: None }, |event| {
        // Only task events have this type. `message` is the SSE default for an event without a type.
        if !matches!(event.kind.as_str(), "event" | "message") || !event.data.is_object() {
            return Ok(true);
        }
        let event = Reply::<EventView>::parse(event.data.clone())?;
        each(&event)?;
        Ok(!is_ended(&event.state))
    })
    .await
}

/// Prints a task's events. With `on`, follows them until the task ends.
pub(crate) async fn print_events(task: &TaskClient<'_>, on: bool, limit: Option<Duration>) -> Result<(), CliError> {
    let output = task.output;
    if !on {
        let (path, query) = (task.path("/events"), vec![("limit", Some("1000".to_owned()))]);
        let page = task.call(async |client| client.list(&path, query.clone(), true).await).await?;
        return output.list(&page, EVENTS, "seq");
    }
    follow_events(task, limit, |event| {
        let text = match output.format {
            Format::Json => format!("{}\n", terminal::json(&event.json.to_string())),
            Format::Yaml => format!("---\n{}", output.document(&event.json)?),
            _ => event_line(event),
        };
        print_stream(text.as_bytes())
    })
    .await
}

/// Formats an event as one line.
pub(crate) fn event_line(event: &EventView) -> String {
    // The API omits trailing zeros of the fraction, so reformat to a fixed width.
    let clock = event
        .at
        .parse::<jiff::Timestamp>()
        .map_or_else(|_| event.at.clone(), |at| at.strftime("%H:%M:%S%.3f").to_string());
    let mut line = format!("{clock}  {:<12} {:<10}", event.kind, event.state);
    let code = event.reason.as_ref().map(|reason| &reason.code);
    let cause = event.reason.as_ref().map(|reason| &reason.detail).filter(|cause| !event.detail.contains(*cause));
    let parts = [event.region.as_ref(), event.pool.as_ref(), code, cause, Some(&event.detail)];
    for text in parts.into_iter().flatten().filter(|text| !text.is_empty()) {
        line.push_str("  ");
        line.push_str(text);
    }
    if !event.actor.is_empty() {
        line.push_str(&format!("  by {}", event.actor));
        // The names of the other actors contain their region.
        if let Some(region) = event.actor_region.as_ref().filter(|_| event.actor.starts_with("principal:")) {
            line.push_str(&format!(" at {region}"));
        }
    }
    format!("{}\n", line.trim_end())
}

/// Shows a task's progress until it ends: at a terminal as a status line, and otherwise event by event, or in concise
/// mode only its waits and troubles. Events before `since` only update the status line.
async fn watch(task: &TaskClient<'_>, limit: Option<Duration>, since: jiff::Timestamp) -> Result<(), CliError> {
    let has_status_line = has_status_line(task.output);
    let is_concise = task.output.is_concise();
    let activity = Mutex::new(Activity::default());
    let activity = || activity.lock().unwrap_or_else(PoisonError::into_inner);
    let events = follow_events(task, limit, |event| {
        let message = match (is_concise, has_status_line) {
            (true, _) => activity().apply_concisely(event, has_status_line),
            (false, true) => activity().apply(event),
            (false, false) => Some(event_line(event)),
        };
        if let Some(message) = message.filter(|_| !event.at.parse().is_ok_and(|at: jiff::Timestamp| at < since)) {
            task.report(message.trim_end());
        }
        Ok(())
    });
    let redraws = async {
        if !has_status_line {
            return report_transfers(task, || activity().progress()).await;
        }
        let time_limit = time_limit(task).await;
        loop {
            let may_transfer = activity().may_transfer();
            let transfer = if may_transfer { transfer_text(task).await } else { None };
            let text = activity().text(time_limit, jiff::Timestamp::now());
            match (task.is_disconnected(), transfer) {
                (true, _) => task.line.draw("waiting for the node"),
                (false, Some(transfer)) => task.line.draw(&format!("{text}; {transfer}")),
                // The line stays on the screen after Ctrl-C.
                (false, None) => task.line.draw(&format!("{text} (Ctrl-C does not cancel it)")),
            }
            tokio::time::sleep(REDRAW_EVERY).await;
        }
    };
    tokio::select! {
        followed = events => followed,
        never = redraws => never,
        never = report_contact(task, |is_unreachable| activity().is_unreachable = is_unreachable) => never,
    }
}

/// Reports travelling files at growing intervals, for a log. If none travel, it reports `progress`. Never returns.
async fn report_transfers(task: &TaskClient<'_>, progress: impl Fn() -> Option<String>) -> Result<(), CliError> {
    let mut interval = TRANSFER_REPORTS.0;
    loop {
        tokio::time::sleep(interval).await;
        if let Some(text) = transfer_text(task).await.or_else(&progress) {
            task.report(&text);
        }
        interval = (interval * 2).min(TRANSFER_REPORTS.1);
    }
}

/// Waits for a task to end and returns it. Shows its progress meanwhile and, with `logs`, its two streams.
pub(crate) async fn wait_for_end(
    task: &TaskClient<'_>,
    limit: Option<Duration>,
    logs: bool,
) -> Result<Reply<TaskView>, CliError> {
    wait_showing(task, limit, if logs { Logs::All } else { Logs::None }).await
}

/// Like [`wait_for_end`]. With [`Logs::Last`], it also leaves out the earlier events.
pub(super) async fn wait_showing(
    task: &TaskClient<'_>,
    limit: Option<Duration>,
    logs: Logs,
) -> Result<Reply<TaskView>, CliError> {
    let log = async {
        match logs {
            Logs::None => Ok(()),
            Logs::All => show_until_end(task, limit, None).await,
            Logs::Last(lines) => show_until_end(task, limit, Some(lines)).await,
        }
    };
    let since = if matches!(logs, Logs::Last(_)) { jiff::Timestamp::now() } else { jiff::Timestamp::MIN };
    let followed = tokio::try_join!(watch(task, limit, since), async { Ok(log.await) });
    task.line.clear();
    // The task decides the exit code, and its outputs are still wanted.
    if let ((), Err(error)) = followed? {
        task.output.say(format!("warning: the log is incomplete: {error}"));
    }
    // After a failover, this custodian may not have recorded the end yet.
    let began = Instant::now();
    loop {
        let status =
            task.persist(limit, async |node| node.get_as::<TaskView>(&task.path(""), Vec::new()).await).await?;
        if is_ended(&status.state) {
            return Ok(status);
        }
        if began.elapsed() > RECONNECT_TIMEOUT {
            return Err(CliError::TimedOut {
                what: "waiting for the task's result".to_owned(),
                limit: RECONNECT_TIMEOUT,
            });
        }
        tokio::time::sleep(RESUME_PAUSE).await;
    }
}
