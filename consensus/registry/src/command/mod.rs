//! Registry commands and the log entries that carry them. Commands are signed and entries are replayed, so their
//! encodings must not change.
//!
//! A new command needs a variant at the end of [`Command`], a ring version, and an encoding in `encoding.rs`.

mod encoding;
mod entry;
#[cfg(test)]
mod tests;

use crate::governance::{Action, ELECTORATE_FROM};
use crate::witness::{PAIRS_FROM, PairChange};
use consensus_base::codec;
use consensus_base::codec::CodecError;
use consensus_base::envelope::Federation;
use cpi::ids::{MemberId, StableKey};
use cpi::resource::RegionPlace;
use serde::{Deserialize, Serialize};

pub use entry::{Entry, EntryBody, Statement, StatementError, genesis_entry, statement_entry};

/// The newest ring version that this release supports. Behaviour that older releases lack is gated on a higher ring
/// version, which is raised once every replica supports it.
///
/// - 1: the initial version.
/// - 2: identifiers of later versions are registered verbatim ([`Command::RegisterNewer`]), and refusals from `apply`
///   contain no parser error text.
/// - 3: an expelled member's identifiers can be taken over by a member with the same enterprise code; members vote on
///   each other's enterprise codes.
/// - 4: a dictionary release is activated only if its chunks form a valid release that succeeds the previous one.
/// - 5: the number of keys that a member has at one time is limited.
/// - 6: granting an enterprise code needs the vote of a member that holds it; the policy can require a majority;
///   invitations can be revoked; members vote on each other's location; keys are added and retired in separate steps.
/// - 7: the registry is the [witness](crate::witness) for regions that have a standby node.
/// - 8: members can be dormant or on probation, and can vote against a proposal; admission can have its own threshold;
///   members can name and exclude Raft's voters; a change to an entry of the dictionary needs a vote.
/// - 9: every counted member runs release 0.6 or later. It adds no command and changes no rule.
pub const RING_VERSION_MAX: u32 = 9;
/// The ring version that a node's features assume. Each node raises the registry to it without asking the other members.
/// Lower versions remain only so that a log replays to the same state.
pub const RING_VERSION_BASELINE: u32 = 8;
/// The first ring version in which identifiers of expelled members can be taken over.
pub(crate) const LEFT_BEHIND_FROM: u32 = 3;
/// The first ring version that accepts votes for [`super::Proposal::Enterprises`].
pub const ENTERPRISES_FROM: u32 = 3;
/// The first ring version in which every replica validates a dictionary release before activating it.
pub(crate) const RELEASES_READ_FROM: u32 = 4;
/// The first ring version that limits a member to [`super::member::KEYS_MAX`] keys of each kind.
pub(crate) const KEYS_BOUND_FROM: u32 = 5;
/// The first ring version with the rules and commands that [`RING_VERSION_MAX`] lists for version 6.
pub const GOVERNANCE_FROM: u32 = 6;
/// Format version of commands and entries.
const VERSION: u8 = 2;
/// The largest command, in bytes, so that one entry never stops replication.
pub const COMMAND_BYTES_MAX: usize = 256 << 10;
/// Maximum number of identifiers in one command.
pub const REGISTRATIONS_MAX: usize = 500;
/// Maximum size of one chunk of a dictionary release, in bytes.
pub const RELEASE_CHUNK_BYTES_MAX: usize = 192 << 10;

/// A command to the registry state machine.
///
/// Sign and decode it with [`Command::to_bytes`] and [`Command::from_bytes`]. The derived encoding is only a part of that
/// format, and depends on the order of the variants.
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
        /// At most [`REGISTRATIONS_MAX`].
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
    /// [`REGISTRATIONS_MAX`] identifiers in total.
    Batch(Vec<IdentifierChange>),
    /// Registers up to [`REGISTRATIONS_MAX`] identifiers that the members cannot decode, each independently. Requires
    /// ring version 2.
    RegisterNewer(Vec<NewerRegistration>),
    /// Revokes an invitation that the signer issued. Requires ring version [`GOVERNANCE_FROM`].
    RevokeInvitation {
        /// The invitation's nonce.
        nonce: [u8; 16],
    },
    /// Starts a key rotation: adds keys to the signer's record. The current keys stay first and do not expire, so the
    /// member may switch at any later time. Requires ring version [`GOVERNANCE_FROM`].
    AddKeys {
        /// The member's revision that this replaces.
        expected_revision: u64,
        /// The additional transport key.
        transport_key: NewKey,
        /// The additional signing key.
        signing_key: NewKey,
    },
    /// Ends a key rotation: removes all of the member's keys at once, except the one that signs this command and
    /// `transport_key`. Requires ring version [`GOVERNANCE_FROM`].
    RetireKeys {
        /// The transport key that remains.
        transport_key: [u8; 32],
    },
    /// Changes the signer's pair of nodes, as when its standby takes over. Requires ring version [`PAIRS_FROM`].
    #[serde(skip)]
    ChangePair(Box<PairChange>),
    /// Proposes, votes or attests. Requires ring version [`ELECTORATE_FROM`].
    #[serde(skip)]
    Govern(Box<Action>),
}

impl Command {
    /// The ring version that the command requires. Replicas that do not support it halt at the entry.
    pub fn ring_version(&self) -> u32 {
        match self {
            Self::Decide { votes } => votes.first().map_or(1, |vote| crate::motion::ring_version_of(vote)),
            Self::RegisterNewer(_) => 2,
            Self::RevokeInvitation { .. } | Self::AddKeys { .. } | Self::RetireKeys { .. } => GOVERNANCE_FROM,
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

/// Admits a new member. Signed by an active member; `approvals` come from others if the policy requires more than one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// Consumed by this admission, so that an invitation can be used only once.
    pub invitation_nonce: [u8; 16],
    /// The new member's region and location.
    pub place: RegionPlace,
    /// Its ed25519 transport key.
    pub transport_key: [u8; 32],
    /// Its ed25519 signing key.
    pub signing_key: [u8; 32],
    /// Its listen addresses, as multiaddrs.
    pub addresses: Vec<String>,
    /// Enterprise codes that it may register under.
    pub enterprises: Vec<String>,
    /// The joiner's signed request ([`consensus_base::envelope::StatementKind::JoinRequest`]). Proves that it holds both keys
    /// and asked for this region.
    pub request: Vec<u8>,
    /// Envelopes of [`consensus_base::envelope::StatementKind::Approval`] over [`Admission::approval_of`] by other members.
    pub approvals: Vec<Vec<u8>>,
}

impl Admission {
    /// The hash that an approval signs. Covers the joiner's request and the enterprise codes that it is admitted with.
    pub fn approval_of(request: &[u8], enterprises: &[String]) -> [u8; 32] {
        let body = codec::encode(VERSION, &(request, enterprises)).expect("plain fields");
        cpi::ids::ContentDigest::of(&body).0
    }
}

/// The request that a joiner signs with its signing key ([`consensus_base::envelope::StatementKind::JoinRequest`]) before
/// it is admitted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The nonce of the invitation being used.
    pub invitation_nonce: [u8; 16],
    /// The joiner's region and location.
    pub place: RegionPlace,
    /// Its ed25519 transport key.
    pub transport_key: [u8; 32],
    /// Its listen addresses, as multiaddrs.
    pub addresses: Vec<String>,
    /// The transport key's signature over [`JoinRequest::transport_claim`]: proves that the joiner has it.
    pub transport_proof: Vec<u8>,
}

impl JoinRequest {
    /// The message that the transport key signs to bind itself to this signing key and invitation.
    pub fn transport_claim(signing_key: &[u8; 32], invitation_nonce: &[u8; 16]) -> Vec<u8> {
        [b"causeway/transport-claim/1\0".as_slice(), signing_key, invitation_nonce].concat()
    }

    /// Encodes the request for signing.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(VERSION, self).expect("a join request has only plain fields")
    }

    /// Decodes a signed request body.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(VERSION, bytes, 16 << 10)
    }
}

/// Changes to a member's own record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberUpdate {
    /// The member's revision that this replaces.
    pub expected_revision: u64,
    /// New addresses; `None` keeps the current ones.
    pub addresses: Option<Vec<String>>,
    /// A new transport key. The old one stays valid for the overlap period.
    pub transport_key: Option<NewKey>,
    /// A new signing key. The old one stays valid for the overlap period.
    pub signing_key: Option<NewKey>,
}

/// A replacement key with a proof of possession.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewKey {
    /// The ed25519 public key.
    pub key: [u8; 32],
    /// Its signature over [`NewKey::claim`].
    pub proof: Vec<u8>,
}

impl NewKey {
    /// The message that the new key signs: the federation, the member, and the member revision being replaced.
    pub fn claim(federation: &Federation, member: MemberId, expected_revision: u64) -> Vec<u8> {
        let (member, revision) = (member.0.to_be_bytes(), expected_revision.to_be_bytes());
        [b"causeway/new-key/1\0".as_slice(), &federation.id, &member, &revision].concat()
    }

    /// Whether `proof` is a valid signature of `claim`.
    pub fn holds(&self, claim: &[u8]) -> bool {
        let key = ed25519_dalek::VerifyingKey::from_bytes(&self.key).ok();
        let signature = ed25519_dalek::Signature::from_slice(&self.proof).ok();
        key.zip(signature).is_some_and(|(key, signature)| key.verify_strict(claim, &signature).is_ok())
    }
}

/// One identifier to register.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// Its canonical text, as it is signed and stored.
    pub text: String,
}

/// An identifier of a later version than the members can decode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewerRegistration {
    /// Its stable key, as its owner's newer software computes it.
    pub key: StableKey,
    /// Its text, as it is signed and stored.
    pub text: String,
}

/// One identifier change in a batch. This is a separate type so that batches cannot nest, which bounds the decoder's
/// stack depth.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentifierChange {
    /// As [`Command::Register`].
    Register {
        /// The identifiers.
        items: Vec<Registration>,
        /// The dictionary release that they were checked against.
        release: u32,
    },
    /// As [`Command::Revise`].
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
    /// As [`Command::Retire`].
    Retire {
        /// The identifier to retire.
        key: StableKey,
        /// The identifier's current revision.
        expected_revision: u64,
        /// The identifier that replaces it, if any.
        successor: Option<StableKey>,
    },
}

impl IdentifierChange {
    /// Number of identifiers that the change affects.
    pub fn items(&self) -> usize {
        if let Self::Register { items, .. } = self { items.len() } else { 1 }
    }
}
