//! Thirty real nodes with fake pools, each submitting tasks that must run in another region. Measures placements per
//! second, decision time and CPU time per placement.

use super::http::Load;
use super::idle::ring_cpu_seconds;
use super::place::{all_ended, all_tasks, decisions, empty_task, submit_load};
use super::resolve::api_endpoint;
use super::{in_three_places, scrape, series_sum, tails};
use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, until};
use anyhow::bail;
use cpi::task::Durability;
use futures::future::try_join_all;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const NODES: usize = 30;

/// Submits `rate` tasks per second across all nodes, which are `rtt_ms` apart, and waits until all have ended.
pub async fn run(rate: f64, seconds: u64, rtt_ms: u64, durability: Option<Durability>) -> anyhow::Result<Value> {
    let rtt = Duration::from_millis(rtt_ms);
    let ring =
        &Ring::start(RingOptions { nodes: NODES, backend: "fake", servers: 64, rtt, ..RingOptions::production() })
            .await?;
    let clients = (0..NODES).map(|at| ring.client(at)).collect::<anyhow::Result<Vec<_>>>()?;
    // One submission per second per connection allows for slow responses and avoids idle timeouts.
    let connections = (rate / NODES as f64).ceil() as usize;
    let load = Load { connections, time: Duration::from_secs(seconds), rate: Some(rate / NODES as f64) };
    let (before_s, begin) = (ring_cpu_seconds(ring)?, Instant::now());
    let loads = (0..NODES).map(|at| async move {
        let mut document = empty_task(durability);
        document["placement"]["exclude_regions"] = json!([ring.nodes[at].region]);
        // Stagger the nodes; otherwise submissions would arrive in bursts of thirty.
        tokio::time::sleep(Duration::from_secs_f64(at as f64 / rate)).await;
        submit_load(ring, at, &document, load).await
    });
    let loads = try_join_all(loads).await?;
    for client in &clients {
        all_ended(client).await?;
    }
    let took_s = begin.elapsed().as_secs_f64();
    // A placement's cost includes its receipt, which may follow by seconds.
    for at in 0..NODES {
        let (address, key) = api_endpoint(ring, at)?;
        let is_settled = || async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            scrape(address, &key).await.is_ok_and(|text| series_sum(&text, "causeway_receipts_unconfirmed") == 0.0)
        };
        until(WAIT_TIMEOUT, is_settled).await?;
    }
    let (billed_s, used_s) = (begin.elapsed().as_secs_f64(), ring_cpu_seconds(ring)? - before_s);

    let tasks: Vec<Value> = try_join_all(clients.iter().map(all_tasks)).await?.into_iter().flatten().collect();
    let succeeded: Vec<&Value> = tasks.iter().filter(|task| task["state"] == "succeeded").collect();
    let example = loads.iter().find_map(|load| load.example.as_ref());
    if succeeded.is_empty() {
        bail!("no task succeeded: {example:?} {:?}", tasks.first());
    }
    let answers_us: Vec<u32> = loads.iter().flat_map(|load| &load.us).copied().collect();
    let refused: u64 = loads.iter().map(|load| load.errors).sum();
    Ok(json!({
        "nodes": NODES,
        "rtt_ms": rtt_ms,
        "asked_per_second": rate,
        "submitted": answers_us.len(),
        "refused": refused,
        "example_of_refusal": example,
        "succeeded": succeeded.len(),
        "all_succeeded": refused == 0 && succeeded.len() == answers_us.len(),
        "kept_in_three_places": in_three_places(&tasks),
        "placed_per_second": succeeded.len() as f64 / took_s,
        "decision": decisions(&succeeded),
        "answer_to_submission": tails(answers_us),
        "processor_ms_per_placement": used_s * 1000.0 / succeeded.len() as f64,
        "cores_used": used_s / billed_s,
    }))
}
