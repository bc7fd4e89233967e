//! Fifty real nodes on one machine. Fails unless every node joins, sees all others, and runs a task on its neighbour.

use super::idle::resident_mib;
use super::tails;
use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, shell_task, submit};
use anyhow::{Context as _, anyhow, bail};
use node_cli::Client;
use serde_json::{Value, json};
use std::time::Instant;

/// Submits a task that is pinned to `region`. Returns its ID.
async fn submit_pinned(client: &Client, at: usize, region: &str) -> anyhow::Result<String> {
    let mut document = shell_task("fifty", "exit 0", &[region]);
    document["command"] = json!(["/bin/true"]);
    document["outputs"] = json!([]);
    let task = submit(client, &document, &format!("fifty-{at}")).await.map_err(|error| anyhow!("{error}"))?;
    Ok(task["id"].as_str().context("a task has an id")?.to_owned())
}

/// Starts `nodes` nodes and submits one task at each.
pub async fn run(nodes: usize) -> anyhow::Result<Value> {
    let began = Instant::now();
    let options = RingOptions { nodes, backend: "fake", servers: 1, ..RingOptions::production() };
    let ring = Ring::start(options).await?;
    let ready_s = began.elapsed().as_secs_f64();
    let clients = (0..nodes).map(|at| ring.client(at)).collect::<anyhow::Result<Vec<_>>>()?;
    let neighbour = |at: usize| ring.nodes[(at + 1) % nodes].region.as_str();
    let began = Instant::now();
    let submissions = clients.iter().enumerate().map(|(at, client)| submit_pinned(client, at, neighbour(at)));
    let ids = futures::future::try_join_all(submissions).await?;
    let mut decided_us = Vec::new();
    for (at, (client, id)) in clients.iter().zip(&ids).enumerate() {
        let task = ended(client, id, WAIT_TIMEOUT).await?;
        if task["state"] != "succeeded" || task["place"]["region"] != neighbour(at) {
            bail!("the task of r{at} did not succeed in {}: {task}", neighbour(at));
        }
        let decided_ms = task["decided_ms"].as_u64().context("a task that ran was decided")?;
        decided_us.push(u32::try_from(decided_ms * 1000)?);
    }
    let all_ended_s = began.elapsed().as_secs_f64();
    let pids = ring.nodes.iter().filter_map(|node| node.pid());
    let memory_mib = pids.map(resident_mib).collect::<anyhow::Result<Vec<_>>>()?;
    Ok(json!({
        "nodes": nodes,
        "all_see_all_after_s": ready_s,
        "tasks_that_succeeded_elsewhere": ids.len(),
        "all_ended_after_s": all_ended_s,
        "decision": tails(decided_us),
        "resident_mib_in_all": memory_mib.iter().sum::<f64>(),
        "resident_mib_at_most": memory_mib.iter().copied().fold(0.0, f64::max),
    }))
}
