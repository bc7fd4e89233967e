//! Whether memory levels off: three nodes get days' worth of tasks in minutes, and keep few of those that have ended.

use super::http::Load;
use super::idle::anonymous_mib;
use super::place::{empty_task, submit_load};
use super::resolve::api_endpoint;
use super::{scrape, series_sum};
use crate::ring::{Ring, RingOptions};
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::time::Duration;

/// Ended tasks are removed once a minute.
const MINUTE: Duration = Duration::from_secs(60);
const SAMPLES_PER_MINUTE: u32 = 60;

/// Each node's least memory in each minute, in MiB. The minimum leaves out buffers that fill and empty.
async fn minima(ring: &Ring, minutes: u64) -> anyhow::Result<Vec<Vec<f64>>> {
    let mut nodes = vec![vec![f64::INFINITY; usize::try_from(minutes)?]; ring.nodes.len()];
    let mut ticks = tokio::time::interval(MINUTE / SAMPLES_PER_MINUTE);
    for minute in 0..usize::try_from(minutes)? {
        for _ in 0..SAMPLES_PER_MINUTE {
            ticks.tick().await;
            for (node, minima) in ring.nodes.iter().zip(&mut nodes) {
                minima[minute] = minima[minute].min(anonymous_mib(node.pid().context("a node has ended")?)?);
            }
        }
    }
    Ok(nodes)
}

/// Submits `rate` tasks a second to the first node, which the others run, and reports the growth in the second half.
pub async fn run(rate: f64, minutes: u64) -> anyhow::Result<Value> {
    ensure!(minutes >= 4, "growth needs at least 4 minutes to measure");
    let options = RingOptions { backend: "fake", servers: 64, first_without_chips: true, ..RingOptions::production() };
    let mut ring = Ring::start(options).await?;
    for at in 0..ring.nodes.len() {
        let config = std::fs::read_to_string(&ring.nodes[at].config)?;
        std::fs::write(&ring.nodes[at].config, config.replace("[data]", "[data]\nended_tasks_max = 1000"))?;
        ring.kill_and_restart(at).await?;
    }
    ring.all_see_all().await?;
    let mut document = empty_task(None);
    document["resources"]["chips"] = json!({ "model": "NVH800S80", "count": 1 });
    let load = Load { connections: 64, time: MINUTE * u32::try_from(minutes)?, rate: Some(rate) };
    let (submitted, nodes) = tokio::try_join!(submit_load(&ring, 0, &document, load), minima(&ring, minutes))?;
    ensure!(!submitted.us.is_empty(), "nothing was accepted: {:?}", submitted.example);
    let (address, key) = api_endpoint(&ring, 0)?;
    let open = series_sum(&scrape(address, &key).await?, "causeway_tasks");
    ensure!(open < 10.0 * rate, "{open} tasks are still open, so the memory is that of a backlog: lower the rate");

    let tasks_per_minute = submitted.us.len() as f64 / minutes as f64;
    let nodes = nodes.iter().map(|minima| {
        let (middle, last) = (minima.len() / 2, minima.len() - 1);
        let tasks = (last - middle) as f64 * tasks_per_minute;
        json!({
            "anonymous_mib_by_minute": minima.iter().map(|mib| mib.round() as u64).collect::<Vec<_>>(),
            "bytes_per_task_in_second_half": ((minima[last] - minima[middle]) * f64::from(1 << 20) / tasks).round(),
        })
    });
    Ok(json!({ "tasks": submitted.us.len(), "refused": submitted.errors, "nodes": nodes.collect::<Vec<_>>() }))
}
