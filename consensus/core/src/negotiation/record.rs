//! The records that a node needs after a crash. Each is persisted before any message that depends on it is sent.

use super::amount::share_of;
use super::capacity::Seats;
use super::continuation::WaitingGang;
use super::decision::Decision;
use super::document::read_document;
use super::event::{TaskEvent, TaskState};
use super::facts::LeaseFacts;
use super::message::Attempt;
use super::need::{Need, Preferences};
use super::outcome::{EndedRun, RunOutcome};
use super::stay::Stay;
use super::target::Target;
use crate::admission::Admission;
use crate::custody::CustodyRecord;
use crate::json::is_default;
use bytes::Bytes;
use consensus_base::time::Timestamp;
use cpi::filter::FilterError;
use cpi::ids::ContentDigest;
use cpi::ids::{Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::resource::{Firmness, Quantity};
use cpi::task::TaskSpec;
use cpi::task::job::JobId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A task as submitted. Written once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRecord {
    /// The task.
    pub task: TaskId,
    /// The submitter.
    pub principal: String,
    /// The client's idempotency key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub idempotency_key: Option<String>,
    /// The document as JSON text.
    #[serde(serialize_with = "crate::json::text")]
    pub document: Bytes,
    /// The need, resolved with the dictionary current at submission.
    pub need: Need,
    /// The time of submission.
    pub submitted: Timestamp,
    /// What its origin decided when it admitted it.
    pub admission: Admission,
    /// Proves to its origin who submitted what; see [`submission_proof`](super::recovery::submission_proof).
    #[serde(default, skip_serializing_if = "is_default")]
    pub proof: Option<ContentDigest>,
}

/// Why the stored document of a task cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UnreadableTaskError {
    /// This release cannot parse the document.
    #[error("this release cannot parse the stored task document")]
    Document(#[source] serde_json::Error),
    /// This release cannot parse a filter in the document.
    #[error("this release cannot parse a filter in the stored task document")]
    Filter(#[source] FilterError),
}

impl TaskRecord {
    /// Parses the document and its placement preferences.
    ///
    /// # Errors
    /// [`UnreadableTaskError`] if the document is corrupt or was written by a newer release.
    pub fn read(&self) -> Result<(TaskSpec, Preferences), UnreadableTaskError> {
        let spec = read_document(&self.document).map_err(UnreadableTaskError::Document)?.spec;
        let preferences = Preferences::of(&spec).map_err(UnreadableTaskError::Filter)?;
        Ok((spec, preferences))
    }
}

/// A lease at its provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRecord {
    /// The attempt it serves.
    pub attempt: Attempt,
    /// The lease.
    pub lease: LeaseId,
    /// The task's holder: its origin, or the custodian that adopted it.
    pub origin: MemberId,
    /// The placement leased.
    pub target: Target,
    /// Index of the server in its class; for a gang, that of rank 0.
    pub server: u32,
    /// The chips on that server, and the placements of other ranks.
    pub seats: Seats,
    /// The capacity leased, over all ranks.
    pub quantity: Quantity,
    /// How certain the capacity is.
    pub firmness: Firmness,
    /// Price per hour in millionths.
    pub price_hour_micro: u64,
    /// ISO 4217.
    pub currency: SmolStr,
    /// Content digest of the need, for retransmitting the acceptance.
    pub need: ContentDigest,
    /// Whether the run continues after the lease expires.
    pub finish_on_partition: bool,
    /// Members that may adopt the task and so become `origin`.
    pub custodians: Vec<MemberId>,
    /// The holder's epoch.
    pub epoch: Epoch,
    /// The document as JSON text.
    #[serde(serialize_with = "crate::json::text")]
    pub document: Bytes,
    /// The lease's current phase.
    pub phase: LeasePhase,
    /// Set at the end, kept until the origin has it. Before the end, it is set only if the run was evicted.
    pub outcome: Option<RunOutcome>,
    /// Its terms, and what has happened to its run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub facts: LeaseFacts,
}

/// The lifecycle phase of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LeasePhase {
    /// Committed; the origin has not bound it yet.
    Accepted,
    /// Bound: the run may start.
    Bound,
    /// The start was ordered. After a restart the run is reattached, never started again.
    Started,
    /// The run ended; the outcome awaits the origin's acknowledgement.
    Ended,
}

/// One durable row, written whole. Records that the state machine also keeps are shared through `Arc`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// A task submitted to this node.
    Task(Arc<TaskRecord>),
    /// A task of another origin for which this node is a custodian.
    Kept(Arc<TaskRecord>),
    /// A custodian's record of a task.
    Custody(Arc<CustodyRecord>),
    /// This node is no longer a custodian of the task. Delete all its rows except this one, against which later
    /// messages are checked.
    Unseated(Box<CustodyRecord>),
    /// A line of a task's history.
    Event(Box<TaskEvent>),
    /// How an attempt was decided.
    Decision(Box<Decision>),
    /// A region that ran or stored a task.
    Stay(Box<Stay>),
    /// A lease at this provider.
    Lease(Arc<LeaseRecord>),
    /// The lease of an attempt is settled: delete its row.
    LeaseSettled(Attempt),
    /// A run that was retried or that ended its task without a result. Not replicated.
    EndedRun(Box<EndedRun>),
    /// The only members that another origin allows as custodians; `None` deletes the row.
    AllowedCustodians(MemberId, Option<BTreeSet<MemberId>>),
    /// The servers that this provider keeps for the next run of a gang; `None` deletes the row.
    KeptServers(TaskId, Option<Box<WaitingGang>>),
}

/// The state loaded from disk after a restart.
#[derive(Debug, Clone, Default)]
pub struct Restored {
    /// Unfinished tasks that this node holds or is a custodian of.
    pub tasks: Vec<RestoredTask>,
    /// Leases of this provider that are not settled.
    pub leases: Vec<LeaseRecord>,
    /// The gangs for which this provider keeps servers.
    pub gangs: Vec<WaitingGang>,
}

/// A task as found on disk.
#[derive(Debug, Clone)]
pub struct RestoredTask {
    /// The task as submitted.
    pub record: TaskRecord,
    /// The custodian's record.
    pub custody: CustodyRecord,
    /// Number of events on disk.
    pub events: u32,
    /// The state after the latest event.
    pub state: TaskState,
}

/// The run that a provider's executor should carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunGrant {
    /// The attempt, which identifies the run.
    pub attempt: Attempt,
    /// The lease it runs under.
    pub lease: LeaseId,
    /// The task's holder, from which inputs are fetched.
    pub origin: MemberId,
    /// The task's custodians, which may also serve inputs and fetch results.
    pub custodians: Vec<MemberId>,
    /// The placement leased.
    pub target: Target,
    /// Resource limits on each server.
    pub quantity: Quantity,
    /// The document as JSON text.
    pub document: Bytes,
    /// Whether that is only an outline.
    pub is_outline: bool,
    /// The job that the task continues.
    pub job: Option<JobId>,
    /// The user whose task it is.
    pub guest: Option<crate::admission::Guest>,
    /// Time to live of the lease.
    pub lease_ttl_ms: u64,
    /// Whether the run is frozen when its lease expires.
    pub freeze_on_lapse: bool,
}

impl LeaseRecord {
    /// The executor's view of this lease.
    pub fn grant(&self, lease_ttl_ms: u64) -> RunGrant {
        RunGrant {
            attempt: self.attempt,
            lease: self.lease,
            origin: self.origin,
            custodians: self.custodians.clone(),
            target: self.target.clone(),
            quantity: self.each(),
            document: self.document.clone(),
            is_outline: self.facts.profile.is_outline,
            job: self.facts.profile.job,
            guest: self.facts.profile.guest,
            lease_ttl_ms,
            freeze_on_lapse: !self.finish_on_partition,
        }
    }

    /// The server of each rank.
    pub fn servers(&self) -> impl Iterator<Item = u32> {
        std::iter::once(self.server).chain(self.seats.others.iter().map(|seat| seat.server))
    }

    /// The capacity leased on each server.
    pub fn each(&self) -> Quantity {
        share_of(&self.quantity, 1 + self.seats.others.len() as u32)
    }

    /// The fence of its attempt.
    pub fn fence(&self) -> Fence {
        self.attempt.fence
    }
}
