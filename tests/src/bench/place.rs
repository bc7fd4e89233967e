//! Placement throughput: submits tasks to one node at a fixed rate, runs them on the `fake` or `local` backend, and
//! counts the runs in each region.

use super::http::{Load, LoadResult, drive, request};
use super::predict::moment_ms;
use super::resolve::api_endpoint;
use super::{in_three_places, scrape, series_sum, tails};
use crate::ring::{Ring, RingOptions, items, shell_task};
use anyhow::bail;
use cpi::task::Durability;
use node_cli::Client;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Parameters of a placement benchmark.
#[derive(Debug, Clone, Copy)]
pub struct PlacementParams {
    /// Tasks per second.
    pub rate: f64,
    /// How long to keep submitting.
    pub seconds: u64,
    /// `fake` or `local`.
    pub backend: &'static str,
    /// Whether the tasks need a chip that every region has except the origin.
    pub only_elsewhere: bool,
    /// Durability that the tasks request; `None` uses the nodes' default.
    pub durability: Option<Durability>,
}

/// Number of finished runs in each region, from its metrics.
pub(super) async fn runs(ring: &Ring) -> anyhow::Result<Vec<f64>> {
    let mut all = Vec::new();
    for at in 0..ring.nodes.len() {
        let (address, key) = api_endpoint(ring, at)?;
        all.push(series_sum(&scrape(address, &key).await?, "causeway_runs_total"));
    }
    Ok(all)
}

/// A no-op task without outputs.
pub fn empty_task(durability: Option<Durability>) -> Value {
    let mut document = shell_task("bench", "exit 0", &[]);
    document["command"] = json!(["/bin/true"]);
    document["outputs"] = json!([]);
    if let Some(durability) = durability {
        document["durability"] = json!(durability);
    }
    document
}

/// Submits `document` repeatedly to one node, each time as a new task.
pub(super) async fn submit_load(ring: &Ring, at: usize, document: &Value, load: Load) -> anyhow::Result<LoadResult> {
    let (address, key) = api_endpoint(ring, at)?;
    let body = document.to_string();
    let make = move |connection: usize, sent: u64| {
        let idempotency = format!("bench-{connection}-{sent}");
        Some(request("POST", "/v1/tasks", &key, &[("idempotency-key", &idempotency)], &body))
    };
    drive(address, load, make).await
}

/// Waits until a node has no open task.
pub async fn all_ended(client: &Client) -> anyhow::Result<()> {
    let wait = Instant::now();
    loop {
        let open =
            client.get("/v1/tasks", vec![("state", Some("open".to_owned())), ("limit", Some("1".to_owned()))]).await;
        if open.is_ok_and(|page| items(&page).is_empty()) {
            return Ok(());
        }
        if wait.elapsed() > Duration::from_secs(120) {
            bail!("tasks are still open two minutes after the last submission");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Lists all tasks that a node accepted.
pub async fn all_tasks(client: &Client) -> anyhow::Result<Vec<Value>> {
    let page = client.list("/v1/tasks", vec![("limit", Some("1000".to_owned()))], true).await;
    Ok(items(&page.map_err(|error| anyhow::anyhow!("{error}"))?))
}

/// Quantiles of these tasks' placement decision times.
pub(super) fn decisions(tasks: &[&Value]) -> Value {
    tails(tasks.iter().filter_map(|task| Some(u32::try_from(task["decided_ms"].as_u64()?).ok()? * 1000)).collect())
}

/// Submits tasks to the first of three nodes and waits until all have ended.
pub async fn run(placing: PlacementParams) -> anyhow::Result<Value> {
    let options = RingOptions {
        backend: placing.backend,
        // Limit real processes to what one machine can reasonably run.
        servers: if placing.backend == "local" { 1 } else { 64 },
        first_without_chips: placing.only_elsewhere,
        ..RingOptions::production()
    };
    let ring = Ring::start(options).await?;
    let mut document = empty_task(placing.durability);
    if placing.only_elsewhere {
        document["resources"]["chips"] = json!({ "model": "NVH800S80", "count": 1 });
    }
    let load = Load { connections: 64, time: Duration::from_secs(placing.seconds), rate: Some(placing.rate) };
    let before = runs(&ring).await?;
    let begin = Instant::now();
    let submitted = submit_load(&ring, 0, &document, load).await?;
    if submitted.us.is_empty() {
        bail!("nothing was accepted: {:?}", submitted.example);
    }
    let client = ring.client(0)?;
    all_ended(&client).await?;
    let seconds = begin.elapsed().as_secs_f64();

    let tasks = all_tasks(&client).await?;
    let succeeded: Vec<&Value> = tasks.iter().filter(|task| task["state"] == "succeeded").collect();
    // Count runs at the providers, since the start of the measurement.
    let mut ran: Vec<f64>;
    let polling_since = Instant::now();
    loop {
        ran = runs(&ring).await?.iter().zip(&before).map(|(after, before)| after - before).collect();
        // The counters are refreshed only five times a second.
        if ran.iter().sum::<f64>() >= submitted.us.len() as f64 || polling_since.elapsed() > Duration::from_secs(5) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let elsewhere: f64 = ran[1..].iter().sum();
    // The decision does not wait for other custodians' disks; the start of the run does.
    let started: Vec<u32> = succeeded
        .iter()
        .filter_map(|task| {
            let ms = moment_ms(&task["started_at"]).ok()? - moment_ms(&task["submitted_at"]).ok()?;
            Some((ms.max(0.0) * 1000.0) as u32)
        })
        .collect();
    Ok(json!({
        "backend": placing.backend,
        "asked_per_second": placing.rate,
        "submitted": submitted.us.len(),
        "refused": submitted.errors,
        "example_of_refusal": submitted.example,
        "succeeded": succeeded.len(),
        "kept_in_three_places": in_three_places(&tasks),
        "ended_otherwise": tasks.len() - succeeded.len(),
        "placed_per_second": succeeded.len() as f64 / seconds,
        "ran_in_each_region": ran,
        "ran_elsewhere_per_second": elsewhere / seconds,
        "elsewhere_share": elsewhere / ran.iter().sum::<f64>().max(1.0),
        "decision": decisions(&succeeded),
        "submission_to_start": tails(started),
        "answer_to_submission": tails(submitted.us),
    }))
}
