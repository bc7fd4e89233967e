//! Persistent records of tasks, custody, events and leases, stored in the node's record store.
//!
//! Every row starts with a format version. The rows of one write become durable atomically, and the driver sends
//! dependent messages only afterwards. Every unclosed task has a row in `OPEN_TASKS`, whether this node decides for it
//! or only replicates it.

mod checkpoints;
pub(crate) mod copies;
mod escrow;
pub(crate) mod holdings;
mod labels;
pub(crate) mod lineage;
mod log_copies;
mod notes;
pub(crate) mod quotas;
pub mod recovery;
mod removal;
mod rows;
mod statements;
mod switches;
mod usage;

pub use rows::idempotency_row;

use crate::observer::RunObserver;
use crate::privacy::RUN_DOCUMENTS;
use consensus_base::codec::CodecError;
use consensus_base::time::Timestamp;
use consensus_core::admission::RunKind;
use consensus_core::custody::{CustodyRecord, Found};
use consensus_core::negotiation::{
    Attempt, Decision, EndedRun, Record, Restored, RestoredTask, Stay, TaskEvent, TaskRecord, TaskState,
};
use consensus_core::negotiation::{LeaseRecord, TaskFacts};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::Reason;
use rows::*;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Why records could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum TaskRecordsError {
    /// The record store failed.
    #[error("failed to access the node's records")]
    Store(#[from] StoreError),
    /// Not returned: a damaged row is a [`StoreError::Damaged`].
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

    /// Adds records to a batch. A custody record or a lease that a later one replaces is not encoded.
    pub fn put_all(batch: &mut RecordBatch, records: &[Record]) {
        let mut custodies = BTreeSet::new();
        let mut leases = BTreeSet::new();
        let is_latest = |record: &&Record| match record {
            Record::Custody(custody) => custodies.insert((custody.task, custody.closed)),
            Record::Lease(lease) => leases.insert(lease.attempt),
            _ => true,
        };

        let latest: Vec<&Record> = records.iter().rev().filter(is_latest).collect();
        for record in latest.into_iter().rev() {
            Self::put(batch, record);
        }
    }

    /// Adds one record to a batch.
    pub fn put(batch: &mut RecordBatch, record: &Record) {
        match record {
            Record::Task(task) => {
                TASKS.put(batch, &task.task, task);
                OPEN.put(batch, &task.task, &());
                UNREPORTED.put(batch, &task.task, &());
                if let Some(key) = &task.idempotency_key {
                    let document = ContentDigest::of(&task.document);
                    let row = Repeated { task: task.task, document, at: task.submitted };
                    KEYS.put(batch, &idempotency_row(&task.principal, key), &row);
                }
            }
            Record::Kept(task) => {
                KEPT.put(batch, &task.task, &());
                TASKS.put(batch, &task.task, task);
                OPEN.put(batch, &task.task, &());
            }
            Record::Custody(custody) => {
                CUSTODY.put(batch, &custody.task, custody);
                if custody.closed {
                    OPEN.delete(batch, &custody.task);
                } else if custody.written.counter > 1 {
                    // An adopter's state may supersede a local close that never took effect, so reopen the task.
                    OPEN.put(batch, &custody.task, &());
                }
            }
            Record::Unseated(custody) => {
                TOMBSTONES.put(batch, &custody.task, custody);
                Self::delete_rows(batch, &custody.task, None);
            }
            Record::Event(event) => EVENTS.put(batch, &(event.task, event.seq), event),
            Record::Decision(decision) => DECISIONS.put(batch, &(decision.task, decision.fence), decision),
            Record::Stay(stay) => STAYS.put(batch, &stay_key(stay), stay),
            Record::Lease(lease) => LEASES.put(batch, &(lease.attempt.task, lease.attempt.fence), lease),
            Record::LeaseSettled(attempt) => {
                LEASES.delete(batch, &(attempt.task, attempt.fence));
                RUN_DOCUMENTS.delete(batch, &(attempt.task, attempt.fence));
            }
            Record::AllowedCustodians(origin, members) => Self::put_allowed(batch, *origin, members.as_ref()),
            Record::KeptServers(task, gang) => WAITING_GANGS.set(batch, task, gang.as_deref()),
            Record::EndedRun(run) => ENDED_RUNS.put(batch, &(run.task, run.fence), run),
        }
    }

    /// The whole document of a lease that has an outline, once it has arrived. If it is unreadable, it is fetched again.
    pub(crate) fn run_document(&self, run: Attempt) -> Option<bytes::Bytes> {
        RUN_DOCUMENTS.get(&self.records, &(run.task, run.fence)).ok()?.map(Into::into)
    }

    pub(crate) fn is_open(&self, task: TaskId) -> Result<bool, StoreError> {
        OPEN.contains(&self.records, &task)
    }

    /// Adds a task's summary to a batch.
    pub fn put_summary(batch: &mut RecordBatch, task: TaskId, summary: &Summary) {
        SUMMARIES.put(batch, &task, summary);
    }

    /// Persists and returns this node's next incarnation. Blocking.
    ///
    /// The value is at least the Unix time in seconds, so it increases even if the records were lost. Peers ignore an
    /// incarnation lower than one they have seen.
    pub fn next_incarnation(&self) -> Result<u64, TaskRecordsError> {
        let before = INCARNATION.get(&self.records, &())?.unwrap_or(0);
        let clock = node_api::time::now_ms() / 1000;
        let next = clock.max(before + 1);
        let mut batch = RecordBatch::default();
        INCARNATION.put(&mut batch, &(), &next);
        self.records.write_blocking(batch)?;
        Ok(next)
    }

    /// Reads the open tasks and leases that the negotiator needs after a restart. Blocking.
    pub fn restore(&self) -> Result<Restored, TaskRecordsError> {
        let mut restored = Restored::default();
        for id in OPEN.rows(&self.records).keys() {
            let id = id?;
            if let (Some(record), Some(custody)) = (self.task(id)?, self.custody(id)?) {
                let (events, state) = (custody.events, custody.state);
                restored.tasks.push(RestoredTask { record, custody, events, state });
            } else {
                OPEN.damaged(&self.records, &id.0, format_args!("the other rows of task {id} are missing"));
            }
        }
        restored.leases = LEASES.rows(&self.records).values().collect::<Result<_, _>>()?;
        restored.gangs = WAITING_GANGS.rows(&self.records).values().collect::<Result<_, _>>()?;
        Ok(restored)
    }

    /// Reads a task as it was submitted.
    pub fn task(&self, task: TaskId) -> Result<Option<TaskRecord>, TaskRecordsError> {
        Ok(TASKS.get(&self.records, &task)?)
    }

    /// A task's custody record.
    pub fn custody(&self, task: TaskId) -> Result<Option<CustodyRecord>, TaskRecordsError> {
        Ok(CUSTODY.get(&self.records, &task)?)
    }

    /// The facts in a task's custody record; none if the task is not stored.
    pub fn task_facts(&self, task: TaskId) -> Result<Arc<TaskFacts>, TaskRecordsError> {
        Ok(self.custody(task)?.map(|custody| custody.facts).unwrap_or_default())
    }

    /// The lease of a run in this region.
    pub(super) fn lease(&self, run: Attempt) -> Result<Option<LeaseRecord>, TaskRecordsError> {
        Ok(LEASES.get(&self.records, &(run.task, run.fence))?)
    }

    /// The kind of a run in this region. `None` if its lease is settled, or cannot be read.
    pub fn run_kind(&self, run: Attempt) -> Option<RunKind> {
        let lease = self.lease(run).inspect_err(|error| {
            tracing::warn!(task_id = %run.task, %error, "failed to read a lease's profile");
        });
        Some(lease.ok()??.facts.profile.kind)
    }

    /// Reads a task with its custody record, or its tombstone if the task was removed.
    pub fn find(&self, task: TaskId) -> Result<Option<Found>, TaskRecordsError> {
        let (Some(record), Some(custody)) = (self.task(task)?, self.custody(task)?) else {
            return Ok(TOMBSTONES.get(&self.records, &task)?.map(|custody| Found::Gone(Box::new(custody))));
        };
        let (events, state) = (custody.events, custody.state);
        Ok(Some(Found::Task(Box::new(RestoredTask { record, custody, events, state }))))
    }

    /// A task's summary.
    pub fn summary(&self, task: TaskId) -> Result<Option<Summary>, TaskRecordsError> {
        Ok(SUMMARIES.get(&self.records, &task)?)
    }

    /// Looks up the earlier submission for an idempotency row key.
    pub fn repeated(&self, row: &[u8; 32]) -> Result<Option<Repeated>, TaskRecordsError> {
        Ok(KEYS.get(&self.records, row)?)
    }

    /// Reads a task's events with a sequence number above `after`, oldest first.
    pub fn events(&self, task: TaskId, after: u32, limit: usize) -> Result<Vec<TaskEvent>, TaskRecordsError> {
        EVENTS.rows(&self.records).within(&task).after(&(task, after)).take(limit).map(|row| Ok(row?.1)).collect()
    }

    /// Decisions of a task, newest first.
    pub fn decisions(&self, task: TaskId, limit: usize) -> Result<Vec<Decision>, TaskRecordsError> {
        DECISIONS.rows(&self.records).within(&task).descending().take(limit).map(|row| Ok(row?.1)).collect()
    }

    /// Reads the runs that ended before the one whose result counts, oldest first.
    pub fn ended_runs(&self, task: TaskId) -> Result<Vec<EndedRun>, TaskRecordsError> {
        ENDED_RUNS.rows(&self.records).within(&task).map(|row| Ok(row?.1)).collect()
    }

    /// Reads where a run took place. Only the node that bound the run has this record.
    pub fn stay(&self, run: &Attempt) -> Result<Option<Stay>, TaskRecordsError> {
        Ok(STAYS.get(&self.records, &(run.task, run.fence))?)
    }

    /// Reads all regions recorded for a task: its providers and its former custodians.
    pub fn stays(&self, task: TaskId) -> Result<Vec<Stay>, TaskRecordsError> {
        STAYS.rows(&self.records).within(&task).map(|row| Ok(row?.1)).collect()
    }

    /// Visits the summary of every stored task.
    pub fn each_summary(&self, mut visit: impl FnMut(TaskId, &Summary)) -> Result<(), TaskRecordsError> {
        Ok(SUMMARIES.rows(&self.records).try_for_each(|row| row.map(|(id, summary)| visit(id, &summary)))?)
    }

    /// The custody records of all stored tasks. Blocking.
    pub(crate) fn custody_records(&self) -> impl Iterator<Item = Result<CustodyRecord, TaskRecordsError>> {
        CUSTODY.rows(&self.records).map(|row| Ok(row?.1))
    }

    /// Visits the tasks that this node stores as a custodian for other origins. Blocking.
    pub fn each_kept(&self, mut visit: impl FnMut(TaskId)) -> Result<(), TaskRecordsError> {
        Ok(KEPT.rows(&self.records).keys().try_for_each(|id| id.map(&mut visit))?)
    }

    /// Whether this node stores the task as a custodian for another origin.
    pub fn is_kept(&self, task: TaskId) -> Result<bool, TaskRecordsError> {
        Ok(KEPT.contains(&self.records, &task)?)
    }
}
