//! The first log entry of a federation, created by `causeway init`. It describes the founder, and its hash is the
//! federation's id.

use consensus_base::codec;
use consensus_base::time::Timestamp;
use cpi::ids::ContentDigest;
use cpi::resource::RegionPlace;
use serde::{Deserialize, Serialize};

/// The Raft id of the founder's first replica.
pub const FOUNDER_RAFT_ID: u64 = 1;

/// The founding record of a federation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Genesis {
    /// The federation's display name.
    pub name: String,
    /// When it was founded.
    pub founded_at: Timestamp,
    /// Gives otherwise identical federations different ids.
    pub nonce: [u8; 16],
    /// The founder's region and location. The founder becomes member 1.
    pub place: RegionPlace,
    /// The founder's transport key.
    pub transport_key: [u8; 32],
    /// The founder's signing key.
    pub signing_key: [u8; 32],
    /// The founder's listen addresses.
    pub addresses: Vec<String>,
    /// Enterprise codes that the founder may register under.
    pub enterprises: Vec<String>,
}

impl Genesis {
    /// The federation's id: SHA-256 of the genesis as encoded.
    pub fn federation_id(&self) -> [u8; 32] {
        ContentDigest::of(&codec::encode(1, self).expect("a genesis has only plain fields")).0
    }
}
