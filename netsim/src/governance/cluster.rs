//! The members' nodes and their network. A simplified log replaces Raft: it commits at once on the side that has a
//! majority of the voters. Members on one side share their committed entries and their gossiped votes.

use super::oracle::{Oracle, Roll};
use super::{Bug, Members, STEP_MS};
use crate::testing::place;
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_base::time::{Monotonic, Now, Timestamp};
use consensus_registry::command::JoinRequest;
use consensus_registry::governance::{Action, Attendance, Contact};
use consensus_registry::kv::MemoryKv;
use consensus_registry::membership::{VoteTable, now_for_votes};
use consensus_registry::motion::VOTE_LIFETIME_MS;
use consensus_registry::{
    Admission, Command, Entry, EntryBody, Genesis, Proposal, RegistryReader, RegistryState, Response, SignedVote,
    Standing, Statement, Summary, Vote,
};
use cpi::ids::MemberId;
use ed25519_dalek::{Signer as _, SigningKey};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The true time of the genesis.
const START_MS: u64 = 1_800_000_000_000;
const VOTERS: usize = 5;
pub(super) const FOUNDER: MemberId = MemberId(1);

fn signing_key(member: MemberId) -> SigningKey {
    SigningKey::from_bytes(&[member.0 as u8; 32])
}

fn transport_key(member: MemberId) -> SigningKey {
    SigningKey::from_bytes(&[member.0 as u8 + 100; 32])
}

pub(super) struct Node {
    /// The side of a partition that it is on.
    pub side: usize,
    pub is_up: bool,
    pub clock_error_ms: i64,
    key: SigningKey,
    /// Readers are short-lived, so a write does not copy it.
    kv: Arc<MemoryKv>,
    summary: Option<Summary>,
    applied: usize,
    votes: VoteTable,
    /// Indexes into [`Cluster::gossip`].
    received: BTreeSet<usize>,
    attendance: Attendance,
}

impl Node {
    fn new(member: MemberId, side: usize) -> Self {
        Self {
            side,
            is_up: true,
            clock_error_ms: 0,
            key: signing_key(member),
            kv: Arc::default(),
            summary: None,
            applied: 0,
            votes: VoteTable::default(),
            received: BTreeSet::new(),
            attendance: Attendance::default(),
        }
    }

    pub fn reader(&self) -> RegistryReader {
        RegistryReader::new(self.kv.clone())
    }

    fn now(&self, elapsed_ms: u64) -> Now {
        let wall = Timestamp((START_MS + elapsed_ms).saturating_add_signed(self.clock_error_ms));
        Now { mono: Monotonic(elapsed_ms), wall }
    }

    fn apply(&mut self, entry: &Entry) -> Response {
        self.applied += 1;
        let kv: &mut MemoryKv = Arc::make_mut(&mut self.kv);
        RegistryState::apply(kv, &mut self.summary, self.applied as u64, entry)
    }
}

pub(super) struct Cluster {
    pub nodes: BTreeMap<MemberId, Node>,
    pub voters: Members,
    pub oracle: Oracle,
    federation: Federation,
    log: Vec<Entry>,
    gossip: Vec<SignedVote>,
    sequence: u64,
    bug: Option<Bug>,
}

impl Cluster {
    pub fn found(bug: Option<Bug>) -> Self {
        let genesis = Genesis {
            name: "simulated".to_owned(),
            founded_at: Timestamp(START_MS),
            nonce: [9; 16],
            place: place(0),
            transport_key: transport_key(FOUNDER).verifying_key().to_bytes(),
            signing_key: signing_key(FOUNDER).verifying_key().to_bytes(),
            addresses: Vec::new(),
            enterprises: Vec::new(),
        };
        let federation = Federation { id: genesis.federation_id(), epoch: 0 };
        let entry = Entry { stamp: Timestamp(START_MS), body: EntryBody::Genesis(Box::new(genesis)) };

        let mut founder = Node::new(FOUNDER, 0);
        founder.apply(&entry);
        Self {
            oracle: Oracle::new(&founder.reader()),
            nodes: [(FOUNDER, founder)].into(),
            voters: [FOUNDER].into(),
            federation,
            log: vec![entry],
            gossip: Vec::new(),
            sequence: 0,
            bug,
        }
    }

    pub fn node(&mut self, member: MemberId) -> &mut Node {
        self.nodes.get_mut(&member).expect("every member has a node")
    }

    /// The running nodes on one side.
    pub fn side(&self, side: usize) -> Members {
        self.nodes.iter().filter(|(_, node)| node.is_up && node.side == side).map(|(member, _)| *member).collect()
    }

    /// The side that can commit.
    pub fn quorum_side(&self) -> Option<usize> {
        (0..2).find(|side| 2 * (&self.side(*side) & &self.voters).len() > self.voters.len())
    }

    /// The voters take turns as the leader.
    pub fn leader(&self) -> Option<MemberId> {
        let candidates = &self.side(self.quorum_side()?) & &self.voters;
        candidates.iter().nth((self.oracle.now_ms / STEP_MS / 4) as usize % candidates.len()).copied()
    }

    /// Lets one step of time pass, and every node do what it does by itself.
    pub fn step(&mut self) {
        self.oracle.now_ms += STEP_MS;
        for side in 0..2 {
            let members = self.side(side);
            self.oracle.record_contact(&members);
            self.replicate(side);
        }

        for side in 0..2 {
            self.attend(side);
        }
        self.exchange_votes();
        self.replace_voters();
    }

    fn replicate(&mut self, side: usize) {
        let members = self.side(side);
        let known = members.iter().map(|member| self.nodes[member].applied).max().unwrap_or(0);
        let committed = if self.quorum_side() == Some(side) { self.log.len() } else { known };

        let mut hashes = BTreeSet::new();
        for node in self.nodes.values_mut().filter(|node| node.is_up && node.side == side) {
            for entry in &self.log[node.applied..committed] {
                node.apply(entry);
            }
            hashes.insert(node.summary.as_ref().map(|summary| summary.hash));
        }
        if hashes.len() > 1 {
            self.oracle.violate(format!("no_conflict: replicas differ at entry {committed}"));
        }
    }

    fn attend(&mut self, side: usize) {
        let present = self.side(side);
        let contact = Contact {
            elapsed_ms: if self.bug == Some(Bug::FastTimers) { 4 * STEP_MS } else { STEP_MS },
            has_quorum: self.quorum_side() == Some(side),
            away: self.nodes.keys().copied().filter(|member| !present.contains(member)).collect(),
            is_outbound_only: None,
        };

        for member in present {
            let node = self.node(member);
            let reader = node.reader();
            let action = node.attendance.advance(member, &contact, &reader);
            drop(reader);

            if let Some(action) = action {
                self.govern(member, action);
            }
        }
    }

    /// Fills Raft's voters with counted members that the leader can reach.
    fn replace_voters(&mut self) {
        let Some(side) = self.quorum_side() else { return };
        let counted = self.oracle.roll.counted();
        let candidates = &(&self.side(side) & &counted) - &self.voters;

        for candidate in candidates {
            if self.voters.len() == VOTERS {
                let Some(unfit) = self.voters.difference(&counted).next().copied() else { return };
                self.voters.remove(&unfit);
            }
            self.voters.insert(candidate);
        }
    }

    /// Commits a command of `signer`. Returns `None` if it cannot reach the leader.
    pub fn submit(&mut self, signer: MemberId, command: &Command) -> Option<Response> {
        let leader = self.leader()?;
        let side = self.nodes[&leader].side;
        if !self.side(side).contains(&signer) {
            return None;
        }

        self.sequence += 1;
        let key = &self.nodes[&signer].key;
        let envelope =
            Envelope::seal(StatementKind::RegistryCommand, self.federation, key, self.sequence, command.to_bytes());
        let statement = Statement::open(envelope.to_bytes(), &self.federation).expect("a valid statement");
        let stamp = self.nodes[&leader].now(self.oracle.now_ms).wall;
        let entry = Entry { stamp, body: EntryBody::Statement(Box::new(statement)) };

        let response = self.node(leader).apply(&entry);
        self.log.push(entry);
        self.replicate(side);

        if response.refusal().is_none() {
            self.oracle.record_commit(signer, command, side, &self.nodes[&leader].reader());
        }
        Some(response)
    }

    pub fn govern(&mut self, signer: MemberId, action: Action) -> Option<Response> {
        self.submit(signer, &Command::Govern(Box::new(action)))
    }

    /// The `approvers` admit a new member, after the `objector` has voted against. Returns it if they succeed.
    pub fn join(&mut self, approvers: &Members, objector: Option<MemberId>) -> Option<MemberId> {
        let inviter = *approvers.first()?;
        let member = MemberId(self.nodes.len() as u64 + 1);
        let mut admission = self.admission(member);

        let id = Admission::approval_of(&admission.request, &admission.enterprises);
        for approver in approvers.iter().skip(1) {
            let key = &self.nodes[approver].key;
            admission
                .approvals
                .push(Envelope::seal(StatementKind::Approval, self.federation, key, 0, id.to_vec()).to_bytes());
        }
        self.oracle.record_join(member, id, approvers);

        if let Some(objector) = objector {
            self.govern(objector, Action::Vote { id, in_favour: false });
        }
        if self.submit(inviter, &Command::Admit(Box::new(admission)))?.refusal().is_some() {
            return None;
        }

        let side = self.nodes[&inviter].side;
        self.nodes.insert(member, Node::new(member, side));
        self.replicate(side);
        Some(member)
    }

    fn admission(&mut self, member: MemberId) -> Admission {
        self.sequence += 1;
        let nonce = u128::from(self.sequence).to_be_bytes();
        let signing = signing_key(member);
        let transport = transport_key(member);

        let claim = JoinRequest::transport_claim(&signing.verifying_key().to_bytes(), &nonce);
        let request = JoinRequest {
            invitation_nonce: nonce,
            place: place(member.0 as usize - 1),
            transport_key: transport.verifying_key().to_bytes(),
            addresses: Vec::new(),
            transport_proof: transport.sign(&claim).to_bytes().to_vec(),
        };
        let envelope = Envelope::seal(StatementKind::JoinRequest, self.federation, &signing, 1, request.to_bytes());

        Admission {
            invitation_nonce: nonce,
            place: request.place,
            transport_key: request.transport_key,
            signing_key: signing.verifying_key().to_bytes(),
            addresses: Vec::new(),
            enterprises: Vec::new(),
            request: envelope.to_bytes(),
            approvals: Vec::new(),
        }
    }

    /// Each of `voters` signs a vote, dated by its own clock, and gossips it.
    pub fn vote(&mut self, voters: &Members, proposal: &Proposal) {
        for voter in voters {
            let node = &self.nodes[voter];
            let now = now_for_votes(node.now(self.oracle.now_ms).wall, &node.reader());
            let until = Timestamp(now.0 + VOTE_LIFETIME_MS);

            let vote = Vote { motion: proposal.clone(), reason: String::new(), until };
            let envelope = Envelope::seal(StatementKind::Vote, self.federation, &node.key, 0, vote.to_bytes());
            self.gossip.push(SignedVote::open(envelope.to_bytes(), &self.federation).expect("a valid vote"));
            self.oracle.record_vote(*voter, proposal);

            let index = self.gossip.len() - 1;
            self.deliver(*voter, &[index].into());
        }
        self.exchange_votes();
    }

    fn deliver(&mut self, member: MemberId, votes: &BTreeSet<usize>) {
        let node = self.nodes.get_mut(&member).expect("every member has a node");
        let now = node.now(self.oracle.now_ms);
        let reader = node.reader();

        for index in votes {
            if node.received.insert(*index) {
                // Wrong clocks and late deliveries make nodes refuse votes, as real ones do.
                let _ = node.votes.offer(now, self.gossip[*index].clone(), now.wall, &reader);
            }
        }
        node.votes.settle(now, &reader);
        while node.votes.poll_action().is_some() {}
    }

    fn exchange_votes(&mut self) {
        for side in 0..2 {
            let members = self.side(side);
            let votes: BTreeSet<usize> = members.iter().flat_map(|it| &self.nodes[it].received).copied().collect();

            for member in members {
                self.deliver(member, &votes);
                for proposal in self.enforced_by(member) {
                    self.oracle.record_enforcement(&proposal, side);
                }
                self.submit_decided(member);
            }
        }
    }

    /// The removals that a node enforces from gossiped votes alone.
    pub fn enforced_by(&self, member: MemberId) -> Vec<Proposal> {
        let node = &self.nodes[&member];
        let reader = node.reader();

        let proposal = |(member, standing): (MemberId, Standing)| {
            Some(Proposal::Standing { member, changes: reader.member(member)?.standing_changes, standing })
        };
        node.votes.in_force(&reader).into_iter().filter_map(proposal).collect()
    }

    fn submit_decided(&mut self, member: MemberId) {
        if !self.oracle.roll.active().contains(&member) {
            return;
        }

        let views = self.nodes[&member].votes.views(&self.nodes[&member].reader());
        for view in views.into_iter().filter(|view| view.tally.is_enough()) {
            let node = &self.nodes[&member];
            let decided = node.votes.decided(&view.motion.digest(), &node.reader());
            if let Some(votes) = decided {
                self.submit(member, &Command::Decide { votes });
            }
        }
    }

    /// The state that the operators on one side see; `None` if no node runs there.
    pub fn roll_on(&self, side: usize) -> Option<Roll> {
        Some(Roll::read(&self.nodes[self.side(side).first()?].reader()))
    }
}
