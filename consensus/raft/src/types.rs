//! The type configuration for openraft.

use bytes::Bytes;
use consensus_registry::Response;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A log entry's content: bytes of [`consensus_registry::Entry`], as signed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal(pub Bytes);

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// The result of applying an entry; `None` for Raft's internal entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome(pub Option<Response>);

/// A node in the Raft membership. It names only the member; addresses come from the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Peer {
    /// The member's number.
    pub member: u64,
}

openraft::declare_raft_types!(
    /// Plain Raft: at most one leader per term.
    pub Types:
        D = Proposal,
        R = Outcome,
        NodeId = u64,
        Node = Peer,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

pub type LogId = openraft::alias::LogIdOf<Types>;
pub type Vote = openraft::alias::VoteOf<Types>;
pub type Entry = openraft::alias::EntryOf<Types>;
pub type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub type Snapshot = openraft::alias::SnapshotOf<Types, consensus_store::Checkpoint>;
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
