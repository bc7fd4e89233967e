//! The id and wire form of a pending statement.

use serde::{Deserialize, Serialize};

/// A statement's id: the first 16 bytes of its envelope's SHA-256.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StatementId(pub [u8; 16]);

impl StatementId {
    /// The id of a statement.
    pub fn of(digest: &[u8; 32]) -> Self {
        Self(digest[..16].try_into().expect("16 of 32 bytes"))
    }
}

/// A statement and its age. The age is sent along so that its lifetime does not restart at each member that receives
/// it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairItem {
    /// How long the statement has been pending, in ms.
    pub age_ms: u64,
    /// The envelope as signed.
    pub envelope: Vec<u8>,
}
