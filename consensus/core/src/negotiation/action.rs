//! Outputs of the negotiation state machine, which its driver carries out.

use super::message::{Attempt, Message};
use super::planned::PlanResult;
use super::record::{Record, RunGrant};
use consensus_base::time::Monotonic;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;

/// Sequence number of a persist request. Ids increase in request order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct PersistId(pub u64);

/// An effect for the driver to perform.
#[derive(Debug, Clone)]
pub enum Action {
    /// Write these records durably, in order, then report [`super::Input::Persisted`]. Drivers may batch syncs.
    Persist {
        /// The id to acknowledge.
        id: PersistId,
        /// The records to write.
        records: Vec<Record>,
    },
    /// Send a negotiation message to a member, which may be this node.
    Send {
        /// The recipient.
        to: MemberId,
        /// The message to send.
        message: Message,
        /// The persist that must be on disk before sending.
        after: Option<PersistId>,
    },
    /// Send a custody message to another member.
    Custody {
        /// The recipient.
        to: MemberId,
        /// The message to send.
        message: Box<crate::custody::Message>,
        /// The persist that must be on disk before sending.
        after: Option<PersistId>,
    },
    /// Read a task from disk, then report [`super::Input::Loaded`].
    Load {
        /// The task.
        task: TaskId,
    },
    /// Reports a submission's durability, once a second disk has the task or replication has timed out.
    Durable {
        /// The task.
        task: TaskId,
        /// The durability achieved.
        durability: crate::custody::Durability,
    },
    /// A submission was accepted or refused. An accepted task is on the local disk once its persist completes.
    Admitted {
        /// The task.
        task: TaskId,
        /// The persist that contains the task, or the reason for refusal.
        result: Result<PersistId, Reason>,
    },
    /// A plan is ready.
    Planned(Box<PlanResult>),
    /// Pass an order to this region's executor.
    Run {
        /// The order to pass on.
        order: RunOrder,
        /// The persist that must be on disk first.
        after: Option<PersistId>,
    },
    /// Fetch a run's outputs and logs from its provider, then report [`super::Input::Fetched`].
    Fetch {
        /// The run.
        attempt: Attempt,
        /// The provider that has the files.
        from: MemberId,
        /// The files to fetch.
        files: Vec<super::outcome::FileRef>,
    },
}

/// An order to the executor. Orders may be repeated; the attempt identifies the run.
#[derive(Debug, Clone)]
pub enum RunOrder {
    /// Fetch and verify the inputs; report `Staged`. Nothing runs yet.
    Prepare(Box<RunGrant>),
    /// Start the run once it is staged (the executor waits for that); report `Started`, then `Ended`.
    Start {
        /// Which run.
        attempt: Attempt,
        /// When its lease expires.
        until: Monotonic,
    },
    /// After a restart: find the run without starting it; report its state, or `Lost`.
    Reattach(Box<RunGrant>),
    /// Extend leases. The expiry is an instant, so time spent in a queue cannot lengthen a lease; the driver computes
    /// the remaining time when it forwards the order.
    Renew {
        /// Which runs.
        runs: Vec<Attempt>,
        /// The new expiry.
        until: Monotonic,
    },
    /// Stop the run; report `Ended` (or nothing if it never started).
    Cancel(Attempt),
    /// The origin has the results: delete the run and its files.
    Release(Attempt),
}

impl RunOrder {
    /// The runs that the order applies to.
    pub fn attempts(&self) -> &[Attempt] {
        match self {
            Self::Prepare(grant) | Self::Reattach(grant) => std::slice::from_ref(&grant.attempt),
            Self::Start { attempt, .. } | Self::Cancel(attempt) | Self::Release(attempt) => {
                std::slice::from_ref(attempt)
            }
            Self::Renew { runs, .. } => runs,
        }
    }
}
