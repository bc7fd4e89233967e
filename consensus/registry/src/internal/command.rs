//! Every command of the registry.

use crate::command;
use crate::command::{Admission, IdentifierChange, MemberUpdate, NewKey, NewerRegistration, Registration};
use crate::governance::{Action, ELECTORATE_FROM};
use crate::witness::{PAIRS_FROM, PairChange};
use cpi::ids::StableKey;

/// A command to the registry state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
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
    /// Changes the signer's pair of nodes, as when its standby takes over. Requires ring version [`PAIRS_FROM`].
    ChangePair(Box<PairChange>),
    /// Proposes, votes or attests. Requires ring version [`ELECTORATE_FROM`].
    Govern(Box<Action>),
}

impl Command {
    /// The ring version that the command requires. Replicas that do not support it halt at the entry.
    pub fn ring_version(&self) -> u32 {
        match self {
            Self::RegisterNewer(_) => 2,
            Self::RevokeInvitation { .. } | Self::AddKeys { .. } | Self::RetireKeys { .. } => command::GOVERNANCE_FROM,
            Self::ChangePair(_) => PAIRS_FROM,
            Self::Govern(_) => ELECTORATE_FROM,
            _ => 1,
        }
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
