//! The controller against a simulated platform and negotiator: single scenarios, and seeded histories with crashes.

use super::*;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use std::collections::BTreeSet;

const IDLE_S: u64 = 30;
const JOIN_TIMEOUT_S: u64 = 120;

#[derive(Default)]
struct Worker {
    facts: WorkerFacts,
    has_work: bool,
}

struct World {
    now_ms: u64,
    rng: StdRng,
    controller: Controller,
    stored: Pool,
    /// The machines that exist, each with the time at which it will enrol.
    platform: BTreeMap<String, Option<u64>>,
    /// Durable, by machine and whether it is the release.
    operations: BTreeMap<(String, bool), Progress>,
    workers: BTreeMap<String, Worker>,
    /// The number of machines that a waiting gang needs.
    gang: usize,
    boot_s: u64,
    /// The probability of each fault.
    faults: f64,
    is_refusing: bool,
    spare_machines: u32,
    is_gone: bool,
    events: Vec<Event>,
}

impl World {
    fn new(seed: u64, min: u32, max: u32) -> Self {
        let (idle_ms, join_timeout_ms) = (IDLE_S * 1000, JOIN_TIMEOUT_S * 1000);
        Self {
            now_ms: 1_000_000,
            rng: StdRng::seed_from_u64(seed),
            controller: Controller::default(),
            stored: Pool { min, max, idle_ms, join_timeout_ms, ..Pool::default() },
            platform: BTreeMap::new(),
            operations: BTreeMap::new(),
            workers: BTreeMap::new(),
            gang: 0,
            boot_s: 10,
            faults: 0.0,
            is_refusing: false,
            spare_machines: 0,
            is_gone: false,
            events: Vec::new(),
        }
    }

    fn happens(&mut self) -> bool {
        self.rng.random_bool(self.faults)
    }

    fn count(&self, event: Event) -> usize {
        self.events.iter().filter(|it| **it == event).count()
    }

    /// Finishes operations, each machine's in their order, and enrols the machines that have booted.
    fn run_platform(&mut self) {
        let working = self.operations.iter().filter(|(_, progress)| **progress == Progress::Working);
        let mut blocked = BTreeSet::new();
        for (name, is_release) in working.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            if !blocked.insert(name.clone()) || self.happens() {
                continue;
            }
            let fails = self.happens() || (self.is_refusing && !is_release);
            if is_release && fails {
                continue;
            }
            if is_release {
                self.platform.remove(&name);
            } else if !fails || self.happens() {
                // A call that fails may still have made the machine.
                let enrols_at = (!self.happens()).then_some(self.now_ms + self.boot_s * 1000);
                self.platform.insert(name.clone(), enrols_at);
            }
            self.operations
                .insert((name, is_release), if fails { Progress::Failed("no".into()) } else { Progress::Done });
        }
        for (name, enrols_at) in &mut self.platform {
            let is_awaited = self.stored.machines.get(name).is_some_and(Machine::is_booting);
            if enrols_at.take_if(|at| *at <= self.now_ms).is_some() && is_awaited {
                self.workers.entry(name.clone()).or_default().facts.is_connected = true;
            }
        }
    }

    fn observe(&mut self) -> Observation {
        let mut free: Vec<String> = Vec::new();
        for (name, Worker { facts, has_work }) in &mut self.workers {
            (facts.is_open, facts.is_used) = (facts.is_connected && !facts.is_drained, *has_work);
            free.extend((facts.is_open && !*has_work).then(|| name.clone()));
        }
        let is_coming = |(name, machine): &(&String, &Machine)| machine.is_booting() && !free.contains(*name);
        let booting = self.stored.machines.iter().filter(is_coming).count();
        let missing = self.gang.saturating_sub(free.len() + booting) as u32;
        let is_served = self.gang > 0 && missing <= self.stored.headroom(self.now_ms);
        if self.gang > 0 && free.len() >= self.gang {
            for name in &free[..std::mem::take(&mut self.gang)] {
                let worker = self.workers.get_mut(name).unwrap();
                (worker.has_work, worker.facts.is_used) = (true, true);
            }
        }
        let facts = |(name, machine): (&String, &Machine)| {
            let is_release = machine.phase == Phase::Releasing;
            let operation = self.operations.get(&(name.clone(), is_release)).cloned().unwrap_or_default();
            (name.clone(), MachineFacts { operation, worker: self.workers.get(name).map(|it| it.facts.clone()) })
        };
        Observation {
            now_ms: self.now_ms,
            new_machines: if is_served { missing } else { 0 },
            waiting_tasks: u32::from(is_served),
            spare_machines: self.spare_machines,
            is_gone: self.is_gone,
            machines: self.stored.machines.iter().map(facts).collect(),
        }
    }

    fn perform(&mut self, name: String, action: Action) {
        let worker = self.workers.get_mut(&name);
        match (action, self.stored.machines[&name].phase) {
            (Action::Drain | Action::Uncordon, _) => worker.unwrap().facts.is_drained = action == Action::Drain,
            (Action::RemoveWorker, _) => assert!(!self.workers.remove(&name).unwrap().has_work, "{name} had work"),
            (Action::Provision, Phase::Booting { .. }) => {
                self.operations.entry((name, false)).or_insert(Progress::Working);
            }
            (Action::Release, Phase::Releasing) => {
                assert!(worker.is_none());
                self.operations.entry((name, true)).or_insert(Progress::Working);
            }
            unexpected => panic!("{unexpected:?}"),
        }
    }

    /// One second. The node may crash before it stores the step, or before any of its actions.
    fn tick(&mut self) {
        self.now_ms += 1000;
        self.run_platform();
        let (seen, mut pool) = (self.observe(), self.stored.clone());
        let step = self.controller.step(&mut pool, &seen, &mut self.rng);
        // Work that was granted after the observation.
        if self.happens() {
            self.workers.values_mut().filter(|it| it.facts.is_open).take(1).for_each(|it| it.has_work = true);
        }
        let points = step.actions.len() + 2;
        let crash_at = (self.happens() && self.happens()).then(|| self.rng.random_range(0..points));
        if crash_at != Some(0) {
            self.stored = serde_json::from_value(serde_json::to_value(&pool).unwrap()).unwrap();
            self.events.extend(step.events.iter().map(|(_, event, _)| *event));
            for (name, action) in step.actions.into_iter().take(crash_at.map_or(usize::MAX, |at| at - 1)) {
                self.perform(name, action);
            }
        }
        if crash_at.is_some() {
            self.controller = Controller::default();
        }
        assert!(self.stored.machines.len() <= self.stored.max as usize);
        assert!(self.platform.keys().all(|name| self.stored.machines.contains_key(name)), "a machine has leaked");
        assert!(self.workers.keys().all(|name| self.platform.contains_key(name)), "a worker has no machine");
    }

    fn run(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.tick());
    }

    fn end_work(&mut self) {
        self.workers.values_mut().for_each(|worker| worker.has_work = false);
    }
}

#[test]
fn the_first_machine_of_a_gang_waits_for_the_last() {
    let mut world = World::new(1, 0, 8);
    world.gang = 8;
    world.run(2);
    *world.platform.values_mut().next().unwrap() = Some(world.now_ms + 3 * IDLE_S * 1000);
    world.run(3 * IDLE_S + 10 * IDLE_S);
    assert_eq!((world.gang, world.count(Event::Requested), world.platform.len()), (0, 8, 8));
    assert!((11_000..40_000).contains(&world.stored.lead_ms.unwrap()));
    world.end_work();
    world.run(IDLE_S - 1);
    assert_eq!(world.platform.len(), 8);
    world.run(10);
    assert_eq!((world.platform.len(), world.stored.machines.len()), (0, 0));
}

#[test]
fn a_pool_that_a_restore_holds_starts_no_machine_until_its_release() {
    let folder = tempfile::tempdir().unwrap();
    let records = consensus_store::Records::open(folder.path()).unwrap();
    let mut world = World::new(1, 1, 4);
    drop(crate::elastic::state::POOLS.store(&records, "pool", &world.stored));

    crate::elastic::hold_all(&records).unwrap();
    world.stored = crate::elastic::state::POOLS.get(&records, "pool").unwrap().unwrap();
    world.gang = 2;
    world.run(2 * JOIN_TIMEOUT_S);
    assert_eq!(world.count(Event::Requested), 0);

    world.stored.is_held = false;
    world.run(20);
    assert_eq!(world.count(Event::Requested), 2);
}

#[test]
fn a_machine_that_reboots_is_kept_and_one_that_stays_offline_is_replaced() {
    let mut world = World::new(2, 1, 1);
    let connect = |world: &mut World, is_connected: bool| {
        world.workers.values_mut().for_each(|worker| worker.facts.is_connected = is_connected);
    };
    world.run(2 * JOIN_TIMEOUT_S);
    connect(&mut world, false);
    world.run(JOIN_TIMEOUT_S - 10);
    connect(&mut world, true);
    world.run(10);
    assert_eq!(world.events, [Event::Requested, Event::Joined]);
    connect(&mut world, false);
    world.run(2 * JOIN_TIMEOUT_S);
    assert_eq!(world.events[2..], [Event::Released, Event::Requested, Event::Joined]);
}

#[test]
fn a_spare_machine_is_kept_while_a_run_is_stranded() {
    let mut world = World::new(4, 0, 4);
    world.gang = 1;
    world.run(20);
    world.workers.values_mut().for_each(|worker| worker.facts.is_connected = false);
    world.spare_machines = 1;
    world.run(3 * JOIN_TIMEOUT_S);
    assert_eq!((world.count(Event::Requested), world.workers.len()), (2, 2));
    world.spare_machines = 0;
    world.run(IDLE_S + 10);
    assert_eq!(world.workers.len(), 1);
}

#[test]
fn the_machines_of_a_retired_pool_are_released() {
    let mut world = World::new(5, 2, 3);
    world.run(2);
    world.is_gone = true;
    world.run(15);
    assert!(world.stored.is_ending && world.stored.machines.is_empty() && world.platform.is_empty());
}

#[test]
fn one_slow_attempt_raises_the_lead_time_by_at_most_a_quarter() {
    let mut world = World::new(6, 1, 8);
    world.run(20);
    let usual_ms = world.stored.lead_ms.unwrap();
    (world.stored.min, world.boot_s) = (8, JOIN_TIMEOUT_S - 10);
    world.run(JOIN_TIMEOUT_S);
    assert_eq!((world.count(Event::Joined), world.stored.lead_ms), (8, Some(usual_ms * 5 / 4)));
}

#[test]
fn a_failing_platform_is_asked_ever_more_rarely() {
    let mut world = World::new(3, 4, 4);
    world.is_refusing = true;
    world.run(3600);
    // After 0 s and pauses of 15 s, 30 s and so on up to 16 minutes.
    assert_eq!((world.count(Event::Requested), world.stored.failure.as_ref().unwrap().count), (8 * 4, 8));
    world.is_refusing = false;
    world.run(1800);
    assert_eq!((world.workers.len(), world.stored.failure.clone()), (4, None));
}

#[test]
fn no_crash_leaks_a_machine_or_releases_one_that_has_work() {
    let mut seen = Vec::new();
    for seed in 0..60 {
        let min = seed as u32 % 3;
        let mut world = World::new(seed, min, 5);
        world.faults = [0.05, 0.15, 0.3][seed as usize / 3 % 3];
        for _ in 0..40 {
            match world.rng.random_range(0..8) {
                0 | 1 => world.gang = world.rng.random_range(0..6),
                2..=4 => world.end_work(),
                5 => world.stored.revision += 1,
                6 => world.stored.failure = None,
                _ => world.workers.values_mut().take(1).for_each(|it| it.facts.is_connected ^= true),
            }
            world.boot_s = world.rng.random_range(1..JOIN_TIMEOUT_S + 10);
            let seconds = world.rng.random_range(1..90);
            world.run(seconds);
        }
        (world.faults, world.gang, world.boot_s) = (0.0, 0, 10);
        world.end_work();
        world.run(2400);
        let open = world.workers.values().filter(|worker| worker.facts.is_open).count();
        assert_eq!([world.platform.len(), world.stored.machines.len(), open], [min as usize; 3], "seed {seed}");
        world.stored.is_ending = true;
        world.run(10);
        assert!(world.platform.is_empty() && world.stored.machines.is_empty(), "seed {seed}");
        seen.append(&mut world.events);
    }
    assert!([Event::NotJoined, Event::NotProvisioned].iter().all(|event| seen.contains(event)));
}
