//! Anti-entropy of pending statements between two members, in bounded frames. Format version 1.
//!
//! ```text
//! A: Compare{sum}  ->  B: Same | Differ
//! A: Have{ids}     ->  B: Missing{what A lacks, what B wants}
//! A: Give{items}   ->  B: Taken
//! ```
//! Statements that do not fit into one frame are sent in the next round.

use super::statement::{RepairItem, StatementId};
use super::table::PendingTable;
use consensus_base::codec;
use consensus_base::codec::CodecError;
use consensus_base::time::Now;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Format version of requests and responses.
const VERSION: u8 = 1;
/// Budget for statements in one frame, in bytes. A frame may exceed it by at most one envelope.
pub const REPAIR_BYTES_MAX: usize = 1 << 20;
/// The largest frame: its statements, one more envelope, and the ids of a full table.
const FRAME_BYTES_MAX: usize = 2 << 20;

/// An anti-entropy request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairRequest {
    /// Asks whether the peer has the same set of pending statements.
    Compare {
        /// SHA-256 of all ids in order.
        sum: [u8; 32],
    },
    /// Lists the sender's pending statements.
    Have {
        /// The ids of all of them.
        ids: Vec<StatementId>,
    },
    /// Delivers the statements that the peer asked for.
    Give {
        /// The statements.
        items: Vec<RepairItem>,
    },
}

/// An anti-entropy response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairResponse {
    /// The two tables have the same hash.
    Same,
    /// The hashes differ.
    Differ,
    /// The difference between the two tables.
    Missing {
        /// Statements that the requester lacks, as many as fit.
        items: Vec<RepairItem>,
        /// Ids of statements that the responder lacks.
        wanted: Vec<StatementId>,
    },
    /// The delivered statements were processed.
    Taken {
        /// Number of statements that were new.
        new: u32,
    },
}

macro_rules! wire {
    ($type:ty) => {
        impl $type {
            /// Encodes the message.
            pub fn to_bytes(&self) -> Vec<u8> {
                codec::encode(VERSION, self).expect("plain fields")
            }

            /// Decodes a message.
            pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
                codec::decode(VERSION, bytes, FRAME_BYTES_MAX)
            }
        }
    };
}
wire!(RepairRequest);
wire!(RepairResponse);

impl PendingTable {
    /// SHA-256 of all ids in order, for comparing tables.
    pub fn sum(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        for id in self.ids() {
            hash.update(id.0);
        }
        hash.finalize().into()
    }

    /// Compares with a peer that has `theirs`. Returns the statements that it lacks and the ids that are new to this
    /// table.
    pub fn missing(&self, now: Now, theirs: &[StatementId]) -> RepairResponse {
        let theirs: std::collections::BTreeSet<StatementId> = theirs.iter().copied().collect();
        let lacking: Vec<StatementId> = self.ids().filter(|id| !theirs.contains(id)).collect();
        let wanted = theirs.into_iter().filter(|id| self.is_unseen(id)).collect();
        RepairResponse::Missing { items: self.items(now, &lacking), wanted }
    }

    /// The statements of `ids` that are pending here, as many as fit into one frame.
    pub fn items(&self, now: Now, ids: &[StatementId]) -> Vec<RepairItem> {
        let mut remaining = REPAIR_BYTES_MAX;
        let mut items = Vec::new();
        for item in ids.iter().filter_map(|id| self.item(now, id)) {
            if item.envelope.len() > remaining && !items.is_empty() {
                break;
            }
            remaining = remaining.saturating_sub(item.envelope.len());
            items.push(item);
        }
        items
    }
}
