//! A simulated disk: synced records survive a crash, and unsynced ones are lost.

use consensus_core::custody::{CustodyRecord, Found};
use consensus_core::negotiation::WaitingGang;
use consensus_core::negotiation::{Attempt, LeaseRecord, PersistId, Record, Restored, RestoredTask, TaskRecord};
use cpi::ids::TaskId;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A simulated disk with group commit: one sync is in flight at a time.
#[derive(Debug, Default)]
pub struct Disk {
    tasks: BTreeMap<TaskId, TaskRecord>,
    custody: BTreeMap<TaskId, CustodyRecord>,
    /// Tombstones of tasks for which another member replaced this one as custodian.
    gone: BTreeMap<TaskId, CustodyRecord>,
    leases: BTreeMap<Attempt, LeaseRecord>,
    first: BTreeMap<TaskId, CustodyRecord>,
    ended: Vec<TaskId>,
    unsynced: VecDeque<(PersistId, Vec<Record>)>,
    gangs: BTreeMap<TaskId, WaitingGang>,
    syncing: Option<PersistId>,
    synced: PersistId,
}

impl Disk {
    /// Buffers records, which are not durable yet. Returns true if the caller must start a sync.
    pub fn write(&mut self, id: PersistId, records: Vec<Record>) -> bool {
        self.unsynced.push_back((id, records));
        self.syncing.is_none()
    }

    /// Starts a sync of all buffered records and returns the id of the last write that it covers.
    pub fn begin_sync(&mut self) -> Option<PersistId> {
        self.syncing = self.unsynced.back().map(|(id, _)| *id);
        self.syncing
    }

    /// Completes the sync and returns the records that became durable. The caller must pass them to [`Self::keep`].
    pub fn end_sync(&mut self) -> Vec<Record> {
        let mut safe = Vec::new();
        let Some(up_to) = self.syncing.take() else { return safe };
        self.synced = up_to;
        while self.unsynced.front().is_some_and(|(id, _)| *id <= up_to) {
            let Some((_, records)) = self.unsynced.pop_front() else { break };
            safe.extend(records);
        }
        safe
    }

    /// The id of the latest durable write in this incarnation.
    pub fn synced_to(&self) -> PersistId {
        self.synced
    }

    /// Simulates a crash by discarding all unsynced records.
    pub fn crash(&mut self) {
        self.unsynced.clear();
        self.syncing = None;
        self.synced = PersistId(0);
    }

    /// Applies durable records to the state that a restarted node reads.
    pub fn keep(&mut self, safe: Vec<Record>) {
        safe.into_iter().for_each(|record| self.apply(record));
    }

    fn apply(&mut self, record: Record) {
        match record {
            Record::Task(task) | Record::Kept(task) => {
                self.tasks.insert(task.task, Arc::unwrap_or_clone(task));
            }
            Record::Custody(custody) => {
                if custody.closed {
                    self.ended.push(custody.task);
                    self.first.remove(&custody.task);
                } else {
                    self.first.entry(custody.task).or_insert_with(|| (*custody).clone());
                }
                self.custody.insert(custody.task, Arc::unwrap_or_clone(custody));
            }
            Record::Unseated(custody) => {
                self.tasks.remove(&custody.task);
                self.custody.remove(&custody.task);
                self.first.remove(&custody.task);
                self.gone.insert(custody.task, *custody);
            }
            Record::Event(_) | Record::Decision(_) | Record::Stay(_) | Record::EndedRun(_) => {}
            Record::Lease(lease) => {
                self.leases.insert(lease.attempt, Arc::unwrap_or_clone(lease));
            }
            Record::LeaseSettled(attempt) => {
                self.leases.remove(&attempt);
            }
            Record::KeptServers(task, Some(gang)) => {
                self.gangs.insert(task, *gang);
            }
            Record::KeptServers(task, None) => {
                self.gangs.remove(&task);
            }
            // No simulated origin restricts its custodians.
            Record::AllowedCustodians(..) => {}
        }
    }

    /// Drops ended tasks, to save memory in large simulations.
    pub fn forget_ended(&mut self) {
        for task in std::mem::take(&mut self.ended) {
            self.tasks.remove(&task);
            self.custody.remove(&task);
        }
    }

    /// Corrupts the documents of `count` open tasks, as a bad sector or a downgrade would.
    pub fn spoil(&mut self, count: usize) {
        let open = self.custody.values().filter(|custody| !custody.closed).map(|custody| custody.task);
        for task in open.take(count) {
            if let Some(record) = self.tasks.get_mut(&task) {
                record.document = b"spoilt".to_vec().into();
            }
        }
    }

    /// Injected bug: drops a synced task.
    pub fn lose(&mut self, task: TaskId) {
        self.tasks.remove(&task);
        self.custody.remove(&task);
    }

    /// The state that a restarted node reads. `stale` injects a bug that returns the first version of custody records.
    pub fn restored(&self, stale: bool) -> Restored {
        let custody = if stale { &self.first } else { &self.custody };
        let open = custody.values().filter(|c| !c.closed);
        let tasks = open.filter_map(|custody| {
            let record = self.tasks.get(&custody.task)?.clone();
            let (events, state) = (custody.events, custody.state);
            Some(RestoredTask { record, custody: custody.clone(), events, state })
        });
        Restored {
            tasks: tasks.collect(),
            leases: self.leases.values().cloned().collect(),
            gangs: self.gangs.values().cloned().collect(),
        }
    }

    /// A lease as last synced.
    pub fn lease(&self, attempt: Attempt) -> Option<&LeaseRecord> {
        self.leases.get(&attempt)
    }

    /// A task as last written, synced or not.
    pub fn find(&self, task: TaskId) -> Option<Found> {
        let (mut record, mut custody) = (self.tasks.get(&task).cloned(), self.custody.get(&task).cloned());
        let mut gone = self.gone.get(&task).cloned();
        for written in self.unsynced.iter().flat_map(|(_, records)| records) {
            match written {
                Record::Task(r) | Record::Kept(r) if r.task == task => record = Some((**r).clone()),
                Record::Custody(c) if c.task == task => custody = Some((**c).clone()),
                Record::Unseated(c) if c.task == task => {
                    (record, custody) = (None, None);
                    gone = Some((**c).clone());
                }
                _ => {}
            }
        }
        let (Some(record), Some(custody)) = (record, custody) else {
            return gone.map(|custody| Found::Gone(Box::new(custody)));
        };
        let (events, state) = (custody.events, custody.state);
        Some(Found::Task(Box::new(RestoredTask { record, custody, events, state })))
    }

    /// A task's custody record, as synced.
    pub fn custody(&self, task: TaskId) -> Option<&CustodyRecord> {
        self.custody.get(&task)
    }

    /// All tasks, as synced.
    pub fn tasks(&self) -> impl Iterator<Item = &CustodyRecord> {
        self.custody.values()
    }

    /// Leases, as synced.
    pub fn leases(&self) -> impl Iterator<Item = &LeaseRecord> {
        self.leases.values()
    }
}
