//! The summary row: registry-wide state that every command reads.

use consensus_base::envelope::Federation;
use consensus_base::time::Timestamp;
use serde::{Deserialize, Serialize};

/// Registry-wide state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The federation's id and epoch.
    pub federation: Federation,
    /// The federation's display name.
    pub name: String,
    /// When it was founded.
    pub founded_at: Timestamp,
    /// Registry time: the largest timestamp applied so far.
    pub time: Timestamp,
    /// Log index of the newest entry that was applied.
    pub applied: u64,
    /// A hash over all entries, responses and changes so far, in their order; equal on all replicas at the same index.
    pub hash: [u8; 32],
    /// The id that the next member gets.
    pub next_member: u64,
    /// The Raft id that the next replica gets.
    pub next_raft_id: u64,
    /// The active ring version, which all replicas support.
    pub ring_version: u32,
    /// The active dictionary release.
    pub release: u32,
    /// The policy's revision; 0 while it is the default.
    pub policy_revision: u64,
    /// Number of active members.
    pub active_members: u64,
    /// Incremented with each change to any member, so that watchers need not compare the member list.
    pub members_revision: u64,
}
