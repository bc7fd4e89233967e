//! Gathers the open proposals from their three places, and counts their votes.

use super::Governance;
use super::describe::{self, Description, region, regions};
use crate::join::JoinVotes;
use crate::service::holders_view;
use adapter_contract::sync::lock;
use consensus_base::time::Timestamp;
use consensus_registry::governance::{Ballot, Change, Electorate, ProposalId, Subject};
use consensus_registry::membership::{OpenProposal, now_for_votes};
use consensus_registry::{CodeHolders, Proposal, RegistryReader};
use cpi::dictionary::difference::Difference;
use cpi::ids::MemberId;
use node_api::proposals::{ProposalState, ProposalView, VoteChoice};
use node_api::time::{now, rfc3339};
use std::collections::BTreeSet;

/// Where the votes in favour of a proposal go.
pub(super) enum Source {
    Join,
    Gossip(Proposal),
    Ballot(Subject),
}

impl Source {
    /// The warnings of a change of the dictionary. They are too costly for every check of the alerts.
    pub fn warnings(&self) -> Vec<String> {
        let Self::Ballot(Subject::Change(Change::Dictionary { difference })) = self else { return Vec::new() };
        let difference = Difference::from_bytes(difference).unwrap_or_default();
        node_registry::dictionary::cautions(&difference, &adapter_contract::dictionary::active())
    }

    /// The member that the proposal is about, which has no vote.
    pub fn about(&self) -> Option<MemberId> {
        match self {
            Self::Gossip(proposal) => proposal.about(),
            Self::Ballot(Subject::Probation(member)) => Some(*member),
            Self::Ballot(_) | Self::Join => None,
        }
    }
}

pub(super) struct Listed {
    pub id: ProposalId,
    pub source: Source,
    pub view: ProposalView,
}

impl Listed {
    /// The view with its warnings.
    pub fn into_view(self) -> ProposalView {
        ProposalView { warnings: self.source.warnings(), ..self.view }
    }
}

/// What all kinds of proposal have in common.
struct Facts {
    id: ProposalId,
    source: Source,
    description: Description,
    proposer: MemberId,
    reason: String,
    in_favour: BTreeSet<MemberId>,
    have: u32,
    need: u32,
    holders: Vec<CodeHolders>,
    opened_at: Timestamp,
    expires_at: Option<Timestamp>,
}

impl Governance {
    pub(super) fn list(&self) -> Vec<Listed> {
        let reader = self.parts.registry.reader();
        let Some(electorate) = reader.electorate() else { return Vec::new() };
        let time = now_for_votes(now(), &reader);

        let ballots = reader.ballots().into_iter().filter(|ballot| ballot.is_open(time));
        let mut all: Vec<Facts> = ballots.filter_map(|ballot| self.of_ballot(ballot, &reader, &electorate)).collect();
        all.extend(self.parts.proposals.open_proposals().into_iter().filter_map(|open| self.of_gossip(open, &reader)));

        // A join is announced for a moment after its admission.
        let joins = self.parts.approvals.votes().into_iter();
        let joins = joins.filter(|join| reader.invitation_used_by(&join.invitation_nonce).is_none());
        all.extend(joins.map(|join| of_join(join, &reader, &electorate)));

        all.sort_by_key(|facts| (facts.opened_at, facts.id));
        all.into_iter().map(|facts| self.listed(facts, &reader, &electorate)).collect()
    }

    fn of_ballot(&self, ballot: Ballot, reader: &RegistryReader, electorate: &Electorate<'_>) -> Option<Facts> {
        let mut expires_at = ballot.expires_at;
        let description = match &ballot.subject {
            Subject::External => return None,
            Subject::Change(change) => describe::change(change, reader),
            Subject::Probation(member) => {
                let is_opposed = electorate.is_opposed(&ballot.against);
                expires_at = (!is_opposed).then(|| self.end_of_probation(*member, &ballot, reader));
                describe::probation(*member, is_opposed, reader)
            }
        };

        let tally = electorate.tally(&ballot.in_favour);
        Some(Facts {
            id: ballot.id,
            source: Source::Ballot(ballot.subject),
            description,
            proposer: ballot.proposer,
            reason: ballot.reason,
            in_favour: ballot.in_favour,
            have: tally.have(),
            need: tally.need,
            holders: Vec::new(),
            opened_at: ballot.opened_at,
            expires_at,
        })
    }

    /// When the notice period will have passed, by this node's measurement. A member does not measure its own.
    pub(super) fn end_of_probation(&self, member: MemberId, ballot: &Ballot, reader: &RegistryReader) -> Timestamp {
        let length_ms = reader.rules().probation_ms();
        match lock(&self.attendance).probation_ms(member) {
            Some(elapsed_ms) => Timestamp(now().0 + length_ms.saturating_sub(elapsed_ms)),
            None => Timestamp(ballot.opened_at.0 + length_ms),
        }
    }

    fn of_gossip(&self, open: OpenProposal, reader: &RegistryReader) -> Option<Facts> {
        let id = open.motion.digest();
        let expiries = self.parts.proposals.expiries(&id);
        let (expires_at, proposer) = *expiries.first()?;
        let in_favour: BTreeSet<MemberId> = expiries.into_iter().map(|(_, member)| member).collect();

        Some(Facts {
            id,
            description: describe::gossiped(&open.motion, reader),
            holders: reader.missing_holders(&open.motion, &in_favour),
            source: Source::Gossip(open.motion),
            proposer,
            reason: open.reason,
            in_favour,
            have: open.tally.have(),
            need: open.tally.need,
            opened_at: open.since,
            expires_at: Some(expires_at),
        })
    }

    fn listed(&self, facts: Facts, reader: &RegistryReader, electorate: &Electorate<'_>) -> Listed {
        let me = self.parts.me;
        let against = electorate.against(&facts.id);
        let in_favour = &facts.in_favour - &against;

        // The member concerned may object, but that takes no possible vote away.
        let about = facts.source.about();
        let mut lost = electorate.counted(&against);
        lost.extend(about.filter(|member| electorate.counts(*member)));
        let possible = electorate.size() - lost.len() as u64;

        let state = if facts.have >= facts.need {
            ProposalState::Decided
        } else if !against.is_empty() && possible < u64::from(facts.need) {
            ProposalState::Rejected
        } else {
            ProposalState::Open
        };
        let own_vote = match (in_favour.contains(&me), against.contains(&me)) {
            (true, _) => Some(VoteChoice::For),
            (false, true) => Some(VoteChoice::Against),
            (false, false) => None,
        };
        let holds_a_code = facts.holders.iter().any(|code| code.holders.contains(&me));

        let view = ProposalView {
            id: data_encoding::HEXLOWER.encode(&facts.id),
            kind: facts.description.kind,
            state,
            summary: facts.description.summary,
            region: facts.description.region,
            changes: facts.description.changes,
            warnings: Vec::new(),
            proposer: region(reader, facts.proposer),
            reason: facts.reason,
            in_favour: regions(reader, &in_favour),
            against: regions(reader, &against),
            have: facts.have,
            need: facts.need,
            holders: holders_view(facts.holders, reader),
            own_vote,
            can_vote: (electorate.counts(me) || holds_a_code) && about != Some(me),
            opened_at: rfc3339(facts.opened_at),
            expires_at: facts.expires_at.map(rfc3339),
        };
        Listed { id: facts.id, source: facts.source, view }
    }
}

fn of_join(join: JoinVotes, reader: &RegistryReader, electorate: &Electorate<'_>) -> Facts {
    // The admitting member's count may be two seconds old, and arrives before the names.
    let tally = electorate.admission_tally(&join.pending.request, &join.approvers);
    Facts {
        id: join.pending.request,
        source: Source::Join,
        description: describe::join(&join.pending),
        proposer: join.inviter,
        reason: String::new(),
        holders: reader.codes_without_consent(&join.pending.enterprises, &join.approvers),
        in_favour: join.approvers,
        have: join.pending.have.max(tally.have()),
        need: join.pending.need.max(tally.need),
        opened_at: join.since,
        expires_at: join.expires_at,
    }
}
