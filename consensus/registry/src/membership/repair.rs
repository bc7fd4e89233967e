//! Anti-entropy of votes between two members, in bounded frames. Format version 1.
//!
//! ```text
//! A: Have{ids}   ->  B: Missing{what A lacks, what B wants}
//! A: Give{items} ->  B: Taken
//! ```
//! Votes that do not fit into one frame are sent in the next round.

use super::table::{VOTES_ALL_MAX, VoteId, VoteTable};
use consensus_base::codec;
use consensus_base::codec::CodecError;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
/// Maximum number of votes in one frame.
const ITEMS_MAX: usize = 256;
/// The largest frame: its votes, and the ids of a full table.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// An anti-entropy request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VoteRepairRequest {
    /// Lists the votes that the sender has.
    Have {
        /// The ids of all its votes.
        ids: Vec<VoteId>,
    },
    /// Delivers the votes that the peer asked for.
    Give {
        /// Signed vote envelopes.
        items: Vec<Vec<u8>>,
    },
}

/// An anti-entropy response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VoteRepairResponse {
    /// The difference between the two tables.
    Missing {
        /// Signed votes that the requester lacks, as many as fit.
        items: Vec<Vec<u8>>,
        /// Ids of votes that the responder lacks.
        wanted: Vec<VoteId>,
    },
    /// The delivered votes were processed.
    Taken,
}

impl VoteRepairRequest {
    /// Encodes the request.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(VERSION, self).expect("plain fields")
    }

    /// Decodes a request.
    ///
    /// # Errors
    /// Also returns `TooLarge` for more ids than fit in a table, or more votes than fit in a frame.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let request = codec::decode(VERSION, bytes, FRAME_BYTES_MAX)?;
        let (found, most) = match &request {
            Self::Have { ids } => (ids.len(), VOTES_ALL_MAX),
            Self::Give { items } => (items.len(), ITEMS_MAX),
        };
        if found > most { Err(CodecError::TooLarge { bytes: found, bytes_max: most }) } else { Ok(request) }
    }
}

impl VoteRepairResponse {
    /// Encodes the response.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(VERSION, self).expect("plain fields")
    }

    /// Decodes a response.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(VERSION, bytes, FRAME_BYTES_MAX)
    }
}

impl VoteTable {
    /// Compares with a peer that has `theirs`. Returns the votes that it lacks and the ids that this table lacks.
    pub fn missing(&self, theirs: &[VoteId]) -> VoteRepairResponse {
        let theirs: std::collections::BTreeSet<VoteId> = theirs.iter().copied().collect();
        let lacking: Vec<VoteId> = self.ids().filter(|id| !theirs.contains(id)).collect();
        let wanted = theirs.into_iter().filter(|id| !self.has(id)).take(ITEMS_MAX).collect();
        VoteRepairResponse::Missing { items: self.items(&lacking), wanted }
    }

    /// The envelopes of those `ids` that are in the table, as many as fit into one frame.
    pub fn items(&self, ids: &[VoteId]) -> Vec<Vec<u8>> {
        ids.iter().filter_map(|id| self.envelope(id)).take(ITEMS_MAX).map(<[u8]>::to_vec).collect()
    }
}
