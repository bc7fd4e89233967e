//! The clients. They start calls at fixed rates whether or not earlier ones return, so an outage cannot lower the number
//! of calls that it affects. They use users' tokens and tasks' tickets, never a node's API key.

use super::calls::Calls;
use super::cluster::{Cluster, Endpoints};
use super::{MEMBERS, eventually};
use crate::history::Recorder;
use crate::ring::{identifier, items, output, shell_task};
use anyhow::{Context as _, ensure};
use node_cli::{Client, Extra};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::sleep;

/// The time until a task's first poll. It doubles with each poll.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(8);
/// The script's exit code if it cannot write its result. The task is then retried.
const WRITE_FAILED: u32 = 75;

/// A task whose submission was acknowledged.
#[derive(Debug, Clone)]
pub struct Task {
    /// The node that acknowledged it.
    pub origin: usize,
    /// Its name, with which its result begins.
    pub name: String,
    /// The result that a client downloaded.
    pub result: Option<String>,
}

/// What the nodes have acknowledged to the clients.
#[derive(Debug, Default, Clone)]
pub struct Acknowledged {
    /// Identifiers that were committed or accepted as pending.
    pub identifiers: BTreeSet<String>,
    /// By id.
    pub tasks: BTreeMap<String, Task>,
    /// Receipts that were shown as confirmed.
    pub receipts: Vec<Value>,
}

/// The state that all clients share.
pub struct Load {
    /// The count of calls.
    pub calls: Calls,
    /// By node, the identifier that it owns and the clients revise.
    pub recorders: Vec<Recorder>,
    /// By node, a client with a user's token.
    pub clients: Vec<Client>,
    endpoints: Endpoints,
    acknowledged: Mutex<Acknowledged>,
    stopping: AtomicBool,
}

/// Creates a user who submits to one project, and who may register identifiers and read receipts. Returns its token.
async fn create_user(admin: &Client) -> anyhow::Result<String> {
    admin.post("/v1/projects", json!({ "name": "soak" })).await?;
    admin.post("/v1/users", json!({ "name": "soak" })).await?;
    admin.post("/v1/roles", json!({ "name": "soak", "permissions": ["identifiers", "cost"] })).await?;
    admin.post("/v1/grants", json!({ "role": "soak", "user": "soak" })).await?;
    admin.post("/v1/grants", json!({ "role": "submitter", "user": "soak", "project": "soak" })).await?;
    let issued = admin.post("/v1/tokens", json!({ "user": "soak" })).await?;
    Ok(issued["token"].as_str().context("no token")?.to_owned())
}

/// A task for one of two regions. Its result names its attempt, and one in eight outlasts a lease.
fn draw_task(random: &mut ChaCha8Rng, name: &str) -> Value {
    let first = random.random_range(0..MEMBERS);
    let regions = [first, (first + random.random_range(1..MEMBERS)) % MEMBERS].map(|at| format!("r{at}"));
    let seconds = if random.random_ratio(1, 8) { 8.0 } else { 0.3 };
    let script = format!("sleep {seconds}; printf '{name} %s' \"$CAUSEWAY_FENCE\" > out || exit {WRITE_FAILED}");
    let mut document = shell_task(name, &script, &[&regions[0], &regions[1]]);
    document["max_runtime"] = json!("600s");
    document["retry"] = json!({ "max_attempts": 20, "on_exit": [WRITE_FAILED] });
    document
}

/// Whether a task is in a final state.
pub fn has_ended(task: &Value) -> bool {
    ["succeeded", "failed", "cancelled"].iter().any(|state| task["state"] == *state)
}

impl Load {
    /// Creates the users and commits the identifiers that the clients revise.
    pub async fn prepare(cluster: &Cluster) -> anyhow::Result<Self> {
        let (endpoints, mut clients, mut recorders) = (cluster.endpoints(), Vec::new(), Vec::new());
        for at in 0..MEMBERS {
            let client = endpoints.client(at, &create_user(&cluster.admin(at)?).await?)?;
            // Identifier 0 is the pool's.
            let text = identifier(at, 1);
            eventually(async || {
                let view = client.post("/v1/identifiers", json!({ "cpi": text })).await?;
                ensure!(view["state"] == "active", "{text} is not committed");
                Ok(())
            })
            .await?;
            recorders.push(Recorder::new(&text)?);
            clients.push(client);
        }
        let (acknowledged, stopping) = (Mutex::default(), AtomicBool::new(false));
        Ok(Self { calls: Calls::new(), recorders, clients, endpoints, acknowledged, stopping })
    }

    /// What was acknowledged so far.
    pub fn acknowledged(&self) -> MutexGuard<'_, Acknowledged> {
        self.acknowledged.lock().expect("never poisoned")
    }

    /// Starts calls until `stop` completes, and then waits for those in flight. Each of the `rate` ticks in a second
    /// starts a read, every second one a revision, and every tenth a registration and a task.
    pub async fn run(self: Arc<Self>, seed: u64, rate: u32, mut stop: tokio::sync::oneshot::Receiver<()>) {
        let (mut random, mut ticks) =
            (ChaCha8Rng::seed_from_u64(!seed), tokio::time::interval(Duration::from_secs(1) / rate));
        let mut in_flight = tokio::task::JoinSet::new();
        for tick in 0u64.. {
            tokio::select! {
                _ = &mut stop => break,
                _ = ticks.tick() => {}
            }
            while let Some(ended) = in_flight.try_join_next() {
                ended.expect("clients do not panic");
            }
            let [owner, reader, writer, origin] = std::array::from_fn(|_| random.random_range(0..MEMBERS));
            in_flight.spawn(Arc::clone(&self).read(owner, reader));
            if tick.is_multiple_of(2) {
                in_flight.spawn(Arc::clone(&self).revise(writer));
            }
            if tick % 10 == 1 {
                in_flight.spawn(Arc::clone(&self).register(writer, tick + 1));
                let name = format!("soak-{}", tick / 10);
                let document = draw_task(&mut random, &name);
                in_flight.spawn(Arc::clone(&self).run_task(origin, name, document));
            }
        }
        self.stopping.store(true, Ordering::Relaxed);
        in_flight.join_all().await;
    }

    async fn read(self: Arc<Self>, owner: usize, first: usize) {
        self.calls.call("read", first, |at| self.recorders[owner].read(&self.clients[at])).await;
    }

    /// Only its owner can revise an identifier, so a client that fails over revises the next node's.
    async fn revise(self: Arc<Self>, first: usize) {
        self.calls.call("revise", first, |at| self.recorders[at].write(&self.clients[at])).await;
    }

    async fn register(self: Arc<Self>, first: usize, number: u64) {
        let load = &*self;
        let attempt = |at: usize| async move {
            let text = identifier(at, number);
            let view = load.clients[at].post("/v1/identifiers", json!({ "cpi": text })).await?;
            load.acknowledged().identifiers.insert(text);
            ensure!(view["state"] == "active", "the registration is {}", view["state"]);
            Ok(())
        };
        self.calls.call("register", first, attempt).await;
    }

    /// Submits a task, polls it until it ends, and fetches its result and its receipts.
    async fn run_task(self: Arc<Self>, first: usize, name: String, document: Value) {
        let (load, name, document) = (&*self, &name, &document);
        let submit = |at: usize| async move {
            let headers = vec![("idempotency-key", name.clone()), ("x-ticket", "true".to_owned())];
            let extra = Extra { body: Some(document.clone()), headers, ..Extra::default() };
            let task = load.clients[at].call(reqwest::Method::POST, "/v1/tasks", extra).await?;
            let id = task["id"].as_str().context("the task has no id")?.to_owned();
            load.acknowledged().tasks.insert(id.clone(), Task { origin: at, name: name.clone(), result: None });
            let part = |name: &str| task["ticket"][name].as_str().map(str::to_owned).context("the task has no ticket");
            Ok((at, id, part("ticket")?, part("key")?))
        };
        let Some((origin, id, ticket, key)) = self.calls.call("submit", first, submit).await else { return };
        let id = &id;
        let client_of = &|at: usize| match at == origin {
            true => anyhow::Ok(load.clients[at].clone()),
            false => Ok(load.endpoints.client(at, &ticket)?.with_task_key(Some(&key))),
        };

        let status = |at: usize| async move { Ok(client_of(at)?.get(&format!("/v1/tasks/{id}"), vec![]).await?) };
        let mut pause = POLL_INTERVAL;
        loop {
            sleep(pause).await;
            pause = (pause * 2).min(POLL_INTERVAL_MAX);
            match self.calls.call("status", origin, status).await {
                Some(task) if has_ended(&task) => break,
                _ if self.stopping.load(Ordering::Relaxed) => return,
                _ => {}
            }
        }

        // A custodian knows a file by another name than the origin does.
        let download = |at: usize| async move { output(&client_of(at)?, &status(at).await?, "out").await };
        if let Some(bytes) = self.calls.call("result", origin, download).await {
            let result = Some(String::from_utf8_lossy(&bytes).into_owned());
            self.acknowledged().tasks.insert(id.clone(), Task { origin, name: name.clone(), result });
        }

        sleep(POLL_INTERVAL).await;
        let receipts = |at: usize| async move {
            let receipts = items(&load.clients[at].get("/v1/receipts", vec![("task", Some(id.clone()))]).await?);
            ensure!(!receipts.is_empty(), "no receipt of task {id}");
            Ok(receipts)
        };
        let receipts = self.calls.call("receipt", origin, receipts).await.unwrap_or_default();
        self.acknowledged().receipts.extend(receipts.into_iter().filter(|receipt| receipt["state"] == "confirmed"));
    }

    /// Writes the registry's history and everything that was acknowledged as JSON.
    pub fn save(&self, path: &Path) -> anyhow::Result<()> {
        let history = |recorder: &Recorder| -> Vec<Value> {
            let call = |call: &crate::history::Operation| {
                json!({
                    "writes": call.writes,
                    "revision": call.revision,
                    "text": call.text,
                    "begun_s": call.begun.as_secs_f64(),
                    "ended_s": call.ended.map(|ended| ended.as_secs_f64()),
                })
            };
            recorder.history().iter().map(call).collect()
        };
        let Acknowledged { identifiers, tasks, receipts } = self.acknowledged().clone();
        let task = |(id, task): (String, Task)| json!({ "id": id, "origin": task.origin, "result": task.result });
        let saved = json!({
            "histories": self.recorders.iter().map(history).collect::<Vec<_>>(),
            "identifiers": identifiers,
            "tasks": tasks.into_iter().map(task).collect::<Vec<_>>(),
            "receipts": receipts,
        });
        Ok(std::fs::write(path, format!("{saved:#}\n"))?)
    }
}
