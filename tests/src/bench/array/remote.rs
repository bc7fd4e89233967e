//! The array in a container image, submitted at one region and run on the workers of another.

use super::{AT_ONCE, run_array};
use crate::bench::place::empty_task;
use crate::images::{Registry, podman, push, shell};
use crate::ports::Port;
use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, command, items, until};
use crate::saving::WORKERS_POOL;
use anyhow::{Context as _, ensure};
use node_cli::Client;
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};

const ORIGIN: usize = 0;
const PROVIDER: usize = 1;
const PROVIDER_REGION: &str = "r1";
/// The pool that the first invitation adds.
const POOL: &str = "workers";
const WORKERS: u64 = 2;
/// An element requests 64 MiB, so this limits each worker to its share of the elements in progress.
const WORKER_MEMORY_MIB: u64 = 64 * AT_ONCE / WORKERS;

/// A worker process with its own image store.
struct Worker {
    process: Child,
    engine_dir: PathBuf,
}

impl Worker {
    fn join(ring: &Ring, name: &str, registry: &Registry) -> anyhow::Result<Self> {
        // `worker join` has no option for the engine, and takes the first podman in `PATH`.
        let engine_dir = ring.folder().join(format!("{name}-engine"));
        fs::create_dir(&engine_dir)?;
        podman(&engine_dir, &[&registry.address])?;
        let search_path = format!("{}:{}", engine_dir.display(), std::env::var("PATH")?);

        let invitation: Value = serde_json::from_slice(&provider_cli(ring, &["worker", "invite", "-o=json"])?)?;
        let token = invitation["token"].as_str().context("the invitation has no token")?;

        let process = command(&ring.nodes[PROVIDER].data_dir, &["worker", "join", token, "--name", name])?
            .args(["--foreground", "--cores=1", "--storage=1GiB"])
            .arg(format!("--memory={WORKER_MEMORY_MIB}MiB"))
            .arg("--dir")
            .arg(ring.folder().join(name))
            .env("PATH", search_path)
            .stdout(Stdio::null())
            .stderr(fs::File::create(ring.folder().join(format!("{name}.log")))?)
            .spawn()?;
        Ok(Self { process, engine_dir })
    }

    fn has_image(&self) -> anyhow::Result<bool> {
        Ok(!shell(&self.engine_dir, "./podman images --quiet")?.is_empty())
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn provider_cli(ring: &Ring, arguments: &[&str]) -> anyhow::Result<Vec<u8>> {
    let done = command(&ring.nodes[PROVIDER].data_dir, arguments)?.output()?;
    ensure!(done.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
    Ok(done.stdout)
}

/// Starts the workers and waits until the origin can place tasks on all of them.
async fn start_workers(ring: &Ring, registry: &Registry) -> anyhow::Result<Vec<Worker>> {
    let mut workers = Vec::new();
    for number in 0..WORKERS {
        workers.push(Worker::join(ring, &format!("w{number}"), registry)?);
    }

    let client = ring.client(ORIGIN)?;
    let are_offered = || async {
        let pools = items(&client.get("/v1/pools", vec![]).await.unwrap_or_default());
        pools.iter().any(|pool| pool["name"] == POOL && pool["classes"][0]["servers"] == WORKERS)
    };
    until(WAIT_TIMEOUT, are_offered).await.context("waiting for the origin to list the workers")?;

    // The runs are billed, as on the single node.
    provider_cli(ring, &["pool", "change", POOL, "--core-price", "0.1", "--currency", "CNY"])?;
    let is_priced = || async {
        let pools = items(&client.get("/v1/pools", vec![]).await.unwrap_or_default());
        pools.iter().any(|pool| pool["name"] == POOL && pool["cpu_core_hour_micro"] == 100_000)
    };
    until(WAIT_TIMEOUT, is_priced).await.context("waiting for the origin to list the price")?;
    Ok(workers)
}

/// Counts the elements of `array` that succeeded on the provider's workers.
async fn count_remote_elements(client: &Client, array: &str) -> anyhow::Result<u64> {
    let mut count = 0;
    let mut token = None;
    loop {
        let query = vec![("array", Some(array.to_owned())), ("limit", Some("1000".to_owned())), ("page_token", token)];
        let page = client.get("/v1/tasks", query).await?;
        for element in items(&page) {
            let place = &element["place"];
            if element["state"] == "succeeded" && place["region"] == PROVIDER_REGION && place["pool"] == POOL {
                count += 1;
            }
        }

        token = page["next_page_token"].as_str().map(str::to_owned);
        if token.is_none() {
            return Ok(count);
        }
    }
}

/// The seconds from the submission of `count` elements to their end, with the image already on every worker.
pub(super) async fn measure(count: u64) -> anyhow::Result<f64> {
    let folder = tempfile::tempdir()?;
    let registry = Registry::start(folder.path(), "").await?;
    let image = format!("{}/busybox:1", registry.address);
    podman(folder.path(), &[&registry.address])?;
    push(folder.path(), &image)?;

    // Neither node runs tasks on its own machine.
    let pools = vec![Some(WORKERS_POOL.to_owned()); 2];
    let port = Port::take()?;
    let each = vec![String::new(), format!("[adapters.remote]\nlisten = '127.0.0.1:{}'", port.number)];
    let ring = Ring::start(RingOptions { nodes: 2, each, pools, ..RingOptions::production() }).await?;
    let workers = start_workers(&ring, &registry).await?;
    let client = ring.client(ORIGIN)?;

    let mut document = empty_task(None);
    document["image"] = json!(image);
    document["placement"]["regions"] = json!([PROVIDER_REGION]);

    run_array(&client, document.clone(), "first", AT_ONCE).await?;
    for worker in &workers {
        ensure!(worker.has_image()?, "the warm-up pulled no image into {}", worker.engine_dir.display());
    }

    let array = run_array(&client, document, "measured", count).await?;
    let remote = count_remote_elements(&client, &array.id).await?;
    ensure!(remote == count, "{remote} of {count} elements ran on the workers of {PROVIDER_REGION}");
    Ok(array.seconds)
}
