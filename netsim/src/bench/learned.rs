//! Benchmark of learned estimates, using measured inter-region links and inputs of many sizes. It tests whether they
//! predict start times better than a static rule, and whether ranking by them starts tasks sooner.
//!
//! The static rule uses only the measured round-trip time and a default link speed. Until both tests pass, `explain`
//! shows learned waits and failures but ranking ignores them.

use super::{federation, in_words, interval};
use crate::experiment::Experiment;
use crate::report::Report;
use crate::trace::Detail;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::path::Path;
use std::time::{Duration, Instant};

/// Minimum relative reduction in error for learned estimates to count as better than the static rule.
const LESS_ERROR_MIN: f64 = 0.2;

/// The result of one seed.
struct Lived {
    report: Report,
    /// Start-time error in ms if predictions used the median link speed. For reference only: no node knows that median.
    by_median_ms: f64,
}

/// Runs one seed, giving the learned terms the ranking weight `weight`.
fn once(data: &Path, seed: u64, tasks: usize, weight: u32) -> anyhow::Result<Lived> {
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
    (experiment.policy.weights.waiting, experiment.policy.weights.failure) = (weight, weight);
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

/// Prints the results of all seeds for one weight, with confidence intervals.
fn show(name: &str, weight: u32, lives: &[Lived]) {
    let each = |pick: &dyn Fn(&Lived) -> f64| in_words(&lives.iter().map(pick).collect::<Vec<_>>(), 1);
    println!("  {name} (weight {weight})");
    println!("    start error, static rule, ms         {}", each(&|run| run.report.start_error_ms[0]));
    println!("    start error, learned, ms             {}", each(&|run| run.report.start_error_ms[1]));
    println!("    start error, median link speed, ms   {}", each(&|run| run.by_median_ms));
    println!("    wait until the start, p50, ms        {}", each(&|run| run.report.waiting_ms.p50));
    println!("    wait until the start, mean, ms       {}", each(&|run| run.report.waiting_ms.mean));
    println!("    wait until the start, p95, ms        {}", each(&|run| run.report.waiting_ms.p95));
}

/// Runs as many seeds as fit in `limit`, but at least two, and prints the results with confidence intervals and a
/// verdict.
pub fn run(data: &Path, seeds: u64, tasks: usize, weight: u32, limit: Duration) -> anyhow::Result<()> {
    println!("learned estimates, {seeds} seeds of {tasks} tasks over measured inter-region links");
    let began = Instant::now();
    let (mut shown, mut weighed) = (Vec::new(), Vec::new());
    for seed in 1..=seeds {
        shown.push(once(data, seed, tasks, 0)?);
        weighed.push(once(data, seed, tasks, weight)?);
        let spent = began.elapsed();
        // A confidence interval needs at least two seeds.
        if (2..seeds).contains(&seed) && spent + spent.div_f64(seed as f64) > limit {
            println!("  stopping after {seed} seeds: another would exceed {} minutes", limit.as_secs() / 60);
            break;
        }
    }
    show("shown only", 0, &shown);
    show("used in ranking", weight, &weighed);
    let error = |run: &Lived| 1.0 - run.report.start_error_ms[1] / run.report.start_error_ms[0];
    let less_error: Vec<f64> = shown.iter().map(error).collect();
    let both = shown.iter().zip(&weighed);
    let longer_wait: Vec<f64> =
        both.map(|(shown, weighed)| weighed.report.waiting_ms.mean / shown.report.waiting_ms.mean - 1.0).collect();
    println!("{}", verdict(interval(&less_error), interval(&longer_wait)));
    Ok(())
}

/// Summarises the results in one sentence. Both arguments are (mean, confidence half-width) ratios: the reduction in
/// error against the static rule, and the increase in wait when ranking uses learned estimates.
fn verdict(less_error: (f64, f64), longer_wait: (f64, f64)) -> String {
    let percent = |(mean, half): (f64, f64)| format!("{:.0} ± {:.0} %", 100.0 * mean, 100.0 * half);
    let more_accurate = less_error.0 - less_error.1 >= LESS_ERROR_MIN;
    let helps = longer_wait.0 + longer_wait.1 < 0.0;
    let error = format!(
        "their error is {} lower than the static rule's (target: at least {:.0} %)",
        percent(less_error),
        100.0 * LESS_ERROR_MIN
    );
    let wait = format!("using them in ranking changes the mean wait by {}", percent(longer_wait));
    match (more_accurate, helps) {
        (true, true) => format!("Verdict: learned estimates are better and should be on by default: {error}; {wait}."),
        (true, false) => {
            format!(
                "Verdict: learned estimates predict starts better but do not shorten waits, so they stay off: {error}; {wait}."
            )
        }
        (false, _) => format!("Verdict: learned estimates are not better, so they stay off: {error}; {wait}."),
    }
}

#[cfg(test)]
mod tests {
    use super::verdict;

    #[test]
    fn the_verdict_requires_both_lower_error_and_shorter_waits() {
        let assert_verdict = |less_error, longer_wait, what: &str| {
            let verdict = verdict(less_error, longer_wait);
            assert!(verdict.contains(what), "{verdict}");
        };
        assert_verdict((0.5, 0.1), (-0.1, 0.05), "are better and should be on by default");
        assert_verdict((0.5, 0.1), (0.12, 0.05), "do not shorten waits, so they stay off");
        assert_verdict((0.5, 0.1), (-0.1, 0.2), "do not shorten waits, so they stay off");
        assert_verdict((0.25, 0.1), (-0.1, 0.05), "are not better, so they stay off");
        assert_verdict((-0.3, 0.0), (0.0, 0.0), "their error is -30 ± 0 % lower than the static rule's");
    }
}
