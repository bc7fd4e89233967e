//! The persisted record of an operation.

use bytes::Bytes;
use consensus_base::time::Timestamp;
use cpi::ids::TaskId;
use cpi::reason::Reason;
use cpi::resource::Quantity;
use serde::{Deserialize, Serialize};

/// The action that an operation performs on a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verb {
    /// Create the machine.
    Provision,
    /// Resize the machine to this quantity.
    Modify(Quantity),
    /// Power the machine on.
    Start,
    /// Power the machine off.
    Stop,
    /// Power the machine off and on again.
    Restart,
    /// Delete the machine.
    Release,
    /// Reserve capacity without creating a machine.
    Reserve,
    /// Give up a reservation.
    Unreserve,
}

impl Verb {
    /// Whether this acts on a reservation. A reservation's state cannot be queried, so the call is repeated instead.
    pub fn is_of_capacity(self) -> bool {
        matches!(self, Self::Reserve | Self::Unreserve)
    }
}

/// The progress of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationPhase {
    /// Queued behind another operation on the same resource.
    Waiting,
    /// The platform has been called, or is about to be.
    Working,
    /// The resource reached the desired state.
    Done,
    /// The operation failed permanently.
    Failed(Reason),
}

impl OperationPhase {
    /// Whether the phase is terminal.
    pub fn is_over(&self) -> bool {
        matches!(self, Self::Done | Self::Failed(_))
    }
}

/// A resource's state as reported by its platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObservedState {
    /// Being created or modified.
    Pending,
    /// Usable.
    Ready,
    /// Powered off.
    Stopped,
    /// Deleted.
    Released,
    /// Creation failed.
    Failed(Reason),
}

/// A resource as observed on its platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The lifecycle state.
    pub state: ObservedState,
    /// The resource's current size.
    pub has: Quantity,
    /// The platform's identifier for the resource.
    pub handle: String,
    /// The resource's network addresses.
    pub addresses: Vec<String>,
}

/// The persisted state of one operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationRecord {
    /// The operation's id. Ids increase with time.
    pub id: TaskId,
    /// The resource's tag.
    pub resource: TaskId,
    /// The name of the backend's adapter.
    pub adapter: String,
    /// The requested action.
    pub verb: Verb,
    /// The request as JSON, for the backend; opaque here.
    pub request: Bytes,
    /// The principal that requested the operation.
    pub principal: String,
    /// The webhook to notify of changes, in addition to watchers.
    pub notify: Option<String>,
    /// The operation's progress.
    pub phase: OperationPhase,
    /// Number of calls made to the backend.
    pub calls: u32,
    /// The latest observation of the resource.
    pub sight: Option<Observation>,
    /// When it was accepted.
    pub begun: Timestamp,
    /// When it finished.
    pub ended: Option<Timestamp>,
    /// Incremented with each published change.
    pub revision: u32,
}
