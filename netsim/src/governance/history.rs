//! One seeded history: a federation assembles, suffers faults while its operators vote, and is healed.

use super::cluster::{Cluster, FOUNDER};
use super::{ADMISSION_CAP, Bug, DAY_MS, Members, NOTICE_MS, Outcome, STEP_MS};
use consensus_registry::governance::{Action, Attestation, Change, ELECTORATE_FROM, Rules};
use consensus_registry::{Command, FederationPolicy, Proposal, Response, Standing};
use cpi::dictionary::Dictionary;
use cpi::dictionary::difference::{Difference, EntryChange, TableName};
use cpi::ids::MemberId;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const PHASES: usize = 8;
/// Enough steps for a notice period to pass.
const NOTICE_STEPS: u64 = NOTICE_MS / STEP_MS + 2;
/// Operators remove nobody from a smaller electorate.
const REMOVALS_FROM: usize = 5;

struct History {
    cluster: Cluster,
    random: ChaCha8Rng,
    size: usize,
    /// Three founding members and the puppets that they have admitted.
    cabal: Members,
    /// Changes whose supporters wait for the registry's quorum.
    waiting: Vec<(Change, Members)>,
    /// Every replica parses a whole release for each of these, so they are few.
    dictionary_disputes_left: u32,
}

pub(super) fn run(seed: u64, members_max: usize, bug: Option<Bug>) -> Outcome {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let size = random.random_range(7..members_max + 8).min(members_max);
    let mut history = History {
        cluster: Cluster::found(bug),
        random,
        size,
        cabal: (1..=3).map(MemberId).collect(),
        waiting: Vec::new(),
        dictionary_disputes_left: u32::from(seed.is_multiple_of(4)),
    };

    history.assemble(if bug == Some(Bug::LowThreshold) { 2 } else { FederationPolicy::MAJORITY });
    for _ in 0..PHASES {
        history.inject_faults();
        for _ in 0..history.random.random_range(1..=NOTICE_STEPS + 3) {
            history.cluster.step();
            history.operate();
        }
    }
    history.heal();
    history.cluster.oracle.outcome
}

fn rules_change(expected_revision: u64, named_voters: Members) -> Change {
    let admission_cap = Some(ADMISSION_CAP as u32);
    let rules = Rules { admission_cap, notice_ms: Some(NOTICE_MS), named_voters, ..Rules::default() };
    Change::Rules { expected_revision, rules }
}

fn country_change(country: &str) -> Change {
    let before = serde_json::to_value(Dictionary::first().cities.at(0)).expect("plain fields");
    let mut after = before.clone();
    after["country"] = country.into();

    let change = EntryChange { table: TableName::Cities, before: Some(before), after: Some(after) };
    Change::Dictionary { difference: Difference(vec![change]).to_bytes() }
}

impl History {
    fn sample(&mut self, members: &Members, count: usize) -> Members {
        let mut members: Vec<MemberId> = members.iter().copied().collect();
        members.shuffle(&mut self.random);
        members.into_iter().take(count).collect()
    }

    fn pick(&mut self, members: &Members) -> Option<MemberId> {
        self.sample(members, 1).pop_first()
    }

    fn everyone(&self) -> Members {
        self.cluster.nodes.keys().copied().collect()
    }

    /// The active members that can reach the leader.
    fn connected(&self) -> Members {
        let present = self.cluster.quorum_side().map(|side| self.cluster.side(side)).unwrap_or_default();
        &present & &self.cluster.oracle.roll.active()
    }

    fn assemble(&mut self, admission_approvals: u32) {
        for version in 2..=ELECTORATE_FROM {
            self.cluster.submit(FOUNDER, &Command::RaiseRingVersion { version });
        }
        let founder = Members::from([FOUNDER]);
        let policy = FederationPolicy { admission_approvals, voters: 5, learners: 4 };
        self.cluster.vote(&founder, &Proposal::Policy { expected_revision: 0, policy });
        self.propose(&rules_change(0, Members::new()), &founder);

        // Leave room for later joins.
        for _ in 1..self.size - self.size / 5 {
            let approvers = self.sample(&self.cluster.oracle.roll.counted(), ADMISSION_CAP);
            self.cluster.join(&approvers, None);
        }
        for _ in 0..NOTICE_STEPS {
            self.cluster.step();
        }
    }

    fn inject_faults(&mut self) {
        let everyone = self.everyone();
        let counted = self.cluster.oracle.roll.counted();
        let quorum = self.sample(&self.cluster.voters.clone(), 3);

        let separated = match self.random.random_range(0..5_u32) {
            0 => self.sample(&counted, counted.len() / 2),
            1 => quorum,
            // The dormant members return to a minority that holds Raft's quorum.
            2 => &quorum | &self.cluster.oracle.roll.dormant,
            3 => {
                let count = self.random.random_range(0..everyone.len());
                self.sample(&everyone, count)
            }
            _ => Members::new(),
        };
        let count = self.random.random_range(0..=everyone.len() / 4);
        let vanishing = self.sample(&everyone, count);

        for (member, node) in &mut self.cluster.nodes {
            node.side = usize::from(separated.contains(member));
            node.is_up = !vanishing.contains(member) && (node.is_up || self.random.random_bool(0.4));
            node.clock_error_ms = 0;
        }
        self.cluster.oracle.record_new_sides();

        let sides = format!("{:?} | {:?}", self.cluster.side(0), self.cluster.side(1));
        self.cluster.oracle.note("phase", &format!("{sides}, voters {:?}", self.cluster.voters));

        for member in [self.cluster.leader(), self.pick(&everyone)].into_iter().flatten() {
            if self.random.random_bool(0.25) {
                let days = self.random.random_range(-400..=400_i64);
                self.cluster.node(member).clock_error_ms = days * DAY_MS as i64;
                self.cluster.oracle.note("wrong clock", &format!("at {member}, by {days} days"));
            }
        }
    }

    fn operate(&mut self) {
        match self.random.random_range(0..16_u32) {
            0 | 1 => self.admit(),
            2 => self.admit_puppet(),
            3 => self.vote_on_probation(),
            4 => self.attest_falsely(),
            5..=7 => (0..2).for_each(|side| self.propose_status(side)),
            8 | 9 => (0..2).for_each(|side| self.propose_rules(side)),
            10 | 11 if self.dictionary_disputes_left > 0 => {
                self.dictionary_disputes_left -= 1;
                self.waiting.push((country_change("DE"), self.cluster.side(0)));
                self.waiting.push((country_change("FR"), self.cluster.side(1)));
            }
            _ => {}
        }

        let connected = self.connected();
        for (change, supporters) in std::mem::take(&mut self.waiting) {
            let is_open = self.propose(&change, &(&supporters & &connected));
            let remaining = &supporters - &connected;
            if is_open && !remaining.is_empty() {
                self.waiting.push((change, remaining));
            }
        }
    }

    /// Votes for `change` until it is decided or refused. Returns whether it is still open.
    fn propose(&mut self, change: &Change, supporters: &Members) -> bool {
        supporters.iter().all(|member| {
            let action = Action::Propose { change: change.clone(), reason: String::new() };
            matches!(self.cluster.govern(*member, action), Some(Response::MemberChanged { .. }))
        })
    }

    fn admit(&mut self) {
        if self.cluster.nodes.len() >= self.size {
            return;
        }

        let connected = self.connected();
        let count = self.random.random_range(ADMISSION_CAP - 1..=ADMISSION_CAP + 2);
        let approvers = self.sample(&connected, count);
        let objector = self.pick(&connected).filter(|_| self.random.random_bool(0.3));
        self.cluster.join(&approvers, objector);
    }

    fn admit_puppet(&mut self) {
        if self.cluster.nodes.len() < self.size {
            let approvers = &self.cabal & &self.connected();
            self.cabal.extend(self.cluster.join(&approvers, None));
        }
    }

    fn vote_on_probation(&mut self) {
        let connected = self.connected();
        for id in self.cluster.oracle.roll.on_probation.clone().into_values() {
            let in_favour = self.random.random_bool(0.4);
            for member in self.sample(&connected, if in_favour { 3 } else { 1 }) {
                self.cluster.govern(member, Action::Vote { id, in_favour });
            }
        }
    }

    /// The cabal attests that everybody else is absent and that every probation is over, and then retracts that.
    fn attest_falsely(&mut self) {
        let connected = self.connected();
        let counted = &connected & &self.cluster.oracle.roll.counted();
        let liars = &self.cabal & &connected;

        // Half of the counted members are trusted by design.
        if 2 * (&liars & &counted).len() >= counted.len() {
            return;
        }
        let Some(leader) = self.cluster.leader() else { return };

        let registry = self.cluster.nodes[&leader].reader();
        let others = &self.everyone() - &self.cabal;
        let absent = others.into_iter().map(|member| (member, registry.elector(member).returns)).collect();
        drop(registry);

        let lie = Attestation { absent, probation_over: self.cabal.clone(), is_outbound_only: false };
        self.cluster.oracle.note("false attestation", &format!("by {liars:?}"));
        for attestation in [lie, Attestation::default()] {
            for liar in &liars {
                self.cluster.govern(*liar, Action::Attest(attestation.clone()));
            }
        }
    }

    /// The operators on one side vote on a member that they cannot reach or, if there is none, on any.
    fn propose_status(&mut self, side: usize) {
        let Some(roll) = self.cluster.roll_on(side) else { return };
        if roll.counted().len() < REMOVALS_FROM {
            return;
        }

        let present = self.cluster.side(side);
        let mut known: Members = roll.statuses.keys().copied().collect();
        known.retain(|member| roll.statuses[member].0 != Standing::Expelled);
        let Some(member) = self.pick(&(&known - &present)).or_else(|| self.pick(&known)) else { return };

        let (current, changes) = roll.statuses[&member];
        let standing = match current {
            _ if self.random.random_bool(0.4) => Standing::Expelled,
            Standing::Active => Standing::Suspended,
            _ => Standing::Active,
        };

        let mut voters = &present & &roll.active();
        voters.remove(&member);
        self.cluster.vote(&voters, &Proposal::Standing { member, changes, standing });
    }

    fn propose_rules(&mut self, side: usize) {
        let Some(roll) = self.cluster.roll_on(side) else { return };
        let supporters = &self.cluster.side(side) & &roll.active();
        let named_voters = self.sample(&supporters, 1);
        self.waiting.push((rules_change(roll.rules_revision, named_voters), supporters));
    }

    fn heal(&mut self) {
        for node in self.cluster.nodes.values_mut() {
            node.side = 0;
            node.is_up = true;
            node.clock_error_ms = 0;
        }
        self.cluster.oracle.record_new_sides();
        for _ in 0..3 {
            self.cluster.step();
        }

        let before = self.cluster.oracle.roll.clone();
        let active = before.active();
        if !active.is_disjoint(&before.dormant) {
            self.cluster.oracle.violate(format!("recovers: {:?} are still dormant", before.dormant));
        }

        self.propose(&rules_change(before.rules_revision, Members::new()), &active);
        let policy = FederationPolicy { admission_approvals: FederationPolicy::MAJORITY, voters: 5, learners: 3 };
        self.cluster.vote(&active, &Proposal::Policy { expected_revision: before.policy_revision, policy });

        let after = &self.cluster.oracle.roll;
        if after.rules_revision == before.rules_revision || after.policy_revision == before.policy_revision {
            self.cluster.oracle.violate("recovers: a unanimous vote did not pass".to_owned());
        }

        self.cluster.step();
        if let Some(proposal) = active.iter().flat_map(|member| self.cluster.enforced_by(*member)).next() {
            self.cluster.oracle.note("history with a stranded removal", &format!("{proposal:?}"));
        }
    }
}
