//! Persistent records of tasks, custody, events and leases, stored in the node's record store.
//!
//! Every row starts with a format version. The rows of one write become durable atomically, and the driver sends
//! dependent messages only afterwards. Every unclosed task has a row in `OPEN_TASKS`, whether this node decides for it
//! or only replicates it.

mod checkpoints;
mod log_copies;
pub(crate) mod quotas;
mod removal;
mod rows;
mod switches;

pub use rows::idempotency_row;

use crate::observer::RunObserver;
use consensus_core::codec::CodecError;
use consensus_core::custody::{CustodyRecord, Found};
use consensus_core::negotiation::{
    Attempt, Decision, EndedRun, LeaseRecord, Record, Restored, RestoredTask, Stay, TaskEvent, TaskRecord, TaskState,
};
use consensus_core::time::Timestamp;
use consensus_store::{RecordBatch, Records, StoreError, Table};
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::Reason;
use node_storage::tables;
use rows::{behind, decode, encode, event_key, lease_key, stay_key};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

const INCARNATION: &[u8] = b"incarnation";
/// Maximum ended runs read per task. A task may have 20 runs, plus some that other custodians never learned of.
const ENDED_RUNS_MAX: usize = 64;
/// Rows read at once.
const PAGE: usize = 1024;

/// Why records could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum TaskRecordsError {
    /// The record store failed.
    #[error("failed to access the node's records")]
    Store(#[from] StoreError),
    /// A row could not be decoded.
    #[error("a row of table {table} is damaged")]
    Row {
        /// The table's letter.
        table: char,
        /// The decoding error.
        #[source]
        source: CodecError,
    },
}

/// A task's latest status, stored separately for listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Current state.
    pub state: TaskState,
    /// Reason for the state, if any.
    pub reason: Option<Reason>,
    /// Number of events so far.
    pub events: u32,
    /// Submission time.
    pub submitted: Timestamp,
    /// When its program was first seen running.
    pub started: Option<Timestamp>,
    /// When it ended.
    pub ended: Option<Timestamp>,
    /// Milliseconds from submission to the first acceptance.
    pub decided_ms: Option<u64>,
}

impl Default for Summary {
    fn default() -> Self {
        Self {
            state: TaskState::Pending,
            reason: None,
            events: 0,
            submitted: Timestamp(0),
            started: None,
            ended: None,
            decided_ms: None,
        }
    }
}

/// An earlier submission under the same idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repeated {
    /// The task that it created.
    pub task: TaskId,
    /// Content digest of the task document.
    pub document: ContentDigest,
    /// Submission time.
    pub at: Timestamp,
}

/// Adds another feature's rows to the write that stores the records. It runs in the driver, so it must not block.
pub type WriteHook = Arc<dyn Fn(&[Record], &mut RecordBatch) + Send + Sync>;

/// Typed access to the task and lease tables.
#[derive(Clone)]
pub struct TaskRecords {
    records: Records,
    pub(crate) observer: Option<Arc<dyn RunObserver>>,
    pub(crate) write_hook: Option<WriteHook>,
}

impl TaskRecords {
    /// Wraps the node's record store.
    pub fn new(records: Records) -> Self {
        Self { records, observer: None, write_hook: None }
    }

    /// Makes the driver that is started on these records report to `observer`.
    #[must_use]
    pub fn observed_by(self, observer: Option<Arc<dyn RunObserver>>) -> Self {
        Self { observer, ..self }
    }

    /// Makes the driver that is started on these records call `hook` for each write.
    #[must_use]
    pub fn with_write_hook(self, hook: WriteHook) -> Self {
        Self { write_hook: Some(hook), ..self }
    }

    /// The underlying record store.
    pub fn records(&self) -> &Records {
        &self.records
    }

    /// Adds one record to a batch.
    pub fn put(batch: &mut RecordBatch, record: &Record) {
        match record {
            Record::Task(task) => {
                batch.put(tables::TASKS, &task.task.0, &encode(task));
                batch.put(tables::OPEN_TASKS, &task.task.0, &[]);
                batch.put(tables::REPORT_QUEUE, &[&[tables::QUEUED_TASK][..], &task.task.0].concat(), &[]);
                if let Some(key) = &task.idempotency_key {
                    let document = ContentDigest::of(&task.document);
                    let row = Repeated { task: task.task, document, at: task.submitted };
                    batch.put(tables::TASK_KEYS, &idempotency_row(&task.principal, key), &encode(&row));
                }
            }
            Record::Kept(task) => {
                batch.put(tables::CUSTODIAN_TASKS, &task.task.0, &[]);
                batch.put(tables::TASKS, &task.task.0, &encode(task));
                batch.put(tables::OPEN_TASKS, &task.task.0, &[]);
            }
            Record::Custody(custody) => {
                batch.put(tables::TASK_CUSTODY, &custody.task.0, &encode(custody));
                if custody.closed {
                    batch.delete(tables::OPEN_TASKS, &custody.task.0);
                } else if custody.written.counter > 1 {
                    // An adopter's state may supersede a local close that never took effect, so reopen the task.
                    batch.put(tables::OPEN_TASKS, &custody.task.0, &[]);
                }
            }
            Record::Unseated(custody) => {
                let id = custody.task.0;
                batch.put(tables::TASK_TOMBSTONES, &id, &encode(custody));
                Self::delete_rows(batch, id);
            }
            Record::Event(event) => batch.put(tables::TASK_EVENTS, &event_key(event.task, event.seq), &encode(event)),
            Record::Decision(decision) => {
                let key = Attempt { task: decision.task, fence: decision.fence };
                batch.put(tables::TASK_DECISIONS, &lease_key(&key), &encode(decision));
            }
            Record::Stay(stay) => batch.put(tables::TASK_STAYS, &stay_key(stay), &encode(stay)),
            Record::Lease(lease) => batch.put(tables::LEASES, &lease_key(&lease.attempt), &encode(lease)),
            Record::LeaseSettled(attempt) => batch.delete(tables::LEASES, &lease_key(attempt)),
            Record::AllowedCustodians(origin, members) => Self::put_allowed(batch, *origin, members.as_ref()),
            Record::EndedRun(run) => {
                let key = Attempt { task: run.task, fence: run.fence };
                batch.put(tables::ENDED_RUNS, &lease_key(&key), &encode(run));
            }
        }
    }

    /// Adds a task's summary to a batch.
    pub fn put_summary(batch: &mut RecordBatch, task: TaskId, summary: &Summary) {
        batch.put(tables::TASK_SUMMARIES, &task.0, &encode(summary));
    }

    /// Persists and returns this node's next incarnation. Blocking.
    ///
    /// The value is at least the Unix time in seconds, so it increases even if the records were lost. Peers ignore an
    /// incarnation lower than one they have seen.
    pub fn next_incarnation(&self) -> Result<u64, TaskRecordsError> {
        let before = match self.records.get(tables::NEGOTIATOR_STATE, INCARNATION)? {
            Some(bytes) => decode::<u64>(tables::NEGOTIATOR_STATE, &bytes)?,
            None => 0,
        };
        let clock = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let next = clock.max(before + 1);
        let mut batch = RecordBatch::default();
        batch.put(tables::NEGOTIATOR_STATE, INCARNATION, &encode(&next));
        self.records.write_blocking(batch)?;
        Ok(next)
    }

    /// Reads the open tasks and leases that the negotiator needs after a restart. Blocking.
    pub fn restore(&self) -> Result<Restored, TaskRecordsError> {
        let mut restored = Restored::default();
        self.each(tables::OPEN_TASKS, |key, _| {
            let Ok(id) = <[u8; 16]>::try_from(key) else { return Ok(()) };
            let id = TaskId(id);
            if let (Some(record), Some(custody)) = (self.task(id)?, self.custody(id)?) {
                let (events, state) = (custody.events, custody.state);
                restored.tasks.push(RestoredTask { record, custody, events, state });
            } else {
                // Keep the `OPEN_TASKS` row, so the error is logged at every start.
                tracing::error!(task_id = %id, "task is marked as open but its records are missing");
            }
            Ok(())
        })?;
        let mut leases = Vec::new();
        self.each(tables::LEASES, |_, value| {
            leases.push(decode::<LeaseRecord>(tables::LEASES, value)?);
            Ok(())
        })?;
        restored.leases = leases;
        Ok(restored)
    }

    pub(crate) fn each(
        &self,
        table: Table,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), TaskRecordsError>,
    ) -> Result<(), TaskRecordsError> {
        let mut from = Vec::new();
        loop {
            let page = self.records.scan(table, &from, None, PAGE)?;
            for (key, value) in &page {
                visit(key, value)?;
            }
            match page.last() {
                Some((key, _)) if page.len() == PAGE => {
                    from.clone_from(key);
                    from.push(0);
                }
                _ => return Ok(()),
            }
        }
    }

    fn row<T: DeserializeOwned>(&self, table: Table, key: &[u8]) -> Result<Option<T>, TaskRecordsError> {
        self.records.get(table, key)?.map(|bytes| decode(table, &bytes)).transpose()
    }

    /// Reads a task as it was submitted.
    pub fn task(&self, task: TaskId) -> Result<Option<TaskRecord>, TaskRecordsError> {
        self.row(tables::TASKS, &task.0)
    }

    /// A task's custody record.
    pub fn custody(&self, task: TaskId) -> Result<Option<CustodyRecord>, TaskRecordsError> {
        self.row(tables::TASK_CUSTODY, &task.0)
    }

    /// Reads a task with its custody record, or its tombstone if the task was removed.
    pub fn find(&self, task: TaskId) -> Result<Option<Found>, TaskRecordsError> {
        let (Some(record), Some(custody)) = (self.task(task)?, self.custody(task)?) else {
            return Ok(self
                .row::<CustodyRecord>(tables::TASK_TOMBSTONES, &task.0)?
                .map(|custody| Found::Gone(Box::new(custody))));
        };
        let (events, state) = (custody.events, custody.state);
        Ok(Some(Found::Task(Box::new(RestoredTask { record, custody, events, state }))))
    }

    /// A task's summary.
    pub fn summary(&self, task: TaskId) -> Result<Option<Summary>, TaskRecordsError> {
        self.row(tables::TASK_SUMMARIES, &task.0)
    }

    /// Looks up the earlier submission for an idempotency row key.
    pub fn repeated(&self, row: &[u8; 32]) -> Result<Option<Repeated>, TaskRecordsError> {
        self.row(tables::TASK_KEYS, row)
    }

    /// Reads a task's events with a sequence number above `after`, oldest first.
    pub fn events(&self, task: TaskId, after: u32, limit: usize) -> Result<Vec<TaskEvent>, TaskRecordsError> {
        let from = event_key(task, after.saturating_add(1));
        let rows = self.records.scan(tables::TASK_EVENTS, &from, None, limit)?;
        let own = rows.into_iter().take_while(|(key, _)| key.starts_with(&task.0));
        own.map(|(_, value)| decode(tables::TASK_EVENTS, &value)).collect()
    }

    /// Decisions of a task, newest first.
    pub fn decisions(&self, task: TaskId, limit: usize) -> Result<Vec<Decision>, TaskRecordsError> {
        let mut last = task.0.to_vec();
        last.extend_from_slice(&[0xff; 20]);
        let rows = self.records.scan_back(tables::TASK_DECISIONS, &last, limit)?;
        let own = rows.into_iter().take_while(|(key, _)| key.starts_with(&task.0));
        own.map(|(_, value)| decode(tables::TASK_DECISIONS, &value)).collect()
    }

    /// Reads the runs that ended before the one whose result counts, oldest first.
    pub fn ended_runs(&self, task: TaskId) -> Result<Vec<EndedRun>, TaskRecordsError> {
        let rows = self.records.scan(tables::ENDED_RUNS, &task.0, Some(&behind(task.0)), ENDED_RUNS_MAX)?;
        rows.into_iter().map(|(_, value)| decode(tables::ENDED_RUNS, &value)).collect()
    }

    /// Reads where a run took place. Only the node that bound the run has this record.
    pub fn stay(&self, run: &Attempt) -> Result<Option<Stay>, TaskRecordsError> {
        self.row(tables::TASK_STAYS, &lease_key(run))
    }

    /// Reads all regions recorded for a task: its providers and its former custodians.
    pub fn stays(&self, task: TaskId) -> Result<Vec<Stay>, TaskRecordsError> {
        let rows = self.records.scan(tables::TASK_STAYS, &task.0, Some(&behind(task.0)), PAGE)?;
        rows.into_iter().map(|(_, value)| decode(tables::TASK_STAYS, &value)).collect()
    }

    /// Visits the summary of every stored task.
    pub fn each_summary(&self, mut visit: impl FnMut(TaskId, &Summary)) -> Result<(), TaskRecordsError> {
        self.each(tables::TASK_SUMMARIES, |key, value| {
            if let Ok(id) = <[u8; 16]>::try_from(key) {
                visit(TaskId(id), &decode(tables::TASK_SUMMARIES, value)?);
            }
            Ok(())
        })
    }

    /// Visits the tasks that this node stores as a custodian for other origins. Blocking.
    pub fn each_kept(&self, mut visit: impl FnMut(TaskId)) -> Result<(), TaskRecordsError> {
        self.each(tables::CUSTODIAN_TASKS, |key, _| {
            if let Ok(id) = <[u8; 16]>::try_from(key) {
                visit(TaskId(id));
            }
            Ok(())
        })
    }
}
