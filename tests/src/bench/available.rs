//! Availability: the share of requests served while nodes are killed in turn, as seen by a client that knows all three
//! nodes.

use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT as RING_TIMEOUT, binary, identifier, shell_task, submit, until};
use node_cli::Client;
use node_lab::process::NodeProcess;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Requests per second.
const PER_S: f64 = 20.0;
/// Interval between kills.
const KILL_EVERY: Duration = Duration::from_secs(8);
/// Timeout after which the client tries the next node.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The outcome of one request.
struct RequestOutcome {
    /// Served by the first node tried.
    at_once: bool,
    /// Served by any node.
    at_all: bool,
    took: Duration,
}

/// Sends one request, rotating between a submission, a resolution and a list.
async fn ask(client: &Client, number: u64) -> bool {
    match number % 3 {
        0 => {
            let mut document = shell_task("available", "exit 0", &[]);
            document["command"] = json!(["/bin/true"]);
            document["outputs"] = json!([]);
            submit(client, &document, &format!("available-{number}")).await.is_ok()
        }
        1 => client.post("/v1/identifiers:resolve", json!({ "cpi": identifier(0, 1) })).await.is_ok(),
        _ => client.get("/v1/members", vec![]).await.is_ok(),
    }
}

async fn call(nodes: Arc<Vec<NodeProcess>>, number: u64) -> RequestOutcome {
    let began = Instant::now();
    for turn in 0..nodes.len() {
        let target = &nodes[(number as usize + turn) % nodes.len()];
        if let Ok(client) = target.client(WAIT_TIMEOUT)
            && tokio::time::timeout(WAIT_TIMEOUT, ask(&client, number)).await.unwrap_or(false)
        {
            return RequestOutcome { at_once: turn == 0, at_all: true, took: began.elapsed() };
        }
    }
    RequestOutcome { at_once: false, at_all: false, took: began.elapsed() }
}

/// Sends requests for `seconds` while nodes are killed and restarted.
pub async fn run(seconds: u64) -> anyhow::Result<Value> {
    let mut ring = Ring::start(RingOptions { backend: "fake", ..RingOptions::production() }).await?;
    let body = json!({ "cpi": identifier(0, 1) });
    let registered = ring.client(0)?.post("/v1/identifiers", body.clone()).await;
    registered.map_err(|error| anyhow::anyhow!("{error}"))?;
    for at in 0..ring.nodes.len() {
        let client = ring.client(at)?;
        until(RING_TIMEOUT, || async { client.post("/v1/identifiers:resolve", body.clone()).await.is_ok() }).await?;
    }
    let program = binary("causeway")?;
    let handle = |node: &NodeProcess| NodeProcess::new(&program, &node.region, &node.data_dir, &node.config);
    let nodes = Arc::new(ring.nodes.iter().map(handle).collect::<Vec<_>>());
    let over = Instant::now() + Duration::from_secs(seconds);
    let calls = tokio::spawn(async move {
        let mut in_flight = tokio::task::JoinSet::new();
        let mut tick = tokio::time::interval(Duration::from_secs_f64(1.0 / PER_S));
        let mut number = 0;
        while Instant::now() < over {
            tick.tick().await;
            in_flight.spawn(call(Arc::clone(&nodes), number));
            number += 1;
        }
        in_flight.join_all().await
    });
    let mut kills = 0;
    let mut next = Instant::now() + KILL_EVERY / 2;
    while next + KILL_EVERY / 2 < over {
        tokio::time::sleep_until(next.into()).await;
        ring.kill_and_restart(kills % 3).await?;
        kills += 1;
        next = Instant::now().max(next + KILL_EVERY);
    }
    let answers = calls.await?;
    let share = |wanted: fn(&RequestOutcome) -> bool| {
        100.0 * answers.iter().filter(|answer| wanted(answer)).count() as f64 / answers.len().max(1) as f64
    };
    let us = answers.iter().filter(|answer| answer.at_all).map(|answer| answer.took.as_micros() as u32).collect();
    Ok(json!({
        "seconds": seconds,
        "calls": answers.len(),
        "nodes_killed": kills,
        "answered_percent": share(|answer| answer.at_all),
        "answered_by_the_first_node_percent": share(|answer| answer.at_once),
        "answer": super::tails(us),
    }))
}
