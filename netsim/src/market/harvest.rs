//! `netsim spot`: endless spot tasks fill the chips that a trace's guaranteed jobs leave idle.
//! `docs/internals/benchmarks.md` has the method.

use super::{HOUR_MS, Market, Stint, long_world, submission_of};
use crate::input::Table;
use crate::node::Node;
use crate::testing::{place, pool, task_id};
use crate::world::{Job, World};
use consensus_core::negotiation::{Input, SpotTerms, Submission};
use cpi::ids::MemberId;
use serde_json::json;
use std::path::PathBuf;

const DAY_MS: u64 = 24 * HOUR_MS;
/// A spot task: its work, the time that each run needs to begin it, and the interval between its checkpoints.
const WORK_MS: u64 = 4 * HOUR_MS;
const START_MS: u64 = 120_000;
const CHECKPOINT_MS: u64 = 1_800_000;
/// So many spot tasks are kept waiting, which is checked at this interval.
const WAITING: usize = 48;
const TICK_MS: u64 = 10_000;
const USEFUL_MIN: f64 = 0.97;
const WASTE_MAX: f64 = 0.03;

/// What to simulate.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct HarvestArgs {
    /// CSV of the guaranteed jobs: submit_s, size (chips), duration_s.
    #[arg(long)]
    jobs: PathBuf,
    /// Servers of 8 chips.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    servers: u32,
    /// The day on which spot tasks and the measurement begin.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u64).range(..365))]
    from_day: u64,
    /// Measured days. Default: until the last submission.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=365))]
    days: Option<u64>,
    /// The notice, in seconds. A preempted run uses all of it, and saves nothing.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(..=3_600))]
    notice_s: u64,
    /// The minimum run time, in seconds.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=86_400))]
    min_runtime_s: u64,
    /// Submits no spot tasks, for comparison.
    #[arg(long)]
    without_spot: bool,
}

/// A guaranteed job.
#[derive(Debug, Clone, Copy)]
struct Owner {
    submit_ms: u64,
    chips: u64,
    run_ms: u64,
}

/// The shares are of all chip time.
#[derive(Debug)]
struct Harvest {
    guaranteed: f64,
    /// With the spot work that went into a result or a checkpoint.
    useful: f64,
    /// The share of the spot runs' time that did not.
    waste: f64,
    preemptions: u64,
    /// Of the guaranteed jobs, sorted: from the submission to the start, and from the acceptance to the start.
    waits_ms: Vec<u64>,
    handovers_ms: Vec<u64>,
    violations: Vec<String>,
}

fn submit(world: &mut World, template: &Submission, run_ms: u64) {
    let task = task_id(world.jobs.len() as u64);
    world.jobs.push(Job { run_ms, ..Job::default() });
    world.feed(0, Input::Submit(Box::new(Submission { task, ..template.clone() })));
}

fn template(principal: &str, chips: u64, limit_ms: u64, capacity: Option<&str>) -> Submission {
    let ranks = chips.div_ceil(8).max(1);
    let each = (chips / ranks).max(1);
    let resources = json!({ "chips": { "count": each }, "cpu": each, "memory": "1 GiB", "storage": "1 GiB" });
    let mut fields =
        json!({ "resources": resources, "ranks": ranks, "max_runtime": limit_ms.div_ceil(HOUR_MS) * 3_600 });
    if let Some(capacity) = capacity {
        fields["capacity"] = capacity.into();
    }
    Submission { principal: principal.to_owned(), ..submission_of(0, fields) }
}

impl HarvestArgs {
    fn simulate(&self, owners: &[Owner]) -> anyhow::Result<Harvest> {
        let from_ms = self.from_day * DAY_MS;
        let until_ms = self.days.map_or(owners.last().map_or(0, |last| last.submit_ms), |days| from_ms + days * DAY_MS);
        anyhow::ensure!(from_ms < until_ms, "the trace ends before --from-day");
        let terms = SpotTerms::new(600, self.notice_s * 1000, self.min_runtime_s * 1000)?;
        let mut market = Market::new(Some(terms), terms.notice_ms);
        market.checkpoints = Some((START_MS, CHECKPOINT_MS));
        let mut chips = pool("p", self.servers, 8);
        chips.gangs = true;
        let mut world = long_world(vec![Node::new(MemberId(1), place(0), vec![chips])], market, until_ms);
        let spot = template("harvester/spot", 1, WORK_MS + START_MS, Some("spot"));
        // The size of each task by its number; 0 for spot tasks.
        let (mut sizes, mut coming) = (vec![0], owners.iter().peekable());
        world.jobs.push(Job::default());
        for tick_ms in (TICK_MS..=until_ms).step_by(TICK_MS as usize) {
            while let Some(owner) = coming.next_if(|owner| owner.submit_ms <= tick_ms) {
                world.run_until(owner.submit_ms.max(TICK_MS));
                submit(&mut world, &template("owner/main", owner.chips, owner.run_ms, None), owner.run_ms);
                sizes.push(owner.chips);
            }
            world.run_until(tick_ms);
            let usage = world.machine(0).project_usage("spot");
            let waiting = usage.open_tasks.saturating_sub(usage.running_tasks) as usize;
            let missing = if tick_ms >= from_ms && !self.without_spot { WAITING.saturating_sub(waiting) } else { 0 };
            for _ in 0..missing {
                submit(&mut world, &spot, START_MS + WORK_MS);
            }
            sizes.resize(sizes.len() + missing, 0);
        }
        let (mut guaranteed_ms, mut spot_ms, mut kept_ms) = (0, 0, 0);
        let (mut waits_ms, mut handovers_ms) = (Vec::new(), Vec::new());
        for Stint { task, is_spot, began_ms, end, .. } in &world.market().stints {
            let (ended_ms, kept) = end.unwrap_or((until_ms, until_ms.saturating_sub(began_ms + START_MS)));
            let ran_ms = ended_ms.saturating_sub(from_ms.max(*began_ms));
            if *is_spot {
                (spot_ms, kept_ms) = (spot_ms + ran_ms, kept_ms + kept);
                continue;
            }
            guaranteed_ms += ran_ms * sizes[*task as usize];
            let facts = &world.metrics.tasks[*task as usize];
            if facts.submitted_us / 1000 >= from_ms {
                waits_ms.push(began_ms.saturating_sub(facts.submitted_us / 1000));
                handovers_ms.push(began_ms.saturating_sub(facts.accepted_us / 1000));
            }
        }
        waits_ms.sort_unstable();
        handovers_ms.sort_unstable();
        let all_ms = (u64::from(self.servers) * 8 * (until_ms - from_ms)) as f64;
        Ok(Harvest {
            guaranteed: guaranteed_ms as f64 / all_ms,
            useful: (guaranteed_ms + kept_ms) as f64 / all_ms,
            waste: spot_ms.saturating_sub(kept_ms) as f64 / spot_ms.max(1) as f64,
            preemptions: world.market().preemptions,
            waits_ms,
            handovers_ms,
            violations: [world.invariants.violations(), &world.market().breaches[..]].concat(),
        })
    }

    /// Prints the result. Returns whether it meets the targets.
    pub(crate) fn run(&self) -> anyhow::Result<bool> {
        let table = Table::read(&self.jobs, &["submit_s", "size", "duration_s"])?;
        let mut owners = Vec::new();
        for row in table.rows() {
            owners.push(Owner {
                submit_ms: (row.within("submit_s", 0.0, 1e8)? * 1000.0) as u64,
                chips: row.within("size", 1.0, 2_048.0)? as u64,
                run_ms: ((row.within("duration_s", 0.0, 7e6)? * 1000.0) as u64).max(1),
            });
        }
        owners.sort_by_key(|owner| owner.submit_ms);
        let it = self.simulate(&owners)?;
        let percent = |share: f64| format!("{:.1} %", share * 100.0);
        println!("allocation: {} guaranteed, {} useful in all", percent(it.guaranteed), percent(it.useful));
        println!("spot: {} of its time lost, {} preemptions", percent(it.waste), it.preemptions);
        for (name, ms) in [("submission", &it.waits_ms), ("acceptance", &it.handovers_ms)] {
            let at = |share: f64| {
                ms.get((ms.len().saturating_sub(1) as f64 * share) as usize).map_or(0.0, |ms| *ms as f64 / 1e3)
            };
            let mean = ms.iter().sum::<u64>() as f64 / 1e3 / ms.len().max(1) as f64;
            let (median, most) = (at(0.5), at(1.0));
            println!(
                "{} guaranteed jobs, {name} to start: mean {mean:.1} s, median {median:.1} s, longest {most:.1} s",
                ms.len()
            );
        }
        it.violations.iter().for_each(|what| println!("VIOLATED {what}"));
        Ok(it.violations.is_empty() && (self.without_spot || (it.useful >= USEFUL_MIN && it.waste <= WASTE_MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spot_fills_the_idle_chips_and_owners_start_within_the_notice() {
        let owner =
            |n: u64| Owner { submit_ms: n * 2 * HOUR_MS, chips: [1, 4, 2, 16][n as usize % 4], run_ms: HOUR_MS };
        let (jobs, days) = (PathBuf::new(), Some(1));
        let arguments =
            HarvestArgs { jobs, servers: 3, from_day: 0, days, notice_s: 30, min_runtime_s: 0, without_spot: false };
        let it = arguments.simulate(&(1..12).map(owner).collect::<Vec<_>>()).unwrap();
        assert!(it.violations.is_empty() && it.preemptions > 0 && it.useful > 0.9, "{it:?}");
        assert!(it.waits_ms.len() == 11 && it.waits_ms[10] <= 35_000, "{it:?}");
    }
}
