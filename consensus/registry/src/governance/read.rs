//! Reads the rules, the electorate, the ballots and the publishers of dictionary releases.

use super::{Ballot, Elector, Electorate, ProposalId, Rules, ballot_key, ballots, elector, stored_rules};
use crate::row::load;
use crate::{RegistryReader, Tally, holders, keys, motion};
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Who published a dictionary release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publication {
    /// The member that published or proposed it.
    pub publisher: MemberId,
    /// The members that voted for it; empty if it needed no vote.
    pub approvers: BTreeSet<MemberId>,
}

pub(crate) fn publication_key(release: u32) -> Vec<u8> {
    keys::join(keys::PUBLICATIONS, &[&release.to_be_bytes()])
}

impl RegistryReader {
    /// The current rules.
    pub fn rules(&self) -> Rules {
        stored_rules(self.kv()).rules
    }

    /// How often the rules have been changed.
    pub fn rules_revision(&self) -> u64 {
        stored_rules(self.kv()).revision
    }

    /// The electorate; `None` before the genesis.
    pub fn electorate(&self) -> Option<Electorate<'_>> {
        Some(Electorate::of(self.kv(), &self.summary()?))
    }

    /// What the registry has recorded of a member's absence and probation.
    pub fn elector(&self, member: MemberId) -> Elector {
        elector(self.kv(), member)
    }

    /// All ballots. One that has lapsed stays until the next [`super::Action`].
    pub fn ballots(&self) -> Vec<Ballot> {
        ballots(self.kv())
    }

    /// One ballot.
    pub fn ballot(&self, id: &ProposalId) -> Option<Ballot> {
        load(self.kv(), &ballot_key(id))
    }

    /// Who published a dictionary release; `None` if that was before ring version 8.
    pub fn publication(&self, release: u32) -> Option<Publication> {
        load(self.kv(), &publication_key(release))
    }

    /// Counts the approvals of the signing keys `approvers` for the join `id`, which asks for these enterprise codes.
    /// `None` before the genesis.
    pub fn join_tally(&self, id: &ProposalId, codes: &[String], approvers: &[[u8; 32]]) -> Option<Tally> {
        let summary = self.summary()?;
        let electorate = Electorate::of(self.kv(), &summary);

        let approvers = &motion::active_signers(self.kv(), &summary, approvers.iter()) - &electorate.against(id);
        let missing = self.codes_without_consent(codes, &approvers);
        Some(holders::require(electorate.admission_tally(id, &approvers), &missing))
    }
}
