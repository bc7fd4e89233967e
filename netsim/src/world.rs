//! `World`: a seeded discrete-event simulation of regions that run the node's real state machines.
//!
//! This file defines the world's state and clock, and starts and feeds the state machines. `steps` is the event loop,
//! `perform` executes the machines' actions, `runs` is the executor, `gossip` distributes digests, and `faults` injects
//! faults.

use crate::bug::Bug;
use crate::invariants::{Fact, Invariants};
use crate::metrics::{Metrics, Sample};
use crate::node::{BACKLOG_MAX, Node, UNSYNCED_MAX};
use crate::oracle;
use crate::queue::{Event, Queue};
use crate::trace::{Detail, Step, Trace, number};
use crate::wan::Wan;
use consensus_core::negotiation::{
    Attempt, DigestPace, Input, Message, NegotiationConfig, Negotiator, OwnPool, PlanResult, QueuePolicy, Record,
};
use cpi::dictionary::Dictionary;
use cpi::ids::{ContentDigest, Fence, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::RegionPlace;
use cpi::task::Durability;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a custodian may be silent before it is replaced, in ms. It is shorter than the node's default, so that
/// custodian sets change within simulations of a few minutes.
const REPLACE_AFTER_MS: u64 = 120_000;

/// The simulated behaviour of a task, which the state machines do not see: its duration, inputs and outcome.
#[derive(Debug, Clone, Copy, Default)]
pub struct Job {
    /// Duration in ms; 0 uses the region's default.
    pub run_ms: u64,
    /// Total size of the inputs.
    pub input_bytes: u64,
    /// Index of the region that stores the inputs; `None` for the origin.
    pub input_site: Option<usize>,
    /// The program's failure reason; `None` if it succeeds.
    pub fails: Option<ReasonCode>,
}

/// State of abridged mode, used to account for the skipped steps.
#[derive(Debug)]
pub(crate) struct Abridged {
    /// End of the simulation, in microseconds. No wake-up is scheduled after it.
    pub ends_us: u64,
    /// The real lease renewal interval, in ms.
    pub renew_every_ms: u64,
    /// Per (provider, origin): the number of open leases, and the time in ms since which there has been at least one.
    pub leases: BTreeMap<(usize, MemberId), (u32, u64)>,
}

/// The whole simulation.
pub struct World {
    /// Milliseconds since the beginning, rounded down.
    pub now_ms: u64,
    /// Microseconds since the beginning.
    pub now_us: u64,
    /// The network.
    pub wan: Wan,
    /// The regions.
    pub nodes: Vec<Node>,
    /// The invariants and their violations.
    pub invariants: Invariants,
    /// The metrics collected so far.
    pub metrics: Metrics,
    /// The response to each submission: acknowledged or rejected.
    pub answers: BTreeMap<TaskId, Result<(), Reason>>,
    /// The current durability of each acknowledged task that has several custodians.
    pub worth: BTreeMap<TaskId, Durability>,
    /// Regions that were permanently lost, including their disks.
    pub lost: BTreeSet<usize>,
    /// For tasks with several custodians: the provider bound under each fence, and the disks that have synced the
    /// binding.
    pub(crate) bound_on: BTreeMap<(TaskId, Fence), (MemberId, BTreeSet<usize>)>,
    /// Plans that were made.
    pub plans: Vec<PlanResult>,
    /// Messages sent between regions.
    pub messages: u64,
    /// Messages sent between custodians, concurrently with negotiation. Not included in `messages`.
    pub custody_messages: u64,
    /// Digests that reached a region.
    pub digests: u64,
    /// Steps taken.
    pub steps: u64,
    /// How long a sync takes, in microseconds.
    pub sync_us: u64,
    /// How often regions publish digests. Matches real nodes in a federation of this size.
    pub pace: DigestPace,
    /// Jobs by the task's number.
    pub jobs: Vec<Job>,
    /// Throughput in bytes per second, for the pairs of sites that have a known value.
    pub throughput: BTreeMap<(usize, usize), u64>,
    /// Throughput in bytes per second for all other pairs.
    pub throughput_default: u64,
    /// Whether the oracle checks for free capacity at each submission.
    pub oracle: bool,
    /// Whether disks drop ended tasks, which large simulations need to save memory.
    pub forgetful: bool,
    /// The injected bug, if any.
    pub bug: Option<Bug>,
    /// How the regions order waiting tasks, from their next start on.
    pub queue_policy: QueuePolicy,
    pub(crate) config: NegotiationConfig,
    pub(crate) dictionary: Arc<Dictionary>,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) trace: Trace,
    pub(crate) runs_of: BTreeMap<TaskId, Vec<(usize, Attempt)>>,
    pub(crate) twice: BTreeSet<TaskId>,
    pub(crate) disconnected: BTreeSet<(usize, usize)>,
    /// One for each region if they exchange catalogues, and otherwise empty.
    pub(crate) exchanges: Vec<crate::exchange::Exchange>,
    pub(crate) phantoms: u64,
    /// Set in abridged mode, which skips steps that have no effect without faults.
    pub(crate) abridged: Option<Abridged>,
    pub(crate) queue: Queue,
    /// Set in fault scenarios.
    pub(crate) billing: Option<crate::billing::BillingState>,
    /// Set in simulations of spot capacity and deferred starts.
    pub(crate) market: Option<crate::market::Market>,
    /// Set in credit scenarios: the records that became durable, by region, until the scenario takes them.
    pub(crate) synced_records: Option<Vec<(usize, Vec<Record>)>>,
}

impl World {
    /// Creates and starts the regions at time 0. Every region knows all others.
    pub fn new(seed: u64, wan: Wan, config: NegotiationConfig, regions: Vec<(RegionPlace, Vec<OwnPool>)>) -> Self {
        let nodes = regions.into_iter().enumerate();
        let nodes = nodes.map(|(index, (place, pools))| Node::new(MemberId(index as u64 + 1), place, pools));
        let mut world = Self::asleep(seed, wan, config, nodes.collect());
        world.wake_all();
        world
    }

    /// Creates a world without starting it, so that it can be configured before [`Self::wake_all`].
    pub fn asleep(seed: u64, wan: Wan, mut config: NegotiationConfig, nodes: Vec<Node>) -> Self {
        // Custody messages would dominate large simulations, so scenarios and experiments opt in to replication.
        config.custody.durability = Durability::Local;
        Self {
            now_ms: 0,
            now_us: 0,
            wan,
            pace: DigestPace::default().among(nodes.len()),
            metrics: Metrics::new(nodes.len()),
            nodes,
            invariants: Invariants::default(),
            answers: BTreeMap::new(),
            worth: BTreeMap::new(),
            lost: BTreeSet::new(),
            bound_on: BTreeMap::new(),
            plans: Vec::new(),
            messages: 0,
            custody_messages: 0,
            digests: 0,
            steps: 0,
            sync_us: 2_000,
            jobs: Vec::new(),
            throughput: BTreeMap::new(),
            throughput_default: 125_000_000,
            oracle: true,
            forgetful: false,
            bug: None,
            queue_policy: QueuePolicy::default(),
            config,
            dictionary: Dictionary::first(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            trace: Trace::new(seed, Detail::Digest),
            runs_of: BTreeMap::new(),
            twice: BTreeSet::new(),
            disconnected: BTreeSet::new(),
            exchanges: Vec::new(),
            phantoms: 0,
            abridged: None,
            queue: Queue::default(),
            billing: None,
            market: None,
            synced_records: None,
        }
    }

    /// Replicates each task to two other regions. Call it before [`Self::wake_all`].
    pub fn keep_with_others(&mut self) {
        self.config.custody.durability = Durability::Quorum;
        self.config.custody.replace_after_ms = REPLACE_AFTER_MS;
    }

    /// Starts every region and gives it its peers' capacity digests.
    pub fn wake_all(&mut self) {
        for node in 0..self.nodes.len() {
            self.start(node);
        }
        for node in 0..self.nodes.len() {
            if !self.exchanges.is_empty() {
                self.start_exchange(node);
                continue;
            }
            if self.shares_listings() {
                self.share_listing(node);
                continue;
            }
            let Some(digest) = self.new_digest(node) else { continue };
            for other in self.peers_of(node) {
                self.feed(other, Input::Digest(Arc::clone(&digest)));
            }
        }
    }

    /// Records a readable line for each step of the trace.
    pub fn keep_lines(&mut self) {
        self.trace.set_detail(Detail::Lines);
    }

    /// Disables the trace.
    pub fn keep_no_trace(&mut self) {
        self.trace.set_detail(Detail::Off);
    }

    /// The recorded trace lines.
    pub fn lines(&self) -> &[String] {
        self.trace.lines()
    }

    /// A digest over every step: the same for the same seed.
    pub fn trace(&self) -> ContentDigest {
        self.trace.digest()
    }

    pub(crate) fn note(&mut self, kind: &'static str, node: usize, task: Option<TaskId>, what: u64) {
        self.trace.note(self.now_us, Step { kind, node, other: None, task, what }, || what.to_string());
    }

    pub(crate) fn at_us(&mut self, us: u64, event: Event) {
        self.queue.push(us, event);
    }

    pub(crate) fn after_ms(&mut self, ms: u64, event: Event) {
        self.at_us(self.now_us + ms * 1000, event);
    }

    /// A member's index in `nodes`.
    pub fn index(&self, member: MemberId) -> usize {
        member.0 as usize - 1
    }

    /// A region's state machine. Panics if the region is down.
    pub fn machine(&self, node: usize) -> &Negotiator {
        self.nodes[node].machine.as_ref().expect("the region is up")
    }

    /// The regions that `node` knows, including itself.
    pub fn peers_of(&self, node: usize) -> Vec<usize> {
        match &self.nodes[node].peers {
            Some(peers) => peers.iter().copied().chain([node]).collect(),
            None => (0..self.nodes.len()).collect(),
        }
    }

    pub(crate) fn start(&mut self, index: usize) {
        let seed = self.rng.next_u64();
        let dictionary = Arc::clone(&self.dictionary);
        let stale = self.bug == Some(Bug::StaleDisk);
        let egress_gib_micro = self.metrics.egress_gib_micro(index);
        let node = &mut self.nodes[index];
        let now = node.clock.now(self.now_us);
        node.incarnation += 1;
        node.synced.0 = 0;
        node.newest.0 = 0;
        node.held_back.clear();
        node.custody_back.clear();
        node.admitted.clear();
        node.orders.clear();
        node.backlog.clear();
        node.armed_us = None;
        node.published_changes = u64::MAX;
        let mut config = self.config.clone();
        if let Some(policy) = &node.policy {
            config.provider = policy.clone();
        }
        if let Some(micro) = egress_gib_micro {
            config.egress_gib_micro = micro;
        }
        let mut machine = Negotiator::new(node.member, node.incarnation, config, dictionary, seed);
        machine.set_queue_policy(self.queue_policy);
        if let Some(market) = &self.market {
            market.prepare(node, &mut machine);
        }
        let restored = node.disk.restored(stale);
        machine.restore(now, restored);
        machine.handle(now, Input::Pools(node.pools.clone()));
        self.nodes[index].machine = Some(Box::new(machine));
        for other in self.peers_of(index) {
            let (member, place) = (self.nodes[other].member, self.nodes[other].place.clone());
            self.feed(index, Input::Member { member, place, active: true });
            let rtt_ms = Some(self.wan.rtt_us(index, other).div_ceil(1000) as u32);
            self.disconnected.remove(&(index, other));
            self.feed(index, Input::Rtt { member, rtt_ms });
        }
        let incarnation = self.nodes[index].incarnation;
        // Stagger the digests, because real nodes never start at the same instant.
        let offset_us = 1_000 + (index as u64).wrapping_mul(7_919) % (self.pace.interval_ms * 1000);
        self.at_us(self.now_us + offset_us, Event::Digest { node: index, incarnation });
        self.note("start", index, None, incarnation);
    }

    /// Feeds an input to a region's state machine and executes the resulting actions. Does nothing if the region is
    /// down.
    ///
    /// New work is queued while the disk is behind, and rejected if the backlog is full.
    pub fn feed(&mut self, index: usize, input: Input) {
        if let Input::Submit(submission) = &input {
            let feasible = self.oracle.then(|| oracle::has_room(&self.nodes, &submission.need, &submission.wishes));
            self.metrics.submitted(self.now_us, index, submission, feasible);
        }
        let node = &mut self.nodes[index];
        if node.machine.is_none() {
            return;
        }
        let new_work =
            matches!(input, Input::Submit(_) | Input::Plan(_) | Input::Message { message: Message::Ask(_), .. });
        if new_work && (node.unsynced() > UNSYNCED_MAX || !node.backlog.is_empty()) {
            if node.backlog.len() < BACKLOG_MAX || self.bug == Some(Bug::NoShedding) {
                node.backlog.push_back(input);
            } else if let Input::Submit(submission) = input {
                let busy = Reason::new(ReasonCode::Busy, "the disk write backlog is full");
                self.metrics.refused(submission.task, busy.code);
                self.answers.insert(submission.task, Err(busy));
            }
            self.observe_step(index);
            return;
        }
        self.handle(index, input);
    }

    pub(crate) fn handle(&mut self, index: usize, input: Input) {
        self.update(index, |machine, now| machine.handle(now, input));
    }

    /// Calls a region's state machine and executes the resulting actions. Does nothing if the region is down.
    pub fn update(&mut self, index: usize, change: impl FnOnce(&mut Negotiator, consensus_base::time::Now)) {
        self.read_mail(index);
        let node = &mut self.nodes[index];
        let now = node.clock.now(self.now_us);
        let Some(machine) = &mut node.machine else { return };
        change(machine, now);
        self.perform(index);
    }

    pub(crate) fn observe_step(&mut self, index: usize) {
        let node = &self.nodes[index];
        if let Some(machine) = &node.machine {
            let (backlog, unsynced) = (node.backlog.len(), node.unsynced());
            self.invariants.observe(self.now_ms, &Fact::Step { node: index, machine, backlog, unsynced });
        }
    }

    /// Whether no region has open tasks or leases.
    pub fn is_quiet(&self) -> bool {
        self.metrics.leases() == 0
            && self.nodes.iter().all(|node| {
                let open = node.machine.as_ref().map_or(0, |machine| machine.origin_stats().open);
                open == 0 && node.backlog.is_empty()
            })
    }

    /// Appends a sample to the time series.
    pub fn sample(&mut self) {
        let (mut chips, mut cores) = (0u64, 0u64);
        for class in self.nodes.iter().flat_map(|node| &node.pools).flat_map(|pool| &pool.spec.classes) {
            chips += class.per_server.chip_milli * u64::from(class.servers);
            cores += class.per_server.cpu_milli * u64::from(class.servers);
        }
        let leased = self.metrics.leased_sum();
        let share = |part: u64, whole: u64| if whole == 0 { 0.0 } else { part as f64 / whole as f64 };
        let stats = self.nodes.iter().filter_map(|node| Some(node.machine.as_ref()?.origin_stats()));
        let waiting = stats.map(|stats| (stats.waiting + stats.placing) as i64).sum();
        self.metrics.samples.push(Sample {
            at_s: self.now_us as f64 / 1e6,
            leases: self.metrics.leases() as u64,
            waiting,
            chips: share(leased.chip_milli, chips),
            cores: share(leased.cpu_milli, cores),
            messages: self.messages,
        });
    }

    /// A random number below `below`, for scenarios.
    pub fn random(&mut self, below: u64) -> u64 {
        self.rng.random_range(0..below.max(1))
    }

    /// The simulated behaviour of a task.
    pub fn job(&self, task: TaskId) -> Job {
        self.jobs.get(number(task) as usize).copied().unwrap_or_default()
    }
}
