//! `netsim shift`: tasks with `start: best` against the best schedule with hindsight.
//! `docs/internals/benchmarks.md` has the method.

use super::{HOUR_MS, Market, long_world, submission_of};
use crate::node::Node;
use crate::testing::{place, pool, task_id};
use crate::world::Job;
use anyhow::Context as _;
use consensus_core::negotiation::{HISTORY_HOURS, Input, Series, Signal, Submission};
use cpi::ids::MemberId;
use serde_json::json;
use std::path::PathBuf;

/// A task may start in the hour of its submission, or in one of the next 23.
const SLACK_HOURS: usize = 24;
const HISTORY: usize = HISTORY_HOURS as usize;
/// A job is this much shorter than its hours, which leaves time to start the next.
const GAP_MS: u64 = 60_000;

/// What to simulate.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ShiftArgs {
    /// CSV with a row for each hour: its time, then a value for each zone. Negative values count as 0.
    #[arg(long)]
    series: PathBuf,
    /// The values are prices. Otherwise they are grams of CO2 per kWh.
    #[arg(long)]
    prices: bool,
    /// The row's day on which submissions begin. The 14 days before it are history.
    #[arg(long, default_value_t = 14, value_parser = clap::value_parser!(u64).range(14..10_000))]
    from_day: u64,
    /// Days of submissions.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u64).range(1..=365))]
    days: u64,
    /// One-hour jobs per zone and hour. Each zone has room for 10.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=9))]
    jobs: u64,
    /// Instead, each zone has one job of so many hours each hour, which must stay there, and room for all.
    #[arg(long, conflicts_with = "jobs", value_parser = clap::value_parser!(u64).range(1..=24))]
    pinned_hours: Option<u64>,
}

/// The mean value over the running time of all jobs.
#[derive(Debug)]
struct Outcome {
    at_home: f64,
    shifted: f64,
    optimum: f64,
    /// The jobs that did not end by their deadline.
    missed: usize,
    violations: Vec<String>,
}

/// The lowest sum for `per_hour` one-hour jobs in each of the first `hours`. The sets of slots that jobs can fill form
/// a matroid, so taking the cheapest slot that can still be filled is optimal.
fn optimum(values: &[Vec<f64>], hours: usize, per_hour: usize, slots: usize) -> f64 {
    let released = |before: usize| before.min(hours) * per_hour;
    let can_fill = |taken: &[usize]| {
        let mut next = 0;
        taken.iter().enumerate().all(|(hour, count)| {
            next = released((hour + 1).saturating_sub(SLACK_HOURS)).max(next) + count;
            next <= released(hour + 1)
        })
    };
    let rows = values.iter().take(hours + SLACK_HOURS - 1).enumerate();
    let mut all: Vec<(f64, usize)> = rows.flat_map(|(hour, zones)| zones.iter().map(move |it| (*it, hour))).collect();
    all.sort_by(|a, b| a.0.total_cmp(&b.0));
    let (mut taken, mut sum) = (vec![0; hours + SLACK_HOURS - 1], 0.0);
    for (value, hour) in all {
        for _ in 0..slots {
            taken[hour] += 1;
            if !can_fill(&taken) {
                taken[hour] -= 1;
                break;
            }
            sum += value;
        }
    }
    sum
}

impl ShiftArgs {
    fn signal(&self, value: f64) -> Signal {
        match self.prices {
            true => Signal { cpu_core_hour_micro: Some((value * 10_000.0) as u64), ..Signal::default() },
            false => Signal { carbon_g_per_kwh: Some(value as u32), ..Signal::default() },
        }
    }

    /// `rows` begin with the history.
    fn simulate(&self, rows: &[Vec<f64>]) -> anyhow::Result<Outcome> {
        let (hours, length) = (self.days as usize * 24, self.pinned_hours.unwrap_or(1) as usize);
        let all_hours = hours + SLACK_HOURS + length + 1;
        anyhow::ensure!(rows.len() >= HISTORY + all_hours, "the series ends before the last deadline");
        let (values, zones) = (&rows[HISTORY..], rows[0].len());
        let (slots, jobs) = if self.pinned_hours.is_some() { (1_000, 1) } else { (10, self.jobs as usize) };
        let node = |zone: usize| {
            let mut cores = pool("p", 1, 0);
            let size = &mut cores.spec.classes[0].per_server;
            (size.cpu_milli, size.memory_bytes, size.storage_bytes) = (slots as u64 * 1000, 1 << 44, 1 << 44);
            let mut node = Node::new(MemberId(zone as u64 + 1), place(zone), vec![cores]);
            node.peers = self.pinned_hours.map(|_| Vec::new());
            node
        };
        let mut world = long_world((0..zones).map(node).collect(), Market::default(), (all_hours as u64 + 1) * HOUR_MS);
        let wall_ms = world.nodes[0].clock.now(0).wall.0;
        let (first_hour, first_ms) = (wall_ms / HOUR_MS + 1, HOUR_MS - wall_ms % HOUR_MS);
        let run_ms = length as u64 * HOUR_MS - GAP_MS;
        let fields = json!({
            "start": "best",
            "objective": if self.prices { "cost" } else { "carbon" },
            "max_runtime": run_ms / 1000,
            "deadline": (SLACK_HOURS + length) * 3_600,
        });
        let template = submission_of(0, fields);
        world.jobs.push(Job::default());
        for hour in 0..all_hours {
            world.run_until(first_ms + hour as u64 * HOUR_MS);
            for zone in 0..zones {
                let known = rows[hour..=hour + HISTORY].iter().map(|row| self.signal(row[zone]));
                let series: Series = (first_hour + hour as u64 - HISTORY_HOURS..).zip(known).collect();
                world.update(zone, |machine, now| machine.set_series(now, "p", series));
            }
            world.run_until(world.now_ms + 5_000);
            for zone in (0..zones * jobs).filter(|_| hour < hours).map(|n| n % zones) {
                let task = task_id(world.jobs.len() as u64);
                world.jobs.push(Job { run_ms, ..Job::default() });
                world.feed(zone, Input::Submit(Box::new(Submission { task, ..template.clone() })));
            }
        }
        let (mut sum, mut done) = (0.0, 0_usize);
        for stint in world.market().stints.iter().filter(|stint| stint.end.is_some_and(|(_, kept_ms)| kept_ms > 0)) {
            let (from, until) = (stint.began_ms - first_ms, stint.began_ms - first_ms + run_ms);
            let part = |hour: u64| (until.min((hour + 1) * HOUR_MS) - from.max(hour * HOUR_MS)) as f64 / run_ms as f64;
            sum += (from / HOUR_MS..=until / HOUR_MS).map(|it| values[it as usize][stint.node] * part(it)).sum::<f64>();
            done += 1;
        }
        let mean = |hour: usize, zone: usize| {
            values[hour..hour + length].iter().map(|row| row[zone]).sum::<f64>() / length as f64
        };
        let mean_of_all = |of: &dyn Fn(usize, usize) -> f64| {
            (0..hours * zones).map(|n| of(n / zones, n % zones)).sum::<f64>() / (hours * zones) as f64
        };
        let lowest =
            |hour: usize, zone: usize| (hour..hour + SLACK_HOURS).map(|it| mean(it, zone)).fold(f64::MAX, f64::min);
        Ok(Outcome {
            at_home: mean_of_all(&mean),
            shifted: sum / done.max(1) as f64,
            optimum: match self.pinned_hours {
                Some(_) => mean_of_all(&lowest),
                None => optimum(values, hours, zones * jobs, slots) / (hours * zones * jobs) as f64,
            },
            missed: hours * zones * jobs - done,
            violations: world.invariants.violations().to_vec(),
        })
    }

    /// Prints the result. Returns whether it meets the target.
    pub(crate) fn run(&self) -> anyhow::Result<bool> {
        let name = || self.series.display().to_string();
        let mut rows = Vec::new();
        for row in csv::Reader::from_path(&self.series).with_context(name)?.records() {
            let row = row.with_context(name)?;
            let values = row.iter().skip(1).map(|cell| cell.parse::<f64>().map(|value| value.clamp(0.0, 1e9)));
            let values = values.collect::<Result<Vec<f64>, _>>();
            rows.push(values.with_context(|| format!("{}, line {}", name(), rows.len() + 2))?);
        }
        anyhow::ensure!(rows.first().is_some_and(|row| !row.is_empty()), "{} has no zone", name());
        let it = self.simulate(rows.get(self.from_day as usize * 24 - HISTORY..).unwrap_or_default())?;
        let (saving, best_saving) = (1.0 - it.shifted / it.at_home, 1.0 - it.optimum / it.at_home);
        let (excess, share) = (it.shifted / it.optimum - 1.0, saving / best_saving);
        println!(
            "mean: {:.1} at home at once, {:.1} with start: best, {:.1} with hindsight",
            it.at_home, it.shifted, it.optimum
        );
        println!(
            "saves {:.1} %, which is {:.0} % of the optimum's {:.1} %",
            saving * 100.0,
            share * 100.0,
            best_saving * 100.0
        );
        println!("{:.1} % above the optimum; {} deadlines missed", excess * 100.0, it.missed);
        it.violations.iter().for_each(|what| println!("VIOLATED {what}"));
        let is_met = match (self.pinned_hours, self.prices) {
            (Some(_), prices) => share >= if prices { 0.7 } else { 0.8 },
            (None, prices) => excess <= if prices { 0.08 } else { 0.03 },
        };
        Ok(is_met && it.missed == 0 && it.violations.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_optimum_respects_submissions_deadlines_and_slots() {
        let mut values = vec![vec![9.0]; 25];
        (values[0][0], values[24][0]) = (1.0, 2.0);
        assert_eq!(optimum(&values, 2, 2, 3), 1.0 + 1.0 + 2.0 + 2.0);
        assert_eq!(optimum(&values, 2, 2, 1), 1.0 + 9.0 + 9.0 + 2.0);
    }

    #[test]
    fn tasks_share_the_clean_hours_of_two_zones_and_meet_their_deadlines() {
        let value = |hour: usize| if hour % 24 < 12 { 100.0 } else { 500.0 };
        let rows: Vec<Vec<f64>> = (0..20 * 24).map(|hour| vec![value(hour), value(hour + 3)]).collect();
        let arguments =
            ShiftArgs { series: PathBuf::new(), prices: false, from_day: 14, days: 2, jobs: 3, pinned_hours: None };
        let it = arguments.simulate(&rows).unwrap();
        assert!(it.missed == 0 && it.violations.is_empty() && it.shifted < it.optimum * 1.2, "{it:?}");
    }
}
