//! A custodian's in-memory state for each task and each peer.

use super::message::EVENTS_MAX;
use super::record::CustodyRecord;
use crate::negotiation::{Canceller, PersistId, TaskEvent, TaskRecord};
use consensus_base::time::Monotonic;
use cpi::ids::{Epoch, MemberId, TaskId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// A task that is open, or whose close is still being replicated.
#[derive(Debug)]
pub(super) struct Kept {
    /// The task as submitted; omitted if there is no other custodian.
    pub task: Option<Arc<TaskRecord>>,
    /// The newest state, perhaps not on disk yet.
    pub record: Arc<CustodyRecord>,
    /// Recent events, for custodians that lack them.
    pub events: VecDeque<TaskEvent>,
    /// This node's role for the task.
    pub role: Role,
    /// The custodian's latest persist for the task. Acknowledgements wait for it.
    pub persist: Option<PersistId>,
    /// When its timer is due.
    pub due: Option<Monotonic>,
    /// The principal of a cancellation received during a claim. It is applied or forwarded once there is a holder.
    pub cancel_by: Option<Canceller>,
}

/// A custodian's role for one task.
#[derive(Debug)]
pub(super) enum Role {
    /// It makes the task's steps.
    Holding(Holding),
    /// It gathers promises for a higher epoch.
    Claiming(Box<Claiming>),
    /// It stores another holder's steps.
    Following(Following),
}

/// The holder's side.
#[derive(Debug, Default)]
pub(super) struct Holding {
    /// The first revision written in this tenure. Reports of earlier ones are ignored.
    pub base: u64,
    /// The newest revision on the local disk.
    pub own: Option<u64>,
    /// The other custodians' copies.
    pub others: BTreeMap<MemberId, ReplicaProgress>,
    /// The newest committed revision.
    pub counted: Option<u64>,
    /// Whether the local origin is managing the task.
    pub working: bool,
    /// Whether the task was submitted here in this incarnation.
    pub fresh: bool,
    /// The previous holder, if it was another member.
    pub from: Option<MemberId>,
    /// The delay before the next retransmission, in ms; 0 if the state must be sent at once.
    pub pause_ms: u64,
    /// The revision that began a change of custodians.
    pub joint: Option<u64>,
    /// Whether a change of custodians was requested.
    pub reseating: bool,
    /// When the origin was last invited to claim its task.
    pub returned_at: Option<Monotonic>,
    /// When to drop a closed task even if a custodian has not acknowledged it.
    pub closes_at: Option<Monotonic>,
}

/// What the holder knows of another custodian's copy.
#[derive(Debug, Default, Clone)]
pub(super) struct ReplicaProgress {
    /// The newest revision on its disk.
    pub revision: Option<u64>,
    /// The newest revision sent.
    pub sent: Option<u64>,
    /// Whether it has the task's document.
    pub has_task: bool,
    /// The newest event on its disk.
    pub events: u32,
}

/// The claimant's side.
#[derive(Debug)]
pub(super) struct Claiming {
    /// The epoch being claimed.
    pub epoch: Epoch,
    /// The custodians that promised, including the claimant once its own promise is on disk.
    pub promises: BTreeSet<MemberId>,
    /// The newest state among them.
    pub newest: CustodyRecord,
    /// The live holder, as reported by a custodian that refused.
    pub live_holder: Option<MemberId>,
    /// The delay before the next retransmission, in ms.
    pub pause_ms: u64,
}

/// The follower's side.
#[derive(Debug)]
pub(super) struct Following {
    /// The member being followed.
    pub holder: MemberId,
    /// The holder's incarnation at its last write or claim; `None` if unknown.
    pub boot: Option<u64>,
    /// When following began, or the last write or enquiry.
    pub since: Monotonic,
}

/// Another member that shares custody of tasks with this one.
#[derive(Debug, Default)]
pub(super) struct Peer {
    /// Its current incarnation.
    pub boot: Option<u64>,
    /// When that incarnation was first seen.
    pub boot_at: Monotonic,
    /// The last contact, or when monitoring began.
    pub contact_at: Monotonic,
    /// When its last message arrived; `None` before the first.
    pub spoke_at: Option<Monotonic>,
    /// The start of its current period of continuous contact; `None` before the first message.
    pub alive_since: Option<Monotonic>,
    /// The end of the stop that its current incarnation announced. It is not replaced before then.
    pub back_by: Monotonic,
    /// Number of tasks in shared custody.
    pub shared: usize,
    /// Tasks that it holds and this node follows.
    pub followed: BTreeSet<TaskId>,
}

impl Kept {
    pub fn new(task: Option<Arc<TaskRecord>>, record: Arc<CustodyRecord>, role: Role) -> Self {
        Self { task, record, events: VecDeque::new(), role, persist: None, due: None, cancel_by: None }
    }

    /// Buffers events, keeping the newest `EVENTS_MAX`.
    pub fn remember(&mut self, events: Vec<TaskEvent>) {
        self.events.extend(events);
        while self.events.len() > EVENTS_MAX {
            self.events.pop_front();
        }
    }

    /// The task's other custodians.
    pub fn others(&self, me: MemberId) -> Vec<MemberId> {
        self.record.seats().filter(|m| *m != me).collect()
    }

    /// Whether `member` is trusted for this task: it is a custodian in the newest known state, or the holder.
    pub fn is_custodian(&self, member: MemberId) -> bool {
        self.record.is_seated(member)
            || match &self.role {
                Role::Holding(_) => false,
                // Promises may name a newer set, whose members are also asked.
                Role::Claiming(claiming) => claiming.newest.is_seated(member),
                Role::Following(following) => following.holder == member,
            }
    }

    /// How long this custodian waits before claiming from a silent holder. Staggered by position to avoid competing
    /// claims.
    pub fn claim_delay_ms(&self, me: MemberId, holder: MemberId, orphan_after_ms: u64) -> u64 {
        let rank = self.record.seats().filter(|m| *m != holder).position(|m| m == me).unwrap_or(2) as u64;
        orphan_after_ms + rank * orphan_after_ms / 2
    }
}

impl Holding {
    /// The newest revision stored by a majority (of both sets, during a change).
    pub fn reached(&self, me: MemberId, record: &CustodyRecord) -> Option<u64> {
        let most = |set: &[MemberId]| {
            let have = |m: &MemberId| if *m == me { self.own } else { self.others.get(m).and_then(|c| c.revision) };
            let counts = |revision: &u64| set.iter().filter(|m| have(m) >= Some(*revision)).count() > set.len() / 2;
            set.iter().filter_map(have).filter(counts).max()
        };
        let reached = most(&record.custodians)?;
        match &record.former {
            Some(former) => Some(reached.min(most(former)?)),
            None => Some(reached),
        }
    }
}
