//! Messages between a joiner and the admitting member. Format version 1, and version 2 of the request.

use super::RosterSeed;
use consensus_base::codec;
use consensus_base::codec::CodecError;
use consensus_registry::Genesis;
use consensus_registry::command::RING_VERSION_MAX;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
/// The request is followed by the newest ring version that the joiner supports.
const DECLARING_VERSION: u8 = 2;
/// Maximum request size: two envelopes.
pub(super) const ASK_BYTES_MAX: usize = 32 << 10;
/// Maximum response size: a full roster.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// The joiner's request, repeated until it is admitted or refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ask {
    /// The invitation's envelope.
    pub invitation: Vec<u8>,
    /// The envelope of [`consensus_registry::command::JoinRequest`], signed with the joiner's signing key.
    pub request: Vec<u8>,
}

/// The admitting member's response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Answer {
    /// The joiner is a member.
    Admitted { member: MemberId, raft_id: u64, epoch: u64, genesis: Box<Genesis>, roster: Vec<RosterSeed> },
    /// More members must approve.
    Waiting { have: u32, need: u32 },
    /// A temporary failure, such as a registry without a quorum.
    Unavailable { reason: String },
    /// The join was refused; retrying will not help.
    Refused { reason: String },
}

impl Ask {
    /// Encodes it with the newest ring version that this release supports.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(DECLARING_VERSION, &(self, RING_VERSION_MAX)).expect("a request has only plain fields")
    }

    /// Decodes the request and the joiner's ring version. That is 0 for a request of format 1, which has none and is decoded
    /// only so that its sender can be told to upgrade.
    pub fn from_bytes(bytes: &[u8]) -> Result<(Self, u32), CodecError> {
        if bytes.first() == Some(&VERSION) {
            return Ok((codec::decode(VERSION, bytes, ASK_BYTES_MAX)?, 0));
        }
        codec::decode(DECLARING_VERSION, bytes, ASK_BYTES_MAX)
    }
}

impl Answer {
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(VERSION, self).expect("a response has only plain fields")
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(VERSION, bytes, ANSWER_BYTES_MAX)
    }
}

#[test]
fn golden_messages() {
    golden::binary::<Ask>("messages/join-request", VERSION);
    golden::binary::<(Ask, u32)>("messages/join-request-declaring", DECLARING_VERSION);
    golden::binary::<Answer>("messages/join-response", VERSION);
}
