//! A task resumes from its checkpoint in another region, after the loss of its provider and then of its origin.

use super::secrets::{impatient_ring, ok};
use e2e::ring::{Ring, WAIT_TIMEOUT, ended, history, kill_runs_below, shell_task, submit};
use serde_json::{Value, json};

/// Rewrites 1 MiB of state several times a second, and lists how each run began and how the last one ended.
const SCRIPT: &str = r#"
    mkdir -p state
    trap 'echo terminated >> state/runs; exit 1' TERM
    echo "restored=${CAUSEWAY_CHECKPOINT_RESTORED:-0}" >> state/runs
    while :; do head -c 1048576 /dev/urandom > next; mv next state/weights; sleep 0.2; done
"#;
const MIB: u64 = 1 << 20;

/// Waits until node `at` knows of a checkpoint of `region` with at least this sequence number.
async fn saved(ring: &Ring, at: usize, id: &str, region: &str, sequence: u64) {
    let is_saved = |task: &Value| {
        task["checkpoint"]["region"] == region && task["checkpoint"]["sequence"].as_u64() >= Some(sequence)
    };
    ring.wait_for(at, &format!("/v1/tasks/{id}"), is_saved).await;
}

/// Kills a node with its runs, and lets only `next` take the task.
fn lose(ring: &mut Ring, at: usize, next: usize) {
    ok(ring, next, "pool uncordon main");
    ok(ring, at, "pool cordon main");
    ring.nodes[at].kill().unwrap();
    kill_runs_below(&ring.nodes[at].data_dir);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_resumes_elsewhere_and_its_last_checkpoint_can_be_downloaded() {
    let mut ring = Ring::start(impatient_ring()).await.unwrap();
    ok(&ring, 0, "pool cordon main");
    ok(&ring, 2, "pool cordon main");
    let mut task = shell_task("training", SCRIPT, &[]);
    task["checkpoint"] = json!({ "path": "state", "every": "1s" });
    task["resources"]["storage"] = json!("100 MiB");
    (task["outputs"], task["max_runtime"]) = (json!([]), json!("10m"));
    let origin = ring.client(0).unwrap();
    let id = submit(&origin, &task, "training").await.unwrap()["id"].as_str().unwrap().to_owned();
    saved(&ring, 0, &id, "r1", 2).await;
    let tiers = origin.get(&format!("/v1/tasks/{id}/checkpoints"), vec![]).await.unwrap();
    assert!(tiers["at_provider"]["region"] == "r1" && tiers["in_other_region"]["region"] == "r0", "{tiers}");

    lose(&mut ring, 1, 0);
    // Only the latest checkpoint counts towards the project's quota.
    let keeps_one = |quota: &Value| quota["stored_bytes"]["used"].as_u64().is_some_and(|used| used / MIB == 1);
    ring.wait_for(0, "/v1/quotas/projects/default", keeps_one).await;
    saved(&ring, 2, &id, "r0", 1).await;
    let events = history(&origin, &id).await.unwrap();
    let has = |start: &str, part: &str| events.iter().any(|event| event.starts_with(start) && event.contains(part));
    assert!(has("checkpoint r1", "saved checkpoint 1 from r1") && has("checkpoint r0", "restored"), "{events:#?}");
    assert!(!has("checkpoint r0", "saved checkpoint 1 "), "the numbers go on rising: {events:#?}");

    // Now the origin runs the task, and is lost with it.
    ring.nodes[1].start().unwrap();
    ring.ready(1).await.unwrap();
    lose(&mut ring, 0, 2);
    saved(&ring, 2, &id, "r2", 1).await;

    // The origin has missed checkpoints. The one that is saved at the cancellation is downloaded there.
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    ok(&ring, 0, &format!("task cancel {id} --yes"));
    let done = ended(&ring.client(0).unwrap(), &id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(done["state"], "cancelled", "{done}");
    ok(&ring, 0, &format!("task checkpoint {id} --output last"));
    let folder = ring.folder().join("last");
    let runs = std::fs::read_to_string(folder.join("runs")).unwrap();
    assert_eq!(runs, "restored=0\nrestored=1\nrestored=1\nterminated\n");
    assert_eq!(folder.join("weights").metadata().unwrap().len(), MIB);
    assert!(ok(&ring, 0, &format!("task get {id}")).contains("Checkpoint "));
}
