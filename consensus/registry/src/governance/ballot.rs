//! A proposal as the registry keeps it, with its votes.

use super::Rules;
use crate::keys;
use crate::kv::KvRead;
use crate::row::rows;
use consensus_base::codec;
use consensus_base::time::Timestamp;
use cpi::ids::{ContentDigest, MemberId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The digest of a [`Change`], of a gossiped proposal or of a join.
pub type ProposalId = [u8; 32];

/// A change that the registry applies once it has enough votes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Replaces the rules.
    Rules {
        /// The revision that is replaced; 0 at first.
        expected_revision: u64,
        /// The new rules.
        rules: Rules,
    },
    /// Changes the dictionary.
    Dictionary {
        /// An encoded [`cpi::dictionary::difference::Difference`].
        #[serde(with = "codec::bytes")]
        difference: Vec<u8>,
    },
}

impl Change {
    /// Members that propose the same change get the same id, and so vote on one proposal.
    pub fn id(&self) -> ProposalId {
        let encoded = codec::encode(1, &("change", self)).expect("plain fields");
        ContentDigest::of(&encoded).0
    }
}

/// What a ballot is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// A gossiped proposal or a waiting join. The ballot has only the votes against it.
    External,
    /// The admission of a member that is on probation. It has the id of the join.
    Probation(MemberId),
    /// A change of the rules or the dictionary.
    Change(Change),
}

/// An open proposal and its votes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ballot {
    /// The proposal's id.
    pub id: ProposalId,
    /// What it is about.
    pub subject: Subject,
    /// The member that opened the ballot.
    pub proposer: MemberId,
    /// The proposer's reason; may be empty.
    pub reason: String,
    /// When it was opened, in registry time.
    pub opened_at: Timestamp,
    /// When it lapses, in registry time. A probation does not.
    pub expires_at: Option<Timestamp>,
    /// The members in favour, whether they are counted or not.
    pub in_favour: BTreeSet<MemberId>,
    /// Likewise, those against.
    pub against: BTreeSet<MemberId>,
}

impl Ballot {
    /// Whether it has not lapsed at registry time `now`.
    pub fn is_open(&self, now: Timestamp) -> bool {
        self.expires_at.is_none_or(|expires_at| now < expires_at)
    }

    /// Replaces the vote of `member`.
    pub(crate) fn record(&mut self, member: MemberId, in_favour: bool) {
        self.in_favour.remove(&member);
        self.against.remove(&member);

        if !in_favour {
            self.against.insert(member);
        } else if self.subject != Subject::External {
            self.in_favour.insert(member);
        }
    }
}

pub(crate) fn ballot_key(id: &ProposalId) -> Vec<u8> {
    keys::join(keys::BALLOTS, &[id])
}

/// All ballots by id, including those that have lapsed since the last [`super::Action`].
pub(crate) fn ballots(kv: &dyn KvRead) -> Vec<Ballot> {
    rows(kv, keys::BALLOTS)
}
