//! The tables of tasks and leases. None skips a damaged row: a forgotten fence or lease could let two results count.

use super::{Repeated, Summary};
use consensus_base::time::Timestamp;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{Decision, EndedRun, LeaseRecord, Stay, TaskEvent, TaskRecord, WaitingGang};
use cpi::ids::{Epoch, Fence, TaskId};
use node_storage::{Table, tables};
use sha2::Digest as _;

pub(super) type ByRun<V> = Table<(TaskId, Fence), V>;

pub(super) const TASKS: Table<TaskId, TaskRecord> = Table::versioned::<4>(tables::TASKS);
pub(super) const CUSTODY: Table<TaskId, CustodyRecord> = Table::versioned::<4>(tables::TASK_CUSTODY);
pub(super) const TOMBSTONES: Table<TaskId, CustodyRecord> = Table::versioned::<4>(tables::TASK_TOMBSTONES);
pub(super) const SUMMARIES: Table<TaskId, Summary> = Table::bincode::<3>(tables::TASK_SUMMARIES);
pub(super) const EVENTS: Table<(TaskId, u32), TaskEvent> = Table::versioned::<4>(tables::TASK_EVENTS);
pub(super) const DECISIONS: ByRun<Decision> = Table::versioned::<4>(tables::TASK_DECISIONS);
pub(super) const STAYS: ByRun<Stay> = Table::bincode::<3>(tables::TASK_STAYS);
pub(super) const ENDED_RUNS: ByRun<EndedRun> = Table::bincode::<3>(tables::ENDED_RUNS);
pub(super) const LEASES: ByRun<LeaseRecord> = Table::versioned::<4>(tables::LEASES);
pub(super) const WAITING_GANGS: Table<TaskId, WaitingGang> = Table::versioned::<1>(tables::WAITING_GANGS);
pub(super) const KEYS: Table<[u8; 32], Repeated> = Table::bincode::<3>(tables::TASK_KEYS);
pub(super) const EXPIRING_KEYS: Table<(Timestamp, [u8; 32]), ()> = Table::plain(tables::EXPIRING_TASK_KEYS);
pub(super) const OPEN: Table<TaskId, ()> = Table::plain(tables::OPEN_TASKS);
pub(super) const KEPT: Table<TaskId, ()> = Table::plain(tables::CUSTODIAN_TASKS);
pub(super) const UNREPORTED: Table<TaskId, ()> = Table::plain(tables::REPORT_QUEUE).under(&[tables::QUEUED_TASK]);
pub(super) const INCARNATION: Table<(), u64> = Table::bincode::<3>(tables::NEGOTIATOR_STATE).under(b"incarnation");

/// Keys a stay by its run's fence. A stay without a run uses a per-member fence that no run can have.
pub(super) fn stay_key(stay: &Stay) -> (TaskId, Fence) {
    let none = Fence { epoch: Epoch { counter: 0, member: stay.member }, attempt: 0 };
    (stay.task, stay.run.as_ref().map_or(none, |run| run.fence))
}

/// Returns the row key for an idempotency key, scoped to `principal`.
pub fn idempotency_row(principal: &str, key: &str) -> [u8; 32] {
    let mut hash = sha2::Sha256::new();
    hash.update((principal.len() as u64).to_be_bytes());
    hash.update(principal.as_bytes());
    hash.update(key.as_bytes());
    hash.finalize().into()
}

node_storage::stored_tables!(
    json: TASKS, CUSTODY, TOMBSTONES, EVENTS, DECISIONS, LEASES, WAITING_GANGS;
    binary: SUMMARIES, STAYS, ENDED_RUNS, KEYS, EXPIRING_KEYS, OPEN, KEPT, UNREPORTED, INCARNATION
);
