//! Registry read throughput. Clients share connections to three voters, and read 256-byte identifiers by key, first
//! linearizably and then from the local replica. Every response is checked.

use super::h2::drive;
use super::http::LoadResult;
use super::idle::ring_cpu_seconds;
use super::tails;
use super::writes::{replicated, status, value, voters};
use anyhow::ensure;
use cpi::identifier::Cpi;
use http::StatusCode;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Number of distinct keys; clients cycle through them.
pub(super) const KEYS: u64 = 10_000;
/// Clients that store the keys beforehand.
pub(super) const WRITERS: usize = 50;
/// The consistency levels, in the order in which they are measured.
pub(super) const LEVELS: [&str; 2] = ["linearizable", "stale"];

/// The key that a client uses in its call number `sent`.
pub(super) fn key_number(client: usize, sent: u64) -> u64 {
    (client as u64 * 7919 + sent) % KEYS
}

/// The figures of one consistency level, during which the servers used `cpu_seconds`.
pub(super) fn figures(load: LoadResult, cpu_seconds: f64) -> Value {
    json!({
        "reads_per_second": load.per_second(),
        "processor_us_per_read": cpu_seconds * 1e6 / load.us.len().max(1) as f64,
        "latency": tails(load.us),
    })
}

/// Reads from `clients` concurrent clients for `seconds` at each consistency level.
///
/// # Errors
/// Fails if a node does not start, or a read does not return the identifier.
pub async fn run(clients: usize, seconds: u64) -> anyhow::Result<Value> {
    let (ring, endpoints) = voters(clients).await?;
    let before = status(&ring, 0).await["identifiers"].as_u64().unwrap_or(0);
    let first = Arc::clone(&endpoints);
    let write = move |client: usize, sent: u64| {
        let endpoints = Arc::clone(&first);
        async move { endpoints[0].register(client as u64 + sent * WRITERS as u64).await }
    };
    drive(WRITERS, Duration::MAX, KEYS / WRITERS as u64, write).await?;
    replicated(&ring, before + KEYS).await?;

    let mut result = json!({ "clients": clients });
    for level in LEVELS {
        let path_and_answer = |number| {
            let text = value(0, number)?;
            let key = Cpi::parse(&text)?.stable_key();
            Ok((format!("/v1/identifiers/{key}?consistency={level}"), format!(r#"{{"key":"{key}","cpi":"{text}""#)))
        };
        let requests: Arc<[(String, String)]> = (0..KEYS).map(path_and_answer).collect::<anyhow::Result<_>>()?;
        let endpoints = Arc::clone(&endpoints);
        let read = move |client: usize, sent: u64| {
            let (endpoints, requests) = (Arc::clone(&endpoints), Arc::clone(&requests));
            async move {
                let endpoint = &endpoints[client % endpoints.len()];
                let (path, expected) = &requests[key_number(client, sent) as usize];
                let answer = endpoint.connection.get(path, &[("authorization", &endpoint.key)]).await?;
                let is_right = answer.status == StatusCode::OK && answer.body.starts_with(expected.as_bytes());
                ensure!(is_right, "{}: {}", answer.status, String::from_utf8_lossy(&answer.body));
                Ok(())
            }
        };
        let cpu_before = ring_cpu_seconds(&ring)?;
        let load = drive(clients, Duration::from_secs(seconds), u64::MAX, read).await?;
        result[level] = figures(load, ring_cpu_seconds(&ring)? - cpu_before);
    }
    Ok(result)
}
