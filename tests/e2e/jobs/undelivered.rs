//! A worker dies after its run has succeeded, but before the node has the output.

use super::machines::{Machine, expect, invite, ok, one_node};
use e2e::ring::{Ring, WAIT_TIMEOUT, ended, output, shell_task, submit};
use serde_json::json;
use std::time::Duration;

/// How long the node waits for the files of a short run.
const FILES_WAIT: Duration = Duration::from_secs(90);

/// Returns the task whose output is on a dead worker.
async fn strand_output(ring: &Ring) -> String {
    let client = ring.client(0).unwrap();
    let first = Machine::join(ring, "a", &invite(ring));
    expect(ring, "a:ready:0", 1).await;

    // A file in place of the store's folder holds up the delivery.
    let objects = ring.nodes[0].data_dir.join("artifacts/objects");
    let aside = objects.with_extension("aside");
    std::fs::rename(&objects, &aside).unwrap();
    std::fs::write(&objects, "").unwrap();

    let mut task = shell_task("short", "head -c 10000000 /dev/zero > out", &[]);
    task["resources"]["storage"] = json!("40 MiB");
    task["retry"] = json!({ "max_attempts": 1 });
    let task = submit(&client, &task, "short").await.unwrap();
    let id = task["id"].as_str().unwrap();
    ring.wait_for_output(0, &format!("task events {id}"), "the results are kept").await;

    drop(first);
    std::fs::remove_file(&objects).unwrap();
    std::fs::rename(&aside, &objects).unwrap();
    id.to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancellation_does_not_blame_the_task_for_an_output_on_a_dead_worker() {
    let (ring, _port) = one_node().await;
    let id = strand_output(&ring).await;

    ok(&ring, &format!("cancel --yes {id}"));
    ended(&ring.client(0).unwrap(), &id, FILES_WAIT + WAIT_TIMEOUT).await.unwrap();

    let status = ok(&ring, &format!("task status {id}"));
    assert!(status.contains("run_lost") && !status.contains("output_missing"), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_run_whose_output_died_with_its_worker_runs_again() {
    let (ring, _port) = one_node().await;
    let id = strand_output(&ring).await;
    let _second = Machine::join(&ring, "b", &invite(&ring));

    let client = ring.client(0).unwrap();
    let events = || ok(&ring, &format!("task events {id}"));
    let task = ended(&client, &id, FILES_WAIT + WAIT_TIMEOUT).await.unwrap_or_else(|_| panic!("{}", events()));
    assert!(task["state"] == "succeeded" && task["runs"] == 2, "{}", events());
    assert_eq!(output(&client, &task, "out").await.unwrap().len(), 10_000_000);
}
