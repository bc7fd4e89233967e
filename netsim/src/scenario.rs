//! A random scenario generated from a seed: submissions, message loss, partitions, crashes and cancellations in a few
//! regions.

use crate::market::{Market, submission_of};
use crate::testing::{gpu_task, place, pool, task, task_id};
use crate::wan::Wan;
use crate::world::World;
use consensus_core::negotiation::{Input, NegotiationConfig, SpotTerms};
use cpi::task::Durability;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

/// The parameters of a random scenario.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// Random seed.
    pub seed: u64,
    /// Number of regions.
    pub regions: usize,
    /// Number of tasks.
    pub tasks: u64,
    /// Number of faults to inject.
    pub faults: u64,
    /// Messages lost per 1,000.
    pub loss_permille: u32,
}

impl Scenario {
    /// The default parameters for a seed.
    pub fn of(seed: u64) -> Self {
        Self { seed, regions: 5, tasks: 60, faults: 12, loss_permille: 20 }
    }
}

/// The outcome of a random scenario.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The digest of the trace.
    pub trace: String,
    /// Steps taken.
    pub steps: u64,
    /// Messages between regions.
    pub messages: u64,
    /// Number of ended tasks by reason, with `succeeded` for success.
    pub ends: BTreeMap<String, u32>,
    /// Invariant violations.
    pub violations: Vec<String>,
}

/// Runs a random scenario. `lines` records a readable timeline.
pub fn live(scenario: &Scenario, lines: bool) -> (Report, World) {
    simulate(scenario, false, lines)
}

/// Runs a crowded random scenario in which most tasks ask for spot capacity, and preempted runs take time to stop.
pub(crate) fn live_with_spot(seed: u64, lines: bool) -> (Report, World) {
    simulate(&Scenario { regions: 3, tasks: 80, ..Scenario::of(seed) }, true, lines)
}

/// The fields of the `n`th task in a scenario with spot capacity.
fn spot_fields(n: u64, spec: &cpi::task::TaskSpec) -> serde_json::Value {
    let mut fields = serde_json::json!(spec);
    fields["capacity"] = ["spot", "guaranteed", "spot", "auto", "guaranteed"][n as usize % 5].into();
    fields["ranks"] = (1 + u32::from(n % 3 == 1 && n.is_multiple_of(2))).into();
    if n % 10 == 3 {
        fields["deadline"] = "3h".into();
    }
    fields
}

fn simulate(scenario: &Scenario, has_spot: bool, lines: bool) -> (Report, World) {
    let mut rng = ChaCha8Rng::seed_from_u64(scenario.seed);
    let mut wan = Wan::random(scenario.regions, 80, &mut rng);
    wan.loss_permille = scenario.loss_permille;
    wan.double_permille = 20;
    let regions = (0..scenario.regions).map(|i| (place(i), vec![pool("cpu", 2, 0), pool("gpu", 1, 8)])).collect();
    let mut world = World::new(scenario.seed, wan, NegotiationConfig::default(), regions);
    if has_spot {
        world.market = Some(Market::new(SpotTerms::new(600, 3_000, 5_000).ok(), rng.random_range(0..3_000)));
        for node in 0..scenario.regions {
            world.nodes[node].pools.iter_mut().for_each(|pool| pool.gangs = true);
            world.crash(node);
            world.start(node);
        }
    }
    world.exchange_catalogues();
    let span_ms = 120_000;
    if !has_spot {
        world.start_billing(scenario.seed, None, span_ms + crate::billing::LATE_NIGHTS_MS);
    }
    if lines {
        world.keep_lines();
    }
    for node in &mut world.nodes {
        node.run_ms = rng.random_range(1..20_000) + if has_spot { 15_000 } else { 0 };
    }
    let mut down: Vec<usize> = Vec::new();
    let mut moments: Vec<(u64, bool, u64)> =
        (0..scenario.tasks).map(|n| (rng.random_range(0..span_ms), true, n)).collect();
    moments.extend((0..scenario.faults).map(|n| (rng.random_range(0..span_ms), false, n)));
    moments.sort_unstable();
    let mut origins = BTreeMap::new();
    for (ms, submits, n) in moments {
        world.run_until(ms);
        if submits {
            let node = rng.random_range(0..scenario.regions);
            let mut spec = if n % 3 == 0 { gpu_task(rng.random_range(1..=8)) } else { task() };
            spec.resources.cpu.milli = rng.random_range(100..4000);
            spec.retry.max_attempts = 20;
            spec.durability = scenario.seed.is_multiple_of(2).then_some(Durability::Quorum);
            if world.nodes[node].machine.is_some() && has_spot {
                world.feed(node, Input::Submit(Box::new(submission_of(n + 1, spot_fields(n, &spec)))));
                origins.insert(task_id(n + 1), node);
            } else if world.nodes[node].machine.is_some() {
                origins.insert(world.submit(node, n + 1, &spec), node);
            }
            continue;
        }
        match rng.random_range(0..6) {
            0 | 1 => {
                let node = rng.random_range(0..scenario.regions);
                world.crash(node);
                down.push(node);
            }
            2 => {
                let node = rng.random_range(0..scenario.regions);
                world.destroy(node);
                down.push(node);
            }
            3 => {
                let node = rng.random_range(0..scenario.regions);
                let others: Vec<usize> = (0..scenario.regions).filter(|o| *o != node).collect();
                world.wan.partition(&[node], &others);
            }
            4 => world.wan.heal(),
            _ => {
                if let Some((task, node)) = origins.iter().nth(rng.random_range(0..origins.len().max(1))) {
                    let (task, node) = (*task, *node);
                    world.feed(node, Input::Cancel { task, principal: "tester".to_owned() });
                }
            }
        }
        if rng.random_range(0..2) == 0
            && let Some(node) = down.pop()
        {
            world.restart(node);
        }
    }
    // Heal all faults. Every acknowledged task must then end.
    world.wan.heal();
    world.wan.loss_permille = 0;
    for node in 0..scenario.regions {
        world.restart(node);
    }
    let acknowledged: Vec<_> = origins.iter().filter(|(t, _)| world.answers.get(t) == Some(&Ok(()))).collect();
    let acknowledged: Vec<_> = acknowledged.into_iter().map(|(t, n)| (*t, *n)).collect();
    let list = acknowledged.clone();
    world.run_while(900_000, move |w| list.iter().all(|(task, node)| w.end(*node, *task).is_some()));
    let settled = |w: &World| w.nodes.iter().all(|n| n.disk.leases().next().is_none());
    world.run_while(900_000, settled);
    let mut violations = world.invariants.violations().to_vec();
    let mut ends: BTreeMap<String, u32> = BTreeMap::new();
    for (task, node) in acknowledged {
        match world.end(node, task) {
            None => violations.push(format!("all_end: {task} of region {node} never ended")),
            Some(reason) => *ends.entry(reason.map_or("succeeded".to_owned(), |r| r.to_string())).or_default() += 1,
        }
    }
    if !settled(&world) {
        violations.push("all_settled: a lease was never settled".to_owned());
    }
    match &world.market {
        Some(market) => {
            violations.extend(market.breaches.iter().cloned());
            let failed = ends.keys().filter(|end| !["succeeded", "cancelled"].contains(&end.as_str()));
            violations.extend(failed.map(|end| format!("spot_tasks_end: a task ended with {end}")));
            ends.insert("preempted runs".to_owned(), market.preemptions as u32);
        }
        None => violations.extend(world.audit_billing()),
    }
    let report = Report { trace: world.trace().hex(), steps: world.steps, messages: world.messages, ends, violations };
    (report, world)
}
