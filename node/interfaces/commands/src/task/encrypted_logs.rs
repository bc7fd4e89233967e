//! Reads a task's logs through a custodian, which has them only encrypted and so can neither merge nor search them.
//!
//! The streams are read one after the other: from the provider while the run is active, and from their stored copies after.

use super::failover::TaskClient;
use super::follow::is_ended;
use super::logs::LogOptions;
use crate::client::Client;
use crate::exit::{CliError, Exit};
use crate::reply::Reply;
use futures::TryStreamExt as _;
use node_api::tasks::{LogEvent, TaskView};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::time::Duration;

const STREAMS: [&str; 2] = ["stdout", "stderr"];
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A longer line counts as several for `--tail`.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Receives the name of a stream and its next bytes.
pub(super) type Print<'a> = &'a mut dyn FnMut(&str, &[u8]) -> Result<(), CliError>;

/// How far the logs have been printed.
#[derive(Debug, Clone, Default)]
pub(super) struct LogPosition {
    /// The run, once it is known.
    fence: Option<String>,
    offsets: [u64; 2],
}

impl LogPosition {
    pub fn at(offset: u64) -> Self {
        Self { fence: None, offsets: [offset; 2] }
    }

    /// Moves to the id of an event, which has the run and the offset of one stream or of each.
    pub fn advance_to(&mut self, event_id: &str) {
        let mut parts = event_id.split(':');
        let fence = parts.next().map(str::to_owned);
        match parts.map(str::parse).collect::<Result<Vec<u64>, _>>().as_deref() {
            Ok(&[offset]) => *self = Self { fence, offsets: [offset; 2] },
            Ok(&[stdout, stderr]) => *self = Self { fence, offsets: [stdout, stderr] },
            _ => {}
        }
    }

    /// Starts over if `fence` is another run. Returns whether it did.
    fn enter(&mut self, fence: &str) -> bool {
        let is_other = self.fence.as_deref().is_some_and(|known| known != fence);
        if is_other {
            self.offsets = [0; 2];
        }
        self.fence = Some(fence.to_owned());
        is_other
    }
}

/// Whether a custodian has refused a log because it cannot read it.
pub(super) fn is_encrypted(task: &TaskClient<'_>, error: &CliError) -> bool {
    task.has_key() && matches!(error, CliError::Problem(problem) if problem.status == 409)
}

/// Prints one stream from `offset` on, or holds back its last lines.
struct StreamSink<'a, 'b> {
    stream: &'a str,
    offset: &'a mut u64,
    /// The bytes to drop first.
    skipped: u64,
    tail: Option<(usize, VecDeque<Vec<u8>>)>,
    print: &'a mut Print<'b>,
    failure: Option<CliError>,
}

impl StreamSink<'_, '_> {
    fn take(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        let skipped = self.skipped.min(bytes.len() as u64);
        let bytes = &bytes[skipped as usize..];
        self.skipped -= skipped;
        *self.offset += bytes.len() as u64;

        let Some((count, lines)) = &mut self.tail else {
            return if bytes.is_empty() { Ok(()) } else { (self.print)(self.stream, bytes) };
        };
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            match lines.back_mut().filter(|line| !line.ends_with(b"\n") && line.len() < LINE_BYTES_MAX) {
                Some(line) => line.extend_from_slice(piece),
                None => lines.push_back(piece.to_vec()),
            }
            lines.drain(..lines.len().saturating_sub(*count));
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), CliError> {
        let lines = self.tail.take().map(|(_, lines)| lines).unwrap_or_default();
        lines.iter().try_for_each(|line| (self.print)(self.stream, line))
    }

    /// Reads what the provider has written so far of the run `fence`.
    async fn read_active(&mut self, client: &Client, task: &TaskClient<'_>, fence: &str) -> Result<(), CliError> {
        loop {
            let query = vec![("stream", Some(self.stream.to_owned())), ("offset", Some(self.offset.to_string()))];
            let piece: Reply<LogEvent> = client.get_as(&task.path("/logs:encrypted"), query).await?;
            if piece.base64.is_empty() || piece.fence.as_deref() != Some(fence) {
                return Ok(());
            }

            let frame = data_encoding::BASE64.decode(piece.base64.as_bytes()).map_err(anyhow::Error::new)?;
            *self.offset = piece.offset;
            self.take(&client.task_key()?.decrypt(frame)?)?;
        }
    }

    async fn read_stored(&mut self, client: &Client, task: &TaskClient<'_>, status: &TaskView) -> Result<(), CliError> {
        let logs = status.ended_runs.last().and_then(|run| run.logs.as_ref());
        let Some(log) = logs.into_iter().flatten().find(|log| log.path == self.stream) else { return Ok(()) };
        let name = log.digest.parse().map_err(anyhow::Error::new)?;

        // This makes a custodian fetch the copies that it lacks.
        let path = task.path("/artifacts");
        super::checkpoint::when_arrived(task.output, || client.get(&path, vec![("wait", Some("true".to_owned()))]))
            .await?;

        let mut bundle = client.bundle(name, &std::env::temp_dir(), &|_| ()).await?;
        self.skipped = *self.offset;
        let written = bundle.write_to(self);
        self.failure.take().map_or(Ok(written?), Err)
    }

    /// Reads from the origin, which has come back.
    async fn read_plain(&mut self, client: &Client, task: &TaskClient<'_>) -> Result<(), CliError> {
        let query = vec![("stream", Some(self.stream.to_owned())), ("offset", Some(self.offset.to_string()))];
        let (_, mut pieces) = client.bytes(&task.path("/logs"), query).await?;
        while let Some(piece) = pieces.try_next().await? {
            self.take(&piece)?;
        }
        Ok(())
    }
}

impl Write for StreamSink<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.failure = self.take(bytes).err();
        if self.failure.is_some() { Err(io::ErrorKind::Other.into()) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Prints the stream `only`, or both, from `position` on.
pub(super) async fn copy(
    task: &TaskClient<'_>,
    options: LogOptions,
    only: Option<&str>,
    limit: Option<Duration>,
    mut position: LogPosition,
    mut print: Print<'_>,
) -> Result<(), CliError> {
    let mut tail = options.tail.filter(|_| position.fence.is_none());
    let began = tokio::time::Instant::now();

    loop {
        let round = async |client: &Client| {
            let status: Reply<TaskView> = client.get_as(&task.path(""), Vec::new()).await?;
            if options.rank.is_some() || options.run.is_some_and(|run| run != status.runs) {
                let message = "until the task's origin is back, only the whole log of its last run can be read";
                return Err(CliError::usage(message));
            }

            let is_over = is_ended(&status.state);
            let fence = if is_over { status.ended_runs.last().map(|run| &run.fence) } else { status.fence.as_ref() };
            let Some(fence) = fence.filter(|_| is_over || status.place.is_some()) else { return Ok(is_over) };
            if position.enter(fence) {
                task.report(format!("continuing with the log of run {fence}"));
            }

            for (stream, offset) in STREAMS.into_iter().zip(&mut position.offsets) {
                if only.is_some_and(|only| only != stream) {
                    continue;
                }

                let tail = tail.map(|count| (count as usize, VecDeque::new()));
                let mut sink = StreamSink { stream, offset, skipped: 0, tail, print: &mut print, failure: None };
                match (client.has_task_key(), is_over) {
                    (false, _) => sink.read_plain(client, task).await?,
                    (true, false) => sink.read_active(client, task, fence).await?,
                    (true, true) => sink.read_stored(client, task, &status).await?,
                }
                sink.finish()?;
            }

            tail = None;
            Ok(is_over)
        };

        let left = limit.map(|limit| limit.saturating_sub(began.elapsed()));
        match task.persist(left, round).await {
            Ok(is_over) if is_over || !options.follow => return Ok(()),
            Err(error) if !options.follow || error.exit() != Exit::Unavailable => return Err(error),
            _ if left.is_some_and(|left| left.is_zero()) => {
                let what = "waiting for the end of the log".to_owned();
                return Err(CliError::TimedOut { what, limit: limit.unwrap_or_default() });
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
