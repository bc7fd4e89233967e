//! Simulator benchmarks: placement latency, failover, a GPU trace, learned estimates, queue estimates and scale.

pub mod decision;
pub mod failover;
pub mod federation;
pub mod global;
pub mod learned;
pub mod openb;
pub mod queue;
pub mod scale;

use clap::Subcommand;
use std::path::PathBuf;
use std::time::Duration;

/// The available benchmarks.
#[derive(Debug, Subcommand)]
pub enum Bench {
    /// Measures placement latency over real WAN distances, with one region down and 1 % message loss.
    Decision {
        /// Directory with sites.csv, sites_rtt.csv and skyplane/.
        #[arg(long)]
        data: PathBuf,
        /// `china` or `world`.
        #[arg(long, default_value = "china")]
        wan: String,
        /// Multiplier for all round-trip times.
        #[arg(long, default_value_t = 1.0)]
        factor: f64,
        /// Tasks per seed.
        #[arg(long, default_value_t = 3_000)]
        tasks: usize,
        /// Arrivals per second across the federation; task durations scale inversely.
        #[arg(long, default_value_t = decision::USUAL_PER_SECOND)]
        per_second: f64,
        /// Number of seeds, starting at 1.
        #[arg(long, default_value_t = 10)]
        seeds: u64,
        /// Compares offers instead of letting a clear favourite commit.
        #[arg(long)]
        compare: bool,
        /// Injects no faults: no region is down and no message is lost.
        #[arg(long)]
        fair: bool,
        /// Uses heterogeneous sites with three quarters of their chips in use; one fails halfway and loses its runs.
        #[arg(long, conflicts_with = "fair")]
        crowded: bool,
        /// Writes the last seed's report here.
        #[arg(long)]
        report: Option<PathBuf>,
    },
    /// Measures how fast tasks restart elsewhere after their region fails.
    Failover {
        /// Number of seeds, starting at 1.
        #[arg(long, default_value_t = 10)]
        seeds: u64,
        /// Number of tasks in the failing region.
        #[arg(long, default_value_t = 1_000)]
        tasks: u64,
    },
    /// Replays Alibaba's openb GPU trace over the regions and compares GPU allocation with global schedulers.
    Openb {
        /// Directory that contains alibaba/.
        #[arg(long)]
        data: PathBuf,
        /// How servers are split over the regions.
        #[arg(long, value_enum, default_value = "contiguous")]
        split: crate::input::Spread,
        /// Number of regions.
        #[arg(long, default_value_t = 34)]
        regions: usize,
        /// Total GPU demand, as a percentage of all GPUs.
        #[arg(long, default_value_t = 130)]
        arrivals: u64,
        /// Number of seeds, starting at 1.
        #[arg(long, default_value_t = 3)]
        seeds: u64,
        /// Negotiation policy file (TOML) for the regions.
        #[arg(long)]
        policy: Option<PathBuf>,
        /// Runs only the global schedulers.
        #[arg(long)]
        only_global: bool,
        /// Runs only the negotiating regions.
        #[arg(long, conflicts_with = "only_global")]
        only_regions: bool,
        /// Writes the last seed's report here.
        #[arg(long)]
        report: Option<PathBuf>,
    },
    /// Compares learned start-time estimates with a static rule, and measures their effect on waits.
    Learned {
        /// Directory that contains skyplane/.
        #[arg(long)]
        data: PathBuf,
        /// Number of seeds, starting at 1.
        #[arg(long, default_value_t = 10)]
        seeds: u64,
        /// Tasks per seed.
        #[arg(long, default_value_t = 3_000)]
        tasks: usize,
        /// Accepted and ignored.
        #[arg(long, default_value_t = 0, hide = true)]
        weight: u32,
        /// Time limit in minutes. Seeds that would exceed it are skipped, but the first two always run.
        #[arg(long, default_value_t = 4)]
        minutes: u64,
    },
    /// Measures how often queued tasks start within their estimated interval in an overloaded federation.
    Queue {
        /// Directory that contains alibaba/. If given, replays that trace instead of generating tasks.
        #[arg(long)]
        data: Option<PathBuf>,
        /// Number of regions, each with 32 chips.
        #[arg(long, default_value_t = 10)]
        regions: usize,
        /// Tasks per seed.
        #[arg(long, default_value_t = 2_000)]
        tasks: usize,
        /// Offered load while tasks arrive, as a fraction of all chips.
        #[arg(long, default_value_t = 1.2)]
        load: f64,
        /// Number of seeds, starting at 1.
        #[arg(long, default_value_t = 10)]
        seeds: u64,
    },
    /// Simulates a large federation for one hour of virtual time at load 0.8.
    Scale {
        /// Number of regions.
        #[arg(long, default_value_t = 10_000)]
        regions: usize,
        /// Number of tasks.
        #[arg(long, default_value_t = 1_000_000)]
        tasks: usize,
        /// Number of peers that each region chooses to track in detail.
        #[arg(long, default_value_t = 48)]
        peers: usize,
        /// Random seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Smaller region counts to run first, with the same number of tasks per region, for the report's scaling
        /// curve.
        #[arg(long, value_delimiter = ',')]
        curve: Vec<usize>,
        /// Writes the report here.
        #[arg(long)]
        report: Option<PathBuf>,
    },
}

impl Bench {
    /// Runs the benchmark and prints its results.
    pub fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Decision { data, wan, factor, tasks, per_second, seeds, compare, fair, crowded, report } => {
                decision::run(&decision::Ask {
                    data,
                    wan,
                    factor,
                    tasks,
                    per_second,
                    seeds,
                    compare,
                    fair,
                    crowded,
                    report,
                })
            }
            Self::Failover { seeds, tasks } => failover::run(seeds, tasks),
            Self::Openb { data, split, regions, arrivals, seeds, policy, only_global, only_regions, report } => {
                openb::run(&openb::Ask {
                    data,
                    split,
                    regions,
                    arrivals,
                    seeds,
                    policy,
                    only_global,
                    only_regions,
                    report,
                })
            }
            Self::Learned { data, seeds, tasks, weight, minutes } => {
                learned::run(&data, seeds, tasks, weight, Duration::from_secs(minutes.saturating_mul(60)))
            }
            Self::Queue { data, regions, tasks, load, seeds } => {
                queue::run(&queue::Ask { data, regions, tasks, load, seeds })
            }
            Self::Scale { regions, tasks, peers, seed, curve, report } => {
                scale::run(&scale::Ask { regions, tasks, peers, seed, curve, report })
            }
        }
    }
}

/// The mean over seeds and the half-width of its 95 % confidence interval (normal approximation).
pub fn interval(values: &[f64]) -> (f64, f64) {
    let n = values.len() as f64;
    let mean = values.iter().sum::<f64>() / n.max(1.0);
    if values.len() < 2 {
        return (mean, 0.0);
    }
    let variance = values.iter().map(|v| (v - mean).powi(2)).sum::<f64>() / (n - 1.0);
    (mean, 1.96 * (variance / n).sqrt())
}

/// Formats the result of `interval` as `mean ± half-width`.
pub fn in_words(values: &[f64], digits: usize) -> String {
    let (mean, half) = interval(values);
    format!("{mean:.digits$} ± {half:.digits$}")
}
