//! The controller against simulated tasks: the pitfalls of other systems, and seeded histories with faults.

use super::*;
use node_tasks::departures::{Departure, DepartureCause};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;

const MINUTE: u64 = 60;
const MAX_RUNTIME_MS: u64 = 3_600_000;
/// How long a program takes to become ready.
const LOADING_MS: u64 = 20_000;

#[derive(Clone, Copy, PartialEq)]
enum Program {
    Good,
    Crashes,
    Hangs,
    FailsRequests,
}

struct Task {
    version: u32,
    phase: Phase,
    is_cut_off: bool,
}

struct World {
    now: u64,
    controller: Controller,
    stored: State,
    /// By the number of their replica, which is their idempotency key.
    tasks: BTreeMap<u32, Task>,
    programs: BTreeMap<u32, Program>,
    /// The replicas of good programs whose requests fail.
    faulty: BTreeSet<u32>,
    capacity: usize,
    /// The regions that take tasks, in turns.
    regions: Vec<&'static str>,
    load: u32,
    in_flight: u32,
    /// The fewest ready replicas and the most open tasks since they were last reset.
    extremes: (usize, usize),
}

fn id(number: u32) -> TaskId {
    TaskId(u128::from(number).to_be_bytes())
}

fn spec(min: u32, max: u32) -> ServiceSpec {
    let mut spec = ServiceSpec::default();
    (spec.min_replicas, spec.max_replicas, spec.concurrency) = (min, max, 10);
    (spec.start_timeout_s, spec.scale_down_after_s, spec.drain_timeout_s) = (120, 60, 60);
    spec
}

impl World {
    fn new(spec: ServiceSpec, program: Program) -> Self {
        let mut world = Self {
            now: 1_000_000,
            controller: Controller::new(),
            stored: State::default(),
            tasks: BTreeMap::new(),
            programs: BTreeMap::new(),
            faulty: BTreeSet::new(),
            capacity: 100,
            regions: vec!["r0", "r1", "r2"],
            load: 0,
            in_flight: 0,
            extremes: (0, 0),
        };
        world.update(spec, program);
        world
    }

    fn serving(spec: ServiceSpec) -> Self {
        let mut world = Self::new(spec, Program::Good);
        world.run(MINUTE);
        assert_eq!(world.state(), ServiceState::Ready);
        world
    }

    fn update(&mut self, spec: ServiceSpec, program: Program) {
        self.controller.update(self.now, spec, MAX_RUNTIME_MS, true);
        self.programs.insert(self.controller.state.current, program);
        self.stored = self.controller.state.clone();
    }

    fn restart(&mut self) {
        self.controller = Controller::restore(self.now, self.stored.clone());
    }

    fn state(&self) -> ServiceState {
        self.controller.service_state(self.now)
    }

    fn ready(&self) -> Vec<u32> {
        self.controller.numbers(self.now, &[ReplicaState::Ready])
    }

    fn open(&self) -> BTreeSet<u32> {
        self.tasks.iter().filter(|(_, task)| !matches!(task.phase, Phase::Ended { .. })).map(|(it, _)| *it).collect()
    }

    fn advance_tasks(&mut self) {
        let running = self.tasks.values().filter(|task| matches!(task.phase, Phase::Running { .. })).count();
        let mut free = self.capacity.saturating_sub(running);
        for (number, task) in &mut self.tasks {
            let age_ms = if let Phase::Running { started_ms, .. } = task.phase { self.now - started_ms } else { 0 };
            let moves_to = self.stored.replicas.get(number).and_then(|replica| replica.moves_to.clone());
            let region = moves_to.unwrap_or_else(|| self.regions[*number as usize % self.regions.len()].to_owned());
            if task.phase == Phase::Waiting && free > 0 && self.regions.contains(&region.as_str()) {
                task.phase = Phase::Running { run: 1, started_ms: self.now, region, is_preempted: false };
                free -= 1;
            } else if age_ms >= MAX_RUNTIME_MS || task.phase == Phase::Ending {
                task.phase = Phase::Ended { failure: None };
            } else if age_ms >= 5_000 && self.programs[&task.version] == Program::Crashes {
                task.phase = Phase::Ended { failure: Some("exit code 1".to_owned()) };
            }
        }
    }

    /// One round of the driver. If it `crashes`, the outcomes of its actions are lost.
    fn step(&mut self, crashes: bool) {
        self.now += 1_000;
        self.advance_tasks();
        for (number, replica) in self.controller.state.replicas.clone() {
            if replica.task.is_some() {
                self.controller.observe(self.now, number, self.tasks[&number].phase.clone(), self.in_flight);
            }
        }
        for number in self.controller.due_probes(self.now) {
            let task = &self.tasks[&number];
            let is_loaded =
                matches!(task.phase, Phase::Running { started_ms, .. } if self.now >= started_ms + LOADING_MS);
            let passes = is_loaded
                && !task.is_cut_off
                && !matches!(self.programs[&task.version], Program::Crashes | Program::Hangs);
            self.controller.probed(self.now, number, if passes { Ok(()) } else { Err("refused".to_owned()) });
        }
        for number in self.controller.numbers(self.now, &[ReplicaState::Ready, ReplicaState::Unready]) {
            let fails =
                self.programs[&self.tasks[&number].version] == Program::FailsRequests || self.faulty.contains(&number);
            let verdict =
                Verdict { fault: fails.then(|| "500".to_owned()), has_answered: !fails, ..Verdict::default() };
            self.controller.judged(self.now, number, verdict);
        }
        self.controller.tick(self.now, self.load);
        self.stored = self.controller.state.clone();
        for action in self.controller.actions() {
            match action {
                Action::Submit(number) => {
                    let version = self.stored.replicas[&number].version;
                    self.tasks.entry(number).or_insert(Task { version, phase: Phase::Waiting, is_cut_off: false });
                    self.controller.submitted(self.now, number, Ok(id(number)));
                }
                Action::Cancel(task) => {
                    let task = self.tasks.get_mut(&(u128::from_be_bytes(task.0) as u32)).unwrap();
                    if !matches!(task.phase, Phase::Ended { .. }) {
                        task.phase = Phase::Ending;
                    }
                }
            }
        }
        if crashes {
            self.restart();
        }
        self.stored = self.controller.state.clone();
        let open = self.open();
        assert!(open.iter().all(|number| self.stored.replicas.contains_key(number)), "a task has leaked");
        let held = open.iter().filter(|number| self.tasks[*number].phase != Phase::Ending).count();
        self.extremes = (self.extremes.0.min(self.ready().len()), self.extremes.1.max(held));
    }

    fn give_notice(&mut self, number: u32, cause: DepartureCause) {
        let departure = Departure { task: id(number), cause, left_ms: None };
        self.controller.note_departure(self.now, number, Some(&departure));
    }

    /// Returns the fewest ready replicas and the most open tasks meanwhile.
    fn run(&mut self, seconds: u64) -> (usize, usize) {
        self.extremes = (usize::MAX, 0);
        (0..seconds).for_each(|_| self.step(false));
        self.extremes
    }
}

#[test]
fn an_update_keeps_all_ready_replicas_and_stays_within_the_surge() {
    let mut world = World::serving(spec(8, 8));
    world.in_flight = 1;
    world.update(spec(8, 8), Program::Good);
    assert_eq!(world.run(10 * MINUTE), (8, 10));
    assert_eq!((world.state(), world.ready()), (ServiceState::Ready, (9..=16).collect::<Vec<u32>>()));
}

#[test]
fn a_replica_is_stopped_only_after_its_requests_or_the_drain_timeout() {
    let mut world = World::serving(spec(1, 1));
    world.in_flight = 1;
    world.controller.down();
    world.run(55);
    assert_eq!(world.controller.replica_state(world.now, 1), ReplicaState::Draining);
    world.run(10);
    assert!(world.stored.replicas.is_empty() && world.open().is_empty());
}

#[test]
fn a_broken_update_is_given_up_while_the_old_version_serves() {
    for program in [Program::Crashes, Program::Hangs] {
        let mut world = World::serving(spec(2, 2));
        world.update(spec(2, 2), program);
        assert_eq!(world.run(30 * MINUTE), (2, 3));
        assert_eq!((world.stored.current, world.ready(), world.tasks.len()), (1, vec![1, 2], 5));
        assert!(world.stored.versions[&2].broken.is_some());
    }
}

#[test]
fn a_rollback_returns_to_the_version_that_served_last() {
    let mut world = World::serving(spec(1, 1));
    for _ in 0..2 {
        world.update(spec(1, 1), Program::Good);
        world.run(MINUTE);
        assert_eq!(world.controller.previous(), Some(1));
        world.controller.select(world.now, 1);
        assert_eq!(world.run(MINUTE).0, 1);
    }
}

#[test]
fn a_broken_first_version_stops_and_stays_stopped() {
    let mut world = World::new(spec(0, 4), Program::Crashes);
    world.run(2 * MINUTE);
    world.restart();
    world.load = 100;
    world.run(20 * MINUTE);
    assert_eq!((world.state(), world.tasks.len(), world.open().len()), (ServiceState::Failed, 3, 0));
}

#[test]
fn a_version_whose_environment_cannot_be_built_is_tried_once() {
    let mut world = World::serving(spec(1, 1));
    world.capacity = 1;
    world.update(spec(1, 1), Program::Good);
    world.run(5);

    world.controller.build_failed(2, "no such package");
    world.tasks.get_mut(&2).unwrap().phase = Phase::Ended { failure: Some("no such package".to_owned()) };
    world.run(5 * MINUTE);

    assert_eq!((world.stored.current, world.ready(), world.tasks.len()), (1, vec![1], 2));
    assert_eq!(world.stored.versions[&2].broken.as_deref(), Some("no such package"));
}

#[test]
fn a_proven_version_outlasts_a_long_outage() {
    let mut world = World::serving(spec(1, 1));
    world.run(6 * MINUTE);
    world.programs.insert(1, Program::Crashes);
    world.run(60 * MINUTE);
    assert!(world.tasks.len() < 20, "{} tasks despite the backoff", world.tasks.len());
    world.programs.insert(1, Program::Good);
    world.run(11 * MINUTE);
    assert_eq!(world.state(), ServiceState::Ready);
}

#[test]
fn replicas_that_fail_together_are_replaced_without_a_long_delay() {
    let mut world = World::serving(spec(12, 12));
    world.run(5 * MINUTE);
    world.tasks.values_mut().for_each(|task| task.phase = Phase::Ended { failure: Some("power cut".to_owned()) });
    world.run(30);
    assert_eq!(world.state(), ServiceState::Ready);
}

#[test]
fn a_spent_budget_is_not_blamed_on_the_version() {
    let mut controller = World::new(spec(2, 2), Program::Good).controller;
    for now in (0..600).map(|second| second * 1_000) {
        controller.tick(now, 0);
        for number in controller.numbers(now, &[ReplicaState::Waiting]) {
            controller.submitted(now, number, Err("the budget is spent".to_owned()));
        }
    }
    assert!((6..30).contains(&controller.state.last_number), "{:?}", controller.state);
    controller.tick(1_200_000, 0);
    assert_eq!((controller.service_state(1_200_000), controller.actions().len()), (ServiceState::Starting, 2));
}

#[test]
fn load_scales_up_unless_it_is_a_burst_and_then_down_to_zero() {
    let mut world = World::serving(spec(0, 4));
    world.load = 100;
    world.step(false);
    world.load = 5;
    assert_eq!(world.run(MINUTE), (1, 1));
    world.load = 1_000;
    assert_eq!((world.run(MINUTE).1, world.ready().len()), (4, 4));
    world.load = 0;
    assert_eq!(world.run(50).0, 4);
    world.run(20);
    assert_eq!((world.state(), world.open().len()), (ServiceState::Idle, 0));
    world.load = 1;
    world.step(false);
    world.load = 0;
    world.run(30);
    assert_eq!(world.ready().len(), 1);
}

#[test]
fn replicas_are_replaced_before_their_time_limit_even_without_spare_capacity() {
    for (capacity, ready_min) in [(100, 3), (3, 2)] {
        let mut world = World::serving(spec(3, 3));
        world.capacity = capacity;
        assert_eq!(world.run(MAX_RUNTIME_MS / 1000), (ready_min, 4));
        assert_eq!(world.ready(), [4, 5, 6]);
    }
}

#[test]
fn without_a_surge_an_update_needs_no_spare_capacity() {
    let mut spec = spec(3, 3);
    spec.surge = Some(0);
    let mut world = World::serving(spec.clone());
    world.capacity = 3;
    world.update(spec, Program::Good);
    assert_eq!((world.run(5 * MINUTE), world.ready()), ((2, 3), vec![4, 5, 6]));
}

#[test]
fn the_notice_of_a_preemption_starts_a_replacement_and_the_floor_remains() {
    let mut spec = spec(3, 3);
    spec.guaranteed = 1;
    let mut world = World::serving(spec);
    if let Phase::Running { is_preempted, .. } = &mut world.tasks.get_mut(&2).unwrap().phase {
        *is_preempted = true;
    }
    world.step(false);
    assert_eq!(world.open().len(), 4);
    world.run(MINUTE);
    world.controller.scale(1, 1);
    world.run(MINUTE);
    assert_eq!((world.ready(), world.stored.replicas[&1].is_floor, world.stored.failures), (vec![1], true, 0));
}

#[test]
fn the_replicas_of_a_lost_region_are_replaced_together() {
    let mut world = World::serving(spec(4, 4));
    world.tasks.values_mut().take(3).for_each(|task| task.is_cut_off = true);
    world.run(MINUTE);
    assert_eq!(world.open(), BTreeSet::from([4, 5, 6, 7]));
}

#[test]
fn replicas_move_back_to_a_region_that_has_returned_once_it_has_room() {
    let mut world = World::serving(spec(3, 3));
    let regions = |world: &World| -> Vec<String> {
        let mut all: Vec<String> =
            world.ready().into_iter().filter_map(|number| world.controller.region(number)).map(str::to_owned).collect();
        all.sort();
        all
    };
    world.regions = vec!["r0"];
    world.tasks.values_mut().take(2).for_each(|task| task.is_cut_off = true);
    world.run(2 * MINUTE);
    assert_eq!(regions(&world), ["r0", "r0", "r0"]);
    world.controller.note_regions(world.now, &["r0", "r1", "r2"].map(str::to_owned).into());
    assert_eq!(world.run(50), (3, 3));
    assert_eq!((world.run(5 * MINUTE), world.state(), world.tasks.len()), ((3, 4), ServiceState::Ready, 6));
    // The waiting replica does not delay a replacement.
    world.tasks.get_mut(&3).unwrap().phase = Phase::Ended { failure: None };
    world.run(40);
    assert_eq!(regions(&world), ["r0", "r0", "r0"]);
    world.regions = vec!["r0", "r1", "r2"];
    assert_eq!(world.run(3 * MINUTE), (3, 4));
    assert_eq!(regions(&world), ["r0", "r1", "r2"]);
    assert_eq!(world.run(10 * MINUTE), (3, 3));
}

#[test]
fn a_restart_keeps_the_replicas_while_peers_reconnect() {
    let mut world = World::serving(spec(2, 2));
    world.restart();
    world.tasks.values_mut().for_each(|task| task.is_cut_off = true);
    assert_eq!(world.run(MINUTE), (2, 2));
    assert_eq!(
        (world.state(), world.controller.shown_state(world.now, 1)),
        (ServiceState::Starting, ReplicaState::Unready)
    );
    world.tasks.values_mut().for_each(|task| task.is_cut_off = false);
    assert_eq!((world.run(MINUTE), world.tasks.len()), ((2, 2), 2));
}

#[test]
fn a_version_whose_requests_fail_is_given_up_while_the_old_one_serves() {
    let mut world = World::serving(spec(2, 2));
    world.update(spec(2, 2), Program::FailsRequests);
    assert_eq!(world.run(5 * MINUTE).0, 2);
    assert_eq!((world.stored.current, world.open(), world.tasks.len()), (1, BTreeSet::from([1, 2]), 3));
    assert!(world.stored.versions[&2].broken.as_ref().unwrap().contains("its requests fail"));
}

#[test]
fn failing_replicas_that_are_ready_in_turns_do_not_keep_their_version() {
    let mut world = World::serving(spec(8, 8));
    world.capacity = 9;
    world.update(spec(8, 8), Program::FailsRequests);
    world.run(15);

    world.capacity = 100;
    assert_eq!(world.run(MINUTE).0, 8);
    assert_eq!((world.stored.current, world.tasks.len()), (1, 10));
}

#[test]
fn a_replica_whose_requests_fail_is_replaced_and_its_version_stays() {
    let mut world = World::serving(spec(1, 1));
    world.update(spec(1, 1), Program::Good);
    world.run(MINUTE);

    world.faulty.insert(2);
    world.run(2);
    assert_eq!(world.controller.shown_state(world.now, 2), ReplicaState::Unready);
    world.run(MINUTE);
    assert_eq!((world.stored.current, world.open()), (2, BTreeSet::from([3])));
}

#[test]
fn replicas_with_notice_are_replaced_together_and_first_whatever_the_surge_and_the_port() {
    for (surge, port) in [(None, None), (Some(0), None), (None, Some(8000)), (Some(0), Some(8000))] {
        let mut spec = spec(4, 4);
        spec.surge = surge;
        spec.port = port;

        let mut world = World::serving(spec);
        (1..=4).for_each(|number| world.give_notice(number, DepartureCause::Drain));
        world.step(true);
        assert_eq!(world.run(40).0, 4);
        assert_eq!(world.open(), BTreeSet::from([5, 6, 7, 8]));
    }
}

#[test]
fn without_room_a_replica_outlasts_a_drain_and_yields_to_a_shutdown() {
    for (cause, stays) in [(DepartureCause::Drain, true), (DepartureCause::Shutdown, false)] {
        let mut world = World::serving(spec(1, 1));
        world.capacity = 0;
        world.give_notice(1, cause);
        assert_eq!(world.run(25).0, 1);

        world.run(MINUTE);
        assert_eq!(world.open().contains(&1), stays);
    }
}

#[test]
fn a_service_stops_at_its_max_duration_until_the_next_update() {
    let mut spec = spec(1, 1);
    spec.max_duration_s = Some(2 * MINUTE);
    let mut world = World::serving(spec.clone());
    world.restart();

    world.load = 5;
    assert_eq!(world.run(55).0, 1);
    world.run(10 * MINUTE);
    assert_eq!((world.state(), world.open().len(), world.tasks.len()), (ServiceState::Idle, 0, 1));

    world.controller.update(world.now, spec, MAX_RUNTIME_MS, false);
    world.run(MINUTE);
    assert_eq!(world.state(), ServiceState::Ready);
}

fn disturb(world: &mut World, random: &mut ChaCha8Rng) {
    let mut next = spec(random.random_range(0..3), random.random_range(3..6));
    next.guaranteed = random.random_range(0..3);
    next.surge = [None, Some(0), Some(2)][random.random_range(0..3_usize)];
    let open: Vec<u32> = world.open().into_iter().collect();
    let victim = open.get(random.random_range(0..=open.len())).and_then(|number| world.tasks.get_mut(number));
    match (random.random_range(0..10_u32), victim) {
        (0, Some(task)) => task.is_cut_off = !task.is_cut_off,
        (1, Some(task)) => task.phase = Phase::Ended { failure: Some("out of memory".to_owned()) },
        (2, Some(Task { phase: Phase::Running { is_preempted, .. }, .. })) => *is_preempted = true,
        (3, Some(task)) => task.phase = Phase::Waiting,
        (4, _) => {
            world.update(next, [Program::Good, Program::Crashes, Program::Hangs][random.random_range(0..3_usize)])
        }
        (5, _) => world.controller.scale(next.min_replicas, next.max_replicas),
        (6, _) => world.controller.select(world.now, world.controller.previous().unwrap_or(1)),
        (7, _) => world.capacity = random.random_range(0..12),
        _ => (world.load, world.in_flight) = (random.random_range(0..80), random.random_range(0..2)),
    }
}

#[test]
fn no_history_leaks_a_replica_and_each_ends_in_the_wanted_state() {
    let seeds = std::env::var("CAUSEWAY_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(12_u64);
    for seed in 0..seeds {
        let (mut random, mut world) = (ChaCha8Rng::seed_from_u64(seed), World::new(spec(2, 4), Program::Good));
        world.controller.note_regions(0, &["r0", "r1", "r2"].map(str::to_owned).into());
        for _ in 0..1_200 {
            if random.random_ratio(1, 15) {
                disturb(&mut world, &mut random);
            }
            world.step(random.random_ratio(1, 60));
        }
        assert!(world.extremes.1 <= 2 * (5 + 2), "seed {seed}: {} tasks at once", world.extremes.1);
        assert!(world.stored.versions.len() <= VERSIONS_KEPT + 5, "seed {seed}");
        (world.capacity, world.load, world.in_flight) = (100, 0, 0);
        let mut last = spec(3, 3);
        last.guaranteed = 1;
        world.update(last, Program::Good);
        world.run(5 * MINUTE);
        let (state, current) = (&world.stored, world.stored.current);
        assert_eq!((world.state(), world.open().len()), (ServiceState::Ready, 3), "seed {seed}: {state:?}");
        assert!(state.replicas.values().all(|replica| replica.version == current), "seed {seed}");
        assert_eq!(state.replicas.values().filter(|replica| replica.is_floor).count(), 1, "seed {seed}");
        world.controller.down();
        (0..10).for_each(|_| world.step(random.random_ratio(1, 4)));
        world.run(10);
        assert!(world.open().is_empty() && world.stored.replicas.is_empty(), "seed {seed}");
    }
}

#[test]
fn a_service_has_no_replicas_while_its_volume_moves_and_gets_them_back() {
    let mut world = World::serving(spec(2, 2));

    world.controller.awaits_volume = true;
    world.run(10 * MINUTE);
    assert_eq!((world.state(), world.open().len()), (ServiceState::Starting, 0));

    world.controller.awaits_volume = false;
    world.run(MINUTE);
    assert_eq!((world.state(), world.ready()), (ServiceState::Ready, vec![3, 4]));
}

#[test]
fn a_held_service_keeps_its_replicas_and_starts_no_more() {
    let mut world = World::serving(spec(2, 2));
    world.controller.is_held = true;
    world.run(MINUTE);
    assert_eq!(world.ready(), [1, 2]);

    // The move of a volume ends the replicas.
    for awaits_volume in [true, false] {
        world.controller.awaits_volume = awaits_volume;
        world.run(10 * MINUTE);
        assert!(world.open().is_empty());
    }

    world.controller.is_held = false;
    world.run(MINUTE);
    assert_eq!(world.ready(), [3, 4]);
}

#[test]
fn only_a_failed_acknowledgement_is_repeated_at_once() {
    let mut world = World::serving(spec(1, 1));
    let number = world.ready()[0];
    assert!(world.controller.acknowledges(world.now, number));
    assert!(!world.controller.acknowledges(world.now, number));

    world.controller.acknowledgement_failed(number);
    assert!(world.controller.acknowledges(world.now, number));
    assert!(!world.controller.acknowledges(world.now + ACKNOWLEDGE_EVERY_MS - 1, number));
    assert!(world.controller.acknowledges(world.now + ACKNOWLEDGE_EVERY_MS, number));
}
