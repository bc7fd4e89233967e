//! A member's record: region, keys, addresses, status and enterprise codes.

use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::resource::RegionPlace;
use serde::{Deserialize, Serialize};

/// How long an old key stays valid after a rotation, in ms.
pub const KEY_OVERLAP_MS: u64 = 24 * 3600 * 1000;
/// Maximum number of keys of one kind per member, including rotated keys that are still valid.
pub const KEYS_MAX: usize = 16;
/// Maximum number of addresses per member.
pub const ADDRESSES_MAX: usize = 16;
/// Maximum number of enterprise codes per member.
pub const ENTERPRISES_MAX: usize = 256;

/// A member's status in the federation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Standing {
    /// The member participates fully.
    Active,
    /// The member can resolve identifiers, but cannot register any and gets no new work. Reversible.
    Suspended,
    /// The member is permanently removed. Rejoining requires a new member id.
    Expelled,
}

impl Standing {
    /// The name used in output and in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Suspended => "suspended",
            Self::Expelled => "expelled",
        }
    }
}

/// A key and its expiry in registry time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySpan {
    /// The ed25519 public key.
    pub key: [u8; 32],
    /// The expiry; `None` for the current key.
    pub until: Option<Timestamp>,
}

/// A member as the registry knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// The member's id. Ids are never reused.
    pub member: MemberId,
    /// Incremented with each change.
    pub revision: u64,
    /// The member's region and location.
    pub place: RegionPlace,
    /// Transport keys. Peers dial the first.
    pub transport_keys: Vec<KeySpan>,
    /// Signing keys; several only during a rotation.
    pub signing_keys: Vec<KeySpan>,
    /// Listen addresses, as multiaddrs.
    pub addresses: Vec<String>,
    /// Enterprise codes that it may register under.
    pub enterprises: Vec<String>,
    /// Whether the member is active, suspended or expelled.
    pub standing: Standing,
    /// The reason given for the current status; empty for active members.
    pub standing_reason: String,
    /// Number of status changes so far.
    pub standing_changes: u64,
    /// The member's Raft id. A new one is assigned if its log is lost.
    pub raft_id: u64,
    /// When it was admitted, in registry time.
    pub admitted_at: Timestamp,
    /// The member that admitted it.
    pub admitted_by: MemberId,
}

impl MemberRecord {
    /// Whether `key` is a valid signing key of this member at registry time `at`.
    pub fn signs_with(&self, key: &[u8; 32], at: Timestamp) -> bool {
        self.signing_keys.iter().any(|span| span.key == *key && span.until.is_none_or(|until| at < until))
    }
}
