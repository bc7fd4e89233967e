//! `task logs`: prints a task's standard output and standard error.

use super::encrypted_logs::{self, LogPosition, is_encrypted};
use super::failover::TaskClient;
use super::follow::{Subscription, follow};
use super::status_line::StatusLine;
use crate::client::Client;
use crate::exit::{CliError, Exit};
use crate::output::{Format, ignore_closed_pipe, print_stream};
use crate::reply::Reply;
use crate::terminal::LogFilter;
use consensus_core::negotiation::NOT_UPGRADED;
use futures::StreamExt as _;
use node_api::tasks::{LogEntry, LogEvent, LogRun};
use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::time::Duration;

/// The placeholder for a timestamp that the region did not record, padded to a timestamp's width.
const UNKNOWN_TIME: &str = "-                       ";
/// The event id that precedes the log of a task's first run.
const START: &str = "start:0:0";
/// The most that is held back of a line of an array's element.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Selects a task's logs and how to print them.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct LogOptions {
    /// Keep streaming until the task ends.
    #[arg(short, long)]
    pub follow: bool,
    /// Only standard output.
    #[arg(long, conflicts_with_all = ["stderr", "merge"])]
    pub stdout: bool,
    /// Only standard error, printed on standard output.
    #[arg(long, conflicts_with = "merge")]
    pub stderr: bool,
    /// Print both streams on standard output.
    #[arg(long)]
    pub merge: bool,
    /// Start with the last N lines.
    #[arg(short = 'n', long, value_name = "N")]
    pub tail: Option<u32>,
    /// Begin each line with the time at which it was written, in UTC.
    #[arg(short, long)]
    pub timestamps: bool,
    /// Start at this byte offset of standard output, or of standard error with `--stderr`.
    #[arg(long, conflicts_with_all = ["merge", "tail", "timestamps"])]
    pub offset: Option<u64>,
    /// Show the log of this run, numbered from 1 as in `task status`.
    #[arg(long, visible_alias = "attempt", value_name = "N")]
    pub run: Option<u32>,
    /// Show the log of this rank of a task on several servers, numbered from 0.
    #[arg(long, value_name = "N")]
    pub rank: Option<u32>,
}

/// Prints a task's logs: unchanged into a pipe or file, and without terminal commands to a terminal. A switch to
/// another run is reported on standard error.
pub(crate) async fn print_logs(
    task: &TaskClient<'_>,
    options: LogOptions,
    limit: Option<Duration>,
) -> Result<(), CliError> {
    let mut printer = Printer::new(options, false, &task.line);
    let (copied, ()) = tokio::join!(copy(task, options, limit, &mut printer), warn_of_late_provider(task));
    copied?;

    // The log that explains such a failure is another task's.
    if !printer.has_printed
        && let Ok(status) = task.status().await
        && let Some(reason) = &status.reason
        && reason.code == cpi::reason::ReasonCode::DependencyFailed.code()
    {
        task.say(format!("{} {}", reason.sentence, reason.next_step));
    }
    Ok(())
}

/// Like [`print_logs`] for an element of an array. It prints only whole lines, so that those of others can come between.
pub(super) async fn print_element_log(
    task: &TaskClient<'_>,
    index: u32,
    options: LogOptions,
    spares_stdout: bool,
    limit: Option<Duration>,
) -> Result<(), CliError> {
    let mut printer = Printer { index: Some(index), spares_stdout, ..Printer::new(options, false, &task.line) };
    let copied = copy(task, options, limit, &mut printer).await;

    for to_stderr in [false, true] {
        if !printer.sinks[usize::from(to_stderr)].unfinished.is_empty() {
            printer.write(to_stderr, None, b"\n")?;
        }
    }
    copied
}

/// The node has only an earlier copy, or none, of a log in a region that has yet to be upgraded.
async fn warn_of_late_provider(task: &TaskClient<'_>) {
    if let Ok(status) = task.status().await
        && let Some(place) = &status.place
        && status.reason.as_ref().is_some_and(|reason| reason.detail.contains(NOT_UPGRADED))
    {
        task.say(format!("warning: {} {NOT_UPGRADED}; new output stays there until then", place.region));
    }
}

/// Follows both streams of a task that is being waited for, and ends their last lines. If the reader of standard output
/// leaves, standard error is still shown. If the command will print data for a program, both go to standard error.
pub(super) async fn show_until_end(
    task: &TaskClient<'_>,
    limit: Option<Duration>,
    tail: Option<u32>,
) -> Result<(), CliError> {
    let options = LogOptions { follow: true, tail, ..LogOptions::default() };
    let spares_stdout = !matches!(task.output.format, Format::Table | Format::Wide);
    let mut printer = Printer { spares_stdout, ..Printer::new(options, true, &task.line) };
    let copied = copy(task, options, limit, &mut printer).await;
    for to_stderr in [false, true] {
        if !printer.sinks[usize::from(to_stderr)].at_line_start {
            printer.write(to_stderr, None, b"\n")?;
        }
    }
    copied
}

/// The standard error of an ended task's last run. Of a long one, it returns the beginning and the end.
pub(super) async fn read_stderr(task: &TaskClient<'_>, limit: Option<Duration>) -> Result<String, CliError> {
    const END_BYTES: usize = 8 << 20;

    let query = vec![("stream", Some("stderr".to_owned())), ("offset", Some("0".to_owned()))];
    let what = Subscription { part: "logs", query, limit, after: None };

    let mut log = Vec::new();
    let mut append = |bytes: &[u8]| -> Result<(), CliError> {
        log.extend_from_slice(bytes);
        if log.len() > 3 * END_BYTES {
            log.drain(END_BYTES..log.len() - END_BYTES);
        }
        Ok(())
    };
    let mut position = LogPosition::default();
    match follow_log(task, what, &mut position, |data| append(&decode(&Reply::<LogEvent>::parse(data)?.base64)?)).await
    {
        Err(error) if is_encrypted(task, &error) => {
            let print = &mut |_: &str, bytes: &[u8]| append(bytes);
            encrypted_logs::copy(task, LogOptions::default(), Some("stderr"), limit, position, print).await?;
        }
        followed => followed?,
    }

    Ok(String::from_utf8_lossy(&log).into_owned())
}

async fn copy(
    task: &TaskClient<'_>,
    options: LogOptions,
    limit: Option<Duration>,
    printer: &mut Printer<'_>,
) -> Result<(), CliError> {
    let is_single = options.stdout || options.stderr || options.offset.is_some();
    let only = is_single.then_some(if options.stderr { "stderr" } else { "stdout" });
    let is_plain = options.tail.is_none() && !options.timestamps;

    let mut position = LogPosition::at(options.offset.unwrap_or(0));
    let copied = match only {
        Some(stream) if is_plain => copy_stream(task, options, stream, limit, &mut position, printer).await,
        _ => copy_merged(task, options, only, limit, &mut position, printer).await,
    };

    match copied {
        Err(error) if is_encrypted(task, &error) => {
            let print = &mut |stream: &str, bytes: &[u8]| printer.print(stream, None, bytes);
            encrypted_logs::copy(task, options, only, limit, position, print).await
        }
        copied => copied,
    }
}

async fn copy_merged(
    task: &TaskClient<'_>,
    options: LogOptions,
    only: Option<&str>,
    limit: Option<Duration>,
    position: &mut LogPosition,
    printer: &mut Printer<'_>,
) -> Result<(), CliError> {
    let query = vec![
        ("stream", only.map(str::to_owned)),
        ("tail", options.tail.map(|lines| lines.to_string())),
        ("run", options.run.map(|run| run.to_string())),
        ("rank", options.rank.map(|rank| rank.to_string())),
    ];
    let after = (printer.is_waiting && options.tail.is_none()).then_some(START);
    let what = Subscription { part: "logs:merged", query, limit, after };
    let mut print = |entry: &LogEntry| printer.print(&entry.stream, entry.at.as_deref(), &decode(&entry.base64)?);
    if options.follow {
        return follow_log(task, what, position, |data| print(&*Reply::<LogEntry>::parse(data)?)).await;
    }
    let mut line = Vec::new();
    download(task, what, |mut piece| {
        while piece.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            print(&serde_json::from_slice(&line).map_err(|error| anyhow::anyhow!("invalid log entry: {error}"))?)?;
            line.clear();
        }
        Ok(())
    })
    .await
}

async fn copy_stream(
    task: &TaskClient<'_>,
    options: LogOptions,
    stream: &str,
    limit: Option<Duration>,
    position: &mut LogPosition,
    printer: &mut Printer<'_>,
) -> Result<(), CliError> {
    let query = vec![
        ("stream", Some(stream.to_owned())),
        ("offset", Some(options.offset.unwrap_or(0).to_string())),
        ("run", options.run.map(|run| run.to_string())),
        ("rank", options.rank.map(|rank| rank.to_string())),
    ];
    let what = Subscription { part: "logs", query, limit, after: None };
    let mut print = |bytes: &[u8]| printer.print(stream, None, bytes);
    if options.follow {
        follow_log(task, what, position, |data| print(&decode(&Reply::<LogEvent>::parse(data)?.base64)?)).await
    } else {
        download(task, what, print).await
    }
}

fn decode(base64: &str) -> Result<Vec<u8>, CliError> {
    let decoded = data_encoding::BASE64.decode(base64.as_bytes());
    Ok(decoded.map_err(|error| anyhow::anyhow!("invalid Base64 in a log entry: {error}"))?)
}

async fn download(
    task: &TaskClient<'_>,
    what: Subscription<'_>,
    mut each: impl FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let (path, mut has_begun) = (task.path(&format!("/{}", what.part)), false);
    task.call(async |client: &Client| {
        let (_, mut pieces) = client.bytes(&path, what.query.clone()).await?;
        // Another node would start over, so a download that has begun does not fail over.
        if std::mem::replace(&mut has_begun, true) {
            let message = "the download of the log was interrupted".to_owned();
            return Err(CliError::Failed { message, exit: Exit::Unavailable });
        }
        let mut received = 0;
        while let Some(piece) = pieces.next().await {
            let piece = match piece {
                Ok(piece) => piece,
                Err(error) => return Err(read_failure(client, &path, &what.query, received).await.unwrap_or(error)),
            };
            received += piece.len() as u64;
            each(&piece)?;
        }
        Ok(())
    })
    .await
}

/// Why the node broke off a log after `received` bytes. Only a request that begins there can return the cause.
async fn read_failure(
    client: &Client,
    path: &str,
    query: &[(&str, Option<String>)],
    received: u64,
) -> Option<CliError> {
    let mut query = query.to_vec();
    let (_, offset) = query.iter_mut().find(|(name, _)| *name == "offset")?;
    let start: u64 = offset.as_deref()?.parse().ok()?;
    *offset = Some((start + received).to_string());

    let response = tokio::time::timeout(Duration::from_secs(10), client.bytes(path, query)).await.ok()?;
    response.err().filter(|error| matches!(error, CliError::Problem(_)))
}

/// Calls `each` with the data of every `log` event, and moves `position` past it.
async fn follow_log(
    task: &TaskClient<'_>,
    mut what: Subscription<'_>,
    position: &mut LogPosition,
    mut each: impl FnMut(serde_json::Value) -> Result<(), CliError>,
) -> Result<(), CliError> {
    what.query.push(("follow", Some("true".to_owned())));
    let mut awaits_first_run = what.after.is_some();
    follow(task, what, |event| match event.kind.as_str() {
        "log" => {
            position.advance_to(&event.id);
            each(event.data.clone()).map(|()| true)
        }
        "run" if std::mem::take(&mut awaits_first_run) => Ok(true),
        "run" => {
            let next = Reply::<LogRun>::parse(event.data.clone())?;
            let (run, region) = (next.fence.as_deref().unwrap_or_default(), &next.region);
            task.report(format!("the task was placed again: continuing with the log of run {run} in {region}"));
            Ok(true)
        }
        "end" => Ok(false),
        _ => Ok(true),
    })
    .await
}

/// Writes a task's streams to those of this program.
struct Printer<'a> {
    line: &'a StatusLine,
    /// Whether standard error is a terminal that the reader of standard output may write to as well.
    shares_terminal: bool,
    options: LogOptions,
    /// Whether the command waits for the task. It then shows all runs, and outlives the reader of standard output.
    is_waiting: bool,
    /// Whether both streams go to standard error.
    spares_stdout: bool,
    /// For an element of an array, the index that begins each line.
    index: Option<u32>,
    /// Standard output and standard error.
    sinks: [Sink; 2],
    has_printed: bool,
}

struct Sink {
    /// Set for a terminal.
    filter: Option<LogFilter>,
    at_line_start: bool,
    /// The beginning of an element's current line.
    unfinished: Vec<u8>,
}

impl Sink {
    /// Returns the lines that `bytes` completes, each after `index`. A very long one is broken.
    fn whole_lines(&mut self, index: u32, bytes: &[u8]) -> Vec<u8> {
        self.unfinished.extend_from_slice(bytes);
        if self.unfinished.len() > LINE_BYTES_MAX && !self.unfinished.contains(&b'\n') {
            self.unfinished.push(b'\n');
        }

        let end = self.unfinished.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        with_prefix(&format!("[{index}]"), true, self.unfinished.drain(..end).as_slice())
    }
}

impl<'a> Printer<'a> {
    fn new(options: LogOptions, is_waiting: bool, line: &'a StatusLine) -> Self {
        let sinks = [std::io::stdout().is_terminal(), std::io::stderr().is_terminal()].map(|is_terminal| Sink {
            filter: is_terminal.then(LogFilter::default),
            at_line_start: true,
            unfinished: Vec::new(),
        });
        let is_piped = crate::system::stdout_metadata().is_ok_and(|meta| crate::system::is_pipe(&meta));
        let shares_terminal = is_piped && sinks[1].filter.is_some();
        Self {
            line,
            shares_terminal,
            options,
            is_waiting,
            spares_stdout: false,
            index: None,
            sinks,
            has_printed: false,
        }
    }

    fn print(&mut self, stream: &str, at: Option<&str>, bytes: &[u8]) -> Result<(), CliError> {
        self.has_printed = true;
        let to_stderr = self.spares_stdout || (stream == "stderr" && !self.options.merge && !self.options.stderr);
        self.write(to_stderr, self.options.timestamps.then(|| at.unwrap_or(UNKNOWN_TIME)), bytes)
    }

    fn write(&mut self, to_stderr: bool, prefix: Option<&str>, bytes: &[u8]) -> Result<(), CliError> {
        if self.line.take_message() {
            self.sinks.iter_mut().filter_map(|sink| sink.filter.as_mut()).for_each(LogFilter::forget_rows);
        }

        let sink = &mut self.sinks[usize::from(to_stderr)];
        let prefixed = prefix.map(|prefix| with_prefix(prefix, sink.at_line_start, bytes));
        sink.at_line_start = bytes.last().map_or(sink.at_line_start, |byte| *byte == b'\n');
        let bytes = prefixed.as_deref().unwrap_or(bytes);
        let lines = self.index.map(|index| sink.whole_lines(index, bytes));
        let bytes = lines.as_deref().unwrap_or(bytes);
        let filtered = sink.filter.as_mut().map(|filter| filter.filter(bytes));
        let bytes = filtered.as_deref().unwrap_or(bytes);
        if sink.filter.is_some() {
            self.line.make_way(!sink.at_line_start);
        } else if self.shares_terminal {
            self.line.disable();
        }
        let written =
            if to_stderr { std::io::stderr().write_all(bytes).map_err(Into::into) } else { print_stream(bytes) };
        // A closed standard error must not cut standard output short.
        if self.is_waiting || to_stderr { ignore_closed_pipe(written) } else { written }
    }
}

fn with_prefix(prefix: &str, at_line_start: bool, bytes: &[u8]) -> Vec<u8> {
    let mut prefixed = Vec::with_capacity(bytes.len());
    for (number, line) in bytes.split_inclusive(|byte| *byte == b'\n').enumerate() {
        if number > 0 || at_line_start {
            prefixed.extend_from_slice(prefix.as_bytes());
            prefixed.push(b' ');
        }
        prefixed.extend_from_slice(line);
    }
    prefixed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_elements_line_is_printed_whole_and_after_its_index() {
        let mut sink = Sink { filter: None, at_line_start: true, unfinished: Vec::new() };

        assert_eq!(sink.whole_lines(3, b"one\ntw"), b"[3] one\n");
        assert_eq!(sink.whole_lines(3, b"o"), b"");
        assert_eq!(sink.whole_lines(3, b"\nthree\n"), b"[3] two\n[3] three\n");
        assert!(sink.whole_lines(3, &vec![b'x'; LINE_BYTES_MAX + 1]).ends_with(b"x\n"));
    }
}
