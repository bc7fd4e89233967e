//! A large registry: resolution, filtered pages, a restart, and new replicas that catch up from the log and from a
//! snapshot. Every response is checked.

mod filters;
mod model;

use super::http::{Load, Request, drive, request};
use super::idle::peak_mib;
use super::resolve::{METRIC, api_endpoint, resolution, scattered};
use super::{histogram_bound, scrape, tails};
use crate::ring::{Ring, RingOptions, causeway, files_below, until};
use anyhow::{Context as _, ensure};
use cpi::dictionary::Dictionary;
use model::{ENTERPRISES, Item, enterprise};
use node_cli::Client;
use serde_json::{Value, json};
use std::io::Write as _;
use std::time::{Duration, Instant};

/// Identifiers per request: the API's limit.
const BATCH: usize = 500;
const WRITERS: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(3_600);
/// Resolutions per second, and their number. They are drawn from the whole registry, so few hit a cache.
const RATE: f64 = 4_000.0;
const RESOLUTIONS: u64 = 24_000;
/// Makes a node take a snapshot after little more than a mebibyte of entries, and purge its whole log.
const PURGING: &str = "\n[registry]\nsnapshot_log_bytes = 1048576\nlog_entries_kept = 0\n";
/// Enough registrations to exceed that size.
const PURGING_WRITES: usize = 10_000;

/// Fills one node with `count` identifiers, of which `pool_percent` are pools and the rest chips, and measures it.
pub async fn run(count: u64, pool_percent: u64) -> anyhow::Result<Value> {
    ensure!(count >= PURGING_WRITES as u64, "expected at least {PURGING_WRITES} identifiers");
    let dictionary = Dictionary::first();
    let mut items = model::generate(&dictionary, count, pool_percent)?;
    let options = RingOptions { nodes: 1, backend: "fake", ..RingOptions::production() };
    let mut ring = Ring::start(options.clone()).await?;
    let mut result = json!({ "identifiers": count, "pool_percent": pool_percent });
    let mut report = |phase: &str, figures: Value| {
        eprintln!("{phase}: {figures}");
        result[phase] = figures;
    };
    report("fill", fill(&ring, &items).await?);

    items.sort_by(|a, b| a.text.cmp(&b.text));
    let client = ring.client(0)?;
    report("first_search_after_fill_ms", json!(filters::first_page_ms(&client, &items).await?));
    report("resolve", resolve(&ring, &items).await?);
    report("search", filters::measure(&client, &items).await?);
    report("peak_mib", json!(peak(&ring, 0)?));

    let begun = Instant::now();
    ring.kill_and_restart(0).await?;
    let ready_s = begun.elapsed().as_secs_f64();
    let first_search_ms = filters::first_page_ms(&ring.client(0)?, &items).await?;
    report("restart", json!({ "ready_s": ready_s, "first_search_ms": first_search_ms }));

    report("join", join(&mut ring, &options, &items).await?);
    purge_logs(&mut ring, &items).await?;
    report("join_after_purge", join(&mut ring, &options, &items).await?);
    Ok(result)
}

fn peak(ring: &Ring, at: usize) -> anyhow::Result<f64> {
    peak_mib(ring.nodes[at].pid().context("the node is not running")?)
}

async fn status(client: &Client) -> Value {
    client.get("/v1/registry", Vec::new()).await.unwrap_or_default()
}

async fn fill(ring: &Ring, items: &[Item<'_>]) -> anyhow::Result<Value> {
    let codes: Vec<String> = (0..ENTERPRISES).map(enterprise).collect();
    let mut arguments = vec!["member", "enterprises", "r0"];
    arguments.extend(codes.iter().flat_map(|code| ["--enterprise", code.as_str()]));
    let granted = causeway(&ring.nodes[0].data_dir, &arguments)?;
    ensure!(granted.status.success(), "{}", String::from_utf8_lossy(&granted.stderr));

    let (begun, client) = (Instant::now(), ring.client(0)?);
    register(ring, items).await?;
    let is_full = || async { status(&client).await["identifiers"] == items.len() };
    until(Duration::from_secs(20), is_full).await.context("some identifiers were refused")?;
    let seconds = begun.elapsed().as_secs_f64();
    let files = files_below(&ring.nodes[0].data_dir.join("registry/state/00000001"));
    let bytes: u64 = files.iter().filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum();
    Ok(json!({ "seconds": seconds, "state_mib": bytes >> 20, "peak_mib": peak(ring, 0)? }))
}

async fn register(ring: &Ring, items: &[Item<'_>]) -> anyhow::Result<()> {
    let (address, key) = api_endpoint(ring, 0)?;
    let batch = |items: &[Item<'_>]| {
        let texts: Vec<&str> = items.iter().map(|item| item.text.as_str()).collect();
        request("POST", "/v1/identifiers:register", &key, &[], &json!({ "cpis": texts }).to_string())
    };
    let requests: Vec<Request> = items.chunks(BATCH).map(batch).collect();
    let next = move |connection: usize, sent: u64| requests.get(sent as usize * WRITERS + connection).cloned();
    let sent = drive(address, Load { connections: WRITERS, time: TIMEOUT, rate: None }, next).await?;
    ensure!(sent.errors == 0, "{} requests failed: {:?}", sent.errors, sent.example);
    Ok(())
}

/// Resolves random identifiers at a fixed rate, then one at a time. The first latency includes the load generator's
/// timer, which ticks once a millisecond.
async fn resolve(ring: &Ring, items: &[Item<'_>]) -> anyhow::Result<Value> {
    let (address, key) = api_endpoint(ring, 0)?;
    let mut result = json!({});
    for (name, connections, rate) in [("at_a_fixed_rate", 16, Some(RATE)), ("one_at_a_time", 1, None)] {
        let draw = |number: u64| scattered(number + connections as u64 * RESOLUTIONS) % items.len() as u64;
        let requests = (0..RESOLUTIONS).map(|number| resolution(&key, &items[draw(number) as usize].text));
        let requests: Vec<Request> = requests.collect::<Result<_, _>>()?;
        let next = move |connection: usize, sent: u64| requests.get(sent as usize * connections + connection).cloned();
        let before = scrape(address, &key).await?;
        let resolved = drive(address, Load { connections, time: TIMEOUT, rate }, next).await?;
        ensure!(resolved.errors == 0, "{} resolutions failed: {:?}", resolved.errors, resolved.example);
        let server = histogram_bound(&before, &scrape(address, &key).await?, METRIC, 0.99);
        result[name] = json!({
            "per_second": resolved.per_second(),
            "client": tails(resolved.us),
            "server_p99_seconds_at_most": server,
        });
    }
    Ok(result)
}

/// Adds a node, and times it from its invitation until it has the founder's state hash. The peaks include one search.
async fn join(ring: &mut Ring, options: &RingOptions, items: &[Item<'_>]) -> anyhow::Result<Value> {
    let (at, begun) = (ring.add_node(options)?, Instant::now());
    ring.admit(at, 0).await?;
    let client = ring.nodes[at].wait_up(TIMEOUT).await?;
    let founder = ring.client(0)?;
    loop {
        let (theirs, ours) = (status(&founder).await, status(&client).await);
        if ours["identifiers"] == items.len() && ours["state_hash"] == theirs["state_hash"] {
            break;
        }
        ensure!(begun.elapsed() < TIMEOUT && ring.nodes[at].ended()?.is_none(), "{}", ring.nodes[at].last_words());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let seconds = begun.elapsed().as_secs_f64();
    filters::first_page_ms(&ring.client(at)?, items).await?;
    // Installing a snapshot starts a new generation of the state.
    let generation = std::fs::read_to_string(ring.nodes[at].data_dir.join("registry/state/CURRENT_GENERATION"))?;
    Ok(json!({
        "seconds": seconds,
        "from": if generation.trim() == "1" { "log" } else { "snapshot" },
        "peak_mib": peak(ring, at)?,
        "founder_peak_mib": peak(ring, 0)?,
    }))
}

/// Makes every node purge its log, so that the next one needs a snapshot.
async fn purge_logs(ring: &mut Ring, items: &[Item<'_>]) -> anyhow::Result<()> {
    for at in 0..ring.nodes.len() {
        std::fs::File::options().append(true).open(&ring.nodes[at].config)?.write_all(PURGING.as_bytes())?;
        ring.kill_and_restart(at).await?;
    }
    let before = status(&ring.client(0)?).await["applied_index"].as_u64();
    // Repeated registrations grow the log and change no identifier.
    register(ring, &items[..PURGING_WRITES]).await?;
    for at in 0..ring.nodes.len() {
        let client = ring.client(at)?;
        let is_purged = || async { status(&client).await["snapshot_index"].as_u64() >= before };
        until(Duration::from_secs(60), is_purged).await.context("no snapshot was taken")?;
    }
    Ok(())
}
