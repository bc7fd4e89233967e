//! The released command, whose derived encoding is also the frozen format of signed bodies.

use crate::command::{Admission, IdentifierChange, MemberUpdate, NewKey, NewerRegistration, Registration};
use crate::{command, internal};
use consensus_base::codec;
use consensus_base::codec::CodecError;
use cpi::ids::StableKey;
use serde::{Deserialize, Serialize};

/// A command to the registry state machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Admits a member.
    Admit(Box<Admission>),
    /// Changes the issuer's own record.
    UpdateMember(MemberUpdate),
    /// Applies a proposal that has enough votes, such as a change of a member's status or of the policy. Any member
    /// that has the votes may submit it.
    Decide {
        /// Envelopes of [`consensus_base::envelope::StatementKind::Vote`] on one proposal, 1 to [`crate::motion::VOTES_MAX`].
        votes: Vec<Vec<u8>>,
    },
    /// Registers identifiers. Each is accepted or refused independently.
    Register {
        /// At most [`command::REGISTRATIONS_MAX`].
        items: Vec<Registration>,
        /// The dictionary release that they were checked against.
        release: u32,
    },
    /// Creates a new revision of an identifier, with the same key and different attributes.
    Revise {
        /// The identifier to revise.
        key: StableKey,
        /// The revision that is replaced.
        expected_revision: u64,
        /// The new text.
        text: String,
        /// The dictionary release that it was checked against.
        release: u32,
    },
    /// Retires an identifier.
    Retire {
        /// The identifier to retire.
        key: StableKey,
        /// The identifier's current revision.
        expected_revision: u64,
        /// The identifier that replaces it, if any.
        successor: Option<StableKey>,
    },
    /// Stores one chunk of a dictionary release.
    PublishRelease {
        /// The release number.
        release: u32,
        /// The chunk index, from 0.
        chunk: u32,
        /// The chunk's content.
        bytes: Vec<u8>,
    },
    /// Activates a release whose chunks are all stored.
    ActivateRelease {
        /// The release number: the active one plus 1.
        release: u32,
        /// Number of chunks.
        chunks: u32,
        /// SHA-256 of the concatenated chunks.
        sha256: [u8; 32],
    },
    /// Enables behaviour that every replica supports.
    RaiseRingVersion {
        /// The current ring version plus 1.
        version: u32,
    },
    /// Assigns a new Raft id to a member that lost its log. If the member already has another id, returns that.
    RenewRaftId {
        /// The Raft id whose log was lost.
        lost: u64,
    },
    /// Several identifier changes under one signature, each accepted or refused independently. At most
    /// [`command::REGISTRATIONS_MAX`] identifiers in total.
    Batch(Vec<IdentifierChange>),
    /// Registers up to [`command::REGISTRATIONS_MAX`] identifiers that the members cannot decode, each independently. Requires
    /// ring version 2.
    RegisterNewer(Vec<NewerRegistration>),
    /// Revokes an invitation that the signer issued. Requires ring version [`command::GOVERNANCE_FROM`].
    RevokeInvitation {
        /// The invitation's nonce.
        nonce: [u8; 16],
    },
    /// Starts a key rotation: adds keys to the signer's record. The current keys stay first and do not expire, so the
    /// member may switch at any later time. Requires ring version [`command::GOVERNANCE_FROM`].
    AddKeys {
        /// The member's revision that this replaces.
        expected_revision: u64,
        /// The additional transport key.
        transport_key: NewKey,
        /// The additional signing key.
        signing_key: NewKey,
    },
    /// Ends a key rotation: removes all of the member's keys at once, except the one that signs this command and
    /// `transport_key`. Requires ring version [`command::GOVERNANCE_FROM`].
    RetireKeys {
        /// The transport key that remains.
        transport_key: [u8; 32],
    },
}

impl Command {
    /// Splits a batch into its commands. Any other command is returned as the only element.
    pub fn each(self) -> Vec<Self> {
        match self {
            Self::Batch(changes) => changes.into_iter().map(Into::into).collect(),
            other => vec![other],
        }
    }

    /// The ring version that the command requires. Replicas that do not support it halt at the entry.
    pub fn ring_version(&self) -> u32 {
        internal::Command::from(self.clone()).ring_version()
    }

    /// Encodes the command for signing.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(command::VERSION, self).expect("commands have only plain fields")
    }

    /// Decodes a signed command body.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(command::VERSION, bytes, command::COMMAND_BYTES_MAX)
    }
}

impl TryFrom<Command> for IdentifierChange {
    type Error = Box<Command>;

    fn try_from(command: Command) -> Result<Self, Box<Command>> {
        match command {
            Command::Register { items, release } => Ok(Self::Register { items, release }),
            Command::Revise { key, expected_revision, text, release } => {
                Ok(Self::Revise { key, expected_revision, text, release })
            }
            Command::Retire { key, expected_revision, successor } => {
                Ok(Self::Retire { key, expected_revision, successor })
            }
            other => Err(Box::new(other)),
        }
    }
}

impl From<IdentifierChange> for Command {
    fn from(change: IdentifierChange) -> Self {
        match change {
            IdentifierChange::Register { items, release } => Self::Register { items, release },
            IdentifierChange::Revise { key, expected_revision, text, release } => {
                Self::Revise { key, expected_revision, text, release }
            }
            IdentifierChange::Retire { key, expected_revision, successor } => {
                Self::Retire { key, expected_revision, successor }
            }
        }
    }
}

impl From<Command> for internal::Command {
    fn from(command: Command) -> Self {
        match command {
            Command::Admit(admission) => Self::Admit(admission),
            Command::UpdateMember(update) => Self::UpdateMember(update),
            Command::Decide { votes } => Self::Decide { votes },
            Command::Register { items, release } => Self::Register { items, release },
            Command::Revise { key, expected_revision, text, release } => {
                Self::Revise { key, expected_revision, text, release }
            }
            Command::Retire { key, expected_revision, successor } => Self::Retire { key, expected_revision, successor },
            Command::PublishRelease { release, chunk, bytes } => Self::PublishRelease { release, chunk, bytes },
            Command::ActivateRelease { release, chunks, sha256 } => Self::ActivateRelease { release, chunks, sha256 },
            Command::RaiseRingVersion { version } => Self::RaiseRingVersion { version },
            Command::RenewRaftId { lost } => Self::RenewRaftId { lost },
            Command::Batch(changes) => Self::Batch(changes),
            Command::RegisterNewer(items) => Self::RegisterNewer(items),
            Command::RevokeInvitation { nonce } => Self::RevokeInvitation { nonce },
            Command::AddKeys { expected_revision, transport_key, signing_key } => {
                Self::AddKeys { expected_revision, transport_key, signing_key }
            }
            Command::RetireKeys { transport_key } => Self::RetireKeys { transport_key },
        }
    }
}

impl internal::Command {
    /// The same command in the released enum, if that has it.
    pub fn into_released(self) -> Option<Command> {
        Some(match self {
            Self::Admit(admission) => Command::Admit(admission),
            Self::UpdateMember(update) => Command::UpdateMember(update),
            Self::Decide { votes } => Command::Decide { votes },
            Self::Register { items, release } => Command::Register { items, release },
            Self::Revise { key, expected_revision, text, release } => {
                Command::Revise { key, expected_revision, text, release }
            }
            Self::Retire { key, expected_revision, successor } => Command::Retire { key, expected_revision, successor },
            Self::PublishRelease { release, chunk, bytes } => Command::PublishRelease { release, chunk, bytes },
            Self::ActivateRelease { release, chunks, sha256 } => Command::ActivateRelease { release, chunks, sha256 },
            Self::RaiseRingVersion { version } => Command::RaiseRingVersion { version },
            Self::RenewRaftId { lost } => Command::RenewRaftId { lost },
            Self::Batch(changes) => Command::Batch(changes),
            Self::RegisterNewer(items) => Command::RegisterNewer(items),
            Self::RevokeInvitation { nonce } => Command::RevokeInvitation { nonce },
            Self::AddKeys { expected_revision, transport_key, signing_key } => {
                Command::AddKeys { expected_revision, transport_key, signing_key }
            }
            Self::RetireKeys { transport_key } => Command::RetireKeys { transport_key },
            Self::ChangePair(_) | Self::Govern(_) => return None,
        })
    }
}
