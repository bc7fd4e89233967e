//! Runs one scenario on five real nodes with inter-city latencies and in the simulator, and prints the differences.
//!
//! The simulator gets the nodes' config, their digest interval and this disk's sync latency. It does not model CPU
//! time, which the five nodes share on one machine.

use super::cities;
use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, items, shell_task, submit};
use anyhow::{Context as _, anyhow, bail};
use consensus_core::negotiation::NegotiationConfig;
use consensus_store::{RecordBatch, Records, Table};
use netsim::experiment::Experiment;
use netsim::input::{ServerRow, TaskRow};
use netsim::metrics::TaskFacts;
use netsim::report::Distribution;
use netsim::trace::Detail;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

const NODES: usize = 5;
/// Servers of each region, with 8 cores and 8 chips each.
const SERVERS: u32 = 4;
/// Tasks per second over all regions.
const PER_S: f64 = 5.0;
/// Mean task duration, in seconds.
const MEAN_S: f64 = 10.0;

/// Generates a seeded mix of CPU and accelerator tasks.
fn tasks(seed: u64, count: usize) -> Vec<TaskRow> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut at = 0.0;
    let drawn = |rng: &mut ChaCha8Rng, mean: f64| -mean * (1.0 - rng.random_range(0.0..1.0f64)).ln();
    (0..count)
        .map(|_| {
            at += drawn(&mut rng, 1.0 / PER_S);
            let chips = if rng.random_range(0..2) == 0 { 0 } else { rng.random_range(1..=4) };
            TaskRow {
                submit_s: at,
                duration_s: drawn(&mut rng, MEAN_S).clamp(0.5, 60.0),
                cpu_milli: rng.random_range(1..=4) * 1000,
                memory_mib: 64,
                chip_milli: chips * 1000,
                chip_model: (chips > 0).then(|| "NVH800S80".to_owned()),
                variants: Vec::new(),
                origin: Some(rng.random_range(0..NODES)),
                input_bytes: 0,
                input_site: None,
                residency: Vec::new(),
                max_price: None,
                deadline_s: None,
            }
        })
        .collect()
}

/// Converts a simulator task into a document for the `fake` backend.
fn document(task: &TaskRow) -> Value {
    let mut document = shell_task("scenario", "exit 0", &[]);
    document["command"] = json!(["/bin/true"]);
    document["outputs"] = json!([]);
    document["max_runtime"] = json!("1h");
    document["resources"]["cpu"] = json!(format!("{}m", task.cpu_milli));
    if let Some(model) = &task.chip_model {
        document["resources"]["chips"] = json!({ "model": model, "count": task.chip_milli / 1000 });
    }
    let script = json!({ "run_ms": (task.duration_s * 1000.0) as u64 });
    document["env"] = json!({ "FAKE_SCRIPT": script.to_string() });
    document
}

/// Median time, in ms, of a synced 2 KiB write to an idle record store on this disk. An input to the simulator.
fn sync_ms(folder: &Path) -> anyhow::Result<f64> {
    let folder = tempfile::tempdir_in(folder)?;
    let records = Records::open(folder.path())?;
    let mut took = Vec::new();
    for number in 0..50u8 {
        let mut batch = RecordBatch::default();
        batch.put(Table(b'T'), &[number], &[7; 2048]);
        let began = Instant::now();
        records.write_blocking(batch)?;
        took.push(began.elapsed().as_secs_f64() * 1000.0);
    }
    took.sort_by(f64::total_cmp);
    Ok(took[took.len() / 2])
}

/// Results of either the real or the simulated run.
struct Figures {
    decision_ms: Distribution,
    start_ms: Distribution,
    /// Share of the runs in each region.
    shares: Vec<f64>,
    /// Share of the tasks that ran outside their origin.
    elsewhere: f64,
    succeeded: usize,
}

/// Parses an API timestamp into Unix milliseconds.
pub(super) fn moment_ms(text: &Value) -> anyhow::Result<f64> {
    let moment: jiff::Timestamp = text.as_str().context("missing timestamp")?.parse()?;
    Ok(moment.as_millisecond() as f64)
}

/// Runs the scenario on real nodes.
async fn measured(rows: &[TaskRow], distances: Vec<Vec<Duration>>) -> anyhow::Result<(Figures, f64)> {
    let options =
        RingOptions { nodes: NODES, backend: "fake", servers: SERVERS, distances, ..RingOptions::production() };
    let ring = Ring::start(options).await?;
    let sync_ms = sync_ms(ring.folder())?;
    let clients = (0..NODES).map(|at| ring.client(at)).collect::<anyhow::Result<Vec<_>>>()?;
    let began = Instant::now();
    let mut submissions = tokio::task::JoinSet::new();
    for (index, row) in rows.iter().enumerate() {
        let client = clients[row.origin.unwrap_or(0)].clone();
        let (document, at) = (document(row), began + Duration::from_secs_f64(row.submit_s));
        submissions.spawn(async move {
            tokio::time::sleep_until(at.into()).await;
            submit(&client, &document, &format!("scenario-{index}")).await
        });
    }
    while let Some(submitted) = submissions.join_next().await {
        submitted?.map_err(|error| anyhow!("{error}"))?;
    }
    let (mut decisions, mut starts, mut ran) = (Vec::new(), Vec::new(), vec![0.0; NODES]);
    let (mut elsewhere, mut succeeded) = (0usize, 0usize);
    for (at, client) in clients.iter().enumerate() {
        let wait = Instant::now();
        let list = loop {
            let page = client.list("/v1/tasks", vec![("limit", Some("1000".to_owned()))], true).await;
            let list = items(&page.map_err(|error| anyhow!("{error}"))?);
            if list.iter().all(|task| !task["ended_at"].is_null()) {
                break list;
            }
            if wait.elapsed() > 3 * WAIT_TIMEOUT {
                bail!("tasks of region {at} do not end");
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        };
        for task in list {
            succeeded += usize::from(task["state"] == "succeeded");
            decisions.push(task["decided_ms"].as_u64().context("it was decided")? as f64);
            starts.push(moment_ms(&task["started_at"])? - moment_ms(&task["submitted_at"])?);
            let place = ring.nodes.iter().position(|node| task["place"]["region"] == node.region.as_str());
            let place = place.context("it ran in a region of the ring")?;
            ran[place] += 1.0 / rows.len() as f64;
            elsewhere += usize::from(place != at);
        }
    }
    let figures = Figures {
        decision_ms: Distribution::of(decisions),
        start_ms: Distribution::of(starts),
        shares: ran,
        elsewhere: elsewhere as f64 / rows.len() as f64,
        succeeded,
    };
    Ok((figures, sync_ms))
}

/// Runs the scenario in the simulator.
fn predicted(seed: u64, rows: &[TaskRow], sync_ms: f64, policy: NegotiationConfig) -> anyhow::Result<Figures> {
    let server = ServerRow {
        cpu_milli: 8_000,
        memory_mib: 32 << 10,
        chip_model: "NVH800S80".to_owned(),
        chips: 8,
        count: SERVERS,
        ..ServerRow::default()
    };
    let mut experiment =
        Experiment::new("prediction", seed, cities::sites(NODES), vec![vec![server]; NODES], rows.to_vec());
    experiment.sync_ms = sync_ms;
    experiment.detail = Detail::Off;
    experiment.policy = policy;
    let (report, world) = experiment.live();
    anyhow::ensure!(report.violations.is_empty(), "{:?}", report.violations);
    let facts = &world.metrics.tasks[1..];
    anyhow::ensure!(facts.iter().all(|task| task.accepted_us > 0 && task.started_us > 0), "a task found no place");
    // A real origin records the start when the provider's report arrives, half a round trip later.
    let seen_us = |task: &TaskFacts| task.started_us + task.winner_rtt_us / 2;
    let elsewhere = facts.iter().filter(|task| task.placed_at != task.origin).count();
    Ok(Figures {
        decision_ms: Distribution::of(
            facts.iter().map(|task| (task.accepted_us - task.submitted_us) as f64 / 1000.0).collect(),
        ),
        start_ms: Distribution::of(
            facts.iter().map(|task| (seen_us(task) - task.submitted_us) as f64 / 1000.0).collect(),
        ),
        shares: report.by_region.iter().map(|region| region.placed as f64 / rows.len() as f64).collect(),
        elsewhere: elsewhere as f64 / rows.len() as f64,
        succeeded: report.tasks.completed,
    })
}

/// Runs `count` tasks on real nodes and in the simulator.
pub async fn run(count: usize, seed: u64, policy: NegotiationConfig) -> anyhow::Result<Value> {
    let rows = tasks(seed, count);
    let distances = cities::distances(&cities::sites(NODES), 1.0);
    let (real, sync_ms) = measured(&rows, distances).await?;
    let model = predicted(seed, &rows, sync_ms, policy)?;
    let line = |real: f64, model: f64| json!({"measured": real, "predicted": model, "difference": model - real});
    let lines = |real: &Distribution, model: &Distribution| {
        json!({
            "p50": line(real.p50, model.p50),
            "p95": line(real.p95, model.p95),
            "p99": line(real.p99, model.p99),
            "mean": line(real.mean, model.mean),
        })
    };
    let shares: Vec<Value> = real.shares.iter().zip(&model.shares).map(|(real, model)| line(*real, *model)).collect();
    Ok(json!({
        "tasks": count,
        "seed": seed,
        "sync_ms": sync_ms,
        "succeeded": line(real.succeeded as f64, model.succeeded as f64),
        "decision_ms": lines(&real.decision_ms, &model.decision_ms),
        "submission_to_start_ms": lines(&real.start_ms, &model.start_ms),
        "ran_elsewhere": line(real.elsewhere, model.elsewhere),
        "share_of_runs_by_region": shares,
    }))
}
