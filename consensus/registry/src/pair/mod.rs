//! Primary-backup failover between a region's active node and its standby, with the registry as witness. Sans-IO.
//!
//! The active node numbers each change of the standby's status with a *revision*. While the standby is in sync and the
//! registry has voters outside the region, that status is a *grant*: the standby may claim the next generation by a
//! compare-and-set on the revision. The active node completes writes alone only once every grant is void, because the
//! standby has returned it or the registry has recorded a later revision. So a claim succeeds only if the standby has
//! every acknowledged write. Timeouts decide when to try, and safety does not depend on them.
//!
//! ```text
//! Alone --CaughtUp--> Both --Synced--> Both, in sync --standby lost--> Blocked --grant void--> Alone
//! Standby --claim committed, handover or promotion--> next generation        any node --later generation--> Standby
//! ```
//!
//! Without a grant the active node never waits for the registry, and only an operator promotes the standby.

mod machine;
mod record;
mod state;
#[cfg(test)]
mod tests;

pub use machine::Pair;
pub use record::{Record, Request};
pub use state::{Heartbeat, Origin, State};

use serde::{Deserialize, Serialize};

/// Identifies one data folder of a region. Random, and new at each join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

/// The timeouts of a pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// The interval between heartbeats, and the resolution of the other two.
    pub heartbeat_ms: u64,
    /// How long the active node waits for a silent standby.
    pub alone_after_ms: u64,
    /// How long the standby waits for a silent active node. It is the longer one, so that the active node stays active
    /// if only the link between them fails.
    pub takeover_after_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self { heartbeat_ms: 500, alone_after_ms: 3_000, takeover_after_ms: 5_000 }
    }
}

/// What a node may do with writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// The region must not run here. Waiting writes fail. The node applies and confirms the active node's stream.
    Standby,
    /// The node is active, but the standby may have taken over. Writes wait.
    Blocked,
    /// Writes complete after the local sync. A seed may begin only in this mode.
    Alone,
    /// Writes complete once the standby has synced them too.
    Both,
}

/// An event that the driver reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input {
    /// A heartbeat arrived. It may be late or a duplicate.
    Heartbeat(Heartbeat),
    /// The standby is seeded and close enough for writes to wait for it.
    CaughtUp,
    /// On the same stream, the standby has synced everything that was written before [`Mode::Both`] began.
    Synced,
    /// The stream of writes has ended or is stuck.
    StreamBroken,
    /// The registry's record after it has applied a [`Request`], successfully or not.
    Witnessed(Record),
    /// Whether the registry can be the witness.
    Automatic(bool),
}

/// An operator's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Accepts a standby.
    Add(NodeId),
    /// Forgets the standby.
    Remove,
    /// Makes the standby active. The region must have stopped, and the stream must be drained.
    HandOver,
    /// Makes this node active without the registry, or ends [`Mode::Blocked`].
    Promote {
        /// Accepts that acknowledged writes may be lost.
        force: bool,
    },
    /// Returns the grant before the standby stops, so that the active node continues at once.
    Leave,
}

/// Why a [`Command`] was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The command is for the active node.
    #[error("this node is the standby; run the command on the active node")]
    NotActive,
    /// The command is for the standby.
    #[error("this node is already active")]
    AlreadyActive,
    /// A region has at most one standby.
    #[error("the region already has a standby; remove it first")]
    HasStandby,
    /// The standby's grant is not void yet.
    #[error("the standby may still take over; retry once it or the registry's quorum can be reached")]
    MayTakeOver,
    /// The standby may lack acknowledged writes.
    #[error("the standby is not in sync, so it may lack writes that the region has acknowledged")]
    NotInSync,
    /// The active node has not been silent for long enough.
    #[error("the active node was running a few seconds ago")]
    ActiveAlive,
    /// A claim is waiting for the registry.
    #[error("the standby will take over by itself once it reaches the registry's quorum")]
    AwaitingWitness,
}

/// What the driver must do, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Sync the state to disk before performing any later action.
    Persist(State),
    /// Send a heartbeat to the other node. It may be lost.
    Send(Heartbeat),
    /// Send a request to the registry. It is repeated until [`Input::Witnessed`] settles it.
    Witness(Request),
    /// Switch to this mode.
    Mode(Mode),
}

/// A node's view of its pair, for operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// This node's mode.
    pub mode: Mode,
    /// The latest generation that it knows.
    pub generation: u64,
    /// Whether the standby has every acknowledged write, as far as this node knows.
    pub in_sync: bool,
    /// Whether the standby would take over by itself.
    pub automatic: bool,
    /// The age of the other node's last heartbeat; `None` if there has been none since the start.
    pub peer_silent_ms: Option<u64>,
}
