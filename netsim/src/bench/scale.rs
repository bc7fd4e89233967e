//! Scale benchmark: simulates a large federation for one virtual hour at load 0.8, and reports the host time and memory
//! used.

use super::federation;
use crate::experiment::Experiment;
use crate::input::{ServerRow, Site, TaskRow};
use crate::report::{Report, SizePoint};
use crate::trace::Detail;
use anyhow::Context as _;
use consensus_registry::membership::{Candidate, PEERS_MAX, choose_peers};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Instant;

/// Length of the arrival period, in virtual seconds.
const SPAN_S: f64 = 3_600.0;
/// Cores per region.
const CORES: f64 = 8.0;
/// Mean offered load, as a fraction of all cores.
const LOAD: f64 = 0.8;
/// Assumed size of a message, including signature and framing.
const MESSAGE_BYTES: f64 = 500.0;
/// Assumed size of a digest's framing.
const ENVELOPE_BYTES: f64 = 192.0;

/// Benchmark options.
#[derive(Debug)]
pub struct Ask {
    /// Number of regions.
    pub regions: usize,
    /// Number of tasks.
    pub tasks: usize,
    /// Number of peers that each region chooses to track in detail.
    pub peers: usize,
    /// Random seed.
    pub seed: u64,
    /// Smaller region counts to run first, with the same number of tasks per region, for a scaling curve.
    pub curve: Vec<usize>,
    /// Output path for the report.
    pub report: Option<PathBuf>,
}

/// Chooses each region's peers with the node's own algorithm. Peering is mutual, so a table may grow to 512 entries.
fn peers(sites: &[Site], count: usize, rng: &mut ChaCha8Rng) -> Vec<Vec<usize>> {
    let points: Vec<[f32; 3]> = sites
        .iter()
        .map(|site| {
            let (lat, lon) = (site.lat.to_radians(), site.lon.to_radians());
            [(lat.cos() * lon.cos()) as f32, (lat.cos() * lon.sin()) as f32, lat.sin() as f32]
        })
        .collect();
    let near = |a: usize, b: usize| -(0..3).map(|i| points[a][i] * points[b][i]).sum::<f32>();
    let mut known: Vec<BTreeSet<usize>> = vec![BTreeSet::new(); sites.len()];
    let mut others: Vec<Candidate> = Vec::new();
    for a in 0..sites.len() {
        others.clear();
        let elsewhere = (0..sites.len()).filter(|b| *b != a);
        others.extend(elsewhere.map(|b| Candidate { distance: near(a, b), needed: false }));
        for place in choose_peers(&others, count, rng) {
            let b = place + usize::from(place >= a);
            if known[a].len() < PEERS_MAX && known[b].len() < PEERS_MAX {
                known[a].insert(b);
                known[b].insert(a);
            }
        }
    }
    known.into_iter().map(|set| set.into_iter().collect()).collect()
}

/// CPU time used by this process, in seconds. Unlike wall time, it excludes other load on the host.
fn processor_s() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // After the parenthesised name come the state and ten more fields, then user and system time in 1/100 s.
    let after = stat.rsplit(')').next().unwrap_or("");
    after.split_whitespace().skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / 100.0
}

fn memory_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap_or("");
    line.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok()).unwrap_or(0) / 1024
}

/// Runs each federation size and prints its cost.
pub fn run(ask: &Ask) -> anyhow::Result<()> {
    anyhow::ensure!(ask.regions >= 2 && ask.tasks >= 1, "--regions must be at least 2 and --tasks at least 1");
    anyhow::ensure!(ask.peers <= 512, "--peers must be at most 512");
    anyhow::ensure!(
        ask.curve.iter().all(|n| (2..=ask.regions).contains(n)),
        "--curve values must be between 2 and --regions"
    );
    let mut sizes = Vec::new();
    let mut last = Report::default();
    for regions in ask.curve.iter().copied().filter(|n| *n < ask.regions).chain([ask.regions]) {
        let tasks = (ask.tasks as u128 * regions as u128 / ask.regions as u128).max(1) as usize;
        let (report, point) = once(ask, regions, tasks);
        sizes.push(point);
        last = report;
    }
    last.sizes = sizes;
    if let Some(path) = &ask.report {
        std::fs::write(path, serde_json::to_vec_pretty(&last)?).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

/// Builds the experiment for one size. Also returns the size of the largest peer table.
fn experiment(ask: &Ask, regions: usize, tasks: usize) -> (Experiment, usize) {
    let mut rng = ChaCha8Rng::seed_from_u64(ask.seed);
    let sites = federation::drawn(ask.seed, regions);
    let server = ServerRow {
        cpu_milli: (CORES * 1000.0) as u64,
        memory_mib: 65_536,
        chip_model: String::new(),
        chips: 0,
        count: 1,
        ..ServerRow::default()
    };
    // Tasks request 1, 2 or 3 cores: 2 on average.
    let mean_s = LOAD * CORES * regions as f64 * SPAN_S / (2.0 * tasks as f64);
    let mut at = 0.0;
    let rows: Vec<TaskRow> = (0..tasks)
        .map(|_| {
            at += -(SPAN_S / tasks as f64) * (1.0 - rng.random_range(0.0..1.0f64)).ln();
            TaskRow {
                submit_s: at,
                duration_s: (-mean_s * (1.0 - rng.random_range(0.0..1.0f64)).ln()).clamp(1.0, 10.0 * mean_s),
                cpu_milli: rng.random_range(1..=3) * 1000,
                memory_mib: 1024,
                chip_milli: 0,
                chip_model: None,
                variants: Vec::new(),
                origin: None,
                input_bytes: 0,
                input_site: None,
                residency: Vec::new(),
                max_price: None,
                deadline_s: None,
            }
        })
        .collect();
    let servers = vec![vec![server]; sites.len()];
    let known = if regions <= ask.peers { None } else { Some(peers(&sites, ask.peers, &mut rng)) };
    let table = known.as_ref().map_or(regions, |known| known.iter().map(Vec::len).max().unwrap_or(0) + 1);
    let mut experiment = Experiment::new("size", ask.seed, sites, servers, rows);
    experiment.detail = Detail::Off;
    experiment.oracle = false;
    experiment.check_every = 0;
    experiment.tail_s = 600.0;
    experiment.peers = known;
    experiment.forgetful = true;
    experiment.abridged = true;
    (experiment, table)
}

/// Runs one federation size.
fn once(ask: &Ask, regions: usize, tasks: usize) -> (Report, SizePoint) {
    let began = Instant::now();
    let (experiment, table) = experiment(ask, regions, tasks);
    let (report, world) = experiment.live();
    let took_s = began.elapsed().as_secs_f64();
    // Gossip delivers each digest to every member, including those that do not track its region.
    let digests = world.nodes.iter().map(|node| node.digests).sum::<u64>() as f64 * (regions - 1) as f64;
    let bytes = report.messages as f64 * MESSAGE_BYTES + digests * (report.digest_bytes as f64 + ENVELOPE_BYTES);
    let per = |value: f64| value / regions as f64 / report.virtual_s;
    let point = SizePoint {
        regions,
        table,
        messages: per(report.messages as f64),
        digests: per(digests),
        bytes: per(bytes),
        per_placement: report.messages_per_placement.p50,
        took_s,
        memory_mib: memory_mib(),
    };
    println!(
        "{regions} regions, {tasks} tasks, {:.0} virtual s: {took_s:.0} s wall time, {:.0} s CPU time, {} MiB peak, {} \
         steps, largest table {table}",
        report.virtual_s,
        processor_s(),
        point.memory_mib,
        world.steps
    );
    println!(
        "  placed {}, completed {}, decision p50 {:.0} ms, p99 {:.0} ms, messages per placement p50 {:.0}, p99 {:.0}",
        report.tasks.placed,
        report.tasks.completed,
        report.decision_ms.p50,
        report.decision_ms.p99,
        report.messages_per_placement.p50,
        report.messages_per_placement.p99
    );
    println!(
        "  per region and second: {:.3} messages, {:.3} digests, about {:.0} bytes (assuming 500 per message, {} per digest)",
        point.messages,
        point.digests,
        point.bytes,
        report.digest_bytes as f64 + ENVELOPE_BYTES
    );
    (report, point)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abridged_mode_matches_a_full_simulation() {
        let ask = Ask { regions: 20, tasks: 2_000, peers: 48, seed: 1, curve: Vec::new(), report: None };
        let (mut experiment, _) = experiment(&ask, ask.regions, ask.tasks);
        let (abridged, short) = experiment.live();
        experiment.abridged = false;
        let (whole, long) = experiment.live();
        assert!(short.steps < long.steps / 4 * 3, "{} steps instead of {}", short.steps, long.steps);
        assert_eq!((abridged.tasks.placed, whole.tasks.placed), (2_000, 2_000));
        let close = |what: &str, one: f64, other: f64| {
            assert!((one - other).abs() < 0.15 * other, "{what}: {one} abridged, {other} in full");
        };
        for kind in ["renew", "renewed"] {
            close(kind, abridged.messages_by_kind[kind] as f64, whole.messages_by_kind[kind] as f64);
        }
        close("messages", abridged.messages as f64, whole.messages as f64);
        close("digests", abridged.digests as f64, whole.digests as f64);
        close("messages per placement", abridged.messages_per_placement.mean, whole.messages_per_placement.mean);
    }
}
