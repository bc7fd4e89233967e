//! A gang on workers of region r0 that saves and resumes on command, for `bench checkpoint` and the tests of engines.

mod link;

pub use link::Link;

use crate::bench::{scrape, series_sum};
use crate::ports::Port;
use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, Wait, command, ended, history, items, submit};
use crate::s3::{KEY_ID, SECRET};
use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Each rank runs the scripts that appear in its folder as `order`.
const PROGRAM: &str = "mkdir -p ck; touch started; \
    while sleep 0.1; do if [ -e order ]; then sh -e order || touch failed; rm order; fi; done";
pub(crate) const WORKERS_POOL: &str =
    "[[pools]]\nname = 'spare'\nbackend = 'workers'\nclass = 'GC'\nfirmness = 'held'\nidentifiers = []\nclasses = []";

/// The size of a save.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    /// Each has a worker.
    pub ranks: u64,
    /// Of all ranks together.
    pub bytes: u64,
    /// Of all ranks together.
    pub files: u64,
}

/// The `[storage]` section for the bucket `chunks` of a test's S3 server.
pub fn s3_section(port: u16) -> String {
    format!("[storage]\nurl = 's3://chunks/site'\nendpoint = 'http://127.0.0.1:{port}'\n")
}

struct Worker {
    name: String,
    process: Child,
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The federation and its running task. The last region is the task's origin.
pub struct Gang {
    workers: Vec<Worker>,
    /// The regions.
    pub ring: Ring,
    /// Carries everything between the workers and their node.
    pub link: Arc<Link>,
    shape: Shape,
    task: String,
    workers_joined: u64,
    _port: Port,
}

impl Gang {
    /// `storage` is the provider's `[storage]` section, or empty.
    pub async fn start(options: RingOptions, storage: &str, shape: Shape) -> anyhow::Result<Self> {
        let port = Port::take()?;
        let each = vec![format!("{storage}[adapters.remote]\nlisten = '127.0.0.1:{}'", port.number)];
        let ring = Ring::start(RingOptions { each, pools: vec![Some(WORKERS_POOL.to_owned())], ..options }).await?;
        ring.put_secret(
            0,
            "storage/s3",
            format!("AWS_ACCESS_KEY_ID={KEY_ID}\nAWS_SECRET_ACCESS_KEY={SECRET}").as_bytes(),
        )?;

        let link = Link::to(port.number)?;
        let mut gang =
            Self { workers: Vec::new(), ring, link, shape, task: String::new(), workers_joined: 0, _port: port };
        gang.join_workers().await?;
        gang.wait("a working engine", async || gang.engine().await["problem"].is_null()).await?;

        let document = json!({
            "name": "train",
            "command": ["/bin/sh", "-c", PROGRAM],
            "ranks": shape.ranks,
            "resources": { "cpu": 1, "memory": "1 GiB", "storage": gang.storage_bytes() },
            "placement": { "regions": ["r0"] },
            "checkpoint": { "path": "ck", "every": "1s" },
            "max_runtime": "12h",
        });
        let accepted =
            submit(&gang.ring.client(gang.origin())?, &document, "train").await.map_err(|error| anyhow!("{error}"))?;
        gang.follow(&accepted).await?;
        Ok(gang)
    }

    fn origin(&self) -> usize {
        self.ring.nodes.len() - 1
    }

    fn storage_bytes(&self) -> u64 {
        2 * (self.shape.bytes + self.shape.files * 4096) + (64 << 20)
    }

    async fn get(&self, at: usize, path: &str) -> Value {
        let Ok(client) = self.ring.client(at) else { return Value::Null };
        client.get(path, Vec::new()).await.unwrap_or_default()
    }

    fn cli(&self, at: usize, arguments: &[&str]) -> anyhow::Result<Value> {
        let done = command(&self.ring.nodes[at].data_dir, arguments)?.arg("-o=json").output()?;
        ensure!(done.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
        Ok(serde_json::from_slice(&done.stdout).unwrap_or_default())
    }

    /// The origin's list of the task's checkpoints.
    pub async fn checkpoints(&self) -> Value {
        self.get(self.origin(), &format!("/v1/tasks/{}/checkpoints", self.task)).await
    }

    /// The provider's view of its storage engine.
    pub async fn engine(&self) -> Value {
        self.get(0, "/v1/storage").await["engine"].clone()
    }

    /// Waits for a condition. A timeout's error has the task's history.
    pub async fn wait(&self, what: &str, condition: impl AsyncFn() -> bool) -> anyhow::Result<()> {
        let limit = WAIT_TIMEOUT + Duration::from_secs((self.shape.bytes >> 20) + self.shape.files / 100);
        let mut wait = Wait::new(what, &self.ring.nodes).at_most(limit);

        while !condition().await {
            if let Err(error) = wait.pause("false").await {
                let events = history(&self.ring.client(self.origin())?, &self.task).await.unwrap_or_default();
                bail!("{error}\n{}\n{}", self.engine().await, events.join("\n"));
            }
        }
        Ok(())
    }

    async fn join_workers(&mut self) -> anyhow::Result<()> {
        for _ in 0..self.shape.ranks {
            let name = format!("w{}", self.workers_joined);
            self.workers_joined += 1;

            let invitation =
                self.cli(0, &["worker", "invite", "--address", &format!("127.0.0.1:{}", self.link.port)])?;
            let token = invitation["token"].as_str().context("a token")?;
            let process = command(&self.ring.nodes[0].data_dir, &["worker", "join", token, "--name", &name])?
                .args(["--foreground", "--cores=1", "--memory=2G"])
                .arg(format!("--storage={}GiB", (self.storage_bytes() >> 30) + 1))
                .arg("--dir")
                .arg(self.ring.folder().join(&name))
                .stdout(Stdio::null())
                .stderr(fs::File::create(self.ring.folder().join(format!("{name}.log")))?)
                .spawn()?;
            self.workers.push(Worker { name, process });
        }

        let are_ready = async || {
            let workers = items(&self.get(0, "/v1/workers").await);
            workers.iter().filter(|worker| worker["state"] == "ready").count() == self.workers.len()
        };
        self.wait("the workers", are_ready).await?;

        // An origin in another region charges, so it can use only a pool that has a price.
        self.cli(0, &["pool", "change", "workers", "--core-price", "0"])?;

        let are_offered = async || {
            let pools = items(&self.get(self.origin(), "/v1/pools").await);
            let has_room = |pool: &Value| pool["classes"][0]["servers"].as_u64() >= Some(self.shape.ranks);
            pools.iter().any(|pool| pool["name"] == "workers" && pool["cordoned"] == false && has_room(pool))
        };
        self.wait("the origin to know the workers", are_offered).await
    }

    /// Waits until all ranks of a submitted task run.
    async fn follow(&mut self, task: &Value) -> anyhow::Result<()> {
        self.task = task["id"].as_str().with_context(|| format!("no id in {task}"))?.to_owned();
        let status = async || self.get(self.origin(), &format!("/v1/tasks/{}", self.task)).await;
        let are_running = || self.rank_folders().len() == self.workers.len();

        self.wait("the ranks", async || are_running() || status().await["state"] == "failed").await?;
        ensure!(are_running(), "the task has failed: {}", status().await["reason"]);
        Ok(())
    }

    /// The working folders of the ranks. Each has its checkpoint in `ck`.
    pub fn rank_folders(&self) -> Vec<PathBuf> {
        let runs =
            self.workers.iter().flat_map(|worker| fs::read_dir(self.ring.folder().join(&worker.name).join("runs")));
        runs.flatten()
            .flatten()
            .map(|run| run.path().join("work"))
            .filter(|work| work.join("started").exists())
            .collect()
    }

    /// Runs a script in all ranks.
    async fn order(&self, script: &str) -> anyhow::Result<()> {
        let folders = self.rank_folders();
        ensure!(folders.len() == self.workers.len(), "the ranks have ended");
        for folder in &folders {
            fs::write(folder.join("draft"), script)?;
            fs::rename(folder.join("draft"), folder.join("order"))?;
        }

        self.wait(script, async || folders.iter().all(|folder| !folder.join("order").exists())).await?;
        let has_succeeded = |folder: &PathBuf| folder.join("started").exists() && !folder.join("failed").exists();
        ensure!(folders.iter().all(has_succeeded), "a rank failed at: {script}");
        Ok(())
    }

    /// Saves fresh random bytes. Returns the time from the complete folder to the listed checkpoint.
    pub async fn save(&self) -> anyhow::Result<Duration> {
        let Shape { ranks, bytes, files } = self.shape;
        let split = format!("split -d -a7 -b {}", bytes.div_ceil(files));
        self.order(&format!("mkdir next; head -c {} /dev/urandom | {split} - next/", bytes / ranks)).await?;

        let took =
            self.save_after("mkdir -p ck/$CAUSEWAY_RANK; mv ck/$CAUSEWAY_RANK old; mv next ck/$CAUSEWAY_RANK").await?;
        self.order("rm -r old").await?;
        Ok(took)
    }

    /// Runs a script that changes `ck`, and returns the time until the origin lists a new checkpoint of all ranks.
    pub async fn save_after(&self, script: &str) -> anyhow::Result<Duration> {
        let newest = async || self.checkpoints().await["items"][0].clone();
        let before = newest().await;
        self.order(script).await?;

        let began = Instant::now();
        let is_saved = async || {
            let now = newest().await;
            now["sequence"] != before["sequence"] && now["size_bytes"].as_u64() >= Some(self.shape.bytes)
        };
        self.wait("a checkpoint", is_saved).await?;
        Ok(began.elapsed())
    }

    /// Cancels the task, retries it on new workers, and checks that every rank has all shards. Returns the time from
    /// the retry to the start of the ranks.
    pub async fn resume_elsewhere(&mut self) -> anyhow::Result<Duration> {
        const SUM: &str = "sum() { echo $1 $(find ck/$1 -type f | sort | xargs cat | cksum); }";
        self.order(&format!("{SUM}; sum $CAUSEWAY_RANK > sum")).await?;
        let mut check = format!("{SUM}\n");
        for folder in self.rank_folders() {
            let sum = fs::read_to_string(folder.join("sum"))?;
            check.push_str(&format!("set -- {}; test \"$(sum $1)\" = \"$*\"\n", sum.trim()));
        }

        self.cli(self.origin(), &["task", "cancel", "--yes", &self.task])?;
        ended(&self.ring.client(self.origin())?, &self.task, 10 * WAIT_TIMEOUT).await?;
        for worker in std::mem::take(&mut self.workers) {
            self.cli(0, &["worker", "drain", "--no-wait", &worker.name])?;
        }
        self.join_workers().await?;

        let retried = self.cli(self.origin(), &["task", "retry", &self.task])?;
        let began = Instant::now();
        self.follow(&retried).await?;
        let took = began.elapsed();

        self.order(&check).await?;
        Ok(took)
    }

    /// The bytes that the provider's node has exchanged with its workers and with its engine.
    pub async fn bytes_through_node(&self) -> anyhow::Result<u64> {
        let data_dir = &self.ring.nodes[0].data_dir;
        let node: Value = serde_json::from_slice(&fs::read(data_dir.join("node.json"))?)?;
        let address = node["url"].as_str().context("a URL")?.trim_start_matches("http://").parse()?;

        let metrics = scrape(address, fs::read_to_string(data_dir.join("api.key"))?.trim()).await?;
        Ok(self.link.bytes() + series_sum(&metrics, "causeway_storage_engine_bytes_total") as u64)
    }
}
