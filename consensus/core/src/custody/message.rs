//! Custody messages. The protocol never depends on timestamps in them; those are for display only.
//!
//! Messages travel on the mesh's authenticated streams, so the sender is known. Any message may be lost, duplicated or
//! reordered.

use super::record::CustodyRecord;
use crate::json;
use crate::negotiation::{CURRENCY_BYTES_MAX, Canceller, DOCUMENT_BYTES_MAX, TaskEvent, TaskRecord};
use crate::privacy::TEXT_BYTES_MAX;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of events in one message.
pub const EVENTS_MAX: usize = 64;
/// Maximum number of custodians of one task, counting both sets during a change.
const JOINT_CUSTODIANS_MAX: usize = 7;
/// Maximum length of a principal, name or idempotency key, in bytes.
const NAME_BYTES_MAX: usize = 1024;
/// Maximum number of allowed custodians of one origin.
const ALLOWED_MAX: usize = 1024;
/// Maximum size of a task's facts, in bytes of JSON. Eight runs with the largest charging terms take half of it.
const FACTS_BYTES_MAX: usize = 224 << 10;
/// Maximum size of a task's admission record, in bytes of JSON.
const ADMISSION_BYTES_MAX: usize = 64 << 10;
/// The same with the encrypted document and the keys of its inputs.
const OUTLINE_ADMISSION_BYTES_MAX: usize = 512 << 10;

/// A custody message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// A heartbeat.
    Beat {
        /// The sender's incarnation, which changes on every start.
        boot: u64,
    },
    /// Holder to custodian: store this state (Paxos accept).
    Write(Box<Write>),
    /// Custodian to holder: the state is on disk (Paxos accepted).
    Written {
        /// The task.
        task: TaskId,
        /// The epoch of the state on disk.
        written: Epoch,
        /// Its revision.
        revision: u64,
        /// The newest event on disk.
        events: u32,
    },
    /// The sender lacks the task's document and needs it in the next message.
    Lacks {
        /// The task.
        task: TaskId,
    },
    /// The sender promised a higher epoch, or still supports the current holder.
    Refused {
        /// The task.
        task: TaskId,
        /// The epoch that the sender supports.
        promised: Epoch,
    },
    /// Claimant to custodian: a request to promise an epoch (Paxos prepare).
    Claim(Box<Claim>),
    /// Custodian to claimant: the promise is on disk (Paxos promise).
    Promise {
        /// The task.
        task: TaskId,
        /// The promised epoch.
        epoch: Epoch,
        /// The sender's newest state.
        record: Box<CustodyRecord>,
    },
    /// The sender's state of a task that is closed, or of which the sender or recipient is no longer a custodian.
    Told {
        /// The sender's newest state.
        record: Box<CustodyRecord>,
    },
    /// Holder to origin: an invitation to reclaim the task.
    Return {
        /// The task.
        task: TaskId,
        /// The holder's epoch.
        epoch: Epoch,
    },
    /// Custodian to holder: a request for the task's status.
    Enquire {
        /// The task.
        task: TaskId,
    },
    /// Holder to custodian: the sender has no record of the task.
    Unknown {
        /// The task.
        task: TaskId,
    },
    /// New custodian to another: a request to confirm that it promised an epoch.
    Vouch {
        /// The task.
        task: TaskId,
        /// The epoch of the write that the sender received.
        epoch: Epoch,
    },
    /// Confirms the promise asked about in `Vouch`.
    Vouched {
        /// The task.
        task: TaskId,
        /// The epoch.
        epoch: Epoch,
    },
    /// Provider to custodian: the run under this fence ended, and the holder has not acknowledged it. A custodian that
    /// knows the task is closed acknowledges instead.
    Unsettled {
        /// The task.
        task: TaskId,
        /// The ended run.
        fence: Fence,
    },
    /// Origin or previous holder to holder: a forwarded cancellation request.
    Cancel {
        /// The task.
        task: TaskId,
        /// The requester.
        by: Canceller,
    },
    /// The only members that may be custodians of an origin's tasks.
    Allowed {
        /// The origin, which is the sender unless an adopter passes the list on.
        origin: MemberId,
        /// The sender's incarnation.
        boot: u64,
        /// The allowed members, including the origin.
        members: BTreeSet<MemberId>,
    },
}

/// A state for a custodian to store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The holder's incarnation.
    pub boot: u64,
    /// The state.
    pub record: CustodyRecord,
    /// The task as submitted, sent until the custodian has it.
    pub task: Option<TaskRecord>,
    /// History that the custodian may not have.
    pub events: Vec<TaskEvent>,
}

/// A request for a promise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The claimant's incarnation.
    pub boot: u64,
    /// The claimed epoch.
    pub epoch: Epoch,
    /// The claimant's state, for a custodian that does not know the task.
    pub record: CustodyRecord,
    /// The task as submitted; sent only after [`Message::Lacks`].
    pub task: Option<TaskRecord>,
}

/// Highest epoch or revision accepted from a peer, leaving headroom to increment it.
const COUNTER_MAX: u64 = 1 << 48;
/// The same for runs, attempts and events.
const COUNTER_MAX_SHORT: u32 = 1 << 30;

fn is_epoch_bounded(epoch: Epoch) -> bool {
    epoch.counter <= COUNTER_MAX
}

fn is_fence_bounded(fence: Fence) -> bool {
    is_epoch_bounded(fence.epoch) && fence.attempt <= COUNTER_MAX_SHORT
}

fn is_counted_well(record: &CustodyRecord) -> bool {
    is_epoch_bounded(record.promised)
        && is_epoch_bounded(record.written)
        && record.revision <= COUNTER_MAX
        && record.events <= COUNTER_MAX_SHORT
        && record.runs <= COUNTER_MAX_SHORT
        && is_fence_bounded(record.fence)
        && record.binding.as_ref().is_none_or(|b| is_fence_bounded(b.fence))
        && record.end.as_ref().and_then(|e| e.fence).is_none_or(is_fence_bounded)
}

pub(crate) fn is_bounded(record: &CustodyRecord) -> bool {
    let outcome = record.end.as_ref().and_then(|e| e.outcome.as_ref());
    is_counted_well(record)
        && record.seats().count() <= JOINT_CUSTODIANS_MAX
        && record.custodians.len() <= JOINT_CUSTODIANS_MAX
        && record.binding.as_ref().is_none_or(|b| {
            b.currency.len() <= CURRENCY_BYTES_MAX
                && b.target.pool.len() <= NAME_BYTES_MAX
                && b.target.class.len() <= NAME_BYTES_MAX
        })
        && record.cancel.as_ref().is_none_or(|c| c.by.principal.len() <= NAME_BYTES_MAX)
        && json::fits(&record.facts, FACTS_BYTES_MAX)
        && outcome.is_none_or(crate::negotiation::RunOutcome::is_bounded)
}

pub(crate) fn is_task_bounded(task: &TaskRecord) -> bool {
    // The encrypted paths of an outline's outputs are longer than the paths.
    let (document_bytes_max, admission_bytes_max) = match task.admission.privacy.is_outline() {
        true => (2 * DOCUMENT_BYTES_MAX, OUTLINE_ADMISSION_BYTES_MAX),
        false => (DOCUMENT_BYTES_MAX, ADMISSION_BYTES_MAX),
    };

    task.document.len() <= document_bytes_max
        && task.need.is_bounded()
        && json::fits(&task.admission, admission_bytes_max)
        && task.principal.len() <= NAME_BYTES_MAX
        && task.idempotency_key.as_ref().is_none_or(|key| key.len() <= NAME_BYTES_MAX)
}

impl Message {
    /// Its name in traces and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Beat { .. } => "beat",
            Self::Write(_) => "write",
            Self::Written { .. } => "written",
            Self::Lacks { .. } => "lacks",
            Self::Refused { .. } => "refused",
            Self::Claim(_) => "claim",
            Self::Promise { .. } => "promise",
            Self::Told { .. } => "told",
            Self::Return { .. } => "return",
            Self::Enquire { .. } => "enquire",
            Self::Unknown { .. } => "unknown",
            Self::Vouch { .. } => "vouch",
            Self::Vouched { .. } => "vouched",
            Self::Unsettled { .. } => "unsettled",
            Self::Cancel { .. } => "custody_cancel",
            Self::Allowed { .. } => "allowed",
        }
    }

    /// The task that the message concerns, if any.
    pub fn task(&self) -> Option<TaskId> {
        match self {
            Self::Beat { .. } | Self::Allowed { .. } => None,
            Self::Write(write) => Some(write.record.task),
            Self::Claim(claim) => Some(claim.record.task),
            Self::Told { record } => Some(record.task),
            Self::Written { task, .. }
            | Self::Lacks { task }
            | Self::Refused { task, .. }
            | Self::Promise { task, .. }
            | Self::Return { task, .. }
            | Self::Enquire { task }
            | Self::Unknown { task }
            | Self::Vouch { task, .. }
            | Self::Vouched { task, .. }
            | Self::Unsettled { task, .. }
            | Self::Cancel { task, .. } => Some(*task),
        }
    }

    /// Whether the message is within the limits for peer input, and `from` writes or claims only under its own epoch.
    pub fn is_bounded(&self, from: MemberId) -> bool {
        match self {
            Self::Write(write) => {
                let id = write.record.task;
                is_bounded(&write.record)
                    && write.record.written.member == from
                    && write.record.is_seated(from)
                    && write.task.as_ref().is_none_or(|t| t.task == id && is_task_bounded(t))
                    && write.events.len() <= EVENTS_MAX
                    && write.events.iter().all(|e| e.task == id && e.detail.len() <= TEXT_BYTES_MAX)
            }
            Self::Claim(claim) => {
                let id = claim.record.task;
                is_bounded(&claim.record)
                    && claim.epoch.member == from
                    && is_epoch_bounded(claim.epoch)
                    && claim.task.as_ref().is_none_or(|t| t.task == id && is_task_bounded(t))
            }
            Self::Promise { task, epoch, record } => {
                record.task == *task && is_epoch_bounded(*epoch) && is_bounded(record)
            }
            Self::Refused { promised, .. } => is_epoch_bounded(*promised),
            Self::Unsettled { fence, .. } => is_fence_bounded(*fence),
            Self::Told { record } => is_bounded(record),
            Self::Cancel { by, .. } => by.principal.len() <= NAME_BYTES_MAX,
            Self::Allowed { members, .. } => members.len() <= ALLOWED_MAX,
            _ => true,
        }
    }
}
