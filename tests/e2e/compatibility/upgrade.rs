//! A rolling upgrade from an earlier release to this build, under load. Run it with `make upgrade-test`.

use crate::federation::governance::{get, replicated, run};
use consensus_registry::command::GOVERNANCE_FROM;
use e2e::registry::{arrives, status, voters};
use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, binary, causeway, ended, has, identifier, items, output, shell_task, submit, until,
};
use node_lab::process::NodeProcess;
use serde_json::{Value, json};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const NODES: usize = 3;
/// Tasks and registrations that each node acknowledges between two upgrades.
const ROUNDS_PER_STAGE: usize = 6;

/// The absolute path of the earlier release's `causeway`.
pub fn old_program() -> &'static str {
    std::env::var("CAUSEWAY_OLD").expect("CAUSEWAY_OLD is the absolute path of the old `causeway`").leak()
}

/// Whether the earlier release is 0.1.0. Commit db17c1c reports the same number, but has billing.
pub fn is_first_release() -> bool {
    !std::process::Command::new(old_program()).args(["ledger", "--help"]).output().unwrap().status.success()
}

/// Releases from 0.3.0 on support version 7, but only a region with a standby raises the ring to it.
fn old_ring_version() -> u32 {
    if is_first_release() { 5 } else { 6 }
}

/// What one node has acknowledged.
#[derive(Default)]
struct Acknowledged {
    /// Task ids and names. A task writes its name to its output.
    tasks: Vec<(String, String)>,
    identifiers: Vec<String>,
}

/// Submits tasks and registers identifiers at `node` until `stop` is set. A request that fails is repeated.
async fn load(at: usize, node: &NodeProcess, acknowledged: &Mutex<Acknowledged>, stop: &AtomicBool) {
    let mut round = 0;
    while !stop.load(Ordering::Relaxed) {
        tokio::time::sleep(Duration::from_millis(400)).await;
        let Ok(client) = node.client(Duration::from_secs(20)) else { continue };
        let (name, text) = (format!("task-{at}-{round}"), identifier(at, 100 + round as u64));
        let provider = format!("r{}", round % NODES);
        let document = shell_task(&name, &format!("sleep 3; echo {name} > out"), &[&provider]);
        let Ok(task) = submit(&client, &document, &name).await else { continue };
        if client.post("/v1/identifiers", json!({ "cpi": text })).await.is_ok() {
            let mut acknowledged = acknowledged.lock().unwrap();
            acknowledged.tasks.push((task["id"].as_str().unwrap().to_owned(), name));
            acknowledged.identifiers.push(text);
            round += 1;
        }
    }
}

/// Waits until every node has acknowledged more work.
async fn progress(acknowledged: &[Mutex<Acknowledged>]) {
    let counts = || acknowledged.iter().map(|node| node.lock().unwrap().tasks.len()).collect::<Vec<_>>();
    let before = counts();
    let has_grown = || async { counts().iter().zip(&before).all(|(now, before)| *now >= before + ROUNDS_PER_STAGE) };
    until(WAIT_TIMEOUT, has_grown).await.unwrap_or_else(|_| panic!("the load stalled at {:?}", counts()));
}

/// Replaces the program of node `at` while a task is running there, and checks that the run survives.
async fn upgrade(ring: &mut Ring, at: usize) {
    let origin = (at + 1) % NODES;
    let document = shell_task("spanning", "sleep 8; echo done > out", &[&format!("r{at}")]);
    let task = submit(&ring.client(origin).unwrap(), &document, &format!("spanning-{at}")).await.unwrap();
    let id = task["id"].as_str().unwrap();
    let path = format!("/v1/tasks/{id}");
    ring.wait_for(origin, &path, has("/state", "running")).await;
    let fence = get(ring, origin, &path).await["fence"].clone();
    assert!(fence.is_string(), "{}", get(ring, origin, &path).await);

    let old = &mut ring.nodes[at];
    old.stop().await.unwrap();
    *old = NodeProcess::new(&binary("causeway").unwrap(), &old.region, &old.data_dir, &old.config);
    ring.nodes[at].start().unwrap();
    ring.ready(at).await.unwrap();
    let task = ended(&ring.client(origin).unwrap(), id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!((&task["state"], &task["fence"]), (&json!("succeeded"), &fence), "it ran once: {task}");
}

async fn upgrade_all(ring: &mut Ring, acknowledged: &[Mutex<Acknowledged>]) {
    progress(acknowledged).await;
    for at in 0..NODES {
        assert_eq!(status(ring, 0).await["ring_version"], old_ring_version(), "r{at} is not upgraded yet");
        upgrade(ring, at).await;
        if at == 0 && is_first_release() {
            ring.wait_for(0, "/v1/members/r1", has("/version", "0.1.0")).await;
            let early = causeway(&ring.nodes[0].data_dir, &["member", "policy", "--approvals", "majority"]).unwrap();
            assert_eq!(early.status.code(), Some(5), "{}", String::from_utf8_lossy(&early.stderr));
        }
        // A vote of each release is applied by the replicas of both.
        run(ring, 1, &["member", "policy", "--learners", &at.to_string()]);
        progress(acknowledged).await;
    }
    for at in 0..NODES {
        ring.wait_for(at, "/v1/registry", has("/ring_version", GOVERNANCE_FROM)).await;
    }
    progress(acknowledged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of an earlier release: run `make upgrade-test`"]
async fn a_rolling_upgrade_loses_nothing() {
    let mut ring =
        Ring::start(RingOptions { nodes: NODES, program: old_program(), ..RingOptions::default() }).await.unwrap();
    voters(&ring, 0, NODES).await.unwrap();
    ring.wait_for(0, "/v1/registry", has("/ring_version", old_ring_version())).await;
    let invitation = ring.client(0).unwrap().post("/v1/members/invitations", json!({})).await.unwrap();

    // Handles that only find the nodes' APIs, so that the processes can be replaced meanwhile.
    let apis: Vec<NodeProcess> = ring
        .nodes
        .iter()
        .map(|node| NodeProcess::new("".as_ref(), &node.region, &node.data_dir, &node.config))
        .collect();
    let (acknowledged, stop) = (<[Mutex<Acknowledged>; NODES]>::default(), AtomicBool::new(false));
    std::thread::scope(|threads| {
        // The load has its own threads, because commands block this one.
        let runtime = tokio::runtime::Handle::current();
        for (at, api) in apis.iter().enumerate() {
            let (runtime, acknowledged, stop) = (runtime.clone(), &acknowledged[at], &stop);
            threads.spawn(move || runtime.block_on(load(at, api, acknowledged, stop)));
        }
        let upgraded = threads.spawn({
            let (ring, acknowledged) = (&mut ring, &acknowledged);
            move || runtime.block_on(upgrade_all(ring, acknowledged))
        });
        let upgraded = upgraded.join();
        stop.store(true, Ordering::Relaxed);
        upgraded.expect("the upgrade failed");
    });

    let mut total = 0;
    for (at, acknowledged) in acknowledged.into_iter().enumerate() {
        let Acknowledged { tasks, identifiers } = acknowledged.into_inner().unwrap();
        let client = ring.client(at).unwrap();
        for (id, name) in &tasks {
            let task = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
            assert_eq!(task["state"], "succeeded", "{task}");
            assert_eq!(output(&client, &task, "out").await.unwrap(), format!("{name}\n").as_bytes());
        }
        for text in &identifiers {
            for replica in 0..NODES {
                arrives(&ring, replica, text).await.unwrap();
            }
        }
        total += tasks.len();
    }
    replicated(&ring, 0).await;
    for at in 0..NODES {
        // A replica whose state hash differs from the leader's is not ready.
        ring.ready(at).await.unwrap();
        assert_eq!(get(&ring, at, "/v1/storage").await["damaged_rows"], json!({}));
    }
    let versions: Vec<Value> =
        items(&get(&ring, 0, "/v1/members").await).iter().map(|m| m["version"].clone()).collect();
    assert!(versions.iter().all(|version| *version == versions[0]), "{versions:?}");
    run(&ring, 0, &["member", "revoke", invitation["token"].as_str().unwrap()]);
    run(&ring, 0, &["member", "policy", "--approvals", "majority"]);
    ring.wait_for(2, "/v1/policy", has("/majority", true)).await;
    println!("upgraded {NODES} nodes to {}: all {total} tasks and {total} registrations survived", versions[0]);
}

/// Each task has one attempt, so it moves only if its origin recognises the eviction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of an earlier release: run `make upgrade-test`"]
async fn evictions_cross_releases_and_a_node_with_extensions_rolls_back() {
    if is_first_release() {
        return eprintln!("release 0.1.0 has no evictions");
    }
    let mut ring = Ring::start(RingOptions { nodes: NODES, ..RingOptions::default() }).await.unwrap();
    let evicted = async |ring: &Ring, name: &str, origin: usize, [first, second]: [usize; 2]| {
        let regions = [first, second].map(|at| format!("r{at}"));
        let mut document = shell_task(name, "sleep 600", &[&regions[0], &regions[1]]);
        (document["max_runtime"], document["retry"]["max_attempts"]) = (json!("600s"), json!(1));
        run(ring, second, &["pool", "cordon", "main"]);
        let task = submit(&ring.client(origin).unwrap(), &document, name).await.unwrap();
        let id = task["id"].as_str().unwrap().to_owned();
        let path = format!("/v1/tasks/{id}");
        ring.wait_for(origin, &path, has("/state", "running")).await;
        run(ring, second, &["pool", "uncordon", "main"]);
        run(ring, first, &["pool", "evict", &id, "-y"]);
        ring.wait_for(origin, &path, has("/place/region", json!(regions[1]))).await;
        ring.wait_for(origin, &path, has("/state", "running")).await;
        (origin, id)
    };
    let before = evicted(&ring, "before", 0, [1, 2]).await;
    let node = &mut ring.nodes[0];
    node.stop().await.unwrap();
    *node = NodeProcess::new(old_program().as_ref(), &node.region, &node.data_dir, &node.config);
    node.start().unwrap();
    ring.ready(0).await.unwrap();
    let old_origin = evicted(&ring, "old-origin", 0, [1, 2]).await;
    let old_provider = evicted(&ring, "old-provider", 1, [0, 2]).await;
    let fence = get(&ring, 1, &format!("/v1/tasks/{}", old_provider.1)).await["ended_runs"][0]["fence"].clone();
    let agreement =
        run(&ring, 1, &["receipt", "agreement", &format!("{}-{}", old_provider.1, fence.as_str().unwrap())]);
    let agreement = String::from_utf8(agreement.stdout).unwrap();
    assert!(agreement.contains("acceptance") && agreement.contains("policy_refused"), "{agreement}");
    for (origin, id) in [before, old_origin, old_provider] {
        run(&ring, origin, &["task", "cancel", &id, "--yes"]);
        ring.wait_for_state(0, &id, "cancelled").await;
    }
    let log = std::fs::read_to_string(&ring.nodes[0].log).unwrap();
    for refusal in ["failed to decode messages", "rejected negotiation frame", "rejected custody frame"] {
        assert!(!log.contains(refusal), "{log}");
    }
}
