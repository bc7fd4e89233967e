//! A scenario for hard limits: two projects run tasks in other regions, and a long outage begins while they do.
//!
//! The negotiators are real. A model of billing gives the origin its figures once a second, and knows a run's time only
//! while it can reach the provider. It cancels nothing, so only grants stop runs. There are two invariants:
//!
//! - `limits_hold`: no project pays more than its limit and one metering interval of each task.
//! - `funded_runs_finish`: the tasks of a project whose limit covers their quotes succeed.

use crate::executor::RunPhase;
use crate::lived::Lived;
use crate::node::Node;
use crate::testing::{place, pool, submission, task, task_id};
use crate::wan::Wan;
use crate::world::{Job, World};
use consensus_core::admission::{Admission, Quote};
use consensus_core::negotiation::grant::{HardLimit, OpenRun};
use consensus_core::negotiation::{Attempt, Input, NegotiationConfig, Submission, price_of};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::task::{Durability, OnPartition};
use cpi::units::DurationText;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

/// The name for `sweep` and `replay`.
pub const NAME: &str = "grants_outlast_outages";
pub const ABOUT: &str =
    "The origin crashes, stops or is partitioned; no project exceeds its hard limit, and no funded task is stopped.";

const REGIONS: usize = 4;
const ORIGIN: usize = 0;
/// The hourly price of a task's one core.
const PRICE_MICRO: u64 = 200_000;
const CHECK_MS: u64 = 1_000;
/// The metering interval that a project may pay beyond its limit, for each task.
const METERING_MS: u64 = 60_000;
const MAX_RUNTIME_MS: u64 = 700_000;
const QUOTE_MS: u64 = 900_000;
const STOP_MS: u64 = 8_000;
const OUTAGE_MS: u64 = 800_000;
const RECOVERY_MS: u64 = 400_000;

/// A project, with its limit as running time of one task.
struct Project {
    name: &'static str,
    limit_ms: u64,
    /// The numbers of its tasks.
    tasks: &'static [u64],
    run_ms: u64,
}

/// Its limit pays for a third of its work.
const TIGHT: Project = Project { name: "tight", limit_ms: 600_000, tasks: &[1, 2, 5], run_ms: 600_000 };
const FUNDED: Project = Project { name: "funded", limit_ms: 3 * QUOTE_MS, tasks: &[3, 4], run_ms: 200_000 };
/// This task is submitted when the others have been granted all of the limit.
const LATE_TASK: u64 = 5;
const LATE_MS: u64 = 15_000;

/// An error to inject into billing, to show that the invariant detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrantBug {
    /// A limit is reported only once it is used up, so no task has a share of it.
    WithholdGrants,
}

/// One run's time, in fact and as the origin knows it.
#[derive(Debug, Default)]
struct Usage {
    provider: usize,
    price_hour_micro: u64,
    ran_ms: u64,
    /// The time that the origin knows, and when it learned that.
    checked: Option<(u64, u64)>,
    /// Whether the origin knows that the run is over.
    is_closed: bool,
}

struct Simulation {
    world: World,
    bug: Option<GrantBug>,
    usage: BTreeMap<Attempt, Usage>,
}

impl Simulation {
    fn submit(&mut self, project: &Project, number: u64, rng: &mut ChaCha8Rng) {
        let mut spec = task();
        spec.max_runtime = DurationText { ms: MAX_RUNTIME_MS };
        spec.placement.regions = (1..REGIONS).map(|index| place(index).region).collect();
        spec.durability = Some(if rng.random_range(0..4) == 0 { Durability::Local } else { Durability::Quorum });
        if rng.random_range(0..2) == 0 {
            spec.on_partition = OnPartition::Finish;
        }

        let plain = Submission { principal: format!("ann/{}", project.name), ..submission(number, &spec) };
        let quote = Quote { totals: [("CNY".to_owned(), price_of(PRICE_MICRO, QUOTE_MS))].into(), is_priced: true };
        let admission = Admission { quote: Some(quote), ..plain.inferred_admission() };

        self.world.jobs[number as usize] = Job { run_ms: project.run_ms, ..Job::default() };
        self.world.feed(ORIGIN, Input::Submit(Box::new(Submission { admission: Some(Box::new(admission)), ..plain })));
    }

    fn run_until(&mut self, until_ms: u64) {
        while self.world.now_ms < until_ms {
            self.world.run_until(self.world.now_ms + CHECK_MS);
            self.meter();
            self.check();
        }
    }

    /// Adds the last second to the runs that work, and reports to the origin those that it can reach.
    fn meter(&mut self) {
        let world = &self.world;
        for (provider, node) in world.nodes.iter().enumerate() {
            for lease in node.disk.leases() {
                if node.runs.get(&lease.attempt).is_some_and(|run| run.is_active(world.now_ms)) {
                    let new = Usage { provider, price_hour_micro: lease.price_hour_micro, ..Usage::default() };
                    self.usage.entry(lease.attempt).or_insert(new).ran_ms += CHECK_MS;
                }
            }
        }

        let is_reachable = |provider| world.nodes[ORIGIN].machine.is_some() && world.wan.is_open(provider, ORIGIN);
        for (attempt, usage) in self.usage.iter_mut().filter(|(_, usage)| is_reachable(usage.provider)) {
            let run = world.nodes[usage.provider].runs.get(attempt);
            usage.checked = Some((usage.ran_ms, world.now_ms));
            usage.is_closed = run.is_none_or(|run| run.phase != RunPhase::Running);
        }
    }

    /// What a project's runs cost if each has run for `ms`. A run that was replaced saved nothing, so it is free.
    fn cost_micro(&self, project: &Project, ms: impl Fn(&Usage) -> Option<u64>) -> u64 {
        let latest = |number: &u64| {
            let runs = self.usage.iter().filter(|(attempt, _)| attempt.task == task_id(*number));
            let costs = runs.filter_map(|(run, usage)| Some((run.fence, price_of(usage.price_hour_micro, ms(usage)?))));
            costs.max().map(|(_, micro)| micro)
        };
        project.tasks.iter().filter_map(latest).sum()
    }

    /// Billing's check at the origin.
    fn check(&mut self) {
        let mut limits = Vec::new();
        for project in [TIGHT, FUNDED] {
            let spent_micro = self.cost_micro(&project, |usage| usage.checked.map(|(ms, _)| ms));
            let left_micro = price_of(PRICE_MICRO, project.limit_ms).saturating_sub(spent_micro);
            if self.bug != Some(GrantBug::WithholdGrants) || left_micro == 0 {
                limits.push(HardLimit {
                    title: format!("project {}", project.name),
                    project: project.name.to_owned(),
                    array: None,
                    currency: "CNY".to_owned(),
                    left_micro,
                });
            }
        }

        let now_ms = self.world.now_ms;
        let usage = &self.usage;
        self.world.update(ORIGIN, |machine, now| {
            let held = machine.held_runs(now);
            let open = usage.iter().filter(|(_, usage)| !usage.is_closed).filter_map(|(attempt, usage)| {
                let (checked_ms, checked_at_ms) = usage.checked?;
                let cost = |ms| price_of(usage.price_hour_micro, ms);
                let run = OpenRun {
                    is_running: held.is_running.get(attempt) == Some(&true),
                    rest_micro: cost((MAX_RUNTIME_MS + STOP_MS).saturating_sub(checked_ms)),
                    stop_micro: cost(STOP_MS),
                    claim_micro: cost(2 * STOP_MS),
                    unchecked_micro: cost(now_ms - checked_at_ms),
                };
                Some((*attempt, run))
            });
            machine.grant(now, limits, &open.collect());
        });
    }

    fn begin_outage(&mut self, seed: u64, other: usize) {
        let apart = |world: &mut World, side: &[usize]| {
            let rest: Vec<usize> = (0..REGIONS).filter(|index| !side.contains(index)).collect();
            world.cut(side, &rest);
        };
        match seed % 5 {
            0 => self.world.crash(ORIGIN),
            1 => self.world.stop(ORIGIN, 2 * OUTAGE_MS),
            2 => apart(&mut self.world, &[ORIGIN]),
            3 => apart(&mut self.world, &[ORIGIN, other]),
            _ => apart(&mut self.world, &[other]),
        }
    }

    fn end(&self, task: TaskId) -> Option<Option<ReasonCode>> {
        self.world.end_anywhere(ORIGIN, task)
    }

    fn violations(&self) -> Vec<String> {
        let mut violations = self.world.invariants.violations().to_vec();
        for project in [TIGHT, FUNDED] {
            let paid_micro = self.cost_micro(&project, |usage| Some(usage.ran_ms));
            let most_micro = price_of(PRICE_MICRO, project.limit_ms + METERING_MS * project.tasks.len() as u64);
            if paid_micro > most_micro {
                violations.push(format!("limits_hold: project {} paid {paid_micro}, above {most_micro}", project.name));
            }
        }

        for task in FUNDED.tasks.iter().map(|number| task_id(*number)) {
            let end = self.end(task);
            if end != Some(None) {
                violations.push(format!("funded_runs_finish: the end of {task} is {end:?}"));
            }
        }
        violations
    }
}

/// Runs the scenario. Five consecutive seeds cover every kind of outage. `lines` records a readable timeline.
pub fn live(seed: u64, bug: Option<GrantBug>, lines: bool) -> Lived {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let wan = Wan::random(REGIONS, 80, &mut rng);
    let node = |index: usize| Node::new(MemberId(index as u64 + 1), place(index), vec![pool("cpu", 1, 0)]);
    let mut world = World::asleep(seed, wan, NegotiationConfig::default(), (0..REGIONS).map(node).collect());
    world.keep_with_others();
    world.wake_all();
    world.jobs = vec![Job::default(); LATE_TASK as usize + 1];
    if lines {
        world.keep_lines();
    }

    let mut simulation = Simulation { world, bug, usage: BTreeMap::new() };
    simulation.run_until(2_000);
    for project in [TIGHT, FUNDED] {
        for number in project.tasks.iter().filter(|number| **number != LATE_TASK) {
            simulation.submit(&project, *number, &mut rng);
        }
    }
    simulation.run_until(LATE_MS);
    simulation.submit(&TIGHT, LATE_TASK, &mut rng);

    let outage_at_ms = LATE_MS + rng.random_range(5_000..150_000);
    simulation.run_until(outage_at_ms);
    simulation.begin_outage(seed, rng.random_range(1..REGIONS));
    simulation.run_until(outage_at_ms + OUTAGE_MS);

    simulation.world.heal();
    simulation.world.restart(ORIGIN);
    simulation.run_until(outage_at_ms + OUTAGE_MS + RECOVERY_MS);

    let mut ends = BTreeMap::<String, u32>::new();
    for end in (1..=LATE_TASK).filter_map(|number| simulation.end(task_id(number))) {
        *ends.entry(end.map_or("succeeded".to_owned(), |code| code.to_string())).or_default() += 1;
    }

    let world = &simulation.world;
    Lived { trace: world.trace().hex(), lines: world.lines().to_vec(), violations: simulation.violations(), ends }
}
