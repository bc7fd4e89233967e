//! Test harness: custodians on a simulated network with simulated disks.

mod disk;
mod laws;
mod origin;
mod outsiders;
mod performing;
mod rights;
mod scenarios;
mod seeds;

use super::{Binding, Custodian, CustodyConfig, CustodyRecord, Durability, EndMark, Input, Message};
use crate::negotiation::{ChipNeed, Need, PersistId, Record, RunOutcome, Target, TaskRecord, VariantNeed};
use bytes::Bytes;
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::{ContentDigest, Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::resource::Quantity;
use cpi::task::OnPartition;
use disk::Disk;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A task's id by number.
fn task_id(n: u64) -> TaskId {
    let mut id = [0; 16];
    id[8..].copy_from_slice(&n.to_be_bytes());
    TaskId(id)
}

fn task_record(task: TaskId, residency: &[&str]) -> TaskRecord {
    let base = Quantity { cpu_milli: 1_000, memory_bytes: 1 << 30, ..Quantity::default() };
    let way = VariantNeed { base, chips: ChipNeed::None, image: false, volume_bytes: 0, ranks: 1 };
    let need = Need {
        variants: vec![way],
        max_runtime_ms: 1_000,
        input_bytes: 0,
        residency: residency.iter().map(|c| (*c).to_owned()).collect(),
        priority: 50,
        on_partition: OnPartition::Stop,
    };
    let document = Bytes::from_static(b"{}");
    TaskRecord {
        task,
        principal: "p".into(),
        idempotency_key: None,
        document,
        need,
        submitted: Timestamp(0),
        admission: Default::default(),
        proof: None,
    }
}

fn binding(fence: Fence, provider: u64) -> Binding {
    Binding {
        fence,
        provider: MemberId(provider),
        lease: LeaseId([1; 16]),
        target: Target { variant: 0, pool: "p".into(), class: "c".into() },
        price_hour_micro: 0,
        currency: "CNY".into(),
        at: Timestamp(0),
    }
}

fn outcome(fence: Fence) -> EndMark {
    let digest = ContentDigest::of(fence.to_string().as_bytes());
    EndMark { fence: Some(fence), digest, reason: None, outcome: Some(RunOutcome::default()), at: Timestamp(0) }
}

/// A node: the state machine, its disk, and a stand-in for the origin role that makes the steps.
struct Node {
    machine: Option<Custodian>,
    incarnation: u64,
    disk: Disk,
    /// The disk including unsynced writes.
    cache: Disk,
    synced_at_ms: u64,
    synced: PersistId,
    held: VecDeque<(PersistId, MemberId, Message)>,
    working: BTreeMap<TaskId, CustodyRecord>,
    counted: BTreeMap<TaskId, u64>,
}

enum Event {
    Deliver { from: usize, to: usize, message: Box<Message> },
    Wake { node: usize, incarnation: u64 },
    Persisted { node: usize, incarnation: u64, id: PersistId, records: Vec<Record> },
    Stored { node: usize, incarnation: u64, task: TaskId, revision: u64, records: Vec<Record> },
}

/// The nodes and the network between them.
struct Net {
    now_ms: u64,
    nodes: Vec<Node>,
    cut: BTreeSet<(usize, usize)>,
    lost_permille: u32,
    latency_ms: u64,
    config: CustodyConfig,
    queue: BTreeMap<(u64, u64), Event>,
    order: u64,
    rng: ChaCha8Rng,
    places: Vec<(&'static str, &'static str)>,
    durable: BTreeMap<TaskId, Durability>,
    /// Committed states by version.
    states: BTreeMap<(TaskId, (Epoch, u64)), CustodyRecord>,
    accepted: BTreeMap<TaskId, ContentDigest>,
    refused: u64,
    sent: u64,
    violations: Vec<String>,
}

const PLACES: [(&str, &str); 5] =
    [("beijing", "CN"), ("dalian", "CN"), ("beijing", "CN"), ("frankfurt", "DE"), ("jinhua", "CN")];

impl Net {
    fn of(seed: u64, nodes: usize) -> Self {
        let mut net = Self {
            now_ms: 0,
            nodes: Vec::new(),
            cut: BTreeSet::new(),
            lost_permille: 0,
            latency_ms: 20,
            config: CustodyConfig::default(),
            queue: BTreeMap::new(),
            order: 0,
            rng: ChaCha8Rng::seed_from_u64(seed),
            places: PLACES[..nodes].to_vec(),
            durable: BTreeMap::new(),
            states: BTreeMap::new(),
            accepted: BTreeMap::new(),
            refused: 0,
            sent: 0,
            violations: Vec::new(),
        };
        for _ in 0..nodes {
            net.nodes.push(Node {
                machine: None,
                incarnation: 0,
                disk: Disk::default(),
                cache: Disk::default(),
                synced_at_ms: 0,
                synced: PersistId(0),
                held: VecDeque::new(),
                working: BTreeMap::new(),
                counted: BTreeMap::new(),
            });
        }
        for node in 0..nodes {
            net.start(node);
        }
        net
    }

    fn now(&self) -> Now {
        Now { mono: Monotonic(self.now_ms), wall: Timestamp(self.now_ms) }
    }

    fn at(&mut self, ms: u64, event: Event) {
        self.order += 1;
        self.queue.insert((ms, self.order), event);
    }

    fn member(node: usize) -> MemberId {
        MemberId(node as u64 + 1)
    }

    fn start(&mut self, index: usize) {
        let (seed, now) = (self.rng.next_u64(), self.now());
        let node = &mut self.nodes[index];
        node.incarnation += 1;
        node.synced = PersistId(0);
        node.cache = node.disk.clone();
        node.held.clear();
        node.working.clear();
        node.counted.clear();
        node.synced_at_ms = self.now_ms;
        let mut machine = Custodian::new(Self::member(index), self.config.clone(), seed);
        let open = node.disk.custody.values().filter(|c| !c.closed);
        let open = open.filter_map(|c| node.disk.get(c.task)).collect();
        machine.restore(now, open);
        for (origin, members) in &node.disk.allowed {
            machine.restore_allowed(*origin, members.clone());
        }
        for other in 0..self.places.len() {
            machine.name_member(Self::member(other), &format!("r{other}").parse().expect("a region's name"));
        }
        node.machine = Some(machine);
        for (other, (city, country)) in self.places.clone().into_iter().enumerate() {
            let member = Self::member(other);
            let (city, country) = (city.to_owned(), country.to_owned());
            self.feed(index, Input::Member { member, city, country, active: true });
            self.feed(index, Input::Reachable { member, reachable: true });
        }
    }

    fn crash(&mut self, index: usize) {
        self.nodes[index].machine = None;
    }

    /// Stops a node and erases its disk.
    fn destroy(&mut self, index: usize) {
        self.crash(index);
        self.nodes[index].disk = Disk::default();
    }

    fn restart(&mut self, index: usize) {
        if self.nodes[index].machine.is_none() {
            self.start(index);
        }
    }

    fn partition(&mut self, some: &[usize], others: &[usize]) {
        for a in some {
            for b in others {
                self.cut.insert((*a, *b));
                self.cut.insert((*b, *a));
            }
        }
    }

    fn heal(&mut self) {
        self.cut.clear();
    }

    fn feed(&mut self, index: usize, input: Input) {
        let now = self.now();
        let Some(machine) = &mut self.nodes[index].machine else { return };
        machine.handle(now, input);
        self.perform(index);
    }

    fn step(&mut self) -> bool {
        let Some(((ms, _), event)) = self.queue.pop_first() else { return false };
        self.now_ms = ms;
        let alive = |net: &Self, node: usize, incarnation: u64| {
            net.nodes[node].machine.is_some() && net.nodes[node].incarnation == incarnation
        };
        match event {
            Event::Deliver { from, to, message } => {
                self.feed(to, Input::Message { from: Self::member(from), message: *message });
            }
            Event::Wake { node, incarnation } if alive(self, node, incarnation) => {
                let now = self.now();
                let machine = self.nodes[node].machine.as_mut().expect("it is alive");
                if machine.poll_timeout().is_some_and(|at| at <= now.mono) {
                    machine.handle_timeout(now);
                    self.perform(node);
                }
            }
            Event::Persisted { node, incarnation, id, records } if alive(self, node, incarnation) => {
                self.onto_disk(node, &records);
                self.nodes[node].synced = id;
                self.feed(node, Input::Persisted { up_to: id });
                while self.nodes[node].held.front().is_some_and(|(after, ..)| *after <= id) {
                    let Some((_, to, message)) = self.nodes[node].held.pop_front() else { break };
                    self.transmit(node, to, message);
                }
            }
            Event::Stored { node, incarnation, task, revision, records } if alive(self, node, incarnation) => {
                self.onto_disk(node, &records);
                self.feed(node, Input::Stored { task, revision });
            }
            _ => {}
        }
        true
    }

    fn run_for(&mut self, ms: u64) {
        let until = self.now_ms + ms;
        while self.queue.first_key_value().is_some_and(|((at, _), _)| *at <= until) {
            self.step();
        }
        self.now_ms = until;
    }

    /// Runs until `done`, for at most `ms`. Returns whether `done` became true.
    fn run_until(&mut self, ms: u64, done: impl Fn(&Self) -> bool) -> bool {
        let until = self.now_ms + ms;
        while !done(self) {
            if self.queue.first_key_value().is_none_or(|((at, _), _)| *at > until) {
                return false;
            }
            self.step();
        }
        true
    }

    fn holds(&self, node: usize, task: TaskId) -> bool {
        self.nodes[node].working.contains_key(&task)
    }

    fn holders(&self, task: TaskId) -> Vec<usize> {
        (0..self.nodes.len()).filter(|n| self.nodes[*n].machine.is_some() && self.holds(*n, task)).collect()
    }

    /// The custodians of a task as node numbers, its origin first.
    fn custodians(&self, node: usize, task: TaskId) -> Vec<usize> {
        self.nodes[node].working[&task].custodians.iter().map(|m| m.0 as usize - 1).collect()
    }

    fn counts(&self, node: usize, task: TaskId) -> bool {
        let revision = self.nodes[node].working.get(&task).map(|r| r.revision);
        revision.is_some() && self.nodes[node].counted.get(&task).copied() == revision
    }
}
