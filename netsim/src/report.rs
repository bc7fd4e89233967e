//! The JSON report of an experiment. All figures are simulated, not measured.

use crate::architectures::Architectures;
use crate::capacity::Capacity;
use crate::distribution::share;
use crate::experiment::Experiment;
use crate::metrics::{Sample, TaskFacts};
use crate::regions::RegionFigures;
use crate::told_starts::StartEstimates;
use crate::world::World;
use cpi::reason::ReasonCode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub use crate::distribution::Distribution;

/// Version of the report format.
const VERSION: u32 = 1;

/// Counts of tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tasks {
    /// Tasks submitted.
    pub submitted: usize,
    /// Tasks for which the oracle found capacity at submission, or that were placed later.
    pub feasible: usize,
    /// Accepted by a region at least once.
    pub placed: usize,
    /// Feasible tasks that were placed.
    pub feasible_placed: usize,
    /// Tasks that succeeded.
    pub completed: usize,
    /// Tasks that failed or were rejected, by reason.
    pub failed: BTreeMap<String, usize>,
    /// Tasks that have not ended.
    pub open: usize,
    /// Runs that were lost or abandoned.
    pub attempts_lost: u64,
}

/// Placement latencies compared with a target.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Bar {
    /// Number of placement decisions.
    pub count: usize,
    /// Ratio of latency to target; 1 or less meets the target.
    pub ratio: Distribution,
    /// Share of decisions that meet the target.
    pub within: f64,
}

/// The per-node load at one federation size.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct SizePoint {
    /// Number of regions.
    pub regions: usize,
    /// Size of the largest peer table, including the region itself.
    pub table: usize,
    /// Messages sent per region and second.
    pub messages: f64,
    /// Digests received per region and second.
    pub digests: f64,
    /// Bytes per region and second, assuming 500 per message.
    pub bytes: f64,
    /// Median number of messages per placement.
    pub per_placement: f64,
    /// Wall-clock duration of the simulation, in seconds.
    pub took_s: f64,
    /// Peak memory of the simulator, in MiB.
    pub memory_mib: u64,
}

/// The whole report.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Report {
    /// Version of the report format.
    pub version: u32,
    /// Title of the experiment.
    pub title: String,
    /// Random seed.
    pub seed: u64,
    /// Number of regions.
    pub regions: usize,
    /// Simulated duration, in seconds.
    pub virtual_s: f64,
    /// Digest of the trace; the same for the same seed and inputs.
    pub trace: String,
    /// Number of state machine steps.
    pub steps: u64,
    /// Task counts.
    pub tasks: Tasks,
    /// Share of feasible tasks that were placed.
    pub placement_success: f64,
    /// Time from submission to acceptance in ms, for tasks that were feasible at submission.
    pub decision_ms: Distribution,
    /// For remotely placed tasks, the decision time divided by the round trip to the winner.
    pub decision_to_rtt: Distribution,
    /// Direct commits to a clear favourite. The target is 1.2 x round trip + sync + 5 ms.
    pub favourite: Bar,
    /// Decisions that compared offers, timed from the first request for an offer. The target is 1.1 x (longest round
    /// trip to a region that responded in time + round trip to the winner). Decisions without any response are
    /// excluded.
    pub comparison: Bar,
    /// Like `comparison`, but the target includes the sync that precedes every acceptance. Absent from older reports.
    #[serde(default)]
    pub comparison_with_sync: Bar,
    /// Like `comparison`, but the target uses the slowest region that responded, even if the origin did not wait for
    /// it.
    #[serde(default)]
    pub comparison_by_asked: Bar,
    /// Time spent on a favourite that declined or timed out before offers were compared, in ms.
    pub before_comparing_ms: Distribution,
    /// Time from acceptance until a majority of custodians have synced the binding, in ms.
    pub custody_ms: Distribution,
    /// From submission to the start of the first run, in ms.
    pub waiting_ms: Distribution,
    /// Mean absolute error in ms of the start time predicted at binding: first by the static rule, then by the learned
    /// estimate. Covers only tasks bound to a region for which the origin had learned data.
    pub start_error_ms: [f64; 2],
    /// Accuracy of the start estimates of queued tasks. Absent from older reports.
    #[serde(default)]
    pub told_starts: StartEstimates,
    /// Negotiation messages between regions up to the first start of each placed task.
    pub messages_per_placement: Distribution,
    /// All messages between regions.
    pub messages: u64,
    /// Messages between regions, by kind.
    pub messages_by_kind: BTreeMap<String, u64>,
    /// Digests that reached a region.
    pub digests: u64,
    /// The largest digest, in bytes.
    pub digest_bytes: u64,
    /// Messages and digests per region and second.
    pub messages_per_region_s: f64,
    /// The per-node load at each federation size. Only the scale benchmark fills this in.
    pub sizes: Vec<SizePoint>,
    /// Capacity and utilisation of accelerators and cores.
    pub capacity: Capacity,
    /// Placement of tasks with variants.
    pub architectures: Architectures,
    /// Total cost of runs, in CNY.
    pub cost: f64,
    /// Total cost of transferring inputs, in CNY.
    pub egress_cost: f64,
    /// Bytes moved before runs.
    pub moved_bytes: f64,
    /// Carbon emissions in kg, assuming 500 W per busy chip and 5 W per busy core.
    pub carbon_kg: f64,
    /// Jain's index over origins of placed / submitted: 1 for equal treatment.
    pub fairness_success: f64,
    /// Jain's index over origins of the mean wait + 1 ms.
    pub fairness_waiting: f64,
    /// Per-region results.
    pub by_region: Vec<RegionFigures>,
    /// The time series, for plots.
    pub samples: Vec<Sample>,
    /// Invariant violations.
    pub violations: Vec<String>,
}

/// Jain's fairness index. Source: Jain, Chiu & Hawe, DEC-TR-301, 1984.
fn jain(values: &[f64]) -> f64 {
    let sum: f64 = values.iter().sum();
    let squares: f64 = values.iter().map(|v| v * v).sum();
    if squares == 0.0 { 1.0 } else { sum * sum / (values.len() as f64 * squares) }
}

impl Report {
    /// Builds the report after `experiment` has run in `world`.
    pub fn of(experiment: &Experiment, world: &World) -> Self {
        let metrics = &world.metrics;
        let facts = &metrics.tasks[1..];
        let ms = |us: u64| us as f64 / 1000.0;
        let decided = |task: &&TaskFacts| task.accepted_us > 0 && task.feasible != Some(false);
        let latency = |task: &TaskFacts| ms(task.accepted_us - task.submitted_us);
        let comparing = |task: &TaskFacts| ms(task.accepted_us - task.compared_us.max(task.submitted_us));
        let sync_ms = experiment.sync_ms;
        let decisions: Vec<f64> = facts.iter().filter(decided).map(latency).collect();
        let remote = |task: &&TaskFacts| decided(task) && task.winner_rtt_us > 0;
        let ratios = facts.iter().filter(remote).map(|task| latency(task) / ms(task.winner_rtt_us)).collect();
        let against_target = |wanted: &dyn Fn(&TaskFacts) -> bool, most: &dyn Fn(&TaskFacts) -> f64| {
            let ratio: Vec<f64> = facts
                .iter()
                .filter(decided)
                .filter(|task| wanted(task))
                .map(|task| comparing(task) / most(task))
                .collect();
            let within = share(ratio.iter().filter(|r| **r <= 1.0).count() as f64, ratio.len() as f64);
            Bar { count: ratio.len(), within, ratio: Distribution::of(ratio) }
        };
        let clear = |task: &TaskFacts| !task.compared && task.asked <= 1;
        let favourite = against_target(&clear, &|task| 1.2 * ms(task.winner_rtt_us) + sync_ms + 5.0);
        let compared = |task: &TaskFacts| task.compared && task.answered_rtt_us > 0;
        let distances = |task: &TaskFacts| 1.1 * ms(task.answered_rtt_us + task.winner_rtt_us);
        let comparison = against_target(&compared, &distances);
        let comparison_with_sync = against_target(&compared, &|task| distances(task) + sync_ms);
        let after_favourite = facts.iter().filter(decided).filter(|task| task.compared_us > task.submitted_us);
        let before_comparing = after_favourite.map(|task| ms(task.compared_us - task.submitted_us)).collect();
        let started = facts.iter().filter(|task| task.bound_us > 0 && task.started_us > task.bound_us);
        let errors: Vec<(f64, f64)> = started
            .filter_map(|task| {
                let (fixed, learned) = task.expected_start?;
                let real = ms(task.started_us - task.bound_us);
                Some(((real - fixed).abs(), (real - learned).abs()))
            })
            .collect();
        let mean = |pick: fn(&(f64, f64)) -> f64| share(errors.iter().map(pick).sum(), errors.len() as f64);
        let start_error_ms = [mean(|e| e.0), mean(|e| e.1)];
        let mut failed: BTreeMap<String, usize> = BTreeMap::new();
        for code in facts.iter().filter_map(|task| task.failed) {
            *failed.entry(ReasonCode::code(code).to_owned()).or_default() += 1;
        }
        let count = |wanted: &dyn Fn(&TaskFacts) -> bool| facts.iter().filter(|task| wanted(task)).count();
        let feasible = |task: &TaskFacts| task.feasible != Some(false) || task.accepted_us > 0;
        let tasks = Tasks {
            submitted: count(&|task| task.submitted_us > 0),
            feasible: count(&feasible),
            placed: count(&|task| task.accepted_us > 0),
            feasible_placed: count(&|task| task.accepted_us > 0 && feasible(task)),
            completed: count(&|task| task.ended_us > 0 && task.failed.is_none()),
            failed,
            open: count(&|task| task.ended_us == 0 && task.failed.is_none()),
            attempts_lost: metrics.attempts_lost,
        };
        let waited = |task: &TaskFacts| ms(task.started_us - task.submitted_us);
        let virtual_s = world.now_us as f64 / 1e6;
        let capacity = Capacity::of(experiment, world);
        let regions = world.nodes.len();
        let by_region = RegionFigures::of_all(experiment, world);
        let origins: Vec<&RegionFigures> = by_region.iter().filter(|region| region.submitted > 0).collect();
        let mut placed_from = vec![0usize; regions];
        facts.iter().filter(|t| t.accepted_us > 0).for_each(|t| placed_from[t.origin as usize] += 1);
        let successes: Vec<f64> = by_region
            .iter()
            .zip(&placed_from)
            .filter(|(region, _)| region.submitted > 0)
            .map(|(region, placed)| *placed as f64 / region.submitted as f64)
            .collect();
        let waits: Vec<f64> = origins.iter().map(|region| region.waiting_ms + 1.0).collect();
        Self {
            version: VERSION,
            title: experiment.title.clone(),
            seed: experiment.seed,
            regions,
            virtual_s,
            trace: world.trace().hex(),
            steps: world.steps,
            placement_success: share(tasks.feasible_placed as f64, tasks.feasible as f64),
            decision_ms: Distribution::of(decisions),
            decision_to_rtt: Distribution::of(ratios),
            favourite,
            comparison,
            comparison_with_sync,
            comparison_by_asked: against_target(&compared, &|task| 1.1 * ms(task.asked_rtt_us + task.winner_rtt_us)),
            before_comparing_ms: Distribution::of(before_comparing),
            custody_ms: Distribution::of(
                facts.iter().filter(|t| t.bound_us > 0).map(|t| ms(t.bound_us.saturating_sub(t.accepted_us))).collect(),
            ),
            waiting_ms: Distribution::of(facts.iter().filter(|t| t.started_us > 0).map(waited).collect()),
            start_error_ms,
            told_starts: StartEstimates::of(facts),
            messages_per_placement: Distribution::of(
                facts.iter().filter(|t| t.accepted_us > 0).map(|t| f64::from(t.messages_placing)).collect(),
            ),
            messages: world.messages,
            messages_by_kind: metrics.by_kind.iter().map(|(kind, n)| ((*kind).to_owned(), *n)).collect(),
            digests: world.digests,
            digest_bytes: metrics.digest_bytes,
            messages_per_region_s: (world.messages + world.digests) as f64 / regions as f64 / virtual_s.max(0.001),
            sizes: Vec::new(),
            architectures: Architectures::of(world, facts),
            cost: metrics.cost_micro as f64 / 1e6,
            egress_cost: metrics.egress_micro as f64 / 1e6,
            moved_bytes: metrics.moved_bytes as f64,
            carbon_kg: metrics.carbon_g / 1000.0,
            fairness_success: jain(&successes),
            fairness_waiting: jain(&waits),
            samples: metrics.samples.clone(),
            violations: world.invariants.violations().to_vec(),
            tasks,
            capacity,
            by_region,
        }
    }
}
