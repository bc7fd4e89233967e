//! The signed bytes of a command.
//!
//! Most commands have the derived encoding of [`Command`]. A change of a pair is encoded as an empty `UpdateMember`,
//! the carrier, followed by the change with a format version of its own. A governance action has only its own format
//! version, so that a replica which does not know it halts instead of refusing it and diverging.

use super::{COMMAND_BYTES_MAX, Command, MemberUpdate, VERSION};
use consensus_base::codec;
use consensus_base::codec::CodecError;

const PAIR_CHANGE_VERSION: u8 = 1;
const GOVERNANCE_VERSION: u8 = 3;

/// Precedes a change of a pair.
const CARRIER: Command = Command::UpdateMember(MemberUpdate {
    expected_revision: 0,
    addresses: None,
    transport_key: None,
    signing_key: None,
});

impl Command {
    /// Encodes the command for signing.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::ChangePair(change) => {
                [CARRIER.to_bytes(), codec::encode(PAIR_CHANGE_VERSION, change).expect("plain fields")].concat()
            }
            Self::Govern(action) => codec::encode(GOVERNANCE_VERSION, action).expect("plain fields"),
            derived => codec::encode(VERSION, derived).expect("plain fields"),
        }
    }

    /// Decodes a signed command body.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        // The first error decides whether a replica refuses the entry or halts, so all releases must report that one.
        codec::decode(VERSION, bytes, COMMAND_BYTES_MAX).or_else(|error| decode_own_format(bytes).ok_or(error))
    }
}

/// Decodes a command that has a format version of its own.
fn decode_own_format(bytes: &[u8]) -> Option<Command> {
    match bytes.strip_prefix(CARRIER.to_bytes().as_slice()) {
        Some(change) => codec::decode(PAIR_CHANGE_VERSION, change, COMMAND_BYTES_MAX).ok().map(Command::ChangePair),
        None => codec::decode(GOVERNANCE_VERSION, bytes, COMMAND_BYTES_MAX).ok().map(Command::Govern),
    }
}
