//! Registry write throughput. Clients share connections to three voters. Each registers one 256-byte identifier at a
//! time and waits until a quorum has synced it.

use super::h2::{CONNECTIONS, Connection, drive};
use super::idle::ring_cpu_seconds;
use super::resolve::api_endpoint;
use super::tails;
use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, enterprise, until};
use anyhow::{Context as _, bail};
use http::StatusCode;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Size of each identifier, in bytes.
const VALUE_BYTES: usize = 256;
/// Nodes, all of them voters.
const NODES: usize = 3;

/// An identifier of exactly [`VALUE_BYTES`], padded with private extensions.
pub(super) fn value(at: usize, number: u64) -> anyhow::Result<String> {
    let stem = format!(
        "cpi:1:{}-GI6450-G110100-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128/N0A{at}/GPU/NVH800S80/S{number:016}",
        enterprise(at),
    );
    let mut text = stem;
    let mut left = VALUE_BYTES.checked_sub(text.len() + "~0123456".len()).context("the stem is too long")?;
    for name in ["XA", "XB", "XC", "XD", "XE", "XF", "XG", "XH"] {
        // Split the remainder between the last two extensions so that neither is empty.
        let take = if left > 19 && left < 23 { left - 4 } else { left.min(19) };
        if take == 0 {
            break;
        }
        text.push('~');
        text.push_str(name);
        text.extend(std::iter::repeat_n('7', take - 3));
        left -= take;
    }
    let sealed = cpi::identifier::Cpi::seal(&text)?.as_str().to_owned();
    if sealed.len() == VALUE_BYTES { Ok(sealed) } else { bail!("{} bytes instead of {VALUE_BYTES}", sealed.len()) }
}

pub(super) async fn status(ring: &Ring, at: usize) -> Value {
    match ring.client(at) {
        Ok(client) => client.get("/v1/registry", vec![]).await.unwrap_or_default(),
        Err(_) => Value::Null,
    }
}

/// A connection to one node.
pub(super) struct Endpoint {
    /// The node's place in the federation.
    pub at: usize,
    pub connection: Connection,
    /// The `Authorization` header.
    pub key: String,
}

impl Endpoint {
    /// Registers one identifier; done once a quorum has it on disk.
    pub async fn register(&self, number: u64) -> anyhow::Result<()> {
        let body = json!({ "cpi": value(self.at, number)? }).to_string();
        let headers =
            [("content-type", "application/json"), ("authorization", &self.key), ("prefer", "return=minimal")];
        let answer = self.connection.post("/v1/identifiers", &headers, body.into()).await?;
        if answer.status == StatusCode::CREATED {
            return Ok(());
        }
        bail!("{}: {}", answer.status, String::from_utf8_lossy(&answer.body))
    }
}

/// Starts three voters, and opens the connections that `clients` share.
pub(super) async fn voters(clients: usize) -> anyhow::Result<(Ring, Arc<[Endpoint]>)> {
    let ring = Ring::start(RingOptions { nodes: NODES, backend: "fake", ..RingOptions::production() }).await?;
    let three_vote = until(WAIT_TIMEOUT, || async {
        status(&ring, 0).await["voters"].as_array().is_some_and(|voters| voters.len() == NODES)
    });
    three_vote.await.context("three voters")?;
    let mut endpoints = Vec::new();
    for at in (0..NODES).cycle().take(CONNECTIONS.min(clients)) {
        let (address, key) = api_endpoint(&ring, at)?;
        endpoints.push(Endpoint { at, connection: Connection::open(address).await?, key: format!("Bearer {key}") });
    }
    Ok((ring, endpoints.into()))
}

/// Waits until every replica has `count` identifiers.
pub(super) async fn replicated(ring: &Ring, count: u64) -> anyhow::Result<()> {
    for at in 0..NODES {
        let has_all = until(WAIT_TIMEOUT, || async { status(ring, at).await["identifiers"] == count });
        has_all.await.with_context(|| format!("node {at} lacks acknowledged writes: expected {count} identifiers"))?;
    }
    Ok(())
}

/// Writes from `clients` concurrent clients for `seconds`.
///
/// # Errors
/// Fails if a node does not start, a write is rejected, or a replica lacks an acknowledged write.
pub async fn run(clients: usize, seconds: u64) -> anyhow::Result<Value> {
    let (ring, endpoints) = voters(clients).await?;
    let begun = status(&ring, 0).await;
    let before = begun["identifiers"].as_u64().unwrap_or(0);
    // Fail once here on an invalid identifier, not in every client.
    value(NODES - 1, u64::MAX >> 16)?;
    let cpu_before = ring_cpu_seconds(&ring)?;
    let write = move |client: usize, sent: u64| {
        let endpoints = Arc::clone(&endpoints);
        async move { endpoints[client % endpoints.len()].register(client as u64 + sent * clients as u64).await }
    };
    let all = drive(clients, Duration::from_secs(seconds), u64::MAX, write).await?;
    let spent = ring_cpu_seconds(&ring)? - cpu_before;
    let written = all.us.len() as u64;
    replicated(&ring, before + written).await?;
    let entries =
        status(&ring, 0).await["last_log_index"].as_u64().unwrap_or(0) - begun["last_log_index"].as_u64().unwrap_or(0);
    let mut hashes = Vec::new();
    for at in 0..NODES {
        hashes.push(status(&ring, at).await["state_hash"].clone());
    }
    Ok(json!({
        "clients": clients,
        "value_bytes": VALUE_BYTES,
        "writes": written,
        "writes_per_second": all.per_second(),
        "writes_per_log_entry": written as f64 / entries.max(1) as f64,
        "latency": tails(all.us),
        "processor_us_per_write": spent * 1e6 / written.max(1) as f64,
        "replicas_agree": hashes.windows(2).all(|pair| pair[0] == pair[1]),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_distinct_and_of_fixed_length() {
        let texts: std::collections::BTreeSet<String> =
            (0..3).flat_map(|at| (0..50).map(move |number| value(at, number).expect("sealed"))).collect();
        assert_eq!(texts.len(), 150);
        assert!(texts.iter().all(|text| text.len() == VALUE_BYTES));
    }
}
