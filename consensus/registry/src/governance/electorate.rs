//! The members whose votes count, and the thresholds among them.

use super::{Ballot, ProposalId, ballot_key, stored_rules};
use crate::keys;
use crate::kv::KvRead;
use crate::member::{MemberRecord, Standing};
use crate::motion::Tally;
use crate::policy::FederationPolicy;
use crate::row::{load, rows};
use crate::summary::Summary;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The record of a member's absence and probation. A member without one is counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Elector {
    /// The member.
    pub member: MemberId,
    /// When it became dormant, in registry time.
    pub dormant_since: Option<Timestamp>,
    /// How often it has returned. An attestation names this number, so that an old one cannot count for a later absence.
    pub returns: u64,
    /// The members that attest its absence.
    pub absent_by: BTreeSet<MemberId>,
    /// While it is on probation, the ballot on its admission.
    pub probation: Option<ProposalId>,
    /// The members that attest the end of its probation.
    pub probation_over_by: BTreeSet<MemberId>,
    /// Whether it has reported that other members cannot dial it.
    pub is_outbound_only: bool,
}

impl Elector {
    pub(super) fn new(member: MemberId) -> Self {
        Self {
            member,
            dormant_since: None,
            returns: 0,
            absent_by: BTreeSet::new(),
            probation: None,
            probation_over_by: BTreeSet::new(),
            is_outbound_only: false,
        }
    }
}

pub(crate) fn elector_key(member: MemberId) -> Vec<u8> {
    keys::join(keys::ELECTORS, &[&member.0.to_be_bytes()])
}

pub(crate) fn elector(kv: &dyn KvRead, member: MemberId) -> Elector {
    load(kv, &elector_key(member)).unwrap_or_else(|| Elector::new(member))
}

/// Whether a member's votes count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VotingStatus {
    /// They do.
    Counted,
    /// Too few members have admitted it, and the notice period has not passed.
    Probation,
    /// It has been away for the notice period.
    Dormant,
    /// It is suspended or expelled, or no member.
    Inactive,
}

/// The electorate in one state of the registry. Before ring version 8, it is the active members.
pub struct Electorate<'k> {
    kv: &'k dyn KvRead,
    now: Timestamp,
    policy: FederationPolicy,
    /// The active members that are not counted.
    uncounted: BTreeMap<MemberId, VotingStatus>,
    size: u64,
}

fn is_active(kv: &dyn KvRead, member: MemberId) -> bool {
    load::<MemberRecord>(kv, &keys::member(member)).is_some_and(|record| record.standing == Standing::Active)
}

impl<'k> Electorate<'k> {
    pub(crate) fn of(kv: &'k dyn KvRead, summary: &Summary) -> Self {
        let mut uncounted = BTreeMap::new();
        for elector in rows::<Elector>(kv, keys::ELECTORS) {
            let status = match (elector.probation, elector.dormant_since) {
                (Some(_), _) => VotingStatus::Probation,
                (None, Some(_)) => VotingStatus::Dormant,
                (None, None) => continue,
            };
            if is_active(kv, elector.member) {
                uncounted.insert(elector.member, status);
            }
        }

        // If the last counted member leaves, the others must still be able to decide.
        if uncounted.len() as u64 >= summary.active_members {
            uncounted.clear();
        }

        let size = summary.active_members - uncounted.len() as u64;
        Self { kv, now: summary.time, policy: load(kv, keys::POLICY).unwrap_or_default(), uncounted, size }
    }

    /// The number of counted members.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Whether the votes of `member` count, and if not, why.
    pub fn status(&self, member: MemberId) -> VotingStatus {
        match self.uncounted.get(&member) {
            Some(status) => *status,
            None if is_active(self.kv, member) => VotingStatus::Counted,
            None => VotingStatus::Inactive,
        }
    }

    /// Whether the votes of `member` count.
    pub fn counts(&self, member: MemberId) -> bool {
        self.status(member) == VotingStatus::Counted
    }

    /// The counted ones among `members`.
    pub fn counted(&self, members: &BTreeSet<MemberId>) -> BTreeSet<MemberId> {
        members.iter().copied().filter(|member| self.counts(*member)).collect()
    }

    /// The votes that a decision needs if `eligible` counted members may vote on it.
    pub fn need_among(&self, eligible: u64) -> u32 {
        self.policy.approvals_needed(self.size, eligible)
    }

    /// The votes that a decision needs if all counted members may vote on it.
    pub fn need(&self) -> u32 {
        self.need_among(self.size)
    }

    /// The approvals that an admission needs if nobody votes against it.
    pub fn admission_need(&self) -> u32 {
        self.need().min(stored_rules(self.kv).rules.admission_cap.unwrap_or(u32::MAX))
    }

    /// Counts the votes of `members` for a decision.
    pub fn tally(&self, members: &BTreeSet<MemberId>) -> Tally {
        Tally { by: self.counted(members), need: self.need() }
    }

    /// The members that have voted against the proposal `id`.
    pub fn against(&self, id: &ProposalId) -> BTreeSet<MemberId> {
        let ballot: Option<Ballot> = load(self.kv, &ballot_key(id));
        ballot.filter(|ballot| ballot.is_open(self.now)).map(|ballot| ballot.against).unwrap_or_default()
    }

    /// Whether the votes `against` an admission make it need as many as any decision. That of a member which has since
    /// become dormant still does.
    pub fn is_opposed(&self, against: &BTreeSet<MemberId>) -> bool {
        against.iter().any(|member| matches!(self.status(*member), VotingStatus::Counted | VotingStatus::Dormant))
    }

    /// Counts the `approvers` of the join `id`.
    pub fn admission_tally(&self, id: &ProposalId, approvers: &BTreeSet<MemberId>) -> Tally {
        let against = self.against(id);
        let need = if self.is_opposed(&against) { self.need() } else { self.admission_need() };
        Tally { by: self.counted(&(approvers - &against)), need }
    }

    /// Whether `members` include at least half of the counted ones. Two sides of a partition may both have that, but
    /// only one of them has the registry's quorum.
    pub fn is_half(&self, members: &BTreeSet<MemberId>) -> bool {
        2 * self.counted(members).len() as u64 >= self.size
    }
}
