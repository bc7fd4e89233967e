//! Runs that last through the upgrade of their origin, their provider and their third custodian, in every order.
//!
//! r0 is the origin, and r1 the provider. Every gap between two upgrades is longer than all timeouts together.

use super::{old_program, start_upgraded};
use crate::jobs::machines::Machine;
use crate::money::billing::{agreed, balance, cli};
use consensus_store::{RecordBatch, Records};
use e2e::ports::Port;
use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, contains, ended, has, history, items, output, shell_task, submit, timers,
};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Shortens every wait for a silent member, and how long a frozen run is kept. It also bounds a planned stop.
const OUTAGE_MS: u64 = 15_000;
/// A planned stop, a lease, the wait for a silent provider or the life of a frozen run, and a margin.
const GAP: Duration = Duration::from_millis(2 * OUTAGE_MS + 10_000);
const WORKERS: [&str; 2] = ["a", "b"];
/// Counts until it finds the file `go`, saves its count, and returns the longest pause between two steps in seconds.
/// If it is stopped, it notes that in its log and its checkpoint.
const COUNTER: &str = "mkdir -p state; trap 'echo stopped | tee state/end; exit 1' TERM; \
    touch started; n=0; longest=0; last=$(date +%s); until [ -e go ]; do \
    sleep 0.5; n=$((n + 1)); echo $n > state/shard-$CAUSEWAY_RANK; now=$(date +%s); \
    [ $((now - last)) -le $longest ] || longest=$((now - last)); last=$now; done; \
    [ ${CAUSEWAY_RANK:-0} != 0 ] || echo $longest > out";

/// Counts its runs in its checkpoint, adds a file when it is stopped, and returns what its last run had restored.
const RESUMING: &str = "mkdir -p state results; cp state/* results; n=$(( $(cat state/runs || echo 0) + 1 )); \
    echo $n > state/runs; trap 'echo $n > state/stopped; exit 0' TERM; touch run-$n; \
    until [ -e go ]; do sleep 0.1; done";

/// A federation of the last release, whose provider has two workers of that release.
struct Federation {
    workers: Vec<Machine>,
    ring: Ring,
    _port: Port,
}

impl Federation {
    async fn start() -> Self {
        Self::start_keeping(OUTAGE_MS, "").await
    }

    /// Keeps a frozen run for `frozen_ms_max`. `settings` are further keys of the section `negotiation`.
    async fn start_keeping(frozen_ms_max: u64, settings: &str) -> Self {
        let port = Port::take().unwrap();
        let options = RingOptions {
            program: old_program(),
            extra: format!("[negotiation]\nfrozen_ms_max = {frozen_ms_max}\n{settings}\n"),
            each: vec![String::new(), format!("[adapters.remote]\nlisten = '127.0.0.1:{}'", port.number)],
            timers: &[timers::LEASES, timers::ADOPTION, timers::REPLACEMENT, timers::RECEIPTS],
            ..RingOptions::default()
        };
        let ring = Ring::start(options).await.unwrap();

        let workers = WORKERS.map(|name| join_old_worker(&ring, name)).into();
        wait_for_workers(&ring).await;
        Self { workers, ring, _port: port }
    }

    /// Starts a checkpointed task of r0 with one attempt, and waits until it has saved.
    async fn run(&self, name: &str, region: &str, ranks: u32) -> String {
        let mut document = shell_task(name, COUNTER, &[region]);
        // Only the nodes' own pools have chips, and only the workers run gangs.
        match ranks {
            1 => document["resources"]["chips"] = json!({ "model": "NVH800S80", "count": 1 }),
            _ => document["ranks"] = json!(ranks),
        }
        self.run_document(name, document).await
    }

    async fn run_document(&self, name: &str, mut document: Value) -> String {
        document["resources"]["storage"] = json!("20 MiB");
        document["max_runtime"] = json!("1h");
        document["retry"] = json!({ "max_attempts": 1 });
        document["checkpoint"] = json!({ "path": "state", "every": "5s" });

        // The origin learns what the workers can do a little after they are ready.
        let client = self.ring.client(0).unwrap();
        let is_feasible =
            async || client.post("/v1/plans", document.clone()).await.is_ok_and(|plan| plan["feasible"] == true);
        self.ring.wait_until("the task can be placed", is_feasible).await;

        let task = submit(&client, &document, name).await.unwrap();
        assert_eq!(task["durability"], "quorum", "{task}");
        let id = task["id"].as_str().unwrap().to_owned();
        self.ring.wait_for_output(0, &format!("task events {id}"), "saved checkpoint").await;
        id
    }

    /// The working folders of a task's runs, at the nodes and the workers.
    fn folders(&self, task: &str) -> Vec<PathBuf> {
        let nodes = self.ring.nodes.iter().map(|node| &node.data_dir);
        let places = nodes.chain(self.workers.iter().map(|worker| &worker.folder));
        let runs = places.flat_map(|place| std::fs::read_dir(place.join("runs")).into_iter().flatten().flatten());
        runs.filter(|run| run.file_name().to_string_lossy().starts_with(task))
            .map(|run| run.path().join("work"))
            .collect()
    }

    fn release(&self, task: &str) {
        for work in self.folders(task) {
            std::fs::write(work.join("go"), "").unwrap();
        }
    }

    /// Waits until a task's only run has exited. Its folder stays until the result is collected.
    async fn wait_for_exit(&self, task: &str) {
        let exit = self.folders(task)[0].with_file_name("exit.json");
        self.ring.wait_until("the run has been stopped", || async { exit.exists() }).await;
    }

    /// Waits for the run of a task that has written `file`, and returns its working folder.
    async fn folder_with(&self, task: &str, file: &str) -> PathBuf {
        let find = async || self.folders(task).into_iter().find(|work| work.join(file).exists());
        self.ring.wait_for_value(file, find, Option::is_some).await.unwrap()
    }

    /// The count of a task's first rank.
    fn step(&self, task: &str) -> Option<String> {
        self.folders(task).iter().find_map(|work| std::fs::read_to_string(work.join("state/shard-0")).ok())
    }

    async fn upgrade(&mut self, at: usize) {
        let began = Instant::now();
        self.ring.nodes[at].stop().await.unwrap();
        start_upgraded(&mut self.ring, at).await;

        // A restart that outlasts the planned stop freezes the region's runs, with or without an upgrade.
        println!("r{at} was out for {:.1?} of its planned stop of {OUTAGE_MS} ms", began.elapsed());
    }

    async fn assert_ran_once_without_a_pause(&self, id: &str) {
        let client = self.ring.client(0).unwrap();
        let task = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
        let events = history(&client, id).await.unwrap().join("\n");
        assert_eq!((&task["state"], &task["runs"]), (&json!("succeeded"), &json!(1)), "{task}\n{events}");
        assert!(!events.lines().any(|event| event.starts_with("frozen")), "{events}");

        // A freeze across the boundary is reported to nobody, but would last for a good part of a gap.
        let pause_s: u64 =
            String::from_utf8(output(&client, &task, "out").await.unwrap()).unwrap().trim().parse().unwrap();
        assert!(pause_s < OUTAGE_MS / 2_000, "the run stood still for {pause_s} s\n{events}");
    }
}

async fn wait_for_workers(ring: &Ring) {
    ring.wait_for(1, "/v1/workers", |page| items(page).iter().filter(|it| it["state"] == "ready").count() == 2).await;
}

fn join_old_worker(ring: &Ring, name: &str) -> Machine {
    let invitation = cli(ring, 1, &["worker", "invite"]);
    let token = invitation.trim_end().strip_prefix("causeway worker join ").unwrap();
    let folder = ring.folder().join(name);

    let mut worker = Command::new(old_program());
    worker.args(["worker", "join", token, "--name", name, "--foreground", "--dir"]).arg(&folder);
    worker.args(["--cores", "1", "--memory", "1G", "--storage", "1G"]).stderr(Stdio::null());
    Machine::of(worker.spawn().unwrap(), folder)
}

async fn nothing_is_lost(order: [usize; 3]) {
    let mut federation = Federation::start().await;
    let (remote, own, gang, early) = tokio::join!(
        federation.run("remote", "r1", 1),
        federation.run("own", "r0", 1),
        federation.run("gang", "r1", 2),
        federation.run("early", "r1", 1),
    );

    federation.upgrade(order[0]).await;
    federation.ring.wait_for(order[0], "/v1/alerts", contains(&format!("r{} has yet to be upgraded", order[2]))).await;
    // This run ends while its result cannot be recorded, or cannot reach its origin.
    federation.release(&early);
    tokio::time::sleep(GAP).await;

    federation.upgrade(order[1]).await;
    tokio::time::sleep(GAP).await;

    federation.upgrade(order[2]).await;
    for task in [&remote, &own, &gang] {
        federation.release(task);
    }
    for task in [&remote, &own, &gang, &early] {
        federation.assert_ran_once_without_a_pause(task).await;
    }

    let ring = &federation.ring;
    let amount = agreed(ring, &remote).await + agreed(ring, &early).await + agreed(ring, &gang).await;
    assert_eq!((balance(ring, 0, "partner:r1"), balance(ring, 1, "partner:r0")), (-amount, amount));
    let receipt = &ring.get(0, &format!("/v1/receipts?task={remote}")).await.unwrap()["items"][0];
    assert!(
        receipt["billed_ms"].as_u64().unwrap() > 2 * GAP.as_millis() as u64,
        "the gaps were not metered: {receipt}"
    );

    for at in 0..3 {
        ring.wait_for(at, "/v1/registry", has("/ring_version", 9)).await;
        ring.wait_for(at, "/v1/alerts?state=open&kind=region_not_upgraded", |page| items(page).is_empty()).await;
    }
}

macro_rules! orders {
    ($($name:ident = $order:expr;)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs the last release's programs: run `make upgrade-test`"]
        async fn $name() {
            nothing_is_lost($order).await;
        }
    )*};
}

orders! {
    origin_provider_custodian = [0, 1, 2];
    origin_custodian_provider = [0, 2, 1];
    provider_origin_custodian = [1, 0, 2];
    provider_custodian_origin = [1, 2, 0];
    custodian_origin_provider = [2, 0, 1];
    custodian_provider_origin = [2, 1, 0];
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release's programs: run `make upgrade-test`"]
async fn a_cancellation_reaches_a_late_provider_and_a_new_task_waits_for_it() {
    let mut federation = Federation::start().await;
    let cancelled = federation.run("cancelled", "r1", 1).await;
    federation.upgrade(2).await;
    federation.upgrade(0).await;
    let ring = &federation.ring;
    ring.wait_for_output(0, &format!("task events {cancelled}"), "r1 has yet to be upgraded").await;

    let waiting = submit(&ring.client(0).unwrap(), &shell_task("new", "touch out", &["r1"]), "new").await.unwrap();
    cli(ring, 0, &["task", "cancel", &cancelled, "--yes"]);
    federation.wait_for_exit(&cancelled).await;
    tokio::time::sleep(GAP).await;

    federation.upgrade(1).await;
    let ring = &federation.ring;
    ring.wait_for_state(0, &cancelled, "cancelled").await;
    assert!(agreed(ring, &cancelled).await > 0);
    ring.wait_for_state(0, waiting["id"].as_str().unwrap(), "succeeded").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release's programs: run `make upgrade-test`"]
async fn a_cancellation_at_a_late_origin_stops_the_run() {
    let mut federation = Federation::start().await;
    let cancelled = federation.run("cancelled", "r1", 1).await;
    federation.upgrade(1).await;
    let ring = &federation.ring;
    ring.wait_for(1, "/v1/alerts", contains("r0 has yet to be upgraded")).await;

    cli(ring, 0, &["task", "cancel", &cancelled, "--yes"]);
    federation.wait_for_exit(&cancelled).await;
    tokio::time::sleep(GAP).await;

    federation.upgrade(0).await;
    federation.upgrade(2).await;
    let ring = &federation.ring;
    ring.wait_for_state(0, &cancelled, "cancelled").await;
    assert!(agreed(ring, &cancelled).await > 0);

    // The run wrote these when it was stopped.
    assert_eq!(cli(ring, 0, &["task", "logs", &cancelled, "--stdout"]), "stopped\n");
    let last = ring.folder().join("last");
    cli(ring, 0, &["task", "checkpoint", &cancelled, "--output", last.to_str().unwrap()]);
    assert_eq!(std::fs::read_to_string(last.join("end")).unwrap(), "stopped\n");
}

/// The origin has ended the task by then and sends nothing more, as if it had replaced the run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release's programs: run `make upgrade-test`"]
async fn a_provider_that_was_offline_stops_a_run_that_its_late_origin_has_given_up() {
    // The run is frozen, and would be kept for an hour.
    let mut federation = Federation::start_keeping(3_600_000, "").await;
    let cancelled = federation.run("cancelled", "r1", 1).await;
    federation.ring.nodes[1].kill().unwrap();

    cli(&federation.ring, 0, &["task", "cancel", &cancelled, "--yes"]);
    federation.ring.wait_for_state(0, &cancelled, "cancelled").await;

    start_upgraded(&mut federation.ring, 1).await;
    federation.wait_for_exit(&cancelled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release's programs: run `make upgrade-test`"]
async fn commands_name_the_late_member_and_a_pending_cancellation_survives_a_restart() {
    let mut federation = Federation::start().await;
    let id = federation.run("cancelled", "r1", 1).await;
    federation.upgrade(2).await;
    federation.upgrade(0).await;

    let ring = &federation.ring;
    for line in [format!("logs {id}").as_str(), "pool list", "doctor"] {
        ring.wait_for_output(0, line, "r1 has yet to be upgraded").await;
    }

    let path = format!("/v1/tasks/{id}");
    let notices = async |ring: &Ring| {
        let events = history(&ring.client(0).unwrap(), &id).await.unwrap();
        events.iter().filter(|event| event.starts_with("waiting")).count()
    };
    ring.wait_for_output(0, &format!("task events {id}"), "it keeps the run").await;
    cli(ring, 0, &["task", "cancel", &id, "--yes"]);
    ring.wait_for(0, &path, contains("it stops the run")).await;
    let before = notices(ring).await;

    federation.ring.kill_and_restart(0).await.unwrap();
    let ring = &federation.ring;
    ring.wait_for_value("the wait is reported again", async || notices(ring).await, |count| *count > before).await;
    assert_eq!(ring.get(0, &path).await.unwrap()["reason"]["code"], "cancelled");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release's programs: run `make upgrade-test`"]
async fn a_late_origin_that_restarts_after_both_other_custodians_were_upgraded_loses_no_run() {
    // The custodians have one lease to notice the restart.
    let mut federation = Federation::start_keeping(OUTAGE_MS, &format!("lease_ttl_ms = {OUTAGE_MS}")).await;
    let own = federation.run("own", "r0", 1).await;
    federation.upgrade(1).await;
    federation.upgrade(2).await;
    // They must have received a heartbeat from before the restart.
    tokio::time::sleep(Duration::from_secs(10)).await;

    federation.ring.nodes[0].stop().await.unwrap();
    federation.ring.nodes[0].start().unwrap();
    tokio::time::sleep(GAP).await;

    federation.upgrade(0).await;
    federation.release(&own);
    federation.assert_ran_once_without_a_pause(&own).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release's programs: run `make upgrade-test`"]
async fn after_the_upgrade_a_job_resumes_on_an_old_worker_and_returns_a_folder() {
    let mut federation = Federation::start().await;
    federation.ring.client(1).unwrap().post("/v1/pools/main/cordon", json!({})).await.unwrap();
    let mut document = shell_task("resuming", RESUMING, &["r1"]);
    document["outputs"] = json!([{ "path": "results/" }]);
    let id = federation.run_document("resuming", document).await;

    for at in 0..3 {
        federation.upgrade(at).await;
    }
    let ring = &federation.ring;
    wait_for_workers(ring).await;

    let first = federation.folder_with(&id, "run-1").await;
    let drained = usize::from(first.starts_with(&federation.workers[1].folder));
    cli(ring, 1, &["worker", "drain", WORKERS[drained], "--deadline", "now"]);

    let second = federation.folder_with(&id, "run-2").await;
    assert!(second.starts_with(&federation.workers[1 - drained].folder), "{second:?}");
    std::fs::write(second.join("go"), "").unwrap();
    ring.wait_for_state(0, &id, "succeeded").await;

    let fetched = ring.folder().join("fetched");
    cli(ring, 0, &["task", "artifacts", &id, "--output", fetched.to_str().unwrap()]);
    for file in ["results/runs", "results/stopped"] {
        assert_eq!(std::fs::read_to_string(fetched.join(file)).unwrap(), "1\n", "{file}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release's programs: run `make upgrade-test`"]
async fn todays_client_fetches_a_large_folder_before_and_after_its_node_is_upgraded() {
    let mut federation = Federation::start().await;
    let mut document = shell_task("large", "mkdir d; head -c 9000000 /dev/urandom > d/weights", &["r0"]);
    document["outputs"] = json!([{ "path": "d/" }]);
    document["resources"]["storage"] = json!("100 MiB");
    let accepted = submit(&federation.ring.client(0).unwrap(), &document, "large").await.unwrap();
    let id = accepted["id"].as_str().unwrap();
    federation.ring.wait_for_state(0, id, "succeeded").await;

    let fetch = |ring: &Ring, name: &str| {
        let folder = ring.folder().join(name);
        cli(ring, 0, &["task", "artifacts", id, "--output", folder.to_str().unwrap()]);
        std::fs::read(folder.join("d/weights")).unwrap()
    };
    let before = fetch(&federation.ring, "before");
    federation.upgrade(0).await;

    assert_eq!(before.len(), 9_000_000);
    assert!(fetch(&federation.ring, "after") == before);
}

/// Shows that the gaps are long enough for the other tests to mean something.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release's programs: run `make upgrade-test`"]
async fn without_the_wait_a_run_is_lost() {
    let mut federation = Federation::start().await;
    let task = federation.run("remote", "r1", 1).await;

    // A node that has no record of its migration waits for nobody.
    let provider = &mut federation.ring.nodes[1];
    provider.stop().await.unwrap();
    let path = provider.data_dir.join("records");
    let forget = move || {
        node_migrate::migrate(&path, consensus_base::time::Timestamp(0), Default::default()).unwrap();
        let mut batch = RecordBatch::default();
        batch.delete(node_storage::tables::MIGRATION, b"last");
        Records::open(&path).unwrap().write_blocking(batch).unwrap();
    };
    tokio::task::spawn_blocking(forget).await.unwrap();
    start_upgraded(&mut federation.ring, 1).await;

    tokio::time::sleep(GAP).await;
    let step = federation.step(&task);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(federation.step(&task), step, "the run goes on");
}
