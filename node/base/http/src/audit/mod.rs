//! The audit log: hash-chained JSON lines in the data folder, written by one task with group commit.
//!
//! Callers append to a bounded queue, which the writer syncs within 200 ms, or at once if someone waits in
//! [`AuditLog::flush`]. After a failed write the records stay queued and are retried. If the queue overflows, records
//! are dropped; a gap record and a metric report how many. `node-audit` signs, searches and verifies the log.

pub mod chain;
mod coalesce;
mod files;
pub mod reader;
pub(crate) mod reads;

use chain::Head;
use coalesce::Coalescer;
use files::Files;
use node_api::audit::{AuditEntry, AuditOutcome};
use node_api::time::timestamp;
use node_config::AuditSection;
use node_telemetry::metrics::Metrics;
use node_telemetry::spawn::spawn_blocking;
use prometheus_client::metrics::counter::Counter;
use reads::RecentReads;
use serde::Serialize;
use serde_json::{Value, json};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// The current file. Rotated files have a numeric suffix; `.1` is the newest.
pub const FILE: &str = "audit.log";
/// The newest signed checkpoint, as JSON.
pub const CHECKPOINT_FILE: &str = "audit.checkpoint";
/// Left by a restore, with the time of the backup. The next start records it.
pub const RESTORE_MARKER: &str = "audit.restored";
/// Queue capacity.
const QUEUE: usize = 16_384;
/// How long a record may stay queued if no caller waits for it.
const SYNC_INTERVAL: Duration = Duration::from_millis(200);
/// How long a caller waits for the disk.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);
/// The period over which refused calls are counted, and after which retention is checked.
const WINDOW: Duration = Duration::from_secs(60);

/// The basic fields of a call, for [`AuditLog::record`].
#[derive(Debug, Clone, Serialize)]
pub struct AuditRecord {
    /// When the request arrived.
    pub time: jiff::Timestamp,
    /// The trace id returned in the response.
    pub trace_id: String,
    /// The authenticated caller.
    pub principal: String,
    /// The HTTP method.
    pub method: String,
    /// The route's template.
    pub route: String,
    /// The path as called.
    pub path: String,
    /// The response status. `None` if the caller disconnected first; the call may still have taken effect.
    pub status: Option<u16>,
    /// The reason that the caller gave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Why queued records are not on disk.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the audit log cannot be written: {cause}")]
pub struct FlushError {
    cause: String,
}

/// An event of the log itself. `detail` is an object.
fn event(name: &str, detail: Value) -> AuditEntry {
    let detail = if let Value::Object(fields) = detail { fields } else { serde_json::Map::new() };
    AuditEntry { event: Some(name.to_owned()), time: timestamp(), detail, ..AuditEntry::default() }
}

/// A handle for submitting audit records. Cheap to clone.
#[derive(Debug, Clone)]
pub struct AuditLog(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    queue: Mutex<Queue>,
    /// Someone waits for the disk.
    wake: Notify,
    /// The queue is no longer empty.
    queued: Notify,
    /// The newest durable record, and when it was written.
    head: watch::Sender<(Head, SystemTime)>,
    left_out: Counter,
}

#[derive(Debug)]
struct Queue {
    entries: Vec<AuditEntry>,
    /// The number of entries that the writer has taken. It puts them back if the write fails.
    in_flight: usize,
    waiters: Vec<oneshot::Sender<Result<(), FlushError>>>,
    /// Dropped records that no gap record reports yet.
    left_out: u64,
    anonymous: Coalescer,
    authenticated: Coalescer,
    recent_reads: RecentReads,
    read_observer: Option<mpsc::Sender<AuditEntry>>,
    is_failing: bool,
    writer: WriterState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriterState {
    /// The writer has not started and may never run, so callers do not wait for it.
    Optional,
    Running,
    Stopped,
}

impl AuditLog {
    /// Opens or creates the log in `folder`, with the default retention. Nothing is written, and nobody waits for the
    /// disk, unless the returned writer runs.
    pub fn open(folder: &Path, metrics: &Metrics) -> io::Result<(Self, AuditWriter)> {
        let (log, writer) = Self::open_with(folder, AuditSection::default(), metrics)?;
        log.queue().writer = WriterState::Optional;
        Ok((log, writer))
    }

    /// Opens or creates the log in `folder`. The caller must run the returned writer.
    pub fn open_with(folder: &Path, config: AuditSection, metrics: &Metrics) -> io::Result<(Self, AuditWriter)> {
        let (files, entries) = Files::open(folder, config)?;
        let queue = Queue {
            entries,
            in_flight: 0,
            waiters: Vec::new(),
            left_out: 0,
            anonymous: Coalescer::anonymous(),
            authenticated: Coalescer::authenticated(),
            recent_reads: RecentReads::default(),
            read_observer: None,
            is_failing: false,
            writer: WriterState::Running,
        };
        let log = Self(Arc::new(Shared {
            queue: Mutex::new(queue),
            wake: Notify::new(),
            queued: Notify::new(),
            head: watch::Sender::new((files.head.clone(), files.written)),
            left_out: metrics.audit_left_out.clone(),
        }));
        Ok((log.clone(), AuditWriter { log, files }))
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a record, or drops it if the queue is full. Never blocks.
    pub fn record(&self, record: AuditRecord) {
        let AuditRecord { time, trace_id, principal, method, route, path, status, reason } = record;
        let outcome = Some(AuditOutcome::of(status));
        self.push(AuditEntry {
            time,
            trace_id,
            principal,
            method,
            route,
            path,
            status,
            reason,
            outcome,
            ..AuditEntry::default()
        });
    }

    /// Like [`Self::record`], with all fields.
    pub fn push(&self, entry: AuditEntry) {
        let mut queue = self.queue();
        if queue.entries.len() + queue.in_flight < QUEUE && queue.writer != WriterState::Stopped {
            queue.entries.push(entry);
            if queue.entries.len() == 1 {
                self.0.queued.notify_one();
            }
        } else {
            queue.left_out += 1;
            self.0.left_out.inc();
        }
    }

    /// Passes each recorded read of content to the receiver. Such calls wait while it is far behind.
    pub fn observe_reads(&self) -> mpsc::Receiver<AuditEntry> {
        let (sender, receiver) = mpsc::channel(QUEUE);
        self.queue().read_observer = Some(sender);
        receiver
    }

    /// Queues the record of a read of content, unless it repeats a recent one.
    pub(crate) async fn push_read(&self, entry: AuditEntry) {
        self.wait_for_room().await;
        if !self.queue().recent_reads.admit(&entry, Instant::now()) {
            return;
        }
        self.push(entry.clone());

        let observer = self.queue().read_observer.clone();
        if let Some(observer) = observer {
            // This fails only if the node is stopping.
            let _ = observer.send(entry).await;
        }
    }

    /// Queues the record of a call that anyone can repeat at will, or counts it if there are many.
    pub(crate) fn push_or_count(&self, entry: AuditEntry, is_authenticated: bool) {
        let mut queue = self.queue();
        let admitted = if is_authenticated { queue.authenticated.admit(entry) } else { queue.anonymous.admit(entry) };
        drop(queue);
        if let Some(entry) = admitted {
            self.push(entry);
        }
    }

    /// Back-pressure: waits for the writer if it works but has fallen behind.
    pub(crate) async fn wait_for_room(&self) {
        let is_behind = |queue: &Queue| queue.entries.len() + queue.in_flight >= QUEUE / 2 && !queue.is_failing;
        if is_behind(&self.queue()) {
            let _ = self.flush().await;
        }
    }

    /// Writes a record durably. After an error it stays queued, and is written when the disk works again. It ignores
    /// the queue's capacity, so call [`Self::check`] before the change that it records.
    pub(crate) async fn commit(&self, entry: AuditEntry) -> Result<(), FlushError> {
        self.queue().entries.push(entry);
        self.flush().await
    }

    /// Fails if the last write failed and another attempt fails too.
    pub(crate) async fn check(&self) -> Result<(), FlushError> {
        let is_suspect = |queue: &Queue| queue.is_failing || queue.writer == WriterState::Stopped;
        if is_suspect(&self.queue()) { self.flush().await } else { Ok(()) }
    }

    /// Queues the summaries of counted calls before their window ends.
    pub fn summarize(&self) {
        let queue = &mut *self.queue();
        if !queue.is_failing {
            queue.entries.extend(queue.anonymous.summaries().into_iter().chain(queue.authenticated.summaries()));
            self.0.queued.notify_one();
        }
    }

    /// Waits until everything queued so far is on disk.
    pub async fn flush(&self) -> Result<(), FlushError> {
        let failed = |cause: &str| Err(FlushError { cause: cause.to_owned() });
        let (waiter, written) = oneshot::channel();
        {
            let mut queue = self.queue();
            match queue.writer {
                WriterState::Optional => return Ok(()),
                WriterState::Running => queue.waiters.push(waiter),
                WriterState::Stopped => drop(waiter),
            }
        }
        self.0.wake.notify_one();
        match tokio::time::timeout(FLUSH_TIMEOUT, written).await {
            Ok(Ok(result)) => result,
            Ok(Err(_closed)) => failed("the node is stopping"),
            Err(_elapsed) => {
                self.queue().is_failing = true;
                failed("the disk does not respond")
            }
        }
    }

    /// Follows the newest durable record and the time at which it was written.
    pub fn head(&self) -> watch::Receiver<(Head, SystemTime)> {
        self.0.head.subscribe()
    }
}

/// The background task that writes queued records to disk.
#[derive(Debug)]
pub struct AuditWriter {
    log: AuditLog,
    files: Files,
}

impl AuditWriter {
    /// Writes records until `stop` is cancelled, then drains the queue.
    pub async fn run(self, stop: CancellationToken) {
        let Self { log, mut files } = self;
        log.queue().writer = WriterState::Running;
        let (mut window, mut is_last) = (Instant::now(), false);
        while !is_last {
            let is_idle = {
                let queue = log.queue();
                queue.entries.is_empty() && queue.left_out == 0 && !queue.is_failing && !files.expiry_due
            };
            let window_left = WINDOW.saturating_sub(window.elapsed());
            let due = async {
                if is_idle {
                    let _ = tokio::time::timeout(window_left, log.0.queued.notified()).await;
                }
                tokio::time::sleep(SYNC_INTERVAL).await;
            };
            is_last = tokio::select! {
                () = stop.cancelled() => true,
                () = log.0.wake.notified() => stop.is_cancelled(),
                () = due => stop.is_cancelled(),
            };
            let (mut entries, waiters, was_failing) = {
                let queue = &mut *log.queue();
                // While writes fail, counts keep accumulating instead of growing the queue.
                if is_last || (window.elapsed() >= WINDOW && !queue.is_failing) {
                    (window, files.expiry_due) = (Instant::now(), true);
                    queue
                        .entries
                        .extend(queue.anonymous.end_window().into_iter().chain(queue.authenticated.end_window()));
                }
                if queue.left_out > 0 && (is_last || !queue.is_failing) {
                    let left_out = std::mem::take(&mut queue.left_out);
                    tracing::warn!(records = left_out, "audit records were dropped");
                    queue.entries.push(AuditEntry { left_out: Some(left_out), ..event("gap", json!({})) });
                }
                if is_last {
                    queue.writer = WriterState::Stopped;
                }
                queue.in_flight = queue.entries.len();
                (std::mem::take(&mut queue.entries), std::mem::take(&mut queue.waiters), queue.is_failing)
            };
            if entries.is_empty() && waiters.is_empty() && !files.expiry_due && !was_failing {
                continue;
            }
            let written = spawn_blocking(move || (files.append(&mut entries), files, entries));
            let Ok((result, back, unwritten)) = written.await else {
                tracing::error!("audit log writer failed; no further records will be written");
                log.queue().writer = WriterState::Stopped;
                return;
            };
            files = back;
            if log.0.head.borrow().0 != files.head {
                log.0.head.send_replace((files.head.clone(), files.written));
            }
            match &result {
                Err(error) if !was_failing || is_last => {
                    tracing::error!(%error, records = unwritten.len(), "failed to write audit records");
                }
                Ok(()) if was_failing => tracing::info!("the audit log can be written again"),
                _ => {}
            }
            {
                let mut queue = log.queue();
                (queue.is_failing, queue.in_flight) = (result.is_err(), 0);
                queue.entries.splice(..0, unwritten);
            }
            let result = result.map_err(|error| FlushError { cause: error.to_string() });
            waiters.into_iter().for_each(|waiter| drop(waiter.send(result.clone())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    fn record(path: &str) -> AuditRecord {
        AuditRecord {
            time: jiff::Timestamp::now(),
            trace_id: "0".repeat(32),
            principal: "operator".to_owned(),
            method: "POST".to_owned(),
            route: "/v1/pools/{pool}/cordon".to_owned(),
            path: path.to_owned(),
            status: Some(200),
            reason: None,
        }
    }

    #[tokio::test]
    async fn records_dropped_from_a_full_queue_are_counted_and_reported() {
        let folder = tempfile::tempdir().expect("a folder");
        let metrics = Metrics::new();
        let (log, writer) = AuditLog::open(folder.path(), &metrics).expect("opens");
        for number in 0..QUEUE + 3 {
            log.record(record(&format!("/{number}")));
        }
        assert_eq!(metrics.audit_left_out.get(), 3);
        let stop = CancellationToken::new();
        stop.cancel();
        writer.run(stop).await;
        let path = folder.path().join(FILE);
        let text = std::fs::read_to_string(&path).expect("a file");
        let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        assert_eq!(lines.len(), QUEUE + 1, "queued records are written before shutdown");
        assert_eq!(lines[QUEUE - 1]["path"], format!("/{}", QUEUE - 1));
        assert_eq!(lines[QUEUE]["left_out"], 3);
        assert_eq!(std::fs::metadata(&path).expect("exists").permissions().mode() & 0o777, 0o600);
    }
}
