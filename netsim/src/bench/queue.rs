//! Benchmark of start-time estimates: how often queued tasks start within their estimated interval when demand exceeds
//! capacity.

use super::{federation, in_words, openb};
use crate::experiment::Experiment;
use crate::input::{ServerRow, TaskRow};
use crate::report::Report;
use crate::trace::Detail;
use std::path::PathBuf;

/// Servers per region, and chips per server.
const SERVERS: u32 = 4;
const CHIPS: u32 = 8;
/// The chip model of all tasks and servers.
const MODEL: &str = "NVH800S80";
/// Trace tasks that ran longer than this are services rather than batch jobs, and are skipped.
const DURATION_S_MAX: f64 = 3_600.0;

/// Benchmark options.
#[derive(Debug)]
pub struct Ask {
    /// Directory that contains the alibaba/ trace to replay. If `None`, tasks are generated.
    pub data: Option<PathBuf>,
    /// Number of regions.
    pub regions: usize,
    /// Tasks per seed.
    pub tasks: usize,
    /// Offered load while tasks arrive, as a fraction of all chips.
    pub load: f64,
    /// Number of seeds, starting at 1.
    pub seeds: u64,
}

fn drawn(count: usize, seed: u64) -> Vec<TaskRow> {
    // Only half of the generated tasks request this model, so generate extra.
    let mut tasks = federation::tasks(seed, 3 * count, 1.0);
    tasks.retain(|task| task.chip_model.as_deref() == Some(MODEL));
    tasks.truncate(count);
    tasks
}

/// A window of the trace's GPU tasks, preserving shapes, durations and bursts. Each seed's window starts later.
fn replayed(trace: &[TaskRow], ask: &Ask, seed: u64) -> Vec<TaskRow> {
    let jobs = || trace.iter().filter(|task| task.chip_milli > 0 && task.duration_s <= DURATION_S_MAX);
    let before = jobs().count().saturating_sub(ask.tasks) * (seed - 1) as usize / ask.seeds as usize;
    let began_s = jobs().nth(before).map_or(0.0, |task| task.submit_s);
    let stretch = jobs().skip(before).take(ask.tasks);
    stretch.map(|task| TaskRow { submit_s: task.submit_s - began_s, ..task.clone() }).collect()
}

/// Builds the experiment for one seed.
fn experiment(ask: &Ask, mut tasks: Vec<TaskRow>, seed: u64) -> Experiment {
    let server = ServerRow {
        cpu_milli: 112_000,
        memory_mib: 2 << 20,
        chip_model: MODEL.to_owned(),
        chips: CHIPS,
        count: SERVERS,
        ..ServerRow::default()
    };
    // Scale the arrival times to reach the requested load.
    let asked_s: f64 = tasks.iter().map(|task| task.chip_milli as f64 / 1000.0 * task.duration_s).sum();
    let chips = ask.regions as f64 * f64::from(SERVERS * CHIPS);
    let last_s = tasks.last().map_or(1.0, |task| task.submit_s.max(1.0));
    let slower = asked_s / (chips * ask.load) / last_s;
    tasks.iter_mut().for_each(|task| task.submit_s *= slower);
    let sites = federation::drawn(seed, ask.regions);
    let mut experiment = Experiment::new("queue", seed, sites, vec![vec![server]; ask.regions], tasks);
    (experiment.oracle, experiment.detail, experiment.check_every) = (false, Detail::Off, 2_000);
    // Long enough to drain the queue. The simulation stops early once all tasks have ended.
    experiment.tail_s = 24.0 * 3_600.0;
    experiment
}

/// Runs all seeds and prints the results with confidence intervals.
pub fn run(ask: &Ask) -> anyhow::Result<()> {
    anyhow::ensure!(
        ask.regions >= 1 && ask.tasks >= 1 && ask.seeds >= 1,
        "--regions, --tasks and --seeds must be at least 1"
    );
    anyhow::ensure!(ask.load.is_finite() && ask.load > 0.0, "--load must be greater than 0, not {}", ask.load);
    let mut reports: Vec<Report> = Vec::new();
    let trace = ask.data.as_deref().map(openb::read).transpose()?;
    for seed in 1..=ask.seeds {
        let tasks = trace.as_ref().map_or_else(|| drawn(ask.tasks, seed), |(_, trace)| replayed(trace, ask, seed));
        let (report, _) = experiment(ask, tasks, seed).live();
        anyhow::ensure!(report.violations.is_empty(), "seed {seed}: {:?}", report.violations);
        anyhow::ensure!(report.told_starts.count > 0, "seed {seed}: no task had to wait; --load is too low");
        reports.push(report);
    }
    let each = |pick: &dyn Fn(&Report) -> f64| in_words(&reports.iter().map(pick).collect::<Vec<_>>(), 1);
    println!("queue, {} regions, load {}, {} seeds of {} tasks", ask.regions, ask.load, ask.seeds, ask.tasks);
    println!("  queued tasks with a start estimate     {}", each(&|r| r.told_starts.count as f64));
    println!("  waited over 10 s without an estimate   {}", each(&|r| r.told_starts.untold as f64));
    println!("  started within their interval, %       {}", each(&|r| r.told_starts.inside * 100.0));
    println!("  started before it, %                   {}", each(&|r| r.told_starts.early * 100.0));
    println!("  started after it, %                    {}", each(&|r| r.told_starts.late * 100.0));
    println!("  length of the interval, p50, s         {}", each(&|r| r.told_starts.interval_ms.p50 / 1000.0));
    println!("  wait of all tasks, p50, s              {}", each(&|r| r.waiting_ms.p50 / 1000.0));
    println!("  wait of all tasks, p95, s              {}", each(&|r| r.waiting_ms.p95 / 1000.0));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_tasks_get_accurate_start_estimates() {
        let ask = Ask { data: None, regions: 3, tasks: 600, load: 1.2, seeds: 1 };
        let mut experiment = experiment(&ask, drawn(ask.tasks, 1), 1);
        // Every message draws from the seed, and the share varies by several points between seeds. Renewals have no
        // part in the estimates, so their default must not choose another history.
        experiment.policy.renew_every_ms = 10_000;
        let (report, world) = experiment.live();
        assert_eq!((report.tasks.submitted, report.tasks.completed), (600, 600));
        let estimates = &report.told_starts;
        assert!(estimates.count > 10 * estimates.untold && estimates.inside >= 0.8, "{estimates:?}");
        for task in world.metrics.tasks.iter().filter(|task| task.told_start_us.is_some()) {
            assert!(task.started_us > task.submitted_us, "a task with a start estimate must have waited: {task:?}");
        }
    }
}
