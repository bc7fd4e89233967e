//! A bug injected into the negotiation is caught on real nodes by the same invariant that catches it in the simulator.
//! Without the bug, the check passes.

use consensus_core::negotiation::Attempt;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::resource::Quantity;
use e2e::ring::{Ring, RingOptions, shell_task, submit};
use netsim::invariants::{Fact, Invariants};
use serde_json::{Value, json};

/// The node with the one contended server.
const PROVIDER: usize = 1;
/// The nodes that compete for that server.
const ORIGINS: [usize; 2] = [0, 2];

/// Three nodes with one server each.
async fn ring(program: &'static str) -> Ring {
    let options = RingOptions { program, backend: "fake", servers: 1, ..RingOptions::default() };
    Ring::start(options).await.expect("starts")
}

/// Submits from each origin a task that occupies the provider's whole server for longer than the test runs.
async fn fill(ring: &Ring) -> Vec<(usize, String)> {
    let mut document = shell_task("whole", "exit 0", &["r1"]);
    document["command"] = json!(["/bin/true"]);
    document["outputs"] = json!([]);
    document["resources"]["cpu"] = json!("8");
    document["max_runtime"] = json!("2h");
    document["env"] = json!({ "FAKE_SCRIPT": json!({ "run_ms": 3_600_000 }).to_string() });
    let mut tasks = Vec::new();
    for origin in ORIGINS {
        let client = ring.client(origin).expect("runs");
        let task = submit(&client, &document, "whole").await.expect("is accepted");
        tasks.push((origin, task["id"].as_str().expect("it has an id").to_owned()));
    }
    tasks
}

fn quantity(view: &Value) -> Quantity {
    serde_json::from_value(view.clone()).expect("a quantity")
}

/// Applies the simulator's invariants to the provider's current runs.
async fn violations(ring: &Ring) -> Vec<String> {
    let client = ring.client(PROVIDER).expect("runs");
    let inventory = client.get("/v1/pools/main/inventory", vec![]).await.expect("it lists its runs");
    let class = &inventory["pool"]["classes"][0];
    let (name, total) = (class["name"].as_str().expect("a name"), quantity(&class["total"]));
    let runs = inventory["runs"].as_array().expect("a list");
    let mut invariants = Invariants::default();
    for run in runs.iter().filter(|run| run["phase"] == "started") {
        let task: TaskId = run["task"].as_str().expect("a task").parse().expect("an id");
        let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
        let (attempt, taken) = (Attempt { task, fence }, quantity(&run["quantity"]));
        let place = ("main", name);
        invariants.observe(0, &Fact::RunStarted { node: PROVIDER, attempt, bound: true, taken, total, place });
    }
    invariants.violations().to_vec()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provider_that_forgets_its_leases_is_detected() {
    let folder = tempfile::tempdir().unwrap();
    let flawed = folder.path().join("causeway-flawed");
    std::os::unix::fs::symlink(e2e::ring::binary("causeway").unwrap(), &flawed).unwrap();

    let ring = ring(flawed.display().to_string().leak()).await;
    fill(&ring).await;
    let found = || async { violations(&ring).await.iter().any(|what| what.starts_with("no_overcommit")) };
    ring.wait_until("two runs on one server are seen", found).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_passes_without_the_injected_bug() {
    let ring = ring("causeway").await;
    let tasks = fill(&ring).await;
    let decided = || async {
        let (mut running, mut turned_away) = (0, 0);
        for (origin, id) in &tasks {
            let client = ring.client(*origin).expect("runs");
            let task = client.get(&format!("/v1/tasks/{id}"), vec![]).await.unwrap_or_default();
            running += usize::from(task["state"] == "running");
            let is_asked = !task["reason"].is_null() && task["reason"]["code"] != "queued";
            turned_away += usize::from(task["state"] == "pending" && is_asked);
        }
        (running, turned_away) == (1, 1)
    };
    ring.wait_until("one of them runs, the other waits and says why", decided).await;
    assert_eq!(violations(&ring).await, Vec::<String>::new());
}
