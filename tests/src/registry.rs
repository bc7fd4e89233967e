//! Test helpers that wait for registry commits, replication and voter counts.

use crate::ring::{Ring, WAIT_TIMEOUT, until};
use anyhow::Context as _;
use cpi::identifier::Cpi;
use serde_json::{Value, json};

/// The registry status at node `at`; null if the node does not respond.
pub async fn status(ring: &Ring, at: usize) -> Value {
    let Ok(client) = ring.client(at) else { return Value::Null };
    client.get("/v1/registry", vec![]).await.unwrap_or_default()
}

/// Waits until the registry has `count` voters.
pub async fn voters(ring: &Ring, at: usize, count: usize) -> anyhow::Result<()> {
    let votes = || async { status(ring, at).await["voters"].as_array().is_some_and(|voters| voters.len() == count) };
    until(WAIT_TIMEOUT, votes).await.with_context(|| format!("{count} vote:\n{}", ring.nodes[at].last_words()))
}

/// Registers `text` at node `at`, retrying until it is committed.
pub async fn commit(ring: &Ring, at: usize, text: &str) -> anyhow::Result<()> {
    let client = ring.client(at)?;
    // A 202 response only means durable on this node; wait for the commit.
    let committed = || async {
        let answer = client.post("/v1/identifiers", json!({ "cpi": text })).await;
        answer.is_ok_and(|answer| answer["state"] == "active")
    };
    until(WAIT_TIMEOUT, committed)
        .await
        .with_context(|| format!("{text} is not committed:\n{}", ring.nodes[at].last_words()))
}

/// Waits until `text` is active in the replica of node `at`.
pub async fn arrives(ring: &Ring, at: usize, text: &str) -> anyhow::Result<()> {
    let path = format!("/v1/identifiers/{}", Cpi::parse(text)?.stable_key());
    let there = || async {
        // The node may still be starting.
        let Ok(client) = ring.client(at) else { return false };
        client.get(&path, vec![]).await.is_ok_and(|answer| answer["cpi"] == text && answer["state"] == "active")
    };
    until(WAIT_TIMEOUT, there)
        .await
        .with_context(|| format!("r{at} never has {text}:\n{}", ring.nodes[at].last_words()))
}
