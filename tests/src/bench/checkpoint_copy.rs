//! The rate at which a checkpoint reaches another region: encrypted for a custodian, and plain for the task's origin.

use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, shell_task, submit};
use anyhow::ensure;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const POLL_EVERY: Duration = Duration::from_millis(10);
const WAIT_MAX: Duration = Duration::from_secs(1800);

/// Each round copies one checkpoint of each kind, with `mib` MiB of fresh random bytes.
pub async fn run(mib: u64, rounds: u64) -> anyhow::Result<Value> {
    let ring = Ring::start(RingOptions::production()).await?;
    let mut plain = Vec::new();
    let mut encrypted = Vec::new();

    for round in 0..rounds {
        plain.push(copy_rate(&ring, "r1", mib, round).await?);
        encrypted.push(copy_rate(&ring, "r0", mib, round).await?);
    }

    let ratio = median(&encrypted) / median(&plain);
    Ok(json!({ "mib": mib, "plain_mib_per_s": plain, "encrypted_mib_per_s": encrypted, "ratio_of_medians": ratio }))
}

fn median(rates: &[f64]) -> f64 {
    let mut sorted = rates.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

/// MiB a second, from the save in `provider` to its copy, for a task of r0.
async fn copy_rate(ring: &Ring, provider: &str, mib: u64, round: u64) -> anyhow::Result<f64> {
    let name = format!("copy-{provider}-{round}");
    let script = format!("head -c {mib}M /dev/urandom > weights; mkdir -p state; mv weights state; sleep 3600");

    let mut document = shell_task(&name, &script, &[provider]);
    document["resources"] = json!({ "cpu": 1, "memory": "1 GiB", "storage": format!("{} MiB", 2 * mib + 16) });
    document["checkpoint"] = json!({ "path": "state", "every": "5s" });
    document["max_runtime"] = json!("1h");

    let client = ring.client(0)?;
    let task = submit(&client, &document, &name).await?;
    ensure!(task["durability"] == "quorum", "the task has no other custodian: {task}");
    let id = task["id"].as_str().unwrap_or_default();

    let began = Instant::now();
    let when_listed = async |tier: &str| {
        while client.get(&format!("/v1/tasks/{id}/checkpoints"), vec![]).await?[tier].is_null() {
            ensure!(began.elapsed() < WAIT_MAX, "no checkpoint is listed under `{tier}`");
            tokio::time::sleep(POLL_EVERY).await;
        }
        Ok(Instant::now())
    };
    let saved = when_listed("at_provider").await?;
    let copied = when_listed("in_other_region").await?;

    client.post(&format!("/v1/tasks/{id}/cancel"), json!({})).await?;
    ended(&client, id, WAIT_TIMEOUT).await?;
    Ok(mib as f64 / (copied - saved).as_secs_f64())
}
