//! A simulated federation: nodes with in-memory disks, and a seeded network that loses, repeats and reorders messages.

use crate::change::Change;
use crate::ledger::{Account, Balance, BalanceKey};
use crate::memory::MemoryStore;
use crate::money::Currency;
use crate::observation::{Award, Ending, Observation, Outcome, TaskFacts, TaskProgress};
use crate::rating::Terms;
use crate::receipt::Message;
use crate::run::{Receipts, Run, Side};
use crate::statement::Party;
use crate::store;
use crate::{Billing, Config, DAY_MS, Identity, ReceiveError, SettlementConfig};
use consensus_base::time::Timestamp;
use cpi::ids::{Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::resource::Quantity;
use cpi::run::RunId;
use ed25519_dalek::SigningKey;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};

pub const FEDERATION: [u8; 32] = [9; 32];
pub const STEP_MS: u64 = 500;
/// 3.6 CNY an hour: one millionth for each millisecond.
pub const PRICE: u64 = 3_600_000;
pub const GRACE_MS: u64 = 20_000;
pub const MAX_RUNTIME_MS: u64 = 600_000;
pub const QUANTITY: Quantity = Quantity { cpu_milli: 1000, memory_bytes: 1 << 30, storage_bytes: 0, chip_milli: 0 };

pub struct Node {
    pub disk: MemoryStore,
    pub billing: Billing<MemoryStore>,
    pub leases: BTreeSet<RunId>,
    /// Handles no timers and no messages.
    pub is_down: bool,
    /// Receives no messages.
    pub is_cut_off: bool,
}

pub struct World {
    pub now: Timestamp,
    pub nodes: Vec<Node>,
    pub rng: ChaCha8Rng,
    /// The probability with which a message is lost, and with which it is repeated much later.
    pub faults: f64,
    /// Every message so far, with its sender and recipient.
    pub sent: Vec<(usize, usize, Message)>,
    /// Every change of an agreed receipt that a commit reported, with its node.
    pub changes: Vec<(usize, Change)>,
    /// Every dispute that a commit reported.
    pub disputes: Vec<crate::Dispute>,
    in_flight: Vec<(Timestamp, usize)>,
    keys: Vec<[u8; 32]>,
    /// How far each node's time is ahead of `now`.
    pub steps_ms: [i64; 3],
    tasks: u128,
}

pub fn member(node: usize) -> MemberId {
    MemberId(node as u64)
}

pub fn identity(node: usize) -> Identity {
    Identity { me: member(node), federation: FEDERATION, key: SigningKey::from_bytes(&[node as u8; 32]) }
}

fn open(node: usize, disk: &MemoryStore) -> Billing<MemoryStore> {
    let config = Config {
        interim_every_ms: 10_000,
        tolerance_ms: 2_000,
        answer_within_ms: 600_000,
        lease_margin_ms: 20_000,
        default_project: "default".into(),
        settlement: SettlementConfig {
            grace_ms: GRACE_MS,
            payment_ms: DAY_MS,
            tax_ppm: 60_000,
            tax_ppm_max: 100_000,
            party: Party { name: format!("Region {node}"), ..Party::default() },
            ..SettlementConfig::default()
        },
    };
    Billing::open(identity(node), config, disk.clone()).unwrap()
}

pub fn terms(price_hour_micro: u64) -> Terms {
    let currency = Currency::new("CNY");
    Terms { lease: LeaseId([1; 16]), pool: "main".into(), class: "std".into(), price_hour_micro, currency }
}

/// A run and its parties.
#[derive(Debug, Clone, Copy)]
pub struct Deal {
    pub run: RunId,
    pub buyer: usize,
    pub provider: usize,
}

impl World {
    pub fn new(seed: u64) -> Self {
        let node = |node| {
            let disk = MemoryStore::default();
            Node { billing: open(node, &disk), disk, leases: BTreeSet::new(), is_down: false, is_cut_off: false }
        };
        Self {
            now: Timestamp(1_000_000),
            nodes: (0..3).map(node).collect(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            faults: 0.0,
            sent: Vec::new(),
            changes: Vec::new(),
            disputes: Vec::new(),
            in_flight: Vec::new(),
            keys: (0..3).map(|node| identity(node).key.verifying_key().to_bytes()).collect(),
            steps_ms: [0; 3],
            tasks: 0,
        }
    }

    /// The time of one node.
    pub fn clock(&self, node: usize) -> Timestamp {
        Timestamp(self.now.0.saturating_add_signed(self.steps_ms[node]))
    }

    /// Steps the time of one node.
    pub fn step(&mut self, node: usize, step_ms: i64) {
        self.steps_ms[node] += step_ms;
        self.nodes[node].billing.note_step(step_ms).unwrap();
    }

    pub fn observe(&mut self, node: usize, observation: Observation) {
        let now = self.clock(node);
        self.nodes[node].billing.observe(now, observation).unwrap();
    }

    /// Binds and starts a run at the usual price.
    pub fn start(&mut self, buyer: usize, provider: usize) -> Deal {
        self.start_with(buyer, provider, buyer, PRICE)
    }

    /// Binds and starts a run that `holder` awarded, and that the provider will charge at `price`.
    pub fn start_with(&mut self, buyer: usize, provider: usize, holder: usize, price: u64) -> Deal {
        self.tasks += 1;
        let counter = 1 + u64::from(holder != buyer);
        let fence = Fence { epoch: Epoch { counter, member: member(holder) }, attempt: 1 };
        let run = RunId { task: TaskId(self.tasks.to_be_bytes()), fence };
        let award = Award { provider: member(provider), terms: terms(PRICE), quantity: Some(QUANTITY), at: self.now };
        let bound = Some((fence, award));
        let progress = TaskProgress { task: run.task, bound, is_running: true, ending: None, is_ended: false };
        let facts = TaskFacts {
            origin: member(buyer),
            project: "vision".into(),
            max_runtime_ms: MAX_RUNTIME_MS,
            progress: progress.clone(),
            replaced: Vec::new(),
        };
        for node in [buyer, holder] {
            self.nodes[node].disk.lock().tasks.insert(run.task, facts.clone());
        }
        self.observe(buyer, Observation::Task(progress));
        self.nodes[provider].leases.insert(run);
        self.observe(provider, Observation::Leased { run, terms: terms(price), quantity: QUANTITY, freezes: true });
        self.observe(provider, Observation::Running(run));
        Deal { run, buyer, provider }
    }

    /// The buyer records the run's end.
    pub fn end_at_buyer(&mut self, deal: Deal, wall_ms: Option<u64>, is_lost: bool) {
        let disk = self.nodes[deal.buyer].disk.clone();
        let at = self.clock(deal.buyer);
        let progress = disk.lock().tasks.get_mut(&deal.run.task).map(|facts| {
            facts.progress.ending = Some(Ending { at, wall_ms, is_lost });
            facts.progress.is_ended = true;
            facts.progress.clone()
        });
        self.observe(deal.buyer, Observation::Task(progress.unwrap()));
    }

    /// The provider's lease ends, with an outcome or superseded.
    pub fn end_at_provider(&mut self, deal: Deal, outcome: Option<Outcome>) {
        if let Some(outcome) = outcome {
            self.observe(deal.provider, Observation::Ended(deal.run, outcome));
        }
        self.nodes[deal.provider].leases.remove(&deal.run);
        self.observe(deal.provider, Observation::Settled(deal.run));
    }

    /// The run succeeds after `wall_ms`.
    pub fn finish(&mut self, deal: Deal, wall_ms: u64) {
        self.end_at_buyer(deal, Some(wall_ms), false);
        self.end_at_provider(deal, Some(Outcome { wall_ms: Some(wall_ms), ..Outcome::default() }));
    }

    /// Restarts a node, which loses all that it has not committed.
    pub fn restart(&mut self, at: usize) {
        self.restart_extended(at, None);
    }

    /// Restarts a node that extended a lease as it stopped.
    pub fn restart_extended(&mut self, at: usize, lease: Option<(RunId, Timestamp)>) {
        let node = &mut self.nodes[at];
        (node.billing, node.is_down) = (open(at, &node.disk), false);
        node.billing.note_extended_leases(lease);
        let (leases, tasks) = (node.leases.clone(), node.disk.lock().tasks.clone());
        self.observe(at, Observation::Restarted { leases: leases.clone() });
        for run in leases {
            self.observe(at, Observation::Leased { run, terms: terms(PRICE), quantity: QUANTITY, freezes: true });
            self.observe(at, Observation::Running(run));
        }
        for facts in tasks.into_values().filter(|facts| facts.origin == member(at) && !facts.progress.is_ended) {
            self.observe(at, Observation::Task(facts.progress));
        }
    }

    pub fn deliver(&mut self, from: usize, to: usize, message: &Message) -> Result<(), ReceiveError> {
        let message = Message::from_bytes(&message.to_bytes()).unwrap();
        let owns = |member: MemberId, key: &[u8; 32]| self.keys[member.0 as usize] == *key;
        let now = self.clock(to);
        self.nodes[to].billing.receive(now, member(from), message, owns)
    }

    /// Commits a node's changes and returns the number of rows written.
    pub fn commit(&mut self, from: usize) -> usize {
        let now = self.clock(from);
        let commit = self.nodes[from].billing.commit(now);
        let written = commit.writes.len();
        self.changes.extend(commit.changes.into_iter().map(|change| (from, change)));
        self.disputes.extend(commit.disputes);
        self.nodes[from].disk.apply(commit.writes);
        for (to, message) in commit.messages {
            if !self.rng.random_bool(self.faults) {
                self.in_flight.push((self.now, self.sent.len()));
            }
            if self.rng.random_bool(self.faults) {
                self.in_flight.push((Timestamp(self.now.0 + self.rng.random_range(0..40_000)), self.sent.len()));
            }
            self.sent.push((from, to.0 as usize, message));
        }
        written
    }

    pub fn pass(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            let (due, later): (Vec<_>, _) =
                std::mem::take(&mut self.in_flight).into_iter().partition(|(at, _)| *at <= self.now);
            self.in_flight = later;
            for (_, index) in due {
                let (from, to, message) = self.sent[index].clone();
                if !self.nodes[to].is_down && !self.nodes[to].is_cut_off {
                    self.deliver(from, to, &message).unwrap();
                }
            }
            for at in 0..self.nodes.len() {
                let now = self.clock(at);
                let node = &mut self.nodes[at];
                if !node.is_down {
                    if node.billing.poll_timeout().is_some_and(|due| due <= now) {
                        node.billing.handle_timeout(now).unwrap();
                    }
                    self.commit(at);
                }
            }
            self.now.0 += STEP_MS;
        }
    }

    pub fn stored(&self, node: usize, run: RunId, side: Side) -> Option<Run> {
        store::run(&self.nodes[node].disk, (run, side)).unwrap()
    }

    /// The provider's and the buyer's receipts.
    pub fn receipts(&self, deal: Deal) -> [Receipts; 2] {
        let of = |(node, side)| self.stored(node, deal.run, side).map(|run| run.receipts().clone()).unwrap_or_default();
        [(deal.provider, Side::Provider), (deal.buyer, Side::Buyer)].map(of)
    }

    /// Asserts that both parties hold the same valid, final, countersigned receipt, and returns its amount.
    pub fn agreed(&self, deal: Deal) -> u64 {
        let both = self.receipts(deal);
        for receipts in &both {
            assert!(receipts.is_closed() && receipts.open.is_none(), "{deal:?}: {receipts:?}");
            let signed = receipts.agreed.as_ref().unwrap();
            assert!(signed.is_agreed() && signed.verify(&FEDERATION).is_ok());
        }
        assert_eq!(both[0].agreed(), both[1].agreed());
        both[0].agreed().unwrap().amount.micro()
    }

    pub fn balance(&self, node: usize, account: Account) -> i128 {
        let balances = store::balances(&self.nodes[node].disk).unwrap();
        balances.get(&(account, Currency::new("CNY"))).map_or(0, Balance::net)
    }

    /// Asserts that each journal has no gaps, sums to its balances, and that debits equal credits.
    pub fn audit(&self) {
        for node in &self.nodes {
            let mut sums: BTreeMap<BalanceKey, Balance> = BTreeMap::new();
            for (index, entry) in store::entries(&node.disk, 0, usize::MAX).unwrap().into_iter().enumerate() {
                assert_eq!(entry.number, index as u64 + 1);
                let (amount, currency) = (i128::from(entry.transfer.amount.micro()), entry.transfer.amount.currency());
                sums.entry((entry.transfer.debit.clone(), currency.clone())).or_default().debits += amount;
                sums.entry((entry.transfer.credit.clone(), currency.clone())).or_default().credits += amount;
            }
            let balances = store::balances(&node.disk).unwrap();
            assert_eq!(balances, sums);
            assert_eq!(balances.values().map(Balance::net).sum::<i128>(), 0);
        }
    }
}
