//! The command with which the nodes of a [pair](crate::pair) change their record in the registry.
//!
//! It uses no sequence number: it is a compare-and-set, and its sender may be unable to reserve one.

use super::command::{Command, NewKey};
use crate::pair::{Record, Request};
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use ed25519_dalek::SigningKey;
use serde::{Deserialize, Serialize};

/// The first ring version with [`PairChange`].
pub const PAIRS_FROM: u32 = 7;

/// A change of the signer's pair. Its encoding must not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PairChange {
    /// Changes the record.
    Record(Request),
    /// Makes the node of a new generation the member's node: it gets a Raft id, and its transport key replaces its
    /// predecessor's, whom all peers then refuse. Repeating it changes nothing.
    Install {
        /// The record with which the generation began.
        record: Record,
        /// The node's transport key, proven for the generation in place of the member's revision.
        transport_key: NewKey,
        /// The transport key of a rotation in progress, which stays valid.
        staged_key: Option<[u8; 32]>,
        /// The node's addresses. If there are none, the old ones stay.
        addresses: Vec<String>,
    },
}

/// A row of [`super::keys::PAIRS`].
#[derive(Serialize, Deserialize)]
pub(super) struct PairRow {
    pub record: Record,
    /// The latest generation whose node was installed.
    pub installed: u64,
}

impl PairChange {
    /// Signs the change as a registry command.
    pub fn seal(&self, federation: Federation, key: &SigningKey) -> Vec<u8> {
        let body = Command::ChangePair(Box::new(self.clone())).to_bytes();
        Envelope::seal(StatementKind::RegistryCommand, federation, key, 0, body).to_bytes()
    }
}
