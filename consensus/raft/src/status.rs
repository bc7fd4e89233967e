//! Types returned to the registry's callers: outcomes, errors, freshness and status.

use consensus_base::time::Timestamp;
use consensus_registry::Response;
use cpi::ids::MemberId;
use std::sync::Arc;

/// Callback for each refusal of a peer's command. Receives the sender, a short reason code and a message.
pub type RefusalWatch = Arc<dyn Fn(MemberId, &'static str, &str) + Send + Sync>;

/// A committed command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// Its log index.
    pub index: u64,
    /// The command's outcome, which may be a refusal.
    pub response: Response,
}

/// Why a linearizable read was not possible.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the registry has no quorum at the moment, so this answer could be stale")]
pub struct ReadError;

/// Why a snapshot could not be created.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the snapshot could not be made: {0}")]
pub struct SnapshotError(pub(super) String);

/// This replica's role in replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Orders the writes.
    Leader,
    /// A Raft voter that is not the leader.
    Voter,
    /// A non-voting Raft member, on standby to become a voter.
    Learner,
    /// Not in the Raft membership; pulls committed entries from other replicas.
    Follower,
}

/// How fresh reads from this replica are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Freshness {
    /// Newest applied log index.
    pub applied_index: u64,
    /// The timestamp of the newest beacon from a quorum-confirmed leader that is applied here.
    pub as_of: Option<Timestamp>,
    /// Time since that beacon was received, in ms.
    pub age_ms: Option<u64>,
    /// Raft's term.
    pub term: u64,
    /// The leader, as far as this replica knows.
    pub leader: Option<MemberId>,
    /// This replica's role.
    pub role: Role,
}

/// A replica's status, for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryStatus {
    /// How fresh its reads are.
    pub freshness: Freshness,
    /// Newest log index here.
    pub last_log_index: u64,
    /// Newest committed index as far as known.
    pub committed_index: u64,
    /// Index of the newest snapshot.
    pub snapshot_index: u64,
    /// Voters: Raft id and member. A new voter is listed once the change is committed and joint consensus has ended.
    pub voters: Vec<(u64, MemberId)>,
    /// Learners: Raft id and member.
    pub learners: Vec<(u64, MemberId)>,
    /// Heartbeat interval, minimum and maximum election timeout, in ms.
    pub timers_ms: (u64, u64, u64),
    /// The index at which this replica was found to differ from the leader.
    pub diverged_at: Option<u64>,
    /// The error that stopped Raft, if it is stopped. Restarts are retried with exponential backoff.
    pub stopped: Option<String>,
}
