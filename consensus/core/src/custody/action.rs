//! Inputs and outputs of the custody state machine.

use super::message::Message;
use super::record::CustodyRecord;
use crate::negotiation::{Attempt, Canceller, PersistId, Record, RestoredTask, TaskEvent, TaskRecord};
use cpi::ids::{MemberId, TaskId};
use cpi::task::Durability;
use std::sync::Arc;

/// An event for the custodian to handle.
#[derive(Debug, Clone)]
pub enum Input {
    /// A held task has a new state. The caller persists it and then reports [`Input::Stored`].
    Step {
        /// The new state, one revision after the one before.
        record: Arc<CustodyRecord>,
        /// The task as submitted; set on its first step.
        task: Option<Arc<TaskRecord>>,
        /// Events emitted since the previous step.
        events: Vec<TaskEvent>,
    },
    /// The state of a step is on this node's disk.
    Stored {
        /// The task.
        task: TaskId,
        /// The revision.
        revision: u64,
    },
    /// All persists that the custodian asked for, up to this one, are on disk.
    Persisted {
        /// The latest completed persist.
        up_to: PersistId,
    },
    /// A custody message from a peer.
    Message {
        /// The sender.
        from: MemberId,
        /// The message received.
        message: Message,
    },
    /// The response to [`Action::Load`].
    Loaded {
        /// The task.
        task: TaskId,
        /// The stored task, if there is one.
        found: Option<Found>,
    },
    /// A member's location and status.
    Member {
        /// The member described.
        member: MemberId,
        /// City code.
        city: String,
        /// ISO 3166 country.
        country: String,
        /// Whether it is active and so eligible as a custodian.
        active: bool,
    },
    /// A member left.
    Gone(MemberId),
    /// A member's reachability changed.
    Reachable {
        /// The member described.
        member: MemberId,
        /// Whether it is connected.
        reachable: bool,
    },
    /// Cancel a task that this node stores but does not hold. Ignored unless this node is its origin or is claiming it.
    Cancel {
        /// The task.
        task: TaskId,
        /// The requester.
        by: Canceller,
    },
}

/// The result of loading a task from disk.
#[derive(Debug, Clone)]
pub enum Found {
    /// The whole task.
    Task(Box<RestoredTask>),
    /// A tombstone: the task was deleted after its retention period, or this node was replaced as a custodian. It keeps
    /// a late copy from reviving the task.
    Gone(Box<CustodyRecord>),
}

/// An effect for the driver to perform.
#[derive(Debug, Clone)]
pub enum Action {
    /// Write these records durably, then report [`Input::Persisted`].
    Persist {
        /// The id to acknowledge. Ids increase.
        id: PersistId,
        /// The records to write.
        records: Vec<Record>,
    },
    /// Send a custody message.
    Send {
        /// The recipient.
        to: MemberId,
        /// The message to send.
        message: Message,
        /// The persist that must be on disk before sending.
        after: Option<PersistId>,
    },
    /// Read a task that is not in memory from disk, then report [`Input::Loaded`].
    Load {
        /// The task.
        task: TaskId,
    },
    /// A submission can be acknowledged to its client.
    Durable {
        /// The task.
        task: TaskId,
        /// The durability achieved.
        durability: Durability,
    },
    /// A step is committed: a quorum has stored this revision.
    Counted {
        /// The task.
        task: TaskId,
        /// The revision.
        revision: u64,
    },
    /// This node has become the holder and must resume the task from this state.
    Adopted {
        /// The task.
        task: Box<RestoredTask>,
        /// The previous holder, if it was another member. Events that it had not replicated are missing.
        from: Option<MemberId>,
    },
    /// Another custodian has become the holder; stop making steps for the task.
    Superseded {
        /// The task.
        task: TaskId,
        /// The new holder.
        by: MemberId,
    },
    /// Make a step that names these custodians.
    Reseat {
        /// The task.
        task: TaskId,
        /// The new set.
        custodians: Vec<MemberId>,
        /// The previous set, during the joint phase of the change.
        former: Option<Vec<MemberId>>,
    },
    /// Acknowledge a provider's ended run, because the task is closed.
    Settle {
        /// The provider.
        to: MemberId,
        /// Its run.
        attempt: Attempt,
        /// The persist that must be on disk before sending.
        after: Option<PersistId>,
    },
    /// Make a step that cancels the task.
    Cancel {
        /// The task.
        task: TaskId,
        /// The requester.
        by: Canceller,
    },
}
