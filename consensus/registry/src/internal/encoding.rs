//! The signed bytes of a command.
//!
//! A command that the released enum has is encoded as that. A change of a pair is encoded as an empty `UpdateMember`,
//! the carrier, followed by the change with a format version of its own. A governance action has only its own format
//! version, so that a replica which is downgraded halts at it instead of refusing it and diverging.

use super::Command;
use crate::command::{COMMAND_BYTES_MAX, MemberUpdate};
use crate::compat;
use consensus_base::codec;
use consensus_base::codec::CodecError;

const PAIR_CHANGE_VERSION: u8 = 1;
const GOVERNANCE_VERSION: u8 = 3;

/// Stands in for a command that the released enum lacks.
pub(crate) const CARRIER: compat::Command = compat::Command::UpdateMember(MemberUpdate {
    expected_revision: 0,
    addresses: None,
    transport_key: None,
    signing_key: None,
});

impl Command {
    /// Encodes the command for signing.
    pub fn to_bytes(&self) -> Vec<u8> {
        if let Self::Govern(action) = self {
            return codec::encode(GOVERNANCE_VERSION, action).expect("plain fields");
        }

        let mut bytes = self.clone().into_released().unwrap_or(CARRIER).to_bytes();
        if let Self::ChangePair(change) = self {
            bytes.extend(codec::encode(PAIR_CHANGE_VERSION, change).expect("plain fields"));
        }
        bytes
    }

    /// Decodes a signed command body.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        match compat::Command::from_bytes(bytes) {
            Ok(released) => Ok(released.into()),
            // The first error decides whether a replica refuses the entry or halts, so all releases must report that one.
            Err(error) => decode_later(bytes).ok_or(error),
        }
    }
}

/// Decodes a command that the released enum lacks.
fn decode_later(bytes: &[u8]) -> Option<Command> {
    match bytes.strip_prefix(CARRIER.to_bytes().as_slice()) {
        Some(change) => codec::decode(PAIR_CHANGE_VERSION, change, COMMAND_BYTES_MAX).ok().map(Command::ChangePair),
        None => codec::decode(GOVERNANCE_VERSION, bytes, COMMAND_BYTES_MAX).ok().map(Command::Govern),
    }
}
