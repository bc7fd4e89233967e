//! Test helpers that wait for registry commits, replication and voter counts.

use crate::ring::Ring;
use cpi::identifier::Cpi;
use serde_json::{Value, json};

/// The registry status at node `at`; null if the node does not respond.
pub async fn status(ring: &Ring, at: usize) -> Value {
    ring.get(at, "/v1/registry").await.unwrap_or_default()
}

/// Waits until the registry has `count` voters.
pub async fn voters(ring: &Ring, at: usize, count: usize) -> anyhow::Result<()> {
    let mut wait = ring.wait_at(at, &format!("{count} voters"));
    loop {
        let status = status(ring, at).await;
        if status["voters"].as_array().is_some_and(|voters| voters.len() == count) {
            return Ok(());
        }
        wait.pause(&status.to_string()).await?;
    }
}

/// Registers `text` at node `at`, retrying until it is committed.
pub async fn commit(ring: &Ring, at: usize, text: &str) -> anyhow::Result<()> {
    let client = ring.client(at)?;
    let mut wait = ring.wait_at(at, &format!("the commit of {text}"));
    loop {
        // A 202 response only means durable on this node; wait for the commit.
        let seen = match client.post("/v1/identifiers", json!({ "cpi": text })).await {
            Ok(response) if response["state"] == "active" => return Ok(()),
            other => format!("{other:?}"),
        };
        wait.pause(&seen).await?;
    }
}

/// Waits until `text` is active in the replica of node `at`, which may still be starting.
pub async fn arrives(ring: &Ring, at: usize, text: &str) -> anyhow::Result<()> {
    let path = format!("/v1/identifiers/{}", Cpi::parse(text)?.stable_key());
    let mut wait = ring.wait_at(at, text);
    loop {
        let seen = match ring.get(at, &path).await {
            Ok(response) if response["cpi"] == text && response["state"] == "active" => return Ok(()),
            other => format!("{other:?}"),
        };
        wait.pause(&seen).await?;
    }
}
