//! Benchmark of placement latency and message count over real WAN distances, with one region down and 1 % message loss.

use super::{federation, in_words};
use crate::experiment::{Experiment, FaultPlan};
use crate::report::Report;
use crate::trace::Detail;
use anyhow::Context as _;
use cpi::task::Durability;
use std::path::PathBuf;

/// Default arrival rate, in tasks per second.
pub const USUAL_PER_SECOND: f64 = 10.0;

/// Benchmark options.
#[derive(Debug)]
pub struct Ask {
    /// Directory with the site list and latency matrices.
    pub data: PathBuf,
    /// `china` or `world`.
    pub wan: String,
    /// Multiplier for all round-trip times.
    pub factor: f64,
    /// Tasks per seed.
    pub tasks: usize,
    /// Arrivals per second across the federation. Task durations scale inversely, so chip utilisation stays constant.
    pub per_second: f64,
    /// Number of seeds, starting at 1.
    pub seeds: u64,
    /// Always compare offers; never commit directly to a favourite.
    pub compare: bool,
    /// Inject no faults.
    pub fair: bool,
    /// Use heterogeneous, heavily loaded sites, and kill a region halfway instead of starting with it down.
    pub crowded: bool,
    /// Output path for the last seed's report.
    pub report: Option<PathBuf>,
}

/// Builds the experiment for one seed.
pub fn experiment(ask: &Ask, seed: u64) -> anyhow::Result<Experiment> {
    let (sites, rtt_ms) = match ask.wan.as_str() {
        "china" => federation::china(&ask.data, ask.factor)?,
        "world" => federation::world(&ask.data)?,
        other => anyhow::bail!("--wan must be `china` or `world`, not `{other}`"),
    };
    let servers = if ask.crowded { federation::unlike_servers(sites.len()) } else { federation::servers(sites.len()) };
    let mut tasks = federation::tasks(seed, ask.tasks, ask.per_second);
    tasks.iter_mut().for_each(|task| task.duration_s *= USUAL_PER_SECOND / ask.per_second);
    let down = (seed as usize * 7) % sites.len();
    let title = format!("decisions over {} x {}", ask.wan, ask.factor);
    let mut experiment = Experiment::new(&title, seed, sites, servers, tasks);
    experiment.rtt_ms = rtt_ms;
    experiment.policy.commit_if = !ask.compare;
    experiment.durability = Durability::Quorum;
    if !ask.fair {
        experiment.weather = FaultPlan { loss_permille: 10, jitter_permille: 50, down: Some(down), dies_at_s: None };
    }
    if ask.crowded {
        let half_s = experiment.tasks.last().map_or(0.0, |task| task.submit_s / 2.0);
        (experiment.weather.down, experiment.weather.dies_at_s) = (None, Some((down, half_s)));
    }
    experiment.tail_s = 3_600.0;
    experiment.detail = Detail::Digest;
    experiment.check_every = 200;
    Ok(experiment)
}

/// Runs all seeds and prints the results with confidence intervals.
pub fn run(ask: &Ask) -> anyhow::Result<()> {
    anyhow::ensure!((0.1..=10_000.0).contains(&ask.per_second), "--per-second must be between 0.1 and 10000");
    let mut reports: Vec<Report> = Vec::new();
    for seed in 1..=ask.seeds {
        let (report, _) = experiment(ask, seed)?.live();
        anyhow::ensure!(report.violations.is_empty(), "seed {seed}: {:?}", report.violations);
        reports.push(report);
    }
    let last = reports.last().context("--seeds must be at least 1")?;
    if let Some(path) = &ask.report {
        std::fs::write(path, serde_json::to_vec_pretty(last)?).with_context(|| path.display().to_string())?;
    }
    let each = |pick: &dyn Fn(&Report) -> f64, digits| in_words(&reports.iter().map(pick).collect::<Vec<_>>(), digits);
    let (regions, per_second) = (last.regions, ask.per_second);
    println!("{}, {regions} regions, {} seeds of {} tasks, {per_second} a second", last.title, ask.seeds, ask.tasks);
    println!("  decision p50, ms                {}", each(&|r| r.decision_ms.p50, 1));
    println!("  decision p99, ms                {}", each(&|r| r.decision_ms.p99, 1));
    println!("  decision / round trip, p50      {}", each(&|r| r.decision_to_rtt.p50, 3));
    println!("  favourite / target, p50         {}", each(&|r| r.favourite.ratio.p50, 3));
    println!("  favourite within target, %      {}", each(&|r| r.favourite.within * 100.0, 2));
    println!("  comparison / target, p50        {}", each(&|r| r.comparison.ratio.p50, 3));
    println!("    target includes sync, p50     {}", each(&|r| r.comparison_with_sync.ratio.p50, 3));
    println!("    target by slowest reply, p50  {}", each(&|r| r.comparison_by_asked.ratio.p50, 3));
    println!("  comparison: decisions           {}", each(&|r| r.comparison.count as f64, 0));
    println!("  before comparing, p50, ms       {}", each(&|r| r.before_comparing_ms.p50, 1));
    println!("  custody after acceptance, p50   {}", each(&|r| r.custody_ms.p50, 1));
    println!("  custody after acceptance, p99   {}", each(&|r| r.custody_ms.p99, 1));
    println!("  feasible tasks placed, %        {}", each(&|r| r.placement_success * 100.0, 4));
    println!(
        "  across architectures, %         {}",
        each(&|r| 100.0 * r.architectures.placed as f64 / r.architectures.feasible.max(1) as f64, 4)
    );
    println!("  by chip kind, last seed         {:?}", last.architectures.by_kind);
    println!(
        "  peak chips in use, %            {}",
        each(&|r| r.samples.iter().map(|at| 100.0 * at.chips).fold(0.0, f64::max), 1)
    );
    println!(
        "  completed / submitted, %        {}",
        each(&|r| 100.0 * r.tasks.completed as f64 / r.tasks.submitted.max(1) as f64, 4)
    );
    println!("  messages per placement, p50     {}", each(&|r| r.messages_per_placement.p50, 1));
    println!("  messages per placement, p99     {}", each(&|r| r.messages_per_placement.p99, 1));
    println!(
        "  FP16 peak, PFLOPS               {}",
        each(&|r| r.capacity.peak_by_precision.get("FP16").copied().unwrap_or(0.0), 0)
    );
    println!("  trace of the last seed          {}", &last.trace[..16]);
    Ok(())
}
