//! Benchmarks the negotiator without network, disk or signatures: placements per second on one core, and the memory
//! used by pending tasks.
//!
//! `placements` measures from submission until the bound provider orders the start. `lives` measures the whole
//! lifecycle, until the end is recorded and the lease settled. Both include the work of origin, provider and
//! custodians.

use consensus_base::time::{Monotonic, Now, Timestamp};
use consensus_core::custody::Durability;
use consensus_core::negotiation::{
    Action, Attempt, Input, Need, NegotiationConfig, Negotiator, OwnPool, PersistId, Preferences, RunNotice, RunOrder,
    RunOutcome, Scores, Submission,
};
use cpi::dictionary::Dictionary;
use cpi::ids::{MemberId, TaskId};
use cpi::resource::{
    ComputeClass, Firmness, GIB, PoolSpec, PriceList, Quantity, RegionPlace, ServerClass, VolumePlace,
};
use cpi::task::TaskSpec;
use criterion::{Criterion, SamplingMode, Throughput, criterion_group, criterion_main};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The allocator that the node uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Tasks placed per iteration.
const TASKS: u64 = 2_000;
/// Tasks submitted per simulated millisecond.
const TASKS_PER_MS: u64 = 50;
/// Regions, the origin included.
const REGIONS: usize = 5;

fn pool(servers: u32) -> OwnPool {
    let per_server = Quantity { cpu_milli: 8_000, memory_bytes: 32 * GIB, storage_bytes: 100 * GIB, chip_milli: 0 };
    let class = ServerClass { name: "s".to_owned(), cpu_model: "X".to_owned(), chip: None, per_server, servers };
    let spec = PoolSpec {
        name: "p".to_owned(),
        backend: "fake".to_owned(),
        class: ComputeClass::General,
        identifiers: Vec::new(),
        classes: vec![class],
        firmness: Firmness::Held,
        price: PriceList { currency: "CNY".to_owned(), cpu_core_hour_micro: 200_000, ..PriceList::default() },
        carbon_g_per_kwh: None,
        cordoned: false,
    };
    OwnPool { spec, commands: true, images: false, volumes: VolumePlace::None, gangs: false, stops_on_lapse: true }
}

fn place(index: usize) -> RegionPlace {
    RegionPlace {
        region: format!("region-{index}").parse().expect("a valid name"),
        city: "G110100".to_owned(),
        country: "CN".to_owned(),
    }
}

fn submission() -> Submission {
    let spec: TaskSpec =
        serde_json::from_value(serde_json::json!({ "name": "bench", "command": ["/bin/true"] })).expect("a valid task");
    Submission {
        task: TaskId([0; 16]),
        principal: "bench".to_owned(),
        idempotency_key: None,
        document: serde_json::to_vec(&spec).expect("a task is JSON").into(),
        need: Need::of(&spec, &Dictionary::first()),
        wishes: Preferences::of(&spec).expect("no filter"),
        deadline_ms: None,
        retry: spec.retry,
        plan: None,
        scores: Scores::NotAsked,
        admission: None,
        proof: None,
    }
}

fn numbered(template: &Submission, n: u64) -> Input {
    let mut id = [0; 16];
    id[8..].copy_from_slice(&n.to_be_bytes());
    Input::Submit(Box::new(Submission { task: TaskId(id), ..template.clone() }))
}

/// Negotiators whose network, disks and runs take no time.
struct Regions {
    machines: Vec<Negotiator>,
    inboxes: Vec<VecDeque<Input>>,
    submitted: u64,
    /// Runs whose start was ordered, each with its region.
    ordered: Vec<(usize, Attempt)>,
}

impl Regions {
    /// The first is the origin and has no servers; the others have `servers` each.
    fn new(servers: u32, durability: Durability) -> Self {
        let machine = |index: usize| {
            let mut config = NegotiationConfig::default();
            config.custody.durability = durability;
            let mut machine = Negotiator::new(MemberId(index as u64 + 1), 1, config, Dictionary::first(), index as u64);
            machine.handle(Now::default(), Input::Pools(vec![pool(if index == 0 { 0 } else { servers })]));
            machine
        };
        let machines: Vec<Negotiator> = (0..REGIONS).map(machine).collect();
        let inputs_from = |(index, machine): (usize, &Negotiator)| {
            let member = machine.me();
            [
                Input::Member { member, place: place(index), active: true },
                Input::Rtt { member, rtt_ms: Some(1) },
                Input::Digest(Arc::new(machine.digest(1, u64::MAX))),
            ]
        };
        let inboxes = (0..REGIONS).map(|_| machines.iter().enumerate().flat_map(inputs_from).collect()).collect();
        let mut regions = Self { machines, inboxes, submitted: 0, ordered: Vec::new() };
        regions.settle();
        regions
    }

    fn now(&self) -> Now {
        let ms = self.submitted / TASKS_PER_MS;
        Now { mono: Monotonic(ms), wall: Timestamp(ms) }
    }

    /// Runs `tasks` tasks to completion, `at_once` at a time. Returns the time spent placing them.
    fn live(&mut self, template: &Submission, tasks: u64, at_once: u64) -> Duration {
        let mut placing = Duration::ZERO;
        for _ in 0..tasks / at_once {
            let began = Instant::now();
            for _ in 0..at_once {
                self.submitted += 1;
                self.inboxes[0].push_back(numbered(template, self.submitted));
            }
            self.settle();
            placing += began.elapsed();
            assert_eq!(self.ordered.len() as u64, at_once, "all were placed in that time");
            for (index, attempt) in self.ordered.drain(..) {
                let outcome = RunOutcome { exit_code: Some(0), ..RunOutcome::default() };
                self.inboxes[index].push_back(Input::Run(attempt, RunNotice::Started));
                self.inboxes[index].push_back(Input::Run(attempt, RunNotice::Ended(Box::new(outcome))));
            }
            self.settle();
        }
        // Verify the run before any rate is reported.
        let stats = self.machines[0].origin_stats();
        assert_eq!((stats.placed_elsewhere, stats.succeeded), (self.submitted, self.submitted));
        assert!(self.machines.iter().all(|machine| machine.provider().leases().next().is_none()));
        placing
    }

    /// Drives all negotiators until they are idle.
    fn settle(&mut self) {
        let now = self.now();
        for index in 0..REGIONS {
            if self.machines[index].poll_timeout().is_some_and(|at| at <= now.mono) {
                self.machines[index].handle_timeout(now);
                self.turn(index, now);
            }
        }
        while self.inboxes.iter().any(|inbox| !inbox.is_empty()) {
            for index in 0..REGIONS {
                if !self.inboxes[index].is_empty() {
                    self.turn(index, now);
                }
            }
        }
    }

    /// Handles all queued inputs and syncs once for their writes, like the node's driver.
    fn turn(&mut self, index: usize, now: Now) {
        let mut written = self.perform(index);
        while let Some(input) = self.inboxes[index].pop_front() {
            self.machines[index].handle(now, input);
            written = self.perform(index).or(written);
        }
        self.inboxes[index].extend(written.map(|up_to| Input::Persisted { up_to }));
    }

    /// Carries out a negotiator's actions and returns the id of its latest persist.
    fn perform(&mut self, index: usize) -> Option<PersistId> {
        let (machine, inboxes) = (&mut self.machines[index], &mut self.inboxes);
        let (from, mut written) = (machine.me(), None);
        while let Some(action) = machine.poll_action() {
            match action {
                Action::Persist { id, .. } => written = Some(id),
                Action::Send { to, message, .. } => {
                    inboxes[to.0 as usize - 1].push_back(Input::Message { from, message })
                }
                Action::Custody { to, message, .. } => {
                    inboxes[to.0 as usize - 1].push_back(Input::Custody { from, message })
                }
                Action::Load { task } => inboxes[index].push_back(Input::Loaded { task, found: None }),
                Action::Run { order: RunOrder::Start { attempt, .. }, .. } => self.ordered.push((index, attempt)),
                _ => {}
            }
        }
        written
    }
}

fn placements(c: &mut Criterion) {
    let mut group = c.benchmark_group("negotiator");
    group.throughput(Throughput::Elements(TASKS)).sample_size(20).measurement_time(Duration::from_secs(10));
    group.sampling_mode(SamplingMode::Flat);
    let template = submission();
    for (name, at_once, durability) in [
        ("overlapping", TASKS_PER_MS, Durability::Local),
        ("one_by_one", 1, Durability::Local),
        ("three_custodians", TASKS_PER_MS, Durability::Quorum),
    ] {
        let mut regions = Regions::new(64, durability);
        group.bench_function(format!("placements/{name}"), |bencher| {
            bencher.iter_custom(|times| regions.live(&template, times * TASKS, at_once));
        });
        group.bench_function(format!("lives/{name}"), |bencher| {
            bencher.iter(|| regions.live(&template, TASKS, at_once))
        });
    }
    group.finish();
}

/// Resident memory of this process, in KiB.
fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.trim().trim_end_matches(" kB").parse().ok()).unwrap_or(0)
}

fn pending(_: &mut Criterion) {
    let template = submission();
    // No asks are delivered, so every task stays pending.
    let mut regions = Regions::new(1, Durability::Local);
    let whole = Quantity { cpu_milli: 8_000, memory_bytes: GIB, storage_bytes: GIB, chip_milli: 0 };
    let mut large = template.clone();
    large.need.variants[0].base = whole;
    let before = resident_kib();
    for n in 0..100_000 {
        regions.submitted += 1;
        let (now, machine) = (regions.now(), &mut regions.machines[0]);
        machine.handle(now, numbered(&large, n));
        while machine.poll_action().is_some() {}
    }
    let stats = regions.machines[0].origin_stats();
    assert_eq!(stats.open, 100_000, "every task is pending");
    println!("negotiator/pending: {} MiB for 100000 pending tasks", (resident_kib() - before) / 1024);
}

// Measure memory first, before freed allocations can be reused.
criterion_group!(benches, pending, placements);
criterion_main!(benches);
