//! An array of `/bin/true` on one node's `local` backend, compared with HyperQueue, which has no sandbox, journal or bill.
//! `xargs` shows what the machine can do at most. `python3` must have the package `hyperqueue`.

use super::compare;
use super::place::empty_task;
use crate::ring::{Ring, RingOptions, ended, submit};
use anyhow::{Context as _, anyhow, ensure};
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::process::Command;

const AT_ONCE: u64 = 16;
const TIME_MAX: Duration = Duration::from_secs(1_800);

/// The seconds from the submission of an array to its end.
async fn causeway(count: u64) -> anyhow::Result<f64> {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::production() }).await?;
    let (client, mut seconds) = (ring.client(0)?, 0.0);
    // As with HyperQueue, a small array comes first.
    for (key, count) in [("first", AT_ONCE), ("measured", count)] {
        let mut document = empty_task(None);
        document["array"] = json!(format!("1-{count}%{AT_ONCE}"));
        let begin = Instant::now();
        let array = submit(&client, &document, key).await.map_err(|error| anyhow!("{error}"))?;
        let array = ended(&client, array["id"].as_str().context("no id")?, TIME_MAX).await?;
        seconds = begin.elapsed().as_secs_f64();
        ensure!(array["state"] == "succeeded", "not all elements succeeded: {array}");
    }
    Ok(seconds)
}

async fn hyperqueue(count: u64, folder: &Path) -> anyhow::Result<f64> {
    std::fs::create_dir(folder)?;
    let mut python = Command::new("python3");
    let (count, at_once) = (count.to_string(), AT_ONCE.to_string());
    python.args(["-c", include_str!("hyperqueue_array.py"), count.as_str(), at_once.as_str()]);
    let output = python.current_dir(folder).output().await.context("starting python3")?;
    ensure!(output.status.success(), "HyperQueue failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).lines().last().context("HyperQueue printed nothing")?.parse()?)
}

async fn xargs(count: u64) -> anyhow::Result<f64> {
    let (script, begin) = (format!("seq {count} | xargs -n 1 -P {AT_ONCE} /bin/true"), Instant::now());
    ensure!(Command::new("sh").args(["-c", &script]).status().await?.success(), "xargs failed");
    Ok(begin.elapsed().as_secs_f64())
}

/// Measures `rounds` times how many of `count` programs each runs in a second.
pub async fn run(count: u64, rounds: usize) -> anyhow::Result<Value> {
    let (mut rates, mut limits) = (vec![[0.0; 2]; rounds], Vec::new());
    // Deleted only at the end, because ext4 may be slow to create files just after many were deleted.
    let logs = tempfile::Builder::new().prefix("causeway-hyperqueue-").tempdir()?;
    for (round, rates) in rates.iter_mut().enumerate() {
        let folder = logs.path().join(round.to_string());
        for side in [round % 2, 1 - round % 2] {
            rates[side] =
                count as f64 / if side == 0 { hyperqueue(count, &folder).await? } else { causeway(count).await? };
        }
        limits.push(count as f64 / xargs(count).await?);
    }
    limits.sort_by(f64::total_cmp);
    Ok(json!({
        "elements": count,
        "at_once": AT_ONCE,
        "rounds": rates,
        "array": compare(&rates, ["hyperqueue_per_second", "causeway_per_second"]),
        "xargs_per_second": limits[rounds / 2],
    }))
}
