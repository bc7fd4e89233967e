//! One region with many workers and many lasting runs: the memory and CPU use of its node once all have started.

pub mod chips;
mod stand_in;

use self::stand_in::{Counts, StandIn};
use super::idle::{cpu_seconds, peak_mib, resident_mib};
use crate::ports::Port;
use crate::ring::{Ring, RingOptions, shell_task, submit, until};
use adapter_host::WORKER_POOL;
use adapter_host::enrolment::{WorkerToken, enrol};
use adapter_protocol::plugin::{Dial, serve_dialled};
use anyhow::Context as _;
use cpi::resource::{PoolSpec, Quantity, ServerClass};
use futures::{StreamExt as _, TryStreamExt as _};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use node_cli::Client;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const POOL: &str = "[[pools]]
name = 'machines'
backend = 'workers'
class = 'GC'
firmness = 'held'
identifiers = []
classes = []
price = { currency = 'CNY', cpu_core_hour_micro = 100000, memory_gib_hour_micro = 1000, chip_hour_micro = 0 }";
const REQUESTS_AT_ONCE: usize = 16;
const FILL_TIMEOUT: Duration = Duration::from_secs(1_800);

/// Starts `runs` runs of one core on `workers` stand-ins that have just enough cores, and then measures for `seconds`.
pub async fn run(workers: u64, runs: u64, seconds: u64) -> anyhow::Result<Value> {
    // The node inherits the limit.
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
    let port = Port::take()?;
    let extra = format!("[adapters.remote]\nlisten = '127.0.0.1:{}'", port.number);
    let options = RingOptions { nodes: 1, extra, pools: vec![Some(POOL.to_owned())], ..RingOptions::production() };
    let ring = Ring::start(options).await?;
    let (client, pid) = (ring.client(0)?, ring.nodes[0].pid().context("the node has ended")?);
    let (counts, stop) = (Arc::new(Counts::default()), CancellationToken::new());
    let _disconnect = stop.clone().drop_guard();

    let (begun, pool) = (Instant::now(), pool_of(runs.div_ceil(workers).max(1))?);
    let mut stand_ins = Vec::new();
    let enrolments = futures::stream::iter(0..workers).map(|number| enrolled(&client, ring.folder(), number));
    let mut enrolments = enrolments.buffer_unordered(REQUESTS_AT_ONCE);
    while let Some(dial) = enrolments.try_next().await? {
        let (stand_in, stop) = (StandIn::new(pool.clone(), Arc::clone(&counts)), stop.clone());
        stand_ins.push(stand_in.clone());
        tokio::spawn(async move { serve_dialled(stand_in, &dial, stop).await });
    }
    until(FILL_TIMEOUT, || async { ready_workers(&client).await.is_ok_and(|ready| ready == workers) }).await?;
    let is_offered = |pools: Value| pools["items"][0]["classes"][0]["servers"] == workers;
    until(FILL_TIMEOUT, || async { client.get("/v1/pools", Vec::new()).await.is_ok_and(is_offered) }).await?;
    let (enrol_s, without_runs_mib) = (begun.elapsed().as_secs_f64(), resident_mib(pid)?);

    let begun = Instant::now();
    let submissions = futures::stream::iter(0..runs).map(|number| start_run(&client, number));
    submissions.buffer_unordered(REQUESTS_AT_ONCE).try_collect::<()>().await?;
    until(FILL_TIMEOUT, || async { running(&client).await.is_ok_and(|running| running == runs) }).await?;
    let start_s = begun.elapsed().as_secs_f64();
    eprintln!("all runs have started at the node with pid {pid}");

    let (begun, before, mut resident) = (Instant::now(), cpu_seconds(pid)?, vec![resident_mib(pid)?]);
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_secs(seconds) / 4).await;
        resident.push(resident_mib(pid)?);
    }
    let cores = (cpu_seconds(pid)? - before) / begun.elapsed().as_secs_f64();
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    Ok(json!({
        "workers": workers,
        "runs": runs,
        "seconds": seconds,
        "enrol_s": enrol_s,
        "start_s": start_s,
        "cores": cores,
        "without_runs_mib": without_runs_mib,
        "resident_mib": resident,
        "peak_mib": peak_mib(pid)?,
        "still_running": running(&client).await?,
        "still_leased": stand_ins.iter().map(StandIn::leased).sum::<u64>(),
        "connections": count(&counts.connections),
        "starts": count(&counts.starts),
        "renewals": count(&counts.renewals),
        "late_renewals": count(&counts.late_renewals),
    }))
}

/// What a worker with that many cores reports.
fn pool_of(cores: u64) -> anyhow::Result<PoolSpec> {
    let class = ServerClass {
        name: WORKER_POOL.to_owned(),
        cpu_model: String::new(),
        chip: None,
        per_server: Quantity { cpu_milli: cores * 1000, memory_bytes: 1 << 38, storage_bytes: 1 << 40, chip_milli: 0 },
        servers: 1,
    };
    Ok(serde_json::from_value(json!({
        "name": WORKER_POOL,
        "backend": "local",
        "class": "GC",
        "firmness": "held",
        "identifiers": [],
        "classes": [class],
    }))?)
}

/// Enrols a worker, and keeps its certificate in `folder`.
async fn enrolled(client: &Client, folder: &Path, number: u64) -> anyhow::Result<Dial> {
    let name = format!("w{number}");
    let invitation = client.post("/v1/workers:invite", json!({ "pool": "machines" })).await?;
    let token = WorkerToken::decode(invitation["token"].as_str().context("the invitation has no token")?)?;
    let (enrolled, _) = enrol(&token, &name).await?;
    let write = |kind: &str, text: &str| {
        let path = folder.join(format!("{name}.{kind}"));
        std::fs::write(&path, text)?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).map(|()| path)
    };
    let (ca, cert) = (write("ca", &enrolled.ca_pem)?, write("cert", &enrolled.cert_pem)?);
    Ok(Dial { address: token.address.clone(), ca, cert, key: write("key", &enrolled.key_pem)? })
}

async fn ready_workers(client: &Client) -> anyhow::Result<u64> {
    let (mut ready, mut token) = (0, None);
    loop {
        let page = client.get("/v1/workers", vec![("limit", Some("1000".to_owned())), ("page_token", token)]).await?;
        ready += page["items"].as_array().into_iter().flatten().filter(|it| it["state"] == "ready").count() as u64;
        token = page["next_page_token"].as_str().map(str::to_owned);
        if token.is_none() {
            return Ok(ready);
        }
    }
}

async fn start_run(client: &Client, number: u64) -> anyhow::Result<()> {
    let name = format!("run-{number}");
    let mut document = shell_task(&name, "sleep infinity", &[]);
    document["outputs"] = json!([]);
    document["max_runtime"] = json!("24h");
    document["resources"]["cpu"] = json!(1);
    submit(client, &document, &name).await?;
    Ok(())
}

async fn running(client: &Client) -> anyhow::Result<u64> {
    let counts = client.get("/v1/tasks:counts", Vec::new()).await?;
    counts["states"]["running"].as_u64().context("the counts lack the running tasks")
}
