//! Verified commands, and the log entries that carry them.

use super::{COMMAND_BYTES_MAX, Command, RING_VERSION_MAX, VERSION};
use crate::Genesis;
use consensus_base::codec;
use consensus_base::codec::CodecError;
use consensus_base::envelope::{Envelope, Federation, OpenError, StatementKind};
use consensus_base::time::Timestamp;
use serde::{Deserialize, Serialize};

/// A command with a verified signature. Drivers create these; state machines never see unverified commands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// The signing key.
    pub key: [u8; 32],
    /// The signer's sequence number.
    pub sequence: u64,
    /// The decoded command.
    pub command: Command,
    /// SHA-256 of the envelope as sent.
    pub digest: [u8; 32],
    /// The envelope as sent.
    pub envelope: Vec<u8>,
}

impl Statement {
    /// Decodes and verifies an envelope.
    pub fn open(envelope: Vec<u8>, federation: &Federation) -> Result<Self, StatementError> {
        let digest = cpi::ids::ContentDigest::of(&envelope).0;
        let opened = Envelope::open(&envelope, StatementKind::RegistryCommand, federation)?;
        Self::of(opened, digest, envelope)
    }

    fn of(opened: Envelope, digest: [u8; 32], envelope: Vec<u8>) -> Result<Self, StatementError> {
        let command = Command::from_bytes(&opened.body).map_err(StatementError::Command)?;
        if let Command::RaiseRingVersion { version } = command
            && version > RING_VERSION_MAX
        {
            return Err(StatementError::RingVersion { asked: version, known: RING_VERSION_MAX });
        }
        Ok(Self { key: opened.key, sequence: opened.sequence, command, digest, envelope })
    }
}

/// A log entry: a body and the leader's timestamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The leader's clock when it proposed the entry; `apply` makes it monotonic.
    pub stamp: Timestamp,
    /// The content to apply.
    pub body: EntryBody,
}

/// The content of a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryBody {
    /// The first entry of a federation's log.
    Genesis(Box<Genesis>),
    /// A signed command.
    Statement(Box<Statement>),
}

impl Entry {
    /// Decodes a log entry and verifies its signature, unless `is_known` returns true for the envelope's SHA-256.
    pub fn open_known(
        bytes: &[u8],
        federation: &Federation,
        is_known: impl FnOnce(&[u8; 32]) -> bool,
    ) -> Result<Self, StatementError> {
        let stored = codec::decode(VERSION, bytes, COMMAND_BYTES_MAX + 4096).map_err(StatementError::Entry)?;
        Ok(match stored {
            StoredEntry::Genesis { stamp, genesis } => Self { stamp, body: EntryBody::Genesis(genesis) },
            StoredEntry::Statement { stamp, envelope } => {
                let digest = cpi::ids::ContentDigest::of(&envelope).0;
                let opened = if is_known(&digest) {
                    Envelope::read(&envelope, StatementKind::RegistryCommand, federation)?
                } else {
                    Envelope::open(&envelope, StatementKind::RegistryCommand, federation)?
                };
                Self { stamp, body: EntryBody::Statement(Box::new(Statement::of(opened, digest, envelope)?)) }
            }
        })
    }
}

/// Why bytes are not a valid statement.
#[derive(Debug, thiserror::Error)]
pub enum StatementError {
    /// The envelope is invalid.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The body is not a command.
    #[error("the signed body is not a registry command")]
    Command(#[source] CodecError),
    /// The bytes are not a log entry that this release can decode.
    #[error("the bytes are not a log entry that this release knows")]
    Entry(#[source] CodecError),
    /// The command enables a ring version that this release does not support.
    #[error(
        "ring version {asked} is newer than {known}, the latest that this release supports: install a newer release"
    )]
    RingVersion {
        /// The requested ring version.
        asked: u32,
        /// The newest ring version that this release supports.
        known: u32,
    },
}

impl StatementError {
    /// Whether every release refuses this entry in the same way. If not, a replica must halt to avoid diverging.
    pub fn is_a_refusal(&self) -> bool {
        match self {
            Self::Open(_) => true,
            Self::RingVersion { .. } => false,
            Self::Command(error) | Self::Entry(error) => {
                matches!(error, CodecError::TooLarge { .. } | CodecError::Empty | CodecError::Trailing { .. })
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
enum StoredEntry {
    Genesis {
        stamp: Timestamp,
        genesis: Box<Genesis>,
    },
    Statement {
        stamp: Timestamp,
        #[serde(with = "codec::bytes")]
        envelope: Vec<u8>,
    },
}

/// Bytes of the log entry for a genesis.
pub fn genesis_entry(stamp: Timestamp, genesis: &Genesis) -> Vec<u8> {
    codec::encode(VERSION, &StoredEntry::Genesis { stamp, genesis: Box::new(genesis.clone()) }).expect("plain fields")
}

/// Bytes of the log entry for a signed command.
pub fn statement_entry(stamp: Timestamp, envelope: &[u8]) -> Vec<u8> {
    codec::encode(VERSION, &StoredEntry::Statement { stamp, envelope: envelope.to_vec() }).expect("plain fields")
}
