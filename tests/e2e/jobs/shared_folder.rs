//! A gang on workers has a folder in common, which is also its checkpoint.

use super::machines::{Machine, expect, invite, ok, one_node, succeeded};

use e2e::ring::{Ring, shell_task, submit};
use serde_json::{Value, json};
use std::path::Path;

/// Each run adds a step, to which rank 1 contributes what rank 0 has written. In the second run rank 1 ends last.
/// Each rank also has an output of its own, to which both runs append.
const SCRIPT: &str = "echo run >> own-$CAUSEWAY_RANK; cd ckpt; \
    if [ $CAUSEWAY_RANK = 0 ]; then echo index >> index; fi; \
    if [ -z \"$CAUSEWAY_CHECKPOINT_RESTORED\" ]; then n=1; else n=2; fi; \
    if [ $CAUSEWAY_RANK = 1 ]; then \
        until [ \"$(cat index 2>/dev/null | wc -l)\" -eq $n ]; do sleep 0.05; done; \
        [ $n = 1 ] || sleep 1; cat index >> seen; exit 0; \
    fi; \
    if [ $n = 1 ]; then until [ -s seen ]; do sleep 0.05; done; sleep 3; exit 75; fi";

/// Restarts a worker with a `shared_dir`.
fn set_shared_dir(ring: &Ring, machine: &mut Machine, shared_dir: &Path) {
    std::fs::create_dir_all(shared_dir).unwrap();
    machine.kill();

    // The table `[local]` ends the file.
    let file = machine.folder.join("worker.toml");
    let config = std::fs::read_to_string(&file).unwrap();
    let kept: Vec<&str> = config.lines().filter(|line| !line.starts_with("shared_dir")).collect();
    std::fs::write(file, format!("{}\nshared_dir = {shared_dir:?}\n", kept.join("\n"))).unwrap();
    machine.start(ring);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ranks_share_a_folder_only_where_their_workers_do() {
    let (ring, _port) = one_node().await;
    let [mut a, mut b] = ["a", "b"].map(|name| Machine::join(&ring, name, &invite(&ring)));
    expect(&ring, "a:ready:0 b:ready:0", 2).await;

    let mut task = shell_task("shared", SCRIPT, &[]);
    task["ranks"] = json!(2);
    task["resources"]["storage"] = json!("20 MiB");
    task["max_runtime"] = json!("10m");
    task["shared_folder"] = json!("ckpt");
    task["checkpoint"] = json!("ckpt");
    task["outputs"] = json!([{ "path": "ckpt/" }, { "path": "own-*" }]);
    task["retry"] = json!({ "max_attempts": 2, "on_exit": [75] });

    let client = ring.client(0).unwrap();
    let is_refused = |plan: &Value| plan.to_string().contains("does not support shared_folder");
    ring.wait_until("a plan names the missing feature", || async {
        client.post("/v1/plans", task.clone()).await.is_ok_and(|plan| is_refused(&plan))
    })
    .await;

    let common = ring.folder().join("common");
    set_shared_dir(&ring, &mut a, &common);
    set_shared_dir(&ring, &mut b, &common);
    ring.wait_until("the pool offers a shared folder", || async {
        client.post("/v1/plans", task.clone()).await.is_ok_and(|plan| !is_refused(&plan) && plan["reason"].is_null())
    })
    .await;

    let submitted = submit(&client, &task, "shared").await.unwrap();
    let id = submitted["id"].as_str().unwrap();
    succeeded(&ring, id).await;
    ok(&ring, &format!("task artifacts {id} --output results"));
    let seen = std::fs::read_to_string(ring.folder().join("results/ckpt/seen")).unwrap();
    assert_eq!(seen, "index\n".repeat(3));
    for own in ["results/own-0", "results/own-1"] {
        assert_eq!(std::fs::read_to_string(ring.folder().join(own)).unwrap(), "run\nrun\n", "{own}");
    }
    assert!(!ring.folder().join("results/ckpt/.causeway-ranks").exists());
    ring.wait_until("the runs' folders are removed", || async { common.read_dir().unwrap().next().is_none() }).await;
}
