//! An array of `/bin/true` on one node's `local` backend, compared with HyperQueue, which has no sandbox, journal or bill.
//! `xargs` shows what the machine can do at most, without a sandbox and with bubblewrap. The same array also runs in a
//! container image on the workers of another region. `python3` must have the package `hyperqueue`.

mod remote;

use super::compare;
use super::place::empty_task;
use crate::ring::{Ring, RingOptions, ended, submit};
use anyhow::{Context as _, anyhow, ensure};
use node_cli::Client;
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::process::Command;

const AT_ONCE: u64 = 16;
const TIME_MAX: Duration = Duration::from_secs(1_800);
const IN_BUBBLEWRAP: &str = "bwrap --unshare-all --ro-bind / / --proc /proc --dev /dev --tmpfs /tmp /bin/true";

struct FinishedArray {
    id: String,
    /// From its submission to its end.
    seconds: f64,
}

/// Runs `count` elements of `document`, which must all succeed.
async fn run_array(client: &Client, mut document: Value, key: &str, count: u64) -> anyhow::Result<FinishedArray> {
    document["array"] = json!(format!("1-{count}%{AT_ONCE}"));

    let begin = Instant::now();
    let accepted = submit(client, &document, key).await.map_err(|error| anyhow!("{error}"))?;
    let id = accepted["id"].as_str().context("no id")?;
    let array = ended(client, id, TIME_MAX).await?;
    let seconds = begin.elapsed().as_secs_f64();

    ensure!(array["state"] == "succeeded", "not all elements succeeded: {array}");
    Ok(FinishedArray { id: id.to_owned(), seconds })
}

async fn one_node(count: u64) -> anyhow::Result<f64> {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::production() }).await?;
    let client = ring.client(0)?;

    // As with HyperQueue, a small array comes first.
    run_array(&client, empty_task(None), "first", AT_ONCE).await?;
    Ok(run_array(&client, empty_task(None), "measured", count).await?.seconds)
}

async fn hyperqueue(count: u64, folder: &Path) -> anyhow::Result<f64> {
    std::fs::create_dir(folder)?;
    let mut python = Command::new("python3");
    let (count, at_once) = (count.to_string(), AT_ONCE.to_string());
    python.args(["-c", include_str!("../hyperqueue_array.py"), count.as_str(), at_once.as_str()]);
    let output = python.current_dir(folder).output().await.context("starting python3")?;
    ensure!(output.status.success(), "HyperQueue failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).lines().last().context("HyperQueue printed nothing")?.parse()?)
}

async fn xargs(count: u64, program: &str) -> anyhow::Result<f64> {
    let script = format!("seq {count} | xargs -n 1 -P {AT_ONCE} {program}");
    let begin = Instant::now();
    ensure!(Command::new("sh").args(["-c", &script]).status().await?.success(), "`{script}` failed");
    Ok(begin.elapsed().as_secs_f64())
}

#[derive(Debug, Clone, Copy)]
enum Side {
    HyperQueue,
    OneNode,
    Xargs,
    Bubblewrap,
    RemoteImage,
}

impl Side {
    /// Odd rounds swap the pairs. The remote array is always last, because it deletes the most files.
    fn order(round: usize) -> [Self; 5] {
        match round % 2 {
            0 => [Self::HyperQueue, Self::OneNode, Self::Xargs, Self::Bubblewrap, Self::RemoteImage],
            _ => [Self::OneNode, Self::HyperQueue, Self::Bubblewrap, Self::Xargs, Self::RemoteImage],
        }
    }

    async fn seconds(self, count: u64, logs: &Path) -> anyhow::Result<f64> {
        match self {
            Self::HyperQueue => hyperqueue(count, logs).await,
            Self::OneNode => one_node(count).await,
            Self::Xargs => xargs(count, "/bin/true").await,
            Self::Bubblewrap => xargs(count, IN_BUBBLEWRAP).await,
            Self::RemoteImage => remote::measure(count).await,
        }
    }
}

/// Measures `rounds` times how many of `count` programs each runs in a second. The workers run `remote_count`.
pub async fn run(count: u64, rounds: usize, remote_count: u64) -> anyhow::Result<Value> {
    let mut rates = vec![[0.0_f64; 5]; rounds];
    // Deleted only at the end, because ext4 may be slow to create files just after many were deleted.
    let logs = tempfile::Builder::new().prefix("causeway-hyperqueue-").tempdir()?;

    for (round, rates) in rates.iter_mut().enumerate() {
        let folder = logs.path().join(round.to_string());
        for side in Side::order(round) {
            let count = if matches!(side, Side::RemoteImage) { remote_count } else { count };
            let seconds = side.seconds(count, &folder).await?;
            let rate = count as f64 / seconds;

            eprintln!("round {} of {rounds}, {side:?}: {count} in {seconds:.2} s, {rate:.1} per second", round + 1);
            rates[side as usize] = rate;
        }
    }

    let pairs = |first: Side, second: Side| -> Vec<[f64; 2]> {
        rates.iter().map(|round| [round[first as usize], round[second as usize]]).collect()
    };
    let with_hyperqueue = pairs(Side::HyperQueue, Side::OneNode);
    let with_bubblewrap = pairs(Side::Bubblewrap, Side::OneNode);
    let with_remote = pairs(Side::OneNode, Side::RemoteImage);

    let mut limits: Vec<f64> = rates.iter().map(|round| round[Side::Xargs as usize]).collect();
    limits.sort_by(f64::total_cmp);

    Ok(json!({
        "elements": count,
        "at_once": AT_ONCE,
        "rounds": with_hyperqueue,
        "array": compare(&with_hyperqueue, ["hyperqueue_per_second", "causeway_per_second"]),
        "xargs_per_second": limits[rounds / 2],
        "bubblewrap": compare(&with_bubblewrap, ["bubblewrap_per_second", "causeway_per_second"]),
        "remote_image_elements": remote_count,
        "remote_image": compare(&with_remote, ["one_node_per_second", "remote_image_per_second"]),
    }))
}
