//! Registry state outside the ordered log, using the node's real state machines: uncommitted claims, votes on
//! proposals, and pairwise anti-entropy repair of both.
//!
//! Gossip uses `Wan::gossip_arrivals`. Repairs and disk writes are instantaneous.

use super::Model;
use consensus_base::envelope::{Envelope, StatementKind};
use consensus_base::time::{Monotonic, Now, Timestamp};
use consensus_registry::membership::{KeptVote, VoteAction, VoteId, VoteRepairResponse, VoteTable, VoteTaken};
use consensus_registry::motion::VOTE_LIFETIME_MS;
use consensus_registry::pending::{
    Kept, PendingAction, PendingLimits, PendingTable, RepairResponse, StatementId, Taken,
};
use consensus_registry::{Command, Proposal, RegistryReader, SignedVote, Standing, Statement, Vote};
use cpi::ids::MemberId;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Interval at which a member polls its pending claims and votes, in ms.
const POLL_MS: u64 = 500;
/// Number of polls between repairs with a random member.
const POLLS_PER_REPAIR: u64 = 16;
/// Number of members that vote on a suspension or readmission. The federation's policy requires the same number.
pub(super) const VOTERS: u32 = 2;

/// A signed gossip payload.
#[derive(Clone)]
pub(super) enum Payload {
    /// A registration.
    Claim(Vec<u8>),
    /// A vote.
    Vote(Vec<u8>),
}

/// A command that the leader appends on behalf of other members.
enum PendingCommand {
    Claim(Vec<u8>),
    Decision(Vec<Vec<u8>>),
}

struct MemberTables {
    claims: PendingTable,
    votes: VoteTable,
    kept_claims: BTreeMap<StatementId, Kept>,
    kept_votes: BTreeMap<VoteId, KeptVote>,
    denied: BTreeSet<MemberId>,
}

impl MemberTables {
    fn new(index: usize, seed: u64) -> Self {
        let me = MemberId(index as u64 + 1);
        Self {
            claims: PendingTable::new(me, PendingLimits::default(), seed ^ me.0),
            votes: VoteTable::default(),
            kept_claims: BTreeMap::new(),
            kept_votes: BTreeMap::new(),
            denied: BTreeSet::new(),
        }
    }

    /// Drops entries that have been committed, and returns the commands to propose if this member is the leader.
    fn poll(&mut self, now: Now, leads: bool, registry: &RegistryReader) -> Vec<PendingCommand> {
        self.claims.settle(registry);
        self.claims.lead(now, leads);
        self.claims.handle_timeout(now, registry, |_| false);
        self.votes.settle(now, registry);
        self.votes.handle_timeout(now, leads, registry);
        let mut proposals = Vec::new();
        while let Some(action) = self.claims.poll_action() {
            match action {
                PendingAction::Keep { id, kept } => {
                    self.kept_claims.insert(id, kept);
                }
                PendingAction::Drop { id } => {
                    self.kept_claims.remove(&id);
                }
                PendingAction::Propose { id, envelope } => {
                    // If the proposal fails, the claim becomes due again later.
                    self.claims.returned(now, &id);
                    proposals.push(PendingCommand::Claim(envelope));
                }
            }
        }
        while let Some(action) = self.votes.poll_action() {
            match action {
                VoteAction::Keep { id, kept } => {
                    self.kept_votes.insert(id, kept);
                }
                VoteAction::Drop { id } => {
                    self.kept_votes.remove(&id);
                }
                VoteAction::Propose { motion: proposal, votes } => {
                    self.votes.returned(now, &proposal);
                    proposals.push(PendingCommand::Decision(votes));
                }
            }
        }
        proposals
    }

    /// Members that local votes have suspended since the last poll, ahead of the registry's commit.
    fn newly_denied(&mut self, registry: &RegistryReader) -> Vec<MemberId> {
        let decided: BTreeSet<MemberId> = self.votes.in_force(registry).into_keys().collect();
        let new = decided.difference(&self.denied).copied().collect();
        self.denied = decided;
        new
    }
}

/// The pending claims and votes of all members, and the gossip in flight.
pub(super) struct GossipState {
    all: Vec<MemberTables>,
    /// Keyed by arrival time in microseconds, then by send order.
    on_the_way: BTreeMap<(u64, u64), (usize, Payload)>,
    sent: u64,
    seed: u64,
    rng: ChaCha8Rng,
}

impl GossipState {
    pub(super) fn new(members: usize, seed: u64) -> Self {
        Self {
            all: (0..members).map(|index| MemberTables::new(index, seed)).collect(),
            on_the_way: BTreeMap::new(),
            sent: 0,
            seed,
            rng: ChaCha8Rng::seed_from_u64(seed ^ 0x6465_736b_7300_0000),
        }
    }

    /// Number of claims and votes still pending, summed over all members.
    pub(super) fn waiting(&self) -> usize {
        self.all.iter().map(|tables| tables.claims.len() + tables.votes.len()).sum()
    }
}

impl Model {
    fn moment(&self) -> Now {
        Now { mono: Monotonic(self.now_ms), wall: Timestamp(self.now_ms + 1) }
    }

    fn reader(&self, node: usize) -> RegistryReader {
        RegistryReader::new(Arc::new(self.replicas[node].kv.clone()))
    }

    /// Delivers a claim or vote to a member. Returns true if it was accepted as new.
    fn deliver_gossip(&mut self, node: usize, payload: Payload, age_ms: u64) -> bool {
        let (now, federation, registry) = (self.moment(), self.federation, self.reader(node));
        let tables = &mut self.gossip.all[node];
        match payload {
            Payload::Claim(envelope) => Statement::open(envelope, &federation)
                .is_ok_and(|claim| tables.claims.offer(now, claim, age_ms, &registry) == Ok(Taken::New)),
            Payload::Vote(envelope) => SignedVote::open(envelope, &federation)
                .is_ok_and(|vote| tables.votes.offer(now, vote, now.wall, &registry) == Ok(VoteTaken::New)),
        }
    }

    /// Adds a member's own claim or vote to its tables and gossips it.
    pub(super) fn announce(&mut self, from: usize, payload: &Payload) {
        if !self.deliver_gossip(from, payload.clone(), 0) {
            return;
        }
        for to in (0..self.replicas.len()).filter(|to| *to != from) {
            let arrivals = self.wan.gossip_arrivals(from, to, self.now_ms * 1000, &mut self.gossip.rng);
            for us in arrivals.into_iter().flatten() {
                self.gossip.sent += 1;
                self.gossip.on_the_way.insert((us, self.gossip.sent), (to, payload.clone()));
            }
        }
    }

    /// Delivers the gossip that is due, and runs each member's periodic poll and repair.
    pub(super) fn run_gossip(&mut self) {
        let later = self.gossip.on_the_way.split_off(&(self.now_ms * 1000 + 1, 0));
        let arrived = std::mem::replace(&mut self.gossip.on_the_way, later);
        for (to, payload) in arrived.into_values() {
            if self.replicas[to].up {
                self.deliver_gossip(to, payload, 0);
            }
        }
        if !self.now_ms.is_multiple_of(POLL_MS) {
            return;
        }
        let up: Vec<usize> = (0..self.replicas.len()).filter(|node| self.replicas[*node].up).collect();
        for node in up {
            self.poll(node);
            if (self.now_ms / POLL_MS + node as u64).is_multiple_of(POLLS_PER_REPAIR) {
                let others: Vec<usize> =
                    (0..self.replicas.len()).filter(|other| *other != node && self.can_reach(node, *other)).collect();
                if !others.is_empty() {
                    let other = others[self.gossip.rng.random_range(0..others.len())];
                    self.repair(node, other);
                }
            }
        }
    }

    fn poll(&mut self, node: usize) {
        let tables = &self.gossip.all[node];
        if tables.claims.is_empty() && tables.votes.is_empty() {
            return;
        }
        let (now, leads, registry) = (self.moment(), self.leader == Some(node), self.reader(node));
        let tables = &mut self.gossip.all[node];
        let (proposals, denied) = (tables.poll(now, leads, &registry), tables.newly_denied(&registry));
        for member in denied {
            self.note("denies", node, member.0);
        }
        for proposal in proposals {
            match proposal {
                PendingCommand::Claim(envelope) => {
                    self.note("fallback", node, self.log.len() as u64);
                    self.pending.push((node, envelope));
                }
                PendingCommand::Decision(votes) => {
                    self.note("decides", node, votes.len() as u64);
                    self.propose(node, &Command::Decide { votes });
                }
            }
        }
    }

    /// Anti-entropy: two members exchange the pending claims and votes that the other lacks.
    fn repair(&mut self, one: usize, other: usize) {
        let now = self.moment();
        let ids: Vec<StatementId> = self.gossip.all[one].claims.ids().collect();
        if let RepairResponse::Missing { items, wanted } = self.gossip.all[other].claims.missing(now, &ids) {
            let given = self.gossip.all[one].claims.items(now, &wanted);
            for (to, items) in [(one, items), (other, given)] {
                for item in items {
                    self.deliver_gossip(to, Payload::Claim(item.envelope), item.age_ms);
                }
            }
        }
        let ids: Vec<VoteId> = self.gossip.all[one].votes.ids().collect();
        if let VoteRepairResponse::Missing { items, wanted } = self.gossip.all[other].votes.missing(&ids) {
            let given = self.gossip.all[one].votes.items(&wanted);
            for (to, items) in [(one, items), (other, given)] {
                for envelope in items {
                    self.deliver_gossip(to, Payload::Vote(envelope), 0);
                }
            }
        }
    }

    /// Rebuilds a restarted member's tables from its disk and its own uncommitted commands.
    pub(super) fn restore_tables(&mut self, node: usize) {
        let (now, federation, registry) = (self.moment(), self.federation, self.reader(node));
        let mut tables = MemberTables::new(node, self.gossip.seed ^ now.mono.0);
        let old = std::mem::replace(&mut self.gossip.all[node], MemberTables::new(node, 0));
        for (id, kept) in old.kept_claims {
            if let Ok(claim) = Statement::open(kept.envelope.clone(), &federation) {
                tables.claims.restore(now, claim, kept.since, &registry);
                tables.kept_claims.insert(id, kept);
            }
        }
        for (id, kept) in old.kept_votes {
            if let Ok(vote) = SignedVote::open(kept.envelope.clone(), &federation) {
                tables.votes.restore(now, vote, kept.since, &registry);
                tables.kept_votes.insert(id, kept);
            }
        }
        self.gossip.all[node] = tables;
        let own: Vec<Vec<u8>> =
            self.pending.iter().filter(|(from, _)| *from == node).map(|(_, envelope)| envelope.clone()).collect();
        for envelope in own {
            self.deliver_gossip(node, Payload::Claim(envelope), 0);
        }
    }

    /// Creates a member's signed vote for a proposal.
    pub(super) fn vote(&self, voter: usize, proposal: Proposal) -> Vec<u8> {
        let until = Timestamp(self.now_ms + 1 + VOTE_LIFETIME_MS);
        let vote = Vote { motion: proposal, reason: String::new(), until };
        let key = &self.keys[voter];
        Envelope::seal(StatementKind::Vote, self.federation, key, 0, vote.to_bytes()).to_bytes()
    }

    /// Makes the first members that are up vote to change the status of the members in `about`.
    pub(super) fn vote_on(&mut self, about: &[usize], status: Standing) {
        let able = (0..self.replicas.len()).filter(|node| self.replicas[*node].up && !about.contains(node));
        let voters: Vec<usize> = able.take(VOTERS as usize).collect();
        for index in about {
            let member = MemberId(*index as u64 + 1);
            for &voter in &voters {
                if let Some(record) = self.reader(voter).member(member) {
                    let proposal = Proposal::Standing { member, changes: record.standing_changes, standing: status };
                    let vote = self.vote(voter, proposal);
                    self.announce(voter, &Payload::Vote(vote));
                }
            }
        }
    }
}
