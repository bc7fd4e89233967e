//! Goodput: the share of held chip time that ends up in a result or a kept checkpoint, while nodes restart, crash and
//! are partitioned. `server_faults` measures gangs whose servers fail.

mod server_faults;

use crate::executor::RunPhase;
use crate::node::Node;
use crate::testing::{gpu_task, place, pool, task_id};
use crate::trace::number;
use crate::wan::Wan;
use crate::world::{Job, World};
use consensus_core::negotiation::{Attempt, NegotiationConfig};
use cpi::ids::MemberId;
use cpi::task::Durability;
use cpi::units::DurationText;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;
use std::path::PathBuf;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
/// The resolution of faults, checkpoints and held time.
const TICK_MS: u64 = 10_000;
/// Servers of a region, and the tasks that it keeps open. Each fills a server, so a replacement finds room.
const SERVERS: u32 = 6;
const OPEN_TASKS: usize = 4;
const CHECKPOINT_EVERY_MS: u64 = 30 * MINUTE_MS;
const DOWN_MS: u64 = 5 * MINUTE_MS;
/// The goodput that a federation must reach.
const TARGET: f64 = 0.99;

/// What to simulate.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct GoodputArgs {
    /// Random seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Simulated days [default: 30, or the whole trace of --faults].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=365))]
    days: Option<u64>,
    /// Sizes of the federations.
    #[arg(long, value_delimiter = ',', default_value = "1,2,3", value_parser = clap::value_parser!(u8).range(1..=30))]
    regions: Vec<u8>,
    /// Replay these server faults on gangs in one pool: a CSV file with start_s, duration_s and server (0 to 399).
    #[arg(long, value_name = "FILE", conflicts_with = "regions")]
    faults: Option<PathBuf>,
    /// With --faults, one-server jobs start over after a reboot. They then end together, and gangs wait longer for a spare.
    #[arg(long, requires = "faults")]
    unsaved_small_jobs: bool,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Stop,
    Crash,
    Partition,
}

#[derive(Debug, Default)]
struct Outcome {
    /// Server time of all runs from their lease to their end, including staging and frozen time.
    held_ms: u64,
    useful_ms: u64,
    succeeded: u32,
    failed: u32,
    /// Runs beyond each task's first.
    repeated: u32,
}

impl Outcome {
    fn goodput(&self) -> f64 {
        self.useful_ms as f64 / self.held_ms.max(1) as f64
    }
}

/// An open task. Its `Job::run_ms` is the work that its latest checkpoint leaves.
struct Open {
    origin: usize,
    length_ms: u64,
}

struct Simulation {
    world: World,
    rng: ChaCha8Rng,
    open: BTreeMap<u64, Open>,
    outcome: Outcome,
}

fn log_uniform(rng: &mut ChaCha8Rng, low: u64, high: u64) -> u64 {
    (low as f64 * (high as f64 / low as f64).powf(rng.random())) as u64
}

/// For each region: a stop and a partition every day, and a crash every week. Returns (start, end, region, fault).
fn faults(seed: u64, regions: usize, days: u64) -> Vec<(u64, u64, usize, Fault)> {
    let (mut rng, mut faults) = (ChaCha8Rng::seed_from_u64(!seed), Vec::new());
    for (day, region) in (0..days).flat_map(|day| (0..regions).map(move |region| (day, region))) {
        let daily = [(Fault::Stop, DOWN_MS), (Fault::Partition, rng.random_range(TICK_MS..=10 * MINUTE_MS))];
        let weekly = (day % 7 == region as u64 % 7).then_some((Fault::Crash, DOWN_MS));
        for (fault, length_ms) in daily.into_iter().chain(weekly) {
            let start = day * DAY_MS + rng.random_range(0..DAY_MS - length_ms);
            faults.push((start, start + length_ms, region, fault));
        }
    }
    faults.sort_by_key(|(start, ..)| *start);
    faults
}

impl Simulation {
    fn new(seed: u64, regions: usize) -> Self {
        let config = NegotiationConfig::default();
        let node = |index| Node::new(MemberId(index as u64 + 1), place(index), vec![pool("p", SERVERS, 8)]);
        let mut world = World::asleep(seed, Wan::uniform(regions, 15), config, (0..regions).map(node).collect());
        world.config.custody.durability = Durability::Quorum;
        world.oracle = false;
        // Almost all steps are heartbeats. Facts about records and runs are still all checked.
        world.invariants.every = 1_000;
        world.keep_no_trace();
        world.wake_all();
        Self { world, rng: ChaCha8Rng::seed_from_u64(seed), open: BTreeMap::new(), outcome: Outcome::default() }
    }

    fn submit(&mut self, origin: usize) {
        let (n, length_ms) = (self.world.jobs.len() as u64, log_uniform(&mut self.rng, HOUR_MS, 14 * DAY_MS));
        self.world.jobs.push(Job { run_ms: length_ms, ..Job::default() });
        let mut spec = gpu_task(8);
        spec.max_runtime = DurationText { ms: length_ms + HOUR_MS };
        self.world.submit(origin, n, &spec);
        self.open.insert(n, Open { origin, length_ms });
    }

    /// The started runs that their tasks' origins know as bound: provider, run and the work that is left.
    fn bound_runs(&self) -> Vec<(usize, Attempt, u64)> {
        let bound = |(n, open): (&u64, &Open)| {
            let binding = self.world.nodes[open.origin].disk.custody(task_id(*n))?.binding.as_ref()?;
            let (provider, attempt) =
                (self.world.index(binding.provider), Attempt { task: task_id(*n), fence: binding.fence });
            let run = self.world.nodes[provider].runs.get(&attempt)?;
            (run.phase != RunPhase::Ended { cancelled: true }).then_some((provider, attempt, run.left_ms))
        };
        self.open.iter().filter_map(bound).collect()
    }

    /// Every second task has checkpoints. One is kept only while provider and origin are up and connected.
    fn save_checkpoints(&mut self) {
        for (provider, run, left_ms) in self.bound_runs() {
            let (n, world) = (number(run.task), &mut self.world);
            let origin = self.open[&n].origin;
            let is_due =
                n.is_multiple_of(2) && left_ms > 0 && world.job(run.task).run_ms >= left_ms + CHECKPOINT_EVERY_MS;
            let is_up = |node: usize| world.nodes[node].machine.is_some();
            if is_due && is_up(provider) && is_up(origin) && world.wan.is_open(provider, origin) {
                world.jobs[n as usize].run_ms = left_ms;
                world.update(origin, |machine, now| machine.note_checkpoint(now, run));
            }
        }
    }

    /// Counts the tasks that have ended, and submits new ones in their place.
    fn replace_ended(&mut self) {
        let (world, outcome) = (&self.world, &mut self.outcome);
        self.open.retain(|n, open| {
            let custody = world.nodes[open.origin].disk.custody(task_id(*n)).filter(|custody| custody.closed);
            let Some(custody) = custody else { return true };
            let succeeded = custody.end.as_ref().is_some_and(|end| end.reason.is_none());
            outcome.useful_ms += open.length_ms - if succeeded { 0 } else { world.job(task_id(*n)).run_ms };
            outcome.succeeded += u32::from(succeeded);
            outcome.failed += u32::from(!succeeded);
            outcome.repeated += custody.runs.saturating_sub(1);
            false
        });
        for origin in 0..self.world.nodes.len() {
            let open = self.open.values().filter(|open| open.origin == origin).count();
            if open < OPEN_TASKS && self.world.nodes[origin].machine.is_some() {
                self.submit(origin);
            }
        }
    }

    /// Makes nodes and links match the faults that are active now.
    fn apply(&mut self, active: &[(u64, u64, usize, Fault)]) {
        let regions = self.world.nodes.len();
        self.world.heal();
        for (.., region, _) in active.iter().filter(|(.., fault)| matches!(fault, Fault::Partition)) {
            self.world.cut(&[*region], &(0..regions).filter(|other| other != region).collect::<Vec<_>>());
        }
        for region in 0..regions {
            match active.iter().find(|(.., at, fault)| *at == region && !matches!(fault, Fault::Partition)) {
                Some((.., Fault::Stop)) => self.world.stop(region, 30 * MINUTE_MS),
                Some(_) => self.world.crash(region),
                None => self.world.restart(region),
            }
        }
        if active.iter().any(|(.., fault)| matches!(fault, Fault::Partition)) {
            // A restart counts as the end of all faults.
            self.world.invariants.observe(self.world.now_ms, &crate::invariants::Fact::Parted);
        }
    }

    fn run(mut self, seed: u64, days: u64) -> anyhow::Result<Outcome> {
        let (mut faults, mut active) = (faults(seed, self.world.nodes.len(), days).into_iter().peekable(), Vec::new());
        for now_ms in (0..days * DAY_MS).step_by(TICK_MS as usize) {
            let before = active.len();
            active.retain(|(_, end, _, _)| *end > now_ms);
            let kept = active.len();
            active.extend(std::iter::from_fn(|| faults.next_if(|(start, ..)| *start <= now_ms)));
            if kept < before || kept < active.len() {
                self.apply(&active);
            }
            if now_ms.is_multiple_of(MINUTE_MS) {
                self.save_checkpoints();
                self.replace_ended();
            }
            self.world.run_until(now_ms + TICK_MS);
            let runs = self.world.nodes.iter().flat_map(|node| node.runs.values());
            self.outcome.held_ms +=
                TICK_MS * runs.filter(|run| !matches!(run.phase, RunPhase::Ended { .. })).count() as u64;
        }
        // The work of a run that is still bound is not lost, and counts like a checkpoint.
        for (_, run, left_ms) in self.bound_runs() {
            self.world.jobs[number(run.task) as usize].run_ms = left_ms;
        }
        for (n, open) in &self.open {
            let runs = self.world.nodes[open.origin].disk.custody(task_id(*n)).map_or(0, |custody| custody.runs);
            self.outcome.repeated += runs.saturating_sub(1);
            self.outcome.useful_ms += open.length_ms - self.world.job(task_id(*n)).run_ms;
        }
        let violations = self.world.invariants.violations();
        anyhow::ensure!(violations.is_empty(), "invariants are violated: {}", violations.join("; "));
        Ok(self.outcome)
    }
}

impl GoodputArgs {
    /// Prints a row for each federation. Fails if one misses the target or a task.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        if let Some(path) = &self.faults {
            return server_faults::run(path, self);
        }

        let days = self.days.unwrap_or(30);
        println!("| regions | goodput | tasks succeeded | failed | runs begun again |\n|---|---|---|---|---|");
        let mut is_met = true;
        for &regions in &self.regions {
            let outcome = Simulation::new(self.seed, regions.into()).run(self.seed, days)?;
            let (percent, Outcome { succeeded, failed, repeated, .. }) = (100.0 * outcome.goodput(), &outcome);
            println!("| {regions} | {percent:.2} % | {succeeded} | {failed} | {repeated} |");
            is_met &= outcome.goodput() >= TARGET && *failed == 0;
        }
        anyhow::ensure!(is_met, "the target is a goodput of {:.0} % and no failed task", 100.0 * TARGET);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_of_restarts_and_partitions_loses_no_work() {
        let current = Simulation::new(1, 3).run(1, 1).unwrap();
        assert!((TARGET..=1.0).contains(&current.goodput()) && current.succeeded > 0, "{current:?}");
        assert_eq!((current.failed, current.repeated), (0, 0));
    }
}
