//! Proposals and votes. A proposal takes effect once as many members have signed it as the policy requires. Format
//! version 1.
//!
//! A proposal names the version of the state that it changes (a member's count of status changes, or the policy
//! revision). Members that want the same change therefore sign the same proposal without coordinating, and an old vote
//! cannot count for a later decision. A vote travels in its signed form: by gossip, by anti-entropy, and finally inside
//! [`super::Command::Decide`].

use super::command::{ENTERPRISES_FROM, GOVERNANCE_FROM};
use super::governance::Electorate;
use super::holders;
use super::keys;
use super::kv::KvRead;
use super::member::{MemberRecord, Standing};
use super::policy::FederationPolicy;
use super::row::load;
use super::summary::Summary;
use consensus_base::codec;
use consensus_base::codec::CodecError;
use consensus_base::envelope::{Envelope, Federation, OpenError, StatementKind};
use consensus_base::time::Timestamp;
use cpi::ids::{ContentDigest, MemberId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const VERSION: u8 = 1;
/// Format version of votes for [`Proposal::Recover`]. It differs so that older releases ignore these votes instead of
/// treating them as corrupt.
const RECOVER_VERSION: u8 = 2;
/// Likewise for [`Proposal::Enterprises`].
const ENTERPRISES_VERSION: u8 = 3;
/// Likewise for [`Proposal::Location`].
const LOCATION_VERSION: u8 = 4;
/// Maximum number of enterprise codes in one proposal, so that its votes stay within their size limit.
pub const MOTION_ENTERPRISES_MAX: usize = 64;
/// Maximum length of a reason, in characters.
pub const REASON_CHARS_MAX: usize = 400;
/// Maximum number of votes in one decision.
pub const VOTES_MAX: usize = 64;
/// The largest vote, in bytes: a proposal and a reason.
pub const VOTE_BYTES_MAX: usize = 2 << 10;
/// How long a vote is valid, in ms of registry time.
pub const VOTE_LIFETIME_MS: u64 = 7 * 24 * 3_600 * 1_000;

/// A change that members vote on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proposal {
    /// Suspends, resumes or expels a member.
    Standing {
        /// The affected member.
        member: MemberId,
        /// Its number of earlier status changes ([`MemberRecord::standing_changes`]).
        changes: u64,
        /// The new status.
        standing: Standing,
    },
    /// Sets the federation's policy.
    Policy {
        /// The revision that is replaced; 0 at first.
        expected_revision: u64,
        /// The new policy.
        policy: FederationPolicy,
    },
    /// Restarts the Raft cluster from one member's replica after the quorum is permanently lost. Applied offline on
    /// that member ([`super::Recovery`]), never by [`super::Command::Decide`].
    Recover {
        /// The new epoch: the current one plus 1.
        epoch: u64,
        /// The member whose copy of the registry is kept.
        founder: MemberId,
    },
    /// Sets the enterprise codes that a member may register under. Requires ring version [`ENTERPRISES_FROM`].
    Enterprises {
        /// The affected member.
        member: MemberId,
        /// The revision of its record that is replaced.
        expected_revision: u64,
        /// The complete new list of codes, at most [`MOTION_ENTERPRISES_MAX`].
        enterprises: Vec<String>,
    },
    /// Corrects a member's location, which residency checks use. Requires ring version [`GOVERNANCE_FROM`].
    Location {
        /// The affected member.
        member: MemberId,
        /// The revision of its record that is replaced.
        expected_revision: u64,
        /// The new city code.
        city: String,
        /// The new ISO 3166 country.
        country: String,
    },
}

impl Proposal {
    /// The proposal's id: SHA-256 of its encoding.
    pub fn digest(&self) -> [u8; 32] {
        ContentDigest::of(&codec::encode(VERSION, self).expect("plain fields")).0
    }

    /// The affected member, if any.
    pub fn about(&self) -> Option<MemberId> {
        match self {
            Self::Standing { member, .. } | Self::Enterprises { member, .. } | Self::Location { member, .. } => {
                Some(*member)
            }
            Self::Policy { .. } | Self::Recover { .. } => None,
        }
    }
}

/// One member's vote for a proposal: the body of a [`StatementKind::Vote`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The proposal being supported.
    pub motion: Proposal,
    /// The voter's reason; at most [`REASON_CHARS_MAX`] characters.
    pub reason: String,
    /// The expiry, in registry time.
    pub until: Timestamp,
}

impl Vote {
    /// Encodes the vote for signing.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(version_of(&self.motion), self).expect("a vote has only plain fields")
    }
}

fn version_of(proposal: &Proposal) -> u8 {
    match proposal {
        Proposal::Standing { .. } | Proposal::Policy { .. } => VERSION,
        Proposal::Recover { .. } => RECOVER_VERSION,
        Proposal::Enterprises { .. } => ENTERPRISES_VERSION,
        Proposal::Location { .. } => LOCATION_VERSION,
    }
}

/// The ring version that a decision with this vote requires. An invalid vote is refused in every version.
pub(crate) fn ring_version_of(envelope: &[u8]) -> u32 {
    let vote = Envelope::from_bytes(envelope).ok().and_then(|envelope| {
        let format = *envelope.body.first()?;
        codec::decode::<Vote>(format, &envelope.body, VOTE_BYTES_MAX).ok()
    });

    match vote.map(|vote| vote.motion) {
        Some(Proposal::Enterprises { .. }) => ENTERPRISES_FROM,
        Some(Proposal::Location { .. }) => GOVERNANCE_FROM,
        Some(Proposal::Policy { policy, .. }) if policy.is_majority() => GOVERNANCE_FROM,
        _ => 1,
    }
}

/// A vote with a verified signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedVote {
    /// The signing key.
    pub key: [u8; 32],
    /// The decoded vote.
    pub vote: Vote,
    /// SHA-256 of the envelope as sent.
    pub digest: [u8; 32],
    /// The envelope as sent.
    pub envelope: Vec<u8>,
}

/// Why bytes are not a valid vote.
///
/// Do not reword these messages. The registry copies them into refusals, which are part of the replica hash.
#[derive(Debug, thiserror::Error)]
pub enum VoteError {
    /// The envelope is invalid.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The body is not a vote.
    #[error("the signed body is not a vote on a motion")]
    Body(#[source] CodecError),
    /// The reason is too long.
    #[error("reason: expected at most {REASON_CHARS_MAX} characters")]
    Reason,
}

impl SignedVote {
    /// Decodes and verifies an envelope.
    pub fn open(envelope: Vec<u8>, federation: &Federation) -> Result<Self, VoteError> {
        Self::open_at(envelope, federation, u32::MAX)
    }

    /// Like [`SignedVote::open`], but rejects vote formats newer than `ring_version`, exactly as an older release
    /// would.
    pub(super) fn open_at(envelope: Vec<u8>, federation: &Federation, ring_version: u32) -> Result<Self, VoteError> {
        let opened = Envelope::open(&envelope, StatementKind::Vote, federation)?;
        let found = match opened.body.first() {
            Some(&RECOVER_VERSION) => RECOVER_VERSION,
            Some(&ENTERPRISES_VERSION) if ring_version >= ENTERPRISES_FROM => ENTERPRISES_VERSION,
            Some(&LOCATION_VERSION) if ring_version >= GOVERNANCE_FROM => LOCATION_VERSION,
            _ => VERSION,
        };
        let vote: Vote = codec::decode(found, &opened.body, VOTE_BYTES_MAX).map_err(VoteError::Body)?;
        let expected = version_of(&vote.motion);
        if found != expected {
            return Err(VoteError::Body(CodecError::Version { found, expected }));
        }
        if vote.reason.chars().count() > REASON_CHARS_MAX {
            return Err(VoteError::Reason);
        }
        Ok(Self { key: opened.key, vote, digest: ContentDigest::of(&envelope).0, envelope })
    }
}

/// The vote count of a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tally {
    /// Active members whose votes count.
    pub by: BTreeSet<MemberId>,
    /// Number of votes required.
    pub need: u32,
}

impl Tally {
    /// Number of valid votes.
    pub fn have(&self) -> u32 {
        u32::try_from(self.by.len()).unwrap_or(u32::MAX)
    }

    /// Whether the proposal has the required number of votes.
    pub fn is_enough(&self) -> bool {
        self.have() >= self.need
    }

    /// Number of votes still required.
    pub fn missing(&self) -> u32 {
        self.need.saturating_sub(self.have())
    }
}

/// The member that signs with `key` at registry time, if it is active.
pub(super) fn active_signer(kv: &dyn KvRead, summary: &Summary, key: &[u8; 32]) -> Option<MemberRecord> {
    load::<MemberId>(kv, &keys::join(keys::SIGNERS, &[key]))
        .and_then(|member| load::<MemberRecord>(kv, &keys::member(member)))
        .filter(|record| record.standing == Standing::Active && record.signs_with(key, summary.time))
}

/// The active members that sign with `keys`.
pub(super) fn active_signers<'a>(
    kv: &dyn KvRead,
    summary: &Summary,
    keys: impl Iterator<Item = &'a [u8; 32]>,
) -> BTreeSet<MemberId> {
    keys.filter_map(|key| active_signer(kv, summary, key)).map(|record| record.member).collect()
}

/// Counts the votes of the electorate among `voters`, less those who have since voted against. The policy sets the
/// required number, capped at the number of eligible members. A member cannot vote on its own status, except that its
/// vote alone is enough to suspend or expel itself.
///
/// If it `guards_codes`, it also requires the vote of each enterprise code's holder, whether that is counted or not.
pub(super) fn tally<'a>(
    kv: &dyn KvRead,
    summary: &Summary,
    proposal: &Proposal,
    voters: impl Iterator<Item = &'a [u8; 32]>,
    guards_codes: bool,
) -> Tally {
    let electorate = Electorate::of(kv, summary);
    let voters = &active_signers(kv, summary, voters) - &electorate.against(&proposal.digest());

    let abstains = match proposal {
        Proposal::Standing { member, standing: status, .. } => {
            if voters.contains(member) && *status != Standing::Active {
                return Tally { by: BTreeSet::from([*member]), need: 1 };
            }
            Some(*member)
        }
        // A member cannot vote on its own enterprise codes or location, unless it is the only counted member.
        Proposal::Enterprises { member, .. } | Proposal::Location { member, .. } => {
            (electorate.size() > 1).then_some(*member)
        }
        Proposal::Policy { .. } | Proposal::Recover { .. } => None,
    };

    let mut by = electorate.counted(&voters);
    by.retain(|member| Some(*member) != abstains);
    let eligible = electorate.size() - u64::from(abstains.is_some_and(|member| electorate.counts(member)));
    let tally = Tally { by, need: electorate.need_among(eligible) };

    if guards_codes { holders::require(tally, &holders::missing_for(kv, proposal, &voters)) } else { tally }
}
