//! The command line: run, sweep, replay, compare, report, scenarios, credit, goodput, spot, shift, policy, convert, bench,
//! evaluate, governance.

use crate::bench;
use crate::catalogue;
use crate::convert::Convert;
use crate::credit;
use crate::evaluate;
use crate::experiment::{Experiment, FaultPlan};
use crate::html;
use crate::input::{self, Spread, TaskExtra};
use crate::mishaps;
use crate::report::Report;
use crate::story;
use crate::trace::Detail;
use crate::world::World;
use anyhow::Context as _;
use clap::{Args, Parser, Subcommand};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::path::{Path, PathBuf};

/// Number of final timeline lines that `sweep` prints for a simulation that violates an invariant.
const TIMELINE_LINES: usize = 40;

/// The longest backoff with `--abridged`, in ms.
const ABRIDGED_BACKOFF_MS: u64 = 300_000;

/// Simulates a Causeway federation by running the node's state machines on a virtual clock and a virtual WAN.
#[derive(Parser)]
#[command(name = "netsim")]
pub struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Simulates the given sites, servers and tasks, and reports the results.
    Run(Box<RunArgs>),
    /// Runs fault scenarios over many seeds; exits with 1 if an invariant is violated.
    Sweep {
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Number of consecutive seeds to run.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
        /// A scenario name, `random` or `random_spot` for randomly generated faults, or `all`.
        #[arg(long, default_value = "all")]
        scenario: String,
        /// Wall-clock limit in seconds, checked between simulations. A sweep that does not finish within it fails.
        #[arg(long)]
        seconds: Option<u64>,
    },
    /// Replays one scenario and seed, and prints its timeline.
    Replay {
        /// The seed to replay.
        #[arg(long)]
        seed: u64,
        /// A scenario name, or `random`.
        #[arg(long, default_value = "random")]
        scenario: String,
        /// Prints only the lines for the task with this number.
        #[arg(long)]
        task: Option<u64>,
    },
    /// Lists the fault scenarios.
    Scenarios,
    /// Runs 30 faults with known causes and checks the first reason shown for each; exits with 1 if fewer than 28 are
    /// correct.
    Mishaps {
        /// Random seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Runs the credit scenarios with and without their defences; exits with 1 if one fails or a control holds.
    Credit {
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Number of consecutive seeds to run.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
    },
    /// Simulates weeks of long jobs under restarts, crashes and partitions; fails if they lose too much work.
    Goodput(crate::goodput::GoodputArgs),
    /// Simulates votes under partitions, absences and wrong clocks; exits with 1 if an invariant is violated.
    Governance(crate::governance::GovernanceArgs),
    /// Fills the idle chips of a job trace with spot runs; fails below 97 % useful allocation or above 3 % waste.
    Spot(crate::market::harvest::HarvestArgs),
    /// Compares `start: best` with the best schedule in hindsight; fails if it is too far from that.
    Shift(crate::market::shifting::ShiftArgs),
    /// Prints the default negotiation policy as TOML, in the format that `--policy` accepts.
    Policy,
    /// Compares two reports side by side.
    Compare {
        /// The baseline report.
        one: PathBuf,
        /// The report to compare with the baseline.
        other: PathBuf,
    },
    /// Renders a report as a single HTML page.
    Report {
        /// The JSON report to read.
        report: PathBuf,
        /// The HTML file to write.
        #[arg(long, default_value = "report.html")]
        out: PathBuf,
    },
    /// Converts public traces and matrices into input files.
    #[command(subcommand)]
    Convert(Convert),
    /// Runs a benchmark.
    #[command(subcommand)]
    Bench(bench::Bench),
    /// Prints the paper's figures next to Causeway's, with the source of each result.
    Evaluate(evaluate::EvaluateArgs),
}

#[derive(Args)]
struct RunArgs {
    /// CSV of sites, with the columns id, name, lat, lon, country, carbon, price.
    #[arg(long)]
    sites: PathBuf,
    /// CSV of round-trip times: from, to, rtt_ms. Default: derived from the coordinates.
    #[arg(long)]
    rtt: Option<PathBuf>,
    /// CSV of link throughput: from, to, bytes_per_s (or value).
    #[arg(long)]
    throughput: Option<PathBuf>,
    /// CSV of egress prices in CNY: from, to, price_per_gb (or value).
    #[arg(long)]
    egress: Option<PathBuf>,
    /// CSV of servers: site, cpu_milli, memory_mib, chip_model, chips, count.
    #[arg(long)]
    servers: PathBuf,
    /// How servers without a site are distributed.
    #[arg(long, value_enum, default_value = "round-robin")]
    spread: Spread,
    /// CSV of the tasks to submit.
    #[arg(long)]
    tasks: PathBuf,
    /// Negotiation policy, in the format that `netsim policy` prints. Omitted keys keep their defaults.
    #[arg(long)]
    policy: Option<PathBuf>,
    /// Random seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Messages lost per 1,000. The simulated network does not retransmit.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=1000))]
    loss_permille: u32,
    /// Jitter, in thousandths of the one-way latency.
    #[arg(long, default_value_t = 0)]
    jitter_permille: u32,
    /// Id of a site that is down from the start.
    #[arg(long)]
    down: Option<String>,
    /// Duration of a disk sync, in ms.
    #[arg(long, default_value_t = 2.0)]
    sync_ms: f64,
    /// Maximum time to simulate after the last submission, in virtual seconds.
    #[arg(long, default_value_t = 3_600.0)]
    tail_s: f64,
    /// Skips lease renewals and unchanged digests, and retries less often: much faster for traces of weeks. No faults.
    #[arg(long, conflicts_with_all = ["loss_permille", "jitter_permille", "down"])]
    abridged: bool,
    /// For how many typical run times shorter tasks may overtake a task; 0 for first come, first served. Default 6.
    #[arg(long)]
    overtaking_runs: Option<u64>,
    /// The upper bound of that time, in hours. Default 48.
    #[arg(long)]
    overtaking_hours: Option<u32>,
    /// The most reservations in one server class. Default 8.
    #[arg(long)]
    reservations: Option<usize>,
    /// Takes every run time to be half of the task's limit, instead of predicting it.
    #[arg(long)]
    no_prediction: bool,
    /// Writes the report here.
    #[arg(long)]
    report: Option<PathBuf>,
    /// Writes every step here.
    #[arg(long)]
    trace: Option<PathBuf>,
}

fn read_report(path: &Path) -> anyhow::Result<Report> {
    let bytes = std::fs::read(path).with_context(|| format!("reading {}", path.display()))?;
    serde_json::from_slice(&bytes).with_context(|| format!("{} is not a valid report for this release", path.display()))
}

impl RunArgs {
    fn experiment(&self) -> anyhow::Result<(Experiment, Vec<TaskExtra>)> {
        let sites = input::read_sites(&self.sites)?;
        anyhow::ensure!(!sites.is_empty(), "{} contains no sites", self.sites.display());
        let rows = input::read_servers(&self.servers, &sites)?;
        let mut rng = ChaCha8Rng::seed_from_u64(self.seed);
        let servers = input::spread_servers(&rows, sites.len(), self.spread, &mut rng);
        let (tasks, extras) = input::read_tasks_with_extras(&self.tasks, &sites)?;
        let pairs = |path: &Option<PathBuf>, value: &str, both: bool| {
            path.as_ref().map_or(Ok(Default::default()), |path| input::read_pairs(path, value, &sites, both))
        };
        let rtt_ms = pairs(&self.rtt, "rtt_ms", true)?;
        if !rtt_ms.is_empty() {
            let missing = (0..sites.len()).flat_map(|a| (0..sites.len()).map(move |b| (a, b)));
            let missing = missing.filter(|(a, b)| a != b).find(|pair| !rtt_ms.contains_key(pair));
            if let Some((a, b)) = missing {
                anyhow::bail!("--rtt has no round trip from {} to {}", sites[a].id, sites[b].id);
            }
        }
        let (throughput, egress) =
            (pairs(&self.throughput, "bytes_per_s", true)?, pairs(&self.egress, "price_per_gb", false)?);
        let down = match &self.down {
            Some(id) => Some(
                sites.iter().position(|site| site.id == *id).with_context(|| format!("--down: unknown site {id}"))?,
            ),
            None => None,
        };
        let mut experiment = Experiment::new(&self.tasks.display().to_string(), self.seed, sites, servers, tasks);
        experiment.rtt_ms = rtt_ms;
        experiment.throughput = throughput;
        experiment.egress = egress;
        if let Some(path) = &self.policy {
            experiment.policy = input::read_policy(path)?;
        }
        experiment.weather = FaultPlan {
            loss_permille: self.loss_permille.min(1000),
            jitter_permille: self.jitter_permille,
            down,
            dies_at_s: None,
        };
        experiment.sync_ms = self.sync_ms;
        experiment.tail_s = self.tail_s;
        experiment.detail = if self.trace.is_some() { Detail::Lines } else { Detail::Digest };
        if self.abridged {
            experiment.abridged = true;
            experiment.policy.backoff_ms_max = experiment.policy.backoff_ms_max.max(ABRIDGED_BACKOFF_MS);
        }
        Ok((experiment, extras))
    }

    fn world(&self, experiment: &Experiment) -> World {
        let mut world = experiment.world();
        if self.abridged {
            world.pace.ttl_ms = experiment.ends_us() / 1000;
        }
        let policy = &mut world.queue_policy;
        policy.overtaking_runs = self.overtaking_runs.unwrap_or(policy.overtaking_runs);
        policy.overtaking_ms_max = self.overtaking_hours.map_or(policy.overtaking_ms_max, |h| u64::from(h) * 3_600_000);
        policy.reservations_max = self.reservations.unwrap_or(policy.reservations_max);
        policy.predicts = !self.no_prediction;
        world
    }
}

/// Runs the command given on the command line. Returns false if an invariant was violated or a check failed.
pub fn run() -> anyhow::Result<bool> {
    match Cli::parse().verb {
        Verb::Run(args) => {
            let (experiment, extras) = args.experiment()?;
            let (report, world) = experiment.live_in(args.world(&experiment), &extras);
            if let Some(path) = &args.trace {
                std::fs::write(path, world.lines().join("\n") + "\n").with_context(|| path.display().to_string())?;
            }
            if let Some(path) = &args.report {
                let json = serde_json::to_vec_pretty(&report).context("writing the report")?;
                std::fs::write(path, json).with_context(|| format!("writing {}", path.display()))?;
            }
            print!("{}", evaluate::summary(&report));
            Ok(report.violations.is_empty())
        }
        Verb::Sweep { seed, count, scenario, seconds } => sweep(seed, count, &scenario, seconds),
        Verb::Replay { seed, scenario, task } => {
            let lived = story::live_named(&scenario, seed, true)?;
            for line in lived.lines.iter().filter(|line| task.is_none_or(|n| line.contains(&format!(" task {n} ")))) {
                println!("{line}");
            }
            println!("{scenario}, seed {seed}: trace {}", &lived.trace[..16]);
            lived.violations.iter().for_each(|what| println!("VIOLATED {what}"));
            Ok(lived.violations.is_empty())
        }
        Verb::Scenarios => {
            for scenario in catalogue::all() {
                println!("{:<34} {:<8} {}", scenario.name, scenario.story, scenario.about);
            }
            for scenario in credit::ALL {
                println!("{:<34} {:<8} {}", scenario.name, "credit", scenario.about);
            }
            for scenario in crate::standby::ALL {
                println!("{:<34} {:<8} {}", scenario.name, "standby", scenario.about);
            }
            println!("{:<34} {:<8} {}", crate::grants::NAME, "grants", crate::grants::ABOUT);
            Ok(true)
        }
        Verb::Mishaps { seed } => {
            let (lines, right) = mishaps::report(seed);
            println!("{lines}{right} of {} causes reported correctly", mishaps::all().len());
            Ok(right >= mishaps::NAMED_MIN)
        }
        Verb::Credit { seed, count } => {
            let (table, is_good) = credit::report(seed..seed.saturating_add(count));
            print!("{table}");
            Ok(is_good)
        }
        Verb::Goodput(args) => args.run().map(|()| true),
        Verb::Governance(args) => Ok(args.run()),
        Verb::Spot(args) => args.run(),
        Verb::Shift(args) => args.run(),
        Verb::Policy => {
            print!("{}", input::default_policy());
            Ok(true)
        }
        Verb::Compare { one, other } => {
            let (mut left, mut right) = (read_report(&one)?, read_report(&other)?);
            if left.title == right.title {
                (left.title, right.title) = (one.display().to_string(), other.display().to_string());
            }
            print!("{}", evaluate::side_by_side(&left, &right));
            Ok(true)
        }
        Verb::Report { report, out } => {
            let page = html::page(&read_report(&report)?);
            std::fs::write(&out, page).with_context(|| format!("writing {}", out.display()))?;
            println!("{}", out.display());
            Ok(true)
        }
        Verb::Convert(convert) => {
            convert.run()?;
            Ok(true)
        }
        Verb::Bench(bench) => {
            bench.run()?;
            Ok(true)
        }
        Verb::Evaluate(args) => {
            print!("{}", evaluate::table(&args)?);
            Ok(true)
        }
    }
}

/// Describes a failed simulation: the violated invariants, the end of its timeline, and the command to replay it.
fn failure(name: &str, seed: u64, violations: &[String]) -> anyhow::Result<String> {
    let lines = story::live_named(name, seed, true)?.lines;
    let last = &lines[lines.len().saturating_sub(TIMELINE_LINES)..];
    let mut text = String::new();
    for what in violations.iter().take(3) {
        text.push_str(&format!("{name}, seed {seed}: VIOLATED {what}\n"));
    }
    text.push_str(&format!("  the last {} of {} lines of its timeline:\n", last.len(), lines.len()));
    for line in last {
        text.push_str(&format!("  {line}\n"));
    }
    text.push_str(&format!("  replay: netsim replay --seed {seed} --scenario {name}\n"));
    Ok(text)
}

fn sweep(seed: u64, count: u64, scenario: &str, seconds: Option<u64>) -> anyhow::Result<bool> {
    let names: Vec<String> = if scenario == "all" {
        story::names().into_iter().chain(["random", "random_spot"].map(str::to_owned)).collect()
    } else {
        vec![scenario.to_owned()]
    };
    let began = std::time::Instant::now();
    let (mut lives, mut failed) = (0u64, 0u64);
    for seed in seed..seed.saturating_add(count) {
        for name in &names {
            if seconds.is_some_and(|most| began.elapsed().as_secs() >= most) {
                println!("{lives} simulations in {} s, {failed} violated an invariant", began.elapsed().as_secs());
                println!("the time limit ended the sweep at seed {seed}");
                return Ok(false);
            }
            let lived = story::live_named(name, seed, false)?;
            lives += 1;
            if !lived.violations.is_empty() {
                failed += 1;
                print!("{}", failure(name, seed, &lived.violations)?);
            }
        }
    }
    println!("{lives} simulations in {:.1} s, {failed} violated an invariant", began.elapsed().as_secs_f64());
    Ok(failed == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_that_runs_out_of_time_fails() {
        assert!(!sweep(1, 1, "random", Some(0)).unwrap());
    }

    #[test]
    fn a_failing_seed_prints_its_timeline_and_replay_command() {
        let text = failure("random", 1, &["one owner".to_owned()]).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), TIMELINE_LINES + 3);
        assert_eq!(lines[0], "random, seed 1: VIOLATED one owner");
        let lived = story::live_named("random", 1, true).unwrap();
        assert_eq!(lines[TIMELINE_LINES + 1].trim_start(), lived.lines.last().unwrap().trim_start());
        assert_eq!(lines[TIMELINE_LINES + 2], "  replay: netsim replay --seed 1 --scenario random");
        assert!(Cli::try_parse_from(["netsim", "replay", "--seed", "1", "--scenario", "random"]).is_ok());
    }
}
