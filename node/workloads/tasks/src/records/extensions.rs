//! The extensions of task and lease rows. They are written with their row but under keys of their own, so that a node
//! which is rolled back to an older release can still read every row.

use super::removal::delete_of_task;
use super::{TaskRecords, TaskRecordsError};
use consensus_base::time::Timestamp;
use consensus_core::admission::RunKind;
use consensus_core::extension::{Extended, Extensions, tags};
use consensus_core::negotiation::{Attempt, Record, Restored, Row, RowExtensions, TaskEvent};
use consensus_store::{RecordBatch, Records};
use cpi::ids::{Fence, TaskId};
use node_storage::{Table, tables};

type Tails<K> = Table<K, Extended<()>>;

const TASKS: Tails<TaskId> = Table::bincode::<1>(tables::ROW_EXTENSIONS).under(b"t");
const LEASES: Tails<(TaskId, Fence)> = Table::bincode::<1>(tables::ROW_EXTENSIONS).under(b"l");
const DECISIONS: Tails<(TaskId, Fence)> = Table::bincode::<1>(tables::ROW_EXTENSIONS).under(b"d");
const KEPT_SERVERS: Tails<TaskId> = Table::bincode::<1>(tables::ROW_EXTENSIONS).under(b"k");
/// The key includes the time, because an adopter may reuse an event's number.
const EVENTS: Tails<(TaskId, (u32, Timestamp))> = Table::bincode::<1>(tables::ROW_EXTENSIONS).under(b"e");

fn or_none(tail: Option<Extended<()>>) -> Extensions {
    tail.map(|tail| tail.extensions).unwrap_or_default()
}

impl TaskRecords {
    /// Adds one record and its extensions to a batch.
    pub fn put_extended(batch: &mut RecordBatch, record: &Record, extensions: Extensions) {
        Self::put(batch, record);
        let tail = Extended::new((), extensions);
        match record {
            Record::LeaseSettled(run) => LEASES.delete(batch, &(run.task, run.fence)),
            _ if tail.extensions.is_empty() => {}
            Record::Custody(custody) => TASKS.put(batch, &custody.task, &tail),
            Record::Lease(lease) => LEASES.put(batch, &(lease.attempt.task, lease.attempt.fence), &tail),
            Record::Decision(decision) => DECISIONS.put(batch, &(decision.task, decision.fence), &tail),
            Record::Event(event) => EVENTS.put(batch, &(event.task, (event.seq, event.at)), &tail),
            _ => {}
        }
    }

    /// Adds to a batch the changes of the servers that are kept for gangs.
    pub(crate) fn put_kept_servers(batch: &mut RecordBatch, rows: &RowExtensions) {
        for (task, extensions) in rows.kept_servers() {
            match extensions {
                Some(extensions) => KEPT_SERVERS.put(batch, &task, &Extended::new((), extensions.clone())),
                None => KEPT_SERVERS.delete(batch, &task),
            }
        }
    }

    pub(super) fn delete_extensions(batch: &mut RecordBatch, task: &TaskId, stored: Option<&Records>) {
        TASKS.delete(batch, task);
        delete_of_task(&DECISIONS, batch, task, stored);
        delete_of_task(&EVENTS, batch, task, stored);
    }

    /// The extensions of a task's custody record.
    pub fn task_extensions(&self, task: TaskId) -> Result<Extensions, TaskRecordsError> {
        Ok(or_none(TASKS.get(&self.records, &task)?))
    }

    /// The extensions of a lease.
    pub(super) fn lease_extensions(&self, run: Attempt) -> Result<Extensions, TaskRecordsError> {
        Ok(or_none(LEASES.get(&self.records, &(run.task, run.fence))?))
    }

    /// The kind of a run in this region. `None` if an earlier release granted its lease, or that cannot be read.
    pub fn run_kind(&self, run: Attempt) -> Option<RunKind> {
        let extensions = self.lease_extensions(run).inspect_err(|error| {
            tracing::warn!(task_id = %run.task, %error, "failed to read a lease's profile");
        });
        extensions.ok()?.get(tags::RUN_PROFILE).map(|profile| profile.kind)
    }

    /// The extensions of an event.
    pub fn event_extensions(&self, event: &TaskEvent) -> Result<Extensions, TaskRecordsError> {
        Ok(or_none(EVENTS.get(&self.records, &(event.task, (event.seq, event.at)))?))
    }

    /// The extensions of an attempt's decision.
    pub fn decision_extensions(&self, attempt: Attempt) -> Result<Extensions, TaskRecordsError> {
        Ok(or_none(DECISIONS.get(&self.records, &(attempt.task, attempt.fence))?))
    }

    /// The extensions of the restored tasks and leases, and the kept servers. Blocking.
    pub(crate) fn restore_extensions(&self, restored: &Restored) -> Result<RowExtensions, TaskRecordsError> {
        let mut rows = RowExtensions::default();
        for task in restored.tasks.iter().map(|task| task.record.task) {
            rows.insert(Row::Task(task), self.task_extensions(task)?);
        }
        for run in restored.leases.iter().map(|lease| lease.attempt) {
            rows.insert(Row::Lease(run), self.lease_extensions(run)?);
        }
        for row in KEPT_SERVERS.rows(&self.records) {
            let (task, tail) = row?;
            rows.insert(Row::KeptServers(task), tail.extensions);
        }
        Ok(rows)
    }
}
