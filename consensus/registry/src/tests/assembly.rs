//! A fixture for ring version 8: a federation with the policy and rules of `causeway setup`. Members are named by id.

use super::*;
use crate::governance::{
    Action, Attestation, Change, ELECTORATE_FROM, NOTICE_MS_DEFAULT, ProposalId, Rules, VotingStatus,
};

pub(super) fn key(member: u8) -> SigningKey {
    SigningKey::from_bytes(&[member; 32])
}

pub(super) fn id(member: u8) -> MemberId {
    MemberId(member.into())
}

pub(super) fn needs(have: u32, need: u32) -> Response {
    Response::Refused(Refusal::NeedsApprovals { have, need })
}

pub(super) fn setup_rules() -> Rules {
    Rules { admission_cap: Some(3), notice_ms: Some(NOTICE_MS_DEFAULT), ..Rules::default() }
}

/// A change of the fixture's rules.
pub(super) fn cap_change(cap: u32) -> Change {
    Change::Rules { expected_revision: 1, rules: Rules { admission_cap: Some(cap), ..setup_rules() } }
}

impl World {
    /// `size` counted members that decide by majority. From ring version 8, they have the rules of `setup`.
    pub(super) fn assembly_at(ring_version: u32, size: u8) -> Self {
        let mut world = Self::new();
        for version in 2..=ring_version {
            assert_eq!(world.command(&key(1), &Command::RaiseRingVersion { version }).refusal(), None);
        }
        for member in 2..=size {
            assert_eq!(world.join(member, &[]).refusal(), None);
        }

        if ring_version >= ELECTORATE_FROM {
            let change = Change::Rules { expected_revision: 0, rules: setup_rules() };
            assert_eq!(world.propose(1, &change), Response::PolicySet { revision: 1 });
        }

        let policy = FederationPolicy { admission_approvals: FederationPolicy::MAJORITY, voters: 5, learners: 4 };
        assert_eq!(world.decide_by(&[1], &Proposal::Policy { expected_revision: 0, policy }).refusal(), None);
        world
    }

    pub(super) fn assembly(size: u8) -> Self {
        Self::assembly_at(ELECTORATE_FROM, size)
    }

    pub(super) fn govern(&mut self, member: u8, action: Action) -> Response {
        self.sequence += 1;
        let body = Command::Govern(Box::new(action)).to_bytes();
        let envelope =
            Envelope::seal(StatementKind::RegistryCommand, self.federation, &key(member), self.sequence, body);
        self.submit(envelope.to_bytes())
    }

    pub(super) fn propose(&mut self, member: u8, change: &Change) -> Response {
        self.govern(member, Action::Propose { change: change.clone(), reason: "because".to_owned() })
    }

    pub(super) fn cast(&mut self, members: &[u8], proposal: ProposalId, in_favour: bool) {
        for member in members {
            assert_eq!(self.govern(*member, Action::Vote { id: proposal, in_favour }).refusal(), None);
        }
    }

    pub(super) fn decide_by(&mut self, members: &[u8], proposal: &Proposal) -> Response {
        let keys: Vec<SigningKey> = members.iter().copied().map(key).collect();
        self.decide(&keys.iter().collect::<Vec<_>>(), proposal)
    }

    /// The founder and `others` approve the join of `member`.
    pub(super) fn join(&mut self, member: u8, others: &[u8]) -> Response {
        let keys: Vec<SigningKey> = others.iter().copied().map(key).collect();
        self.admit_with(&format!("region-{member}"), member, &[], &keys.iter().collect::<Vec<_>>()).1
    }

    /// Members 1 to 3 admit `member` on probation. Returns the id of the join.
    pub(super) fn join_on_probation(&mut self, member: u8) -> ProposalId {
        assert_eq!(self.join(member, &[2, 3]).refusal(), None);
        self.reader().elector(id(member)).probation.expect("on probation")
    }

    pub(super) fn attest(&mut self, members: &[u8], attestation: &Attestation) {
        for member in members {
            assert_eq!(self.govern(*member, Action::Attest(attestation.clone())).refusal(), None);
        }
    }

    /// `members` attest that the `absent` ones, which have never returned, are away.
    pub(super) fn attest_absence(&mut self, members: &[u8], absent: &[u8]) {
        let absent = absent.iter().map(|member| (id(*member), 0)).collect();
        self.attest(members, &Attestation { absent, ..Attestation::default() });
    }

    pub(super) fn attest_probation(&mut self, members: &[u8], over: &[u8]) {
        let probation_over = over.iter().copied().map(id).collect();
        self.attest(members, &Attestation { probation_over, ..Attestation::default() });
    }

    pub(super) fn voting_status(&self, member: u8) -> VotingStatus {
        self.reader().electorate().unwrap().status(id(member))
    }

    pub(super) fn counted(&self) -> u64 {
        self.reader().electorate().unwrap().size()
    }

    pub(super) fn pass_time(&mut self, ms: u64) {
        self.time += ms;
    }
}
