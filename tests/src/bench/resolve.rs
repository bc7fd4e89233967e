//! Identifier resolution over HTTP from a node's local replica. Measures peak throughput (the load generator shares the
//! cores), server-side latency at half that rate, and latency after a restart with a cold page cache.

use super::http::{Load, Request, drive, request};
use super::{histogram_bound, scrape, tails};
use crate::ring::{Ring, RingOptions, files_below, identifier};
use anyhow::{Context as _, bail};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use node_api::auth::read_key;
use node_api::node_file::NodeFile;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The histogram of the time that a resolution takes in the node.
pub(super) const METRIC: &str = "causeway_resolve_duration_seconds";
/// Number of sequential cold resolutions; few enough that most of them read the disk.
const COLD: u64 = 500;

/// A node's HTTP address and API key.
pub fn api_endpoint(ring: &Ring, at: usize) -> anyhow::Result<(SocketAddr, String)> {
    let file = NodeFile::read(&ring.nodes[at].data_dir.join("node.json"))?;
    let address = file.url.rsplit('/').next().context("a URL")?.parse()?;
    Ok((address, read_key(&file.api_key_file)?.to_string()))
}

/// Hashes a counter into a pseudorandom number, at negligible cost per request.
///
/// Source: SplitMix64; Steele, Lea and Flood, "Fast splittable pseudorandom number generators", OOPSLA 2014.
pub(super) fn scattered(number: u64) -> u64 {
    let mut bits = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// A request that resolves `text`. Its response must start with that identifier's key and text.
pub(super) fn resolution(api_key: &str, text: &str) -> Result<Request, cpi::identifier::CpiError> {
    let key = cpi::identifier::Cpi::parse(text)?.stable_key();
    let response = format!("{{\"identifier\":{{\"key\":\"{key}\",\"cpi\":\"{text}\"");
    let body = json!({ "cpi": text }).to_string();
    Ok(Request { answer: response.into(), ..request("POST", "/v1/identifiers:resolve", api_key, &[], &body) })
}

/// Evicts the files under `folder` from the page cache.
fn forget(folder: &Path) -> anyhow::Result<()> {
    for path in files_below(folder) {
        let file = std::fs::File::open(&path)?;
        // Dirty pages cannot be evicted.
        file.sync_all()?;
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
    }
    Ok(())
}

/// Registers `count` identifiers at one node, then resolves random ones for `seconds` at full rate and at half rate.
pub async fn run(count: u64, seconds: u64, connections: usize) -> anyhow::Result<Value> {
    let mut ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::production() }).await?;
    let (address, key) = api_endpoint(&ring, 0)?;
    let writers = 64;
    let register = {
        let key = key.clone();
        move |connection: usize, sent: u64| {
            let number = 1 + sent * writers as u64 + connection as u64;
            let body = json!({ "cpi": identifier(0, number) }).to_string();
            (number <= count).then(|| request("POST", "/v1/identifiers", &key, &[], &body))
        }
    };
    let load = Load { connections: writers, time: Duration::from_secs(3600), rate: None };
    let registered = drive(address, load, register).await?;
    if registered.errors > 0 || registered.us.len() as u64 != count {
        bail!("{} of {count} were registered: {:?}", registered.us.len(), registered.example);
    }

    let requests = (1..=count).map(|number| resolution(&key, &identifier(0, number)));
    let requests: Vec<Request> = requests.collect::<Result<_, _>>()?;
    let requests = Arc::new(requests);
    let resolve = |seed: u64| {
        let requests = Arc::clone(&requests);
        move |connection: usize, sent: u64| {
            let draw = scattered(seed ^ ((connection as u64) << 40) ^ sent);
            requests.get((draw % requests.len().max(1) as u64) as usize).cloned()
        }
    };
    let time = Duration::from_secs(seconds);
    let full = drive(address, Load { connections, time, rate: None }, resolve(1)).await?;
    let half = full.per_second() / 2.0;
    let before = scrape(address, &key).await?;
    let load = Load { connections, time, rate: Some(half) };
    let calm = drive(address, load, resolve(2)).await?;
    let after = scrape(address, &key).await?;

    ring.nodes[0].kill()?;
    forget(&ring.nodes[0].data_dir)?;
    ring.nodes[0].start()?;
    ring.ready(0).await?;
    let (address, _) = api_endpoint(&ring, 0)?;
    let draw = resolve(3);
    let load = Load { connections: 1, time, rate: None };
    let cold = drive(address, load, move |at, sent| if sent < COLD { draw(at, sent) } else { None }).await?;
    Ok(json!({
        "identifiers": count,
        "registered_per_second": registered.per_second(),
        "resolved_per_second": full.per_second(),
        "errors": full.errors + calm.errors + cold.errors,
        "latency_at_full_speed": tails(full.us),
        "half_rate_per_second": calm.us.len() as f64 / calm.seconds,
        "latency_at_half_speed": tails(calm.us),
        "latency_from_a_cold_store": tails(cold.us),
        "server_p99_seconds_at_most": histogram_bound(&before, &after, METRIC, 0.99),
        "server_p50_seconds_at_most": histogram_bound(&before, &after, METRIC, 0.5),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_draws_are_roughly_uniform() {
        let mut drawn = [0u32; 100];
        for number in 0..100_000 {
            drawn[(scattered(number) % 100) as usize] += 1;
        }
        assert!(drawn.iter().all(|count| (800..1200).contains(count)), "{drawn:?}");
    }
}
