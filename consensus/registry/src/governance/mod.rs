//! Who votes, and the proposals that the registry itself keeps. Ring version 8.
//!
//! The [`Electorate`] is the active members, less those that are *dormant* or on *probation*. Every threshold is
//! counted among them. The [`Rules`] extend the policy, which cannot gain fields.
//!
//! Votes on a member's status, on the policy and on a recovery are [gossiped](crate::membership), because they must
//! work without a quorum. Everything else that members vote on needs the quorum anyway, and may
//! be larger than a gossiped vote, so it is a [`Ballot`] in the registry. A ballot also holds the votes against a
//! gossiped proposal or a join.
//!
//! No clock decides who votes. Each node measures absences and probations in its own elapsed time ([`Attendance`]),
//! and signs an [`Attestation`]. The registry acts once enough members agree.
//!
//! The encodings of these types, and the refusals of `state/governance`, are part of the replica hash.

mod attendance;
mod ballot;
mod electorate;
mod read;
mod rules;

pub use attendance::{Attendance, Contact};
pub use ballot::{Ballot, Change, ProposalId, Subject};
pub use electorate::{Elector, Electorate, VotingStatus};
pub use read::Publication;
pub use rules::{NOTICE_MS_DEFAULT, Rules};

pub(super) use ballot::{ballot_key, ballots};
pub(super) use electorate::{elector, elector_key};
pub(super) use read::publication_key;
pub(super) use rules::{StoredRules, stored_rules};

use consensus_base::codec;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The first ring version with [`Action`].
pub const ELECTORATE_FROM: u32 = 8;
/// The largest difference of the dictionary in one command, in bytes of JSON.
pub const DIFFERENCE_BYTES_MAX: usize = 240 << 10;

/// What a member does in the federation's governance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Opens a proposal with the signer's vote. If it is open already, this is a vote for it.
    Propose {
        /// What would change.
        change: Change,
        /// Shown to the other members.
        reason: String,
    },
    /// Casts or changes the signer's vote. For a gossiped proposal or a join, a vote in favour only withdraws the one
    /// against.
    Vote {
        /// The proposal.
        id: ProposalId,
        /// `false` is a vote against.
        in_favour: bool,
    },
    /// Adds entries to the dictionary at once. Refused if they need a vote.
    AddEntries {
        /// An encoded [`cpi::dictionary::difference::Difference`].
        #[serde(with = "codec::bytes")]
        difference: Vec<u8>,
    },
    /// Replaces the signer's attestation.
    Attest(Attestation),
    /// Ends the signer's dormancy, and voids the attestations of its absence.
    Return,
}

/// What a member's node has observed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attestation {
    /// The members that have been away for the notice period, each with its [`Elector::returns`] during that time.
    pub absent: BTreeMap<MemberId, u64>,
    /// The members that have been on probation for the notice period.
    pub probation_over: BTreeSet<MemberId>,
    /// Whether the other members have failed to dial the signer.
    pub is_outbound_only: bool,
}
