//! The outcomes of commands. They are stored to answer replays, so released encodings must not change.

use consensus_base::time::Timestamp;
use cpi::ids::{MemberId, StableKey};
use serde::{Deserialize, Serialize};

/// Why a command, or one identifier in it, was refused. A refusal changes nothing.
///
/// The string fields are stored and hashed into the replicated state, so their wording must not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The signing key belongs to no member.
    #[error("the signing key belongs to no member of the federation")]
    UnknownSigner,
    /// The signer is suspended or expelled.
    #[error("member {member} is not active, so it may not change the registry")]
    SignerNotActive {
        /// The signer.
        member: MemberId,
    },
    /// The sequence number is older than the deduplication window.
    #[error("sequence {sequence} is older than the {window} remembered ones: sign the command again")]
    SequenceTooOld {
        /// The command's sequence number.
        sequence: u64,
        /// The size of the window.
        window: u64,
    },
    /// The same key signed two different commands with one sequence.
    #[error("sequence {sequence} was already used for another command: the key is in use on two nodes")]
    Equivocation {
        /// The reused sequence number.
        sequence: u64,
    },
    /// A field is invalid.
    #[error("field {field}: expected {expected}")]
    Invalid {
        /// The field's name.
        field: String,
        /// A description of a valid value.
        expected: String,
    },
    /// The enterprise is not in the issuer's admission.
    #[error("enterprise {enterprise} is not among those that member {member} was admitted with")]
    ForeignEnterprise {
        /// The code in the identifier.
        enterprise: String,
        /// The issuer.
        member: MemberId,
    },
    /// Another member owns the identifier.
    #[error("{key} was registered by member {owner}; only the owner can change it")]
    OwnedByOther {
        /// The identifier.
        key: StableKey,
        /// Its owner.
        owner: MemberId,
        /// When the owner registered it.
        since: Timestamp,
    },
    /// The object is at another revision.
    #[error("revision {expected} was expected, but it is at revision {found}")]
    RevisionMismatch {
        /// The revision given in the command.
        expected: u64,
        /// The current revision.
        found: u64,
    },
    /// There is no such object.
    #[error("there is no {what}")]
    NotFound {
        /// A description of the missing object.
        what: String,
    },
    /// The identifier is retired.
    #[error("{key} is retired; register another one")]
    Retired {
        /// The identifier.
        key: StableKey,
    },
    /// The new text has another key.
    #[error("the new text has key {found}, so it is a different identifier from {expected}: register it instead")]
    OtherIdentity {
        /// The key that was to be revised.
        expected: StableKey,
        /// The key of the text.
        found: StableKey,
    },
    /// The invitation was used.
    #[error("the invitation was used already")]
    InvitationUsed,
    /// The name, key or place is taken.
    #[error("{what} is taken by member {member}")]
    Taken {
        /// A description of the conflicting value.
        what: String,
        /// The member that holds it.
        member: MemberId,
    },
    /// More approvals are needed.
    #[error("{have} of {need} approvals")]
    NeedsApprovals {
        /// Number of valid approvals.
        have: u32,
        /// How many are needed.
        need: u32,
    },
    /// The last active member cannot be suspended or expelled.
    #[error("the last active member cannot be suspended or expelled")]
    LastMember,
}

impl Refusal {
    /// A short name for metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::UnknownSigner => "unknown_signer",
            Self::SignerNotActive { .. } => "not_active",
            Self::SequenceTooOld { .. } => "sequence_too_old",
            Self::Equivocation { .. } => "equivocation",
            Self::Invalid { .. } => "invalid",
            Self::ForeignEnterprise { .. } => "foreign_enterprise",
            Self::OwnedByOther { .. } => "foreign_identifier",
            Self::RevisionMismatch { .. } => "stale",
            Self::NotFound { .. } => "not_found",
            Self::Retired { .. } => "retired",
            Self::OtherIdentity { .. } => "other_identity",
            Self::InvitationUsed => "invitation_used",
            Self::Taken { .. } => "taken",
            Self::NeedsApprovals { .. } => "needs_approvals",
            Self::LastMember => "last_member",
        }
    }
}

/// The outcome for one identifier in a registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemOutcome {
    /// The identifier was registered.
    Registered {
        /// Its key.
        key: StableKey,
        /// Its revision.
        revision: u64,
    },
    /// This member has already registered the same text; nothing changed.
    Unchanged {
        /// Its key.
        key: StableKey,
        /// Its revision.
        revision: u64,
    },
    /// The identifier was refused.
    Refused(Refusal),
}

impl ItemOutcome {
    /// The refusal, if it is one.
    pub fn refusal(&self) -> Option<&Refusal> {
        if let Self::Refused(refusal) = self { Some(refusal) } else { None }
    }
}

/// The outcome of one change in a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeOutcome {
    /// Each identifier of a registration, in the order given.
    Registered(Vec<ItemOutcome>),
    /// An identifier changed.
    Changed {
        /// The identifier.
        key: StableKey,
        /// Its new revision.
        revision: u64,
    },
    /// Nothing changed.
    Refused(Refusal),
}

impl ChangeOutcome {
    /// All refusals, of the whole change or of individual identifiers.
    pub fn refusals(&self) -> impl Iterator<Item = &Refusal> {
        let (whole, items): (Option<&Refusal>, &[ItemOutcome]) = match self {
            Self::Registered(items) => (None, items),
            Self::Refused(refusal) => (Some(refusal), &[]),
            Self::Changed { .. } => (None, &[]),
        };
        whole.into_iter().chain(items.iter().filter_map(ItemOutcome::refusal))
    }
}

impl From<ChangeOutcome> for Response {
    fn from(outcome: ChangeOutcome) -> Self {
        match outcome {
            ChangeOutcome::Registered(items) => Self::Registered(items),
            ChangeOutcome::Changed { key, revision } => Self::IdentifierChanged { key, revision },
            ChangeOutcome::Refused(refusal) => Self::Refused(refusal),
        }
    }
}

/// The outcome of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The genesis was applied.
    Founded,
    /// A member was admitted.
    Admitted {
        /// Its id.
        member: MemberId,
        /// Its id in Raft.
        raft_id: u64,
    },
    /// A member's record changed.
    MemberChanged {
        /// The affected member.
        member: MemberId,
        /// Its new revision.
        revision: u64,
        /// Its id in Raft.
        raft_id: u64,
    },
    /// Each identifier of a registration, in the order given.
    Registered(Vec<ItemOutcome>),
    /// An identifier changed.
    IdentifierChanged {
        /// The identifier.
        key: StableKey,
        /// Its new revision.
        revision: u64,
    },
    /// A chunk of a dictionary release was stored.
    ChunkStored,
    /// A dictionary release was activated.
    ReleaseActive {
        /// Its number.
        release: u32,
    },
    /// The policy was replaced.
    PolicySet {
        /// Its revision.
        revision: u64,
    },
    /// The ring version was raised.
    RingVersion {
        /// The new ring version.
        version: u32,
    },
    /// Nothing changed.
    Refused(Refusal),
    /// Each change of a batch, in the order given.
    Batch(Vec<ChangeOutcome>),
    /// An invitation was revoked.
    InvitationRevoked,
}

impl Response {
    /// The refusal, if it is one.
    pub fn refusal(&self) -> Option<&Refusal> {
        if let Self::Refused(refusal) = self { Some(refusal) } else { None }
    }

    /// All refusals, of the whole command or of individual identifiers.
    pub fn refusals(&self) -> impl Iterator<Item = &Refusal> {
        let (items, changes): (&[ItemOutcome], &[ChangeOutcome]) = match self {
            Self::Registered(items) => (items, &[]),
            Self::Batch(changes) => (&[], changes),
            _ => (&[], &[]),
        };
        let of_changes = changes.iter().flat_map(ChangeOutcome::refusals);
        self.refusal().into_iter().chain(items.iter().filter_map(ItemOutcome::refusal)).chain(of_changes)
    }
}
