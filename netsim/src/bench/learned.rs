//! Benchmark of learned estimates, using measured inter-region links and inputs of many sizes. It tests whether they
//! predict start times better than a static rule, which uses only the measured round-trip time and a default link speed.

use super::{federation, in_words, interval};
use crate::experiment::Experiment;
use crate::report::Report;
use crate::trace::Detail;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::path::Path;
use std::time::{Duration, Instant};

/// The result of one seed.
struct Lived {
    report: Report,
    /// Start-time error in ms if predictions used the median link speed. For reference only: no node knows that median.
    by_median_ms: f64,
}

fn once(data: &Path, seed: u64, tasks: usize) -> anyhow::Result<Lived> {
    let ((sites, rtt_ms), throughput) = federation::world_lines(data)?;
    let servers = federation::servers(sites.len());
    let mut rows = federation::tasks(seed, tasks, 10.0);
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x006c_6561_726e);
    for row in &mut rows {
        // Log-uniform from 1 MB to 10 GB.
        row.input_bytes = 10f64.powf(rng.random_range(6.0..10.0)) as u64;
    }
    let mut experiment = Experiment::new("learned estimates", seed, sites, servers, rows);
    (experiment.rtt_ms, experiment.throughput) = (rtt_ms, throughput);
    (experiment.detail, experiment.oracle, experiment.check_every) = (Detail::Off, false, 2_000);
    // Only starts matter. The largest input crosses the slowest link in less than this.
    experiment.tail_s = 300.0;
    let (report, world) = experiment.live();
    anyhow::ensure!(report.violations.is_empty(), "seed {seed}: {:?}", report.violations);
    let mut speeds: Vec<f64> = experiment.throughput.values().copied().collect();
    speeds.sort_by(f64::total_cmp);
    let median = speeds.get(speeds.len() / 2).copied().unwrap_or(1.0);
    let facts = world.metrics.tasks[1..].iter().zip(&experiment.tasks);
    let errors: Vec<f64> = facts
        .filter(|(task, _)| task.expected_start.is_some() && task.started_us > task.bound_us)
        .map(|(task, row)| {
            let expected = task.winner_rtt_us as f64 / 1000.0 + row.input_bytes as f64 * 1000.0 / median;
            ((task.started_us - task.bound_us) as f64 / 1000.0 - expected).abs()
        })
        .collect();
    Ok(Lived { report, by_median_ms: interval(&errors).0 })
}

/// Runs as many seeds as fit in `limit`, but at least two, and prints the results with confidence intervals. `_weight`
/// is ignored.
pub fn run(data: &Path, seeds: u64, tasks: usize, _weight: u32, limit: Duration) -> anyhow::Result<()> {
    println!("learned estimates, {seeds} seeds of {tasks} tasks over measured inter-region links");
    let began = Instant::now();
    let mut lives = Vec::new();
    for seed in 1..=seeds {
        lives.push(once(data, seed, tasks)?);
        let spent = began.elapsed();
        // A confidence interval needs at least two seeds.
        if (2..seeds).contains(&seed) && spent + spent.div_f64(seed as f64) > limit {
            println!("  stopping after {seed} seeds: another would exceed {} minutes", limit.as_secs() / 60);
            break;
        }
    }
    let each = |pick: &dyn Fn(&Lived) -> f64| in_words(&lives.iter().map(pick).collect::<Vec<_>>(), 1);
    println!("  start error, static rule, ms         {}", each(&|run| run.report.start_error_ms[0]));
    println!("  start error, learned, ms             {}", each(&|run| run.report.start_error_ms[1]));
    println!("  start error, median link speed, ms   {}", each(&|run| run.by_median_ms));
    println!("  wait until the start, p50, ms        {}", each(&|run| run.report.waiting_ms.p50));
    println!("  wait until the start, mean, ms       {}", each(&|run| run.report.waiting_ms.mean));
    println!("  wait until the start, p95, ms        {}", each(&|run| run.report.waiting_ms.p95));
    Ok(())
}
