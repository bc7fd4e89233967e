//! The provider's record of what each guest ran, where and when.
//!
//! A run's row is written when its lease is started, before its program is, and again at its end. A crash between the
//! lease and the row loses nothing, because the restored leases are recorded too.

use crate::names::GuestKey;
use adapter_contract::sync::lock;
use consensus_base::time::Timestamp;
use consensus_core::admission::{Guest, RunKind};
use consensus_core::negotiation::{Attempt, LeasePhase, LeaseRecord, Record, Restored, RunNotice};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use node_api::guests::GuestWork;
use node_api::time::now;
use node_storage::{Table, tables};
use node_tasks::observer::RunObserver;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// A task's id begins with its time of submission, so a guest's rows are ordered by that.
pub(crate) type RunKey = (GuestKey, (TaskId, Fence));

pub(crate) const GUEST_RUNS: Table<RunKey, TracedRun> = Table::versioned::<1>(tables::GUEST_RUNS).skipping_damaged();

/// The lowest fence, which no run has. A machine's row has it.
pub(crate) const NO_FENCE: Fence = Fence { epoch: Epoch { counter: 0, member: MemberId(0) }, attempt: 0 };
/// How long a row may wait to share the sync of another write.
const SYNC_DELAY: Duration = Duration::from_secs(1);
/// The most rows that one write of the expiry changes.
const BATCH_ROWS: usize = 10_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TracedRun {
    pub kind: GuestWork,
    pub pool: String,
    pub hosts: Vec<String>,
    pub started_at: Timestamp,
    pub ended_at: Option<Timestamp>,
}

/// What the trace keeps of a guest's machine.
#[derive(Debug, Clone)]
pub struct MachineTrace {
    pub id: TaskId,
    pub guest: Guest,
    pub pool: String,
    /// Its id on the platform, and its current addresses.
    pub hosts: Vec<String>,
    pub created_at: Timestamp,
    pub ended_at: Option<Timestamp>,
}

/// Records the runs and machines of guests.
pub struct Trace {
    pub(crate) me: MemberId,
    pub(crate) records: Records,
    /// The guest of each run and machine that has not ended. It is held while a row is changed.
    open: Mutex<BTreeMap<(TaskId, Fence), Guest>>,
}

impl Trace {
    pub fn new(me: MemberId, records: Records) -> Self {
        Self { me, records, open: Mutex::default() }
    }

    /// The guest whose task runs here, or whose machine exists here, under this id.
    pub fn guest_of(&self, id: TaskId) -> Option<Guest> {
        let open = lock(&self.open);
        let ((found, _), guest) = open.range((id, NO_FENCE)..).next()?;
        (*found == id).then_some(*guest)
    }

    /// The runs that a guest has here now.
    pub(crate) fn runs_of(&self, guest: Guest) -> Vec<Attempt> {
        let open = lock(&self.open);
        let own = open.iter().filter(|((_, fence), holder)| *fence != NO_FENCE && **holder == guest);
        own.map(|(&(task, fence), _)| Attempt { task, fence }).collect()
    }

    /// How many runs each guest has here now.
    pub(crate) fn running(&self) -> BTreeMap<Guest, u32> {
        let mut counts = BTreeMap::new();
        for (_, guest) in lock(&self.open).iter().filter(|((_, fence), _)| *fence != NO_FENCE) {
            *counts.entry(*guest).or_default() += 1;
        }
        counts
    }

    /// Records a machine's current state. Addresses that it had earlier stay in its row.
    pub fn note_machine(&self, machine: MachineTrace) {
        let MachineTrace { id, guest, pool, hosts, created_at, ended_at } = machine;

        self.change(guest, (id, NO_FENCE), |before| {
            let mut known = before.map(|row| row.hosts).unwrap_or_default();
            for host in hosts {
                if !host.is_empty() && !known.contains(&host) {
                    known.push(host);
                }
            }

            // On some platforms the tenant reports the addresses, and could make up any number of them.
            known.truncate(256);
            Some(TracedRun { kind: GuestWork::Machine, pool, hosts: known, started_at: created_at, ended_at })
        });
    }

    fn note_lease(&self, lease: &LeaseRecord) {
        let guest = Guest::of_lease(lease);
        let run = (lease.attempt.task, lease.attempt.fence);

        match lease.phase {
            _ if guest.origin == self.me => {}
            LeasePhase::Accepted => {}
            LeasePhase::Ended => self.end(guest, run),
            LeasePhase::Bound | LeasePhase::Started => self.change(guest, run, |before| {
                let started_at = before.map_or_else(now, |row| row.started_at);
                let hosts = lease.facts.hosts.clone();
                let pool = lease.target.pool.to_string();
                Some(TracedRun { kind: kind_of(lease), pool, hosts, started_at, ended_at: None })
            }),
        }
    }

    fn end(&self, guest: Guest, run: (TaskId, Fence)) {
        self.change(guest, run, |before| {
            before.map(|row| TracedRun { ended_at: row.ended_at.or_else(|| Some(now())), ..row })
        });
    }

    /// Replaces a row by what `update` makes of it, unless that is nothing. It does not wait for the disk.
    fn change(&self, guest: Guest, run: (TaskId, Fence), update: impl FnOnce(Option<TracedRun>) -> Option<TracedRun>) {
        let key = (GuestKey(guest), run);
        let mut open = lock(&self.open);

        // The store has reported a damaged row, which is replaced.
        let before = GUEST_RUNS.get(&self.records, &key).unwrap_or_default();
        let after = update(before.clone());
        if after.as_ref().is_some_and(|row| row.ended_at.is_none()) {
            open.insert(run, guest);
        } else {
            open.remove(&run);
        }

        let Some(row) = after.filter(|row| before.as_ref() != Some(row)) else { return };
        let mut batch = RecordBatch::default();
        GUEST_RUNS.put(&mut batch, &key, &row);
        self.records.write_within(SYNC_DELAY, batch, move |written| {
            if let Err(error) = written {
                tracing::warn!(task_id = %run.0, %error, "failed to record a guest's run");
            }
        });
    }

    /// Each guest that has a row, with the start of its newest task or machine. It reads one row for each.
    pub(crate) fn guests(&self) -> Result<BTreeMap<Guest, Timestamp>, StoreError> {
        let mut guests = BTreeMap::new();
        let mut rows = GUEST_RUNS.rows(&self.records);

        while let Some(((key, _), newest)) = rows.descending().next().transpose()? {
            guests.insert(key.0, newest.started_at);
            rows = GUEST_RUNS.rows(&self.records).before(&(key, (TaskId([0; 16]), NO_FENCE)));
        }
        Ok(guests)
    }

    /// Deletes the rows that ended before `cutoff`, and ends those whose lease or machine a restore or a crash has lost.
    /// Blocking. The caller has checked the gate.
    pub(crate) fn expire(&self, cutoff: Timestamp) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();

        for row in GUEST_RUNS.rows(&self.records) {
            let (key, traced) = row?;
            let (GuestKey(guest), run) = key;

            match traced.ended_at {
                Some(ended_at) if ended_at < cutoff => GUEST_RUNS.delete(&mut batch, &key),
                None if !lock(&self.open).contains_key(&run) => self.end(guest, run),
                _ => {}
            }
            if batch.len() >= BATCH_ROWS {
                self.records.commit_blocking(std::mem::take(&mut batch))?;
            }
        }
        self.records.commit_blocking(batch)
    }
}

fn kind_of(lease: &LeaseRecord) -> GuestWork {
    match lease.facts.profile.kind {
        RunKind::Replica { .. } => GuestWork::Replica,
        RunKind::Workspace => GuestWork::Workspace,
        RunKind::Batch | RunKind::Snapshot => GuestWork::Task,
    }
}

impl RunObserver for Trace {
    fn restored(&self, restored: &Restored) {
        for lease in &restored.leases {
            self.note_lease(lease);
        }
    }

    fn stored(&self, records: &[Record]) {
        for record in records {
            match record {
                Record::Lease(lease) => self.note_lease(lease),
                // A run that its origin has replaced is settled without an end.
                Record::LeaseSettled(attempt) => {
                    let run = (attempt.task, attempt.fence);
                    let guest = lock(&self.open).get(&run).copied();
                    if let Some(guest) = guest {
                        self.end(guest, run);
                    }
                }
                _ => {}
            }
        }
    }

    fn sent(&self, _: Attempt, _: u64) {}

    fn reported(&self, _: Attempt, _: &RunNotice) {}
}

node_storage::stored_tables!(json: GUEST_RUNS);

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_core::admission::Pseudonym;

    const NAMED: Guest = Guest { origin: MemberId(2), pseudonym: Some(Pseudonym([0; Pseudonym::BYTES])) };
    const UNNAMED: Guest = Guest { origin: MemberId(2), pseudonym: None };

    fn machine(number: u8, guest: Guest, host: &str, ended_at: Option<u64>) -> MachineTrace {
        MachineTrace {
            id: TaskId([number; 16]),
            guest,
            pool: "vms".to_owned(),
            hosts: vec![host.to_owned()],
            created_at: Timestamp(number.into()),
            ended_at: ended_at.map(Timestamp),
        }
    }

    fn rows(trace: &Trace) -> Vec<TracedRun> {
        GUEST_RUNS.rows(&trace.records).values().map(Result::unwrap).collect()
    }

    #[test]
    fn a_row_keeps_earlier_addresses_and_expires_only_after_its_end() {
        let folder = tempfile::tempdir().unwrap();
        let trace = Trace::new(MemberId(1), Records::open(folder.path()).unwrap());
        trace.note_machine(machine(1, UNNAMED, "10.0.0.1", None));
        trace.note_machine(machine(2, NAMED, "10.0.0.2", None));
        trace.note_machine(machine(3, NAMED, "10.0.0.3", Some(100)));
        trace.note_machine(machine(2, NAMED, "10.0.0.9", Some(200)));

        assert_eq!(trace.guests().unwrap(), BTreeMap::from([(UNNAMED, Timestamp(1)), (NAMED, Timestamp(3))]));
        assert_eq!(trace.guest_of(TaskId([1; 16])), Some(UNNAMED));
        assert_eq!(trace.guest_of(TaskId([2; 16])), None);

        trace.expire(Timestamp(150)).unwrap();
        let hosts: Vec<String> = rows(&trace).into_iter().map(|row| row.hosts.join(" ")).collect();
        assert_eq!(hosts, ["10.0.0.1", "10.0.0.2 10.0.0.9"]);
    }

    #[test]
    fn a_row_that_a_restore_left_open_is_ended_and_kept() {
        let folder = tempfile::tempdir().unwrap();
        let trace = Trace::new(MemberId(1), Records::open(folder.path()).unwrap());
        trace.note_machine(machine(1, NAMED, "10.0.0.1", None));

        let restored = Trace::new(MemberId(1), trace.records.clone());
        restored.expire(Timestamp(150)).unwrap();
        assert!(rows(&restored)[0].ended_at.is_some());
    }
}
