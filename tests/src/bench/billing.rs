//! The cost of billing: the placement throughput of `flood` with billing, relative to that without.
//!
//! Each measurement gets a new federation, and the two sides take turns at going first.

use super::{compare, flood};
use crate::ring::{Ring, WAIT_TIMEOUT, items, until};
use anyhow::{Context as _, anyhow, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Instant;

/// Measures `rounds` pairs of bursts of `count` tasks. A rate is `count` over the time until all tasks have ended.
///
/// # Errors
/// Fails if a task does not succeed or, with billing, gets no countersigned receipt.
pub async fn run(count: u64, rounds: usize) -> anyhow::Result<Value> {
    let (mut rates, mut confirmed_after_s) = (vec![[0.0; 2]; rounds], 0.0_f64);
    for (round, side) in (0..rounds).flat_map(|round| [(round, round % 2), (round, 1 - round % 2)]) {
        let is_billed = side == 1;
        let ring = flood::federation(&format!("[billing]\nenabled = {is_billed}\n")).await?;
        let burst = flood::burst(&ring, count, None).await?;
        ensure!(burst["ends"]["succeeded"] == count, "not all tasks succeeded: {burst}");
        rates[round][side] = count as f64 / burst["all_ended_in_s"].as_f64().context("the burst's duration")?;
        let begin = Instant::now();
        if is_billed {
            let is_complete = || async { confirmed_tasks(&ring).await.is_ok_and(|tasks| tasks == [count; 2]) };
            let _ = until(WAIT_TIMEOUT, is_complete).await;
            confirmed_after_s = confirmed_after_s.max(begin.elapsed().as_secs_f64());
        }
        let (tasks, expected) = (confirmed_tasks(&ring).await?, if is_billed { count } else { 0 });
        ensure!(tasks == [expected; 2], "buyer and providers hold receipts of {tasks:?} tasks, not {expected}");
    }
    Ok(json!({
        "tasks": count,
        "rounds": rounds,
        "placement": compare(&rates, ["without_billing_per_second", "with_billing_per_second"]),
        "all_confirmed_after_s_max": confirmed_after_s,
    }))
}

/// The number of tasks with a countersigned final receipt: at the buyer, and at the providers.
async fn confirmed_tasks(ring: &Ring) -> anyhow::Result<[u64; 2]> {
    let mut tasks = [BTreeSet::new(), BTreeSet::new()];
    for (side, tasks) in ["buyer", "provider"].into_iter().zip(&mut tasks) {
        for at in 0..ring.nodes.len() {
            let query = [("side", side), ("state", "confirmed"), ("limit", "1000")];
            let query = query.map(|(name, value)| (name, Some(value.to_owned()))).to_vec();
            let page = ring.client(at)?.list("/v1/receipts", query, true).await.map_err(|error| anyhow!("{error}"))?;
            tasks.extend(items(&page).iter().map(|receipt| receipt["task"].to_string()));
        }
    }
    Ok(tasks.map(|tasks| tasks.len() as u64))
}
