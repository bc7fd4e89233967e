//! Runs a catalogue scenario: submits tasks generated from the seed, applies the timed faults, heals them and checks
//! the final state.

use crate::billing::LATE_NIGHTS_MS;
use crate::bug::Bug;
use crate::catalogue::{self, Act, Scenario, What};
use crate::charges::BillingBug;
use crate::credit;
use crate::grants;
use crate::invariants::Fact;
use crate::node::{Misbehaviour, Node};
use crate::registry;
use crate::scenario;
use crate::standby;
use crate::testing::{gpu_task, place, pool, task};
use crate::wan::Wan;
use crate::world::World;
use consensus_core::negotiation::{Input, NegotiationConfig};
use cpi::ids::{MemberId, TaskId};
use cpi::task::{Durability, OnPartition};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};

pub use crate::lived::Lived;

/// Time allowed for all tasks to end after the faults are healed, in ms.
const SETTLE_TIMEOUT_MS: u64 = 1_800_000;

/// Why a scenario could not be run.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// There is no such scenario.
    #[error("unknown scenario `{name}`; did you mean `{nearest}`? (`netsim scenarios` lists them all)")]
    Unknown {
        /// The requested name.
        name: String,
        /// The most similar scenario name.
        nearest: String,
    },
}

/// The names of all scenarios but the random ones.
pub fn names() -> Vec<String> {
    let coded = credit::ALL.map(|s| s.name).into_iter().chain(standby::ALL.map(|s| s.name)).chain([grants::NAME]);
    catalogue::all().into_iter().map(|s| s.name).chain(coded.map(str::to_owned)).collect()
}

/// Runs the named scenario, or a random scenario if `name` is `random` or `random_spot`.
pub fn live_named(name: &str, seed: u64, lines: bool) -> Result<Lived, ScenarioError> {
    if name == "random" || name == "random_spot" {
        let (report, world) = match name {
            "random" => scenario::live(&scenario::Scenario::of(seed), lines),
            _ => scenario::live_with_spot(seed, lines),
        };
        let lines = world.lines().to_vec();
        return Ok(Lived { trace: report.trace, lines, violations: report.violations, ends: report.ends });
    }
    if let Some(scenario) = credit::find(name) {
        return Ok(scenario.live(seed, None, lines).0);
    }
    if let Some(scenario) = standby::ALL.iter().find(|scenario| scenario.name == name) {
        return Ok(scenario.live(seed, None, lines));
    }
    if name == grants::NAME {
        return Ok(grants::live(seed, None, lines));
    }
    let Some(found) = catalogue::find(name) else {
        let nearest = names().into_iter().max_by_key(|s| common(s, name)).unwrap_or_default();
        return Err(ScenarioError::Unknown { name: name.to_owned(), nearest });
    };
    Ok(live(&found, seed, None, lines))
}

fn common(a: &str, b: &str) -> usize {
    a.split('_').filter(|word| b.contains(word)).count()
}

/// Runs a scenario, optionally with an injected bug. `lines` records a readable timeline.
pub fn live(scenario: &Scenario, seed: u64, bug: Option<Bug>, lines: bool) -> Lived {
    live_under(&NegotiationConfig::default(), scenario, seed, bug, lines)
}

/// Like `live`, with a custom negotiation `config`. The scenario still determines offer comparison and durability.
pub fn live_under(config: &NegotiationConfig, scenario: &Scenario, seed: u64, bug: Option<Bug>, lines: bool) -> Lived {
    simulate(config, scenario, seed, (bug, None), lines)
}

/// Like [`live_under`], with an error planted in billing.
pub fn live_with_billing_bug(config: &NegotiationConfig, scenario: &Scenario, seed: u64, bug: BillingBug) -> Lived {
    simulate(config, scenario, seed, (None, Some(bug)), false)
}

fn simulate(
    config: &NegotiationConfig,
    scenario: &Scenario,
    seed: u64,
    (bug, billing_bug): (Option<Bug>, Option<BillingBug>),
    lines: bool,
) -> Lived {
    if scenario.registry {
        return registry::live(scenario, seed, bug, lines);
    }
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x7363_656e_6172_696f);
    let wan = Wan::random(scenario.regions, scenario.latency_ms_max, &mut rng);
    let regions: Vec<_> =
        (0..scenario.regions).map(|i| (place(i), vec![pool("cpu", 2, 0), pool("gpu", 1, 8)])).collect();
    let config = NegotiationConfig { commit_if: !scenario.compare, ..config.clone() };
    let nodes =
        regions.into_iter().enumerate().map(|(i, (place, pools))| Node::new(MemberId(i as u64 + 1), place, pools));
    let mut world = World::asleep(seed, wan, config, nodes.collect());
    if scenario.durability.map_or(seed.is_multiple_of(2), |durability| durability == Durability::Quorum) {
        world.keep_with_others();
    }
    world.wake_all();

    // A clock may jump to any time, so those scenarios have endless nights. They also cover the largest terms.
    let span_ms = scenario.span_s * 1000;
    let has_jumps = scenario.acts.iter().any(|act| act.what == What::ClockJump);
    let nights_ms = if has_jumps { u64::MAX } else { span_ms + LATE_NIGHTS_MS.max(2 * scenario.run_ms_max) };
    world.start_billing(seed, billing_bug, nights_ms);

    world.bug = bug;
    if lines {
        world.keep_lines();
    }
    for node in &mut world.nodes {
        node.run_ms = rng.random_range(1..scenario.run_ms_max);
    }
    let mut moments: Vec<(u64, Option<usize>, u64)> =
        (0..scenario.tasks).map(|n| (rng.random_range(0..span_ms), None, n + 1)).collect();
    moments.extend(scenario.acts.iter().enumerate().map(|(i, act)| ((act.at_s * 1000.0) as u64, Some(i), 0)));
    moments.sort_unstable();
    let mut runner = ScenarioRunner { origins: BTreeMap::new(), next: scenario.tasks + 1, rng, scenario };
    for (ms, act, number) in moments {
        world.run_until(ms);
        match act {
            Some(index) => runner.act(&mut world, &scenario.acts[index]),
            None => {
                let node = scenario.origin.unwrap_or_else(|| runner.rng.random_range(0..scenario.regions));
                runner.submit(&mut world, node, number);
            }
        }
    }
    world.run_until(span_ms);
    heal_all(&mut world);
    let (mut violations, ends) = check_final_state(&mut world, &runner.origins);
    violations.extend(world.audit_billing());
    Lived { trace: world.trace().hex(), lines: world.lines().to_vec(), violations, ends }
}

struct ScenarioRunner<'a> {
    origins: BTreeMap<TaskId, usize>,
    next: u64,
    rng: ChaCha8Rng,
    scenario: &'a Scenario,
}

impl ScenarioRunner<'_> {
    fn submit(&mut self, world: &mut World, node: usize, number: u64) {
        let mut spec = if number.is_multiple_of(3) { gpu_task(self.rng.random_range(1..=8)) } else { task() };
        spec.resources.cpu.milli = self.rng.random_range(100..4000);
        spec.retry.max_attempts = 20;
        if self.scenario.finish {
            spec.on_partition = OnPartition::Finish;
        }
        if world.nodes[node].machine.is_some() {
            self.origins.insert(world.submit(node, number, &spec), node);
        }
    }

    fn act(&mut self, world: &mut World, act: &Act) {
        let all: Vec<usize> = (0..world.nodes.len()).collect();
        let nodes: &[usize] = if act.nodes.is_empty() { &all } else { &act.nodes };
        let rest: Vec<usize> = if act.others.is_empty() {
            all.iter().copied().filter(|n| !nodes.contains(n)).collect()
        } else {
            act.others.clone()
        };
        let permille = act.value.clamp(0, 1000) as u32;
        match act.what {
            What::Cut => world.cut(nodes, &rest),
            What::Heal => world.heal(),
            What::Loss => world.wan.loss_permille = permille,
            What::Double => world.wan.double_permille = permille,
            What::Reorder => world.wan.reorder_permille = permille,
            What::Jitter => world.wan.jitter_permille = act.value.clamp(0, 100_000) as u32,
            What::GossipLoss => world.wan.gossip_loss_permille = permille,
            What::Cancel => {
                for _ in 0..act.value {
                    let pick = self.rng.random_range(0..self.origins.len().max(1));
                    if let Some((&task, &node)) = self.origins.iter().nth(pick) {
                        world.feed(node, Input::Cancel { task, principal: "tester".to_owned() });
                    }
                }
            }
            What::Resubmit => {
                // Simulate a client that got no response and submits the same task again.
                let again: Vec<(TaskId, usize)> =
                    self.origins.iter().map(|(t, n)| (*t, *n)).take(act.value as usize).collect();
                for (task, node) in again {
                    if world.knows(node, task) {
                        world.submit(node, crate::trace::number(task), &crate::testing::task());
                    }
                }
            }
            _ => {
                for &node in nodes {
                    self.one(world, act, node, &rest);
                }
            }
        }
    }

    fn one(&mut self, world: &mut World, act: &Act, node: usize, rest: &[usize]) {
        match act.what {
            What::Crash => world.crash(node),
            What::PowerCut => world.destroy(node),
            What::Lose => world.lose(node),
            What::Restart => world.restart(node),
            What::Corrupt => world.nodes[node].disk.spoil(act.value.max(0) as usize),
            What::CutOneWay => rest.iter().for_each(|other| world.cut_one_way(node, *other)),
            What::SlowDisk => world.nodes[node].sync_us = Some(act.value.max(0) as u64 * 1000),
            What::SlowLink => rest.iter().for_each(|other| world.wan.slow(node, *other, act.value.max(0) as u64)),
            What::ClockRate => world.set_clock_rate(node, act.value as i32),
            What::ClockJump => world.nodes[node].clock.wall_ahead_ms += act.value,
            What::Praise => world.nodes[node].manners.praises_itself = true,
            What::IgnoreAsks => world.nodes[node].manners.ignores_asks = true,
            What::HideEnds => world.nodes[node].manners.hides_ends = true,
            What::HideRenewals => world.nodes[node].manners.hides_renewals = true,
            What::DenyHolders => world.nodes[node].manners.denies_holders = true,
            What::Honest => world.nodes[node].manners = Misbehaviour::default(),
            What::Greedy => world.become_greedy(node, act.value.max(0) as u32),
            What::Drain => world.feed(node, Input::Draining(true)),
            What::Undrain => world.feed(node, Input::Draining(false)),
            What::Cordon | What::Uncordon => {
                let cordoned = act.what == What::Cordon;
                for pool in ["cpu", "gpu"] {
                    world.feed(node, Input::Cordon { pool: pool.to_owned(), cordoned });
                }
            }
            What::Burst => {
                for _ in 0..act.value {
                    let number = self.next;
                    self.next += 1;
                    self.submit(world, node, number);
                }
            }
            What::Suspend | What::Admit => {
                let (member, place) = (world.nodes[node].member, world.nodes[node].place.clone());
                let active = act.what == What::Admit;
                for other in 0..world.nodes.len() {
                    world.feed(other, Input::Member { member, place: place.clone(), active });
                }
            }
            _ => {}
        }
    }
}

/// Ends the faults: restores links and disks, stops misbehaviour, restarts nodes, and lifts drains, cordons and
/// suspensions.
fn heal_all(world: &mut World) {
    world.wan.loss_permille = 0;
    world.wan.double_permille = 0;
    world.wan.reorder_permille = 0;
    world.wan.gossip_loss_permille = 0;
    world.heal();
    for node in 0..world.nodes.len() {
        world.nodes[node].manners = Misbehaviour::default();
        world.nodes[node].sync_us = None;
        world.restart(node);
        world.feed(node, Input::Draining(false));
        for pool in ["cpu", "gpu"] {
            world.feed(node, Input::Cordon { pool: pool.to_owned(), cordoned: false });
        }
        let (member, place) = (world.nodes[node].member, world.nodes[node].place.clone());
        for other in 0..world.nodes.len() {
            world.feed(other, Input::Member { member, place: place.clone(), active: true });
        }
    }
}

/// Waits for every acknowledged task to end, then checks the final state.
fn check_final_state(world: &mut World, origins: &BTreeMap<TaskId, usize>) -> (Vec<String>, BTreeMap<String, u32>) {
    // A task stored only on a lost region's disk was never guaranteed to survive.
    let gone = |world: &World, task: &TaskId, node: usize| {
        world.lost.contains(&node) && world.worth.get(task) != Some(&Durability::Quorum)
    };
    let now: &World = world;
    let acknowledged: Vec<(TaskId, usize)> = origins
        .iter()
        .filter(|(task, node)| now.answers.get(task) == Some(&Ok(())) && !gone(now, task, **node))
        .map(|(task, node)| (*task, *node))
        .collect();
    // The leases of such a task are never settled, because its origin does not return.
    let orphaned: BTreeSet<TaskId> =
        origins.iter().filter(|(task, node)| gone(now, task, **node)).map(|(task, _)| *task).collect();
    let leases = |world: &World| {
        let all = world.nodes.iter().flat_map(|node| node.disk.leases());
        all.filter(|lease| !orphaned.contains(&lease.attempt.task)).count()
    };
    // A recorded end is not enough: a node that has not learned of it still shows the task as open and tries to place
    // it.
    let lingers = |world: &World, task: TaskId| {
        let mut machines = world.nodes.iter().filter_map(|node| node.machine.as_ref());
        let origin = &world.nodes[origins[&task]];
        machines.any(|machine| machine.custodian().record(task).is_some())
            || origin.machine.is_some() && origin.disk.custody(task).is_some_and(|record| !record.closed)
    };
    let until = world.now_ms + SETTLE_TIMEOUT_MS;
    let done = |world: &World| {
        acknowledged.iter().all(|(task, node)| world.end_anywhere(*node, *task).is_some() && !lingers(world, *task))
            && leases(world) == 0
    };
    while !done(world) && world.now_ms < until {
        world.run_until(world.now_ms + 500);
    }
    // Let the remaining holds and timers expire.
    world.run_until(world.now_ms + 10_000);
    let mut ends: BTreeMap<String, u32> = BTreeMap::new();
    let (mut open, mut lost) = (Vec::new(), Vec::new());
    for (task, node) in &acknowledged {
        match world.end_anywhere(*node, *task) {
            Some(_) if lingers(world, *task) => open.push(*task),
            Some(reason) => *ends.entry(reason.map_or("succeeded".to_owned(), |r| r.to_string())).or_default() += 1,
            None if world.nodes.iter().any(|n| n.disk.custody(*task).is_some()) => open.push(*task),
            None => lost.push(*task),
        }
    }
    let leases = leases(world);
    world.invariants.observe(world.now_ms, &Fact::Over { open: &open, lost: &lost, leases });
    (world.invariants.violations().to_vec(), ends)
}
