//! One region with many chips: whether the registry grows, and how long another region takes to resolve one.

use super::stand_in::StandIn;
use super::{FILL_TIMEOUT, POOL, REQUESTS_AT_ONCE, enrolled, pool_of};
use crate::ports::Port;
use crate::ring::{Ring, RingOptions, items, until};
use adapter_protocol::plugin::serve_dialled;
use anyhow::Context as _;
use cpi::resource::{ChipKind, ChipModel};
use futures::{StreamExt as _, TryStreamExt as _};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use node_cli::Client;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const CHIPS_PER_WORKER: u64 = 8;
const ROUND_TRIP: Duration = Duration::from_millis(30);
const SAMPLES: usize = 1_000;

/// Enrols `workers` stand-ins with eight chips each, and resolves a sample of the chips from a second region.
pub async fn run(workers: u64) -> anyhow::Result<Value> {
    // The node inherits the limit.
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;

    let port = Port::take()?;
    let own = format!("[adapters.remote]\nlisten = '127.0.0.1:{}'\n[identifiers]\nautomatic = true", port.number);
    let pools = vec![Some(POOL.to_owned())];
    let options = RingOptions { nodes: 2, each: vec![own], pools, rtt: ROUND_TRIP, ..RingOptions::production() };
    let ring = Ring::start(options).await?;
    let owner = ring.client(0)?;
    let other = ring.client(1)?;

    let mut pool = pool_of(64)?;
    pool.classes[0].chip = Some(ChipModel { model: "NVH800S80".to_owned(), kind: ChipKind::Gpu });
    pool.classes[0].per_server.chip_milli = CHIPS_PER_WORKER * 1000;

    let stop = CancellationToken::new();
    let _disconnect = stop.clone().drop_guard();
    let before = registered(&owner).await?;

    let enrolments = futures::stream::iter(0..workers).map(|number| enrolled(&owner, ring.folder(), number));
    // All are enrolled first. The node limits concurrent handshakes, and only a worker's dial is repeated.
    let dials: Vec<_> = enrolments.buffer_unordered(REQUESTS_AT_ONCE).try_collect().await?;
    for dial in dials {
        let stand_in = StandIn::new(pool.clone(), Arc::default());
        let stop = stop.clone();
        tokio::spawn(async move { serve_dialled(stand_in, &dial, stop).await });
    }

    let count = workers * CHIPS_PER_WORKER;
    until(FILL_TIMEOUT, || async { listed(&other).await.is_ok_and(|chips| chips.len() as u64 == count) }).await?;
    let chips = listed(&other).await?;
    until(FILL_TIMEOUT, || async { resolve(&other, &chips[0]).await.is_ok() }).await?;

    let mut times = Vec::new();
    for chip in chips.iter().step_by(chips.len().div_ceil(SAMPLES)) {
        let begun = Instant::now();
        resolve(&other, chip).await?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();

    let mut control_times = Vec::new();
    for _ in 0..times.len() {
        let begun = Instant::now();
        control(&other, &chips[0]).await?;
        control_times.push(begun.elapsed());
    }
    control_times.sort_unstable();

    let percentile_ms =
        |times: &[Duration], percent: usize| times[(times.len() - 1) * percent / 100].as_secs_f64() * 1e3;
    Ok(json!({
        "chips": count,
        "identifiers_before": before,
        "identifiers_after": registered(&owner).await?,
        "round_trip_ms": ROUND_TRIP.as_secs_f64() * 1e3,
        "resolve_p50_ms": percentile_ms(&times, 50),
        "resolve_p90_ms": percentile_ms(&times, 90),
        "resolve_p99_ms": percentile_ms(&times, 99),
        "resolve_max_ms": percentile_ms(&times, 100),
        "control_p50_ms": percentile_ms(&control_times, 50),
        "control_p90_ms": percentile_ms(&control_times, 90),
        "control_p99_ms": percentile_ms(&control_times, 99),
        "control_max_ms": percentile_ms(&control_times, 100),
    }))
}

async fn registered(client: &Client) -> anyhow::Result<u64> {
    let status = client.get("/v1/registry", Vec::new()).await?;
    status["identifiers"].as_u64().context("the registry's status lacks the number of identifiers")
}

async fn listed(client: &Client) -> anyhow::Result<Vec<Value>> {
    let query = vec![("pool", Some("machines".to_owned())), ("limit", Some("1000".to_owned()))];
    Ok(items(&client.list("/v1/chips", query, true).await?))
}

/// A call that takes the same way to the chip's owner, which refuses it without reading any chip.
async fn control(client: &Client, chip: &Value) -> anyhow::Result<()> {
    let query = vec![("region", chip["region"].as_str().map(str::to_owned)), ("pool", Some("missing".to_owned()))];
    let response = format!("{:?}", client.get("/v1/chips", query).await);
    anyhow::ensure!(response.contains("there is no pool missing"), "the owner did not refuse the call: {response}");
    Ok(())
}

async fn resolve(client: &Client, chip: &Value) -> anyhow::Result<()> {
    let resolved = client.post("/v1/identifiers:resolve", json!({ "cpi": chip["cpi"] })).await?;
    anyhow::ensure!(resolved["chip"]["server"] == chip["server"], "another chip was resolved: {resolved}");
    Ok(())
}
