//! Live usage, from a run on another region's machine and on a worker to the origin's API and CLI.

use super::accelerators::{nvidia, pool, script, start};
use super::machines::{Machine, expect, invite, ok, one_node};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, shell_task};
use serde_json::{Value, json};

/// Holds 20 MB of memory and 3 MB of disk, and uses a little of a core.
const JOB: &str = "x=$(head -c 20000000 /dev/zero | tr '\\0' x); head -c 3000000 /dev/urandom > data
    while :; do i=0; while [ $i -lt 5000 ]; do i=$((i + 1)); done; sleep 0.1; done";

fn job(name: &str) -> Value {
    let mut task = shell_task(name, JOB, &[]);
    (task["resources"], task["max_runtime"]) =
        (json!({ "cpu": "500m", "memory": "256 MiB", "storage": "64 MiB" }), json!("10m"));
    task
}

/// Waits until the task's current usage shows [`JOB`], and `is_complete`.
async fn measured(ring: &Ring, id: &str, is_complete: impl Fn(&Value) -> bool) -> Value {
    let is_measured = |usage: &Value| {
        let least = [("cpu_milli", 1), ("memory_bytes", 20_000_000), ("disk_bytes", 3_000_000)];
        least.iter().all(|(name, least)| usage["now"][*name].as_u64() >= Some(*least)) && is_complete(usage)
    };
    ring.wait_for(0, &format!("/v1/tasks/{id}/usage"), is_measured).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_origin_shows_and_keeps_what_a_run_uses_and_counts_its_measured_energy() {
    let dir = tempfile::tempdir().unwrap();
    let (settings, tool) = (nvidia(dir.path()), dir.path().join("nvidia-smi"));
    let rows = "GPU-a, 2, 1024, 81559, 100.00\nGPU-b, 0, 1024, 81559, 150.00\nGPU-c, 100, 80000, 81559, 700.00";
    let listing = std::fs::read_to_string(&tool).unwrap();
    script(&tool, &format!("case $1 in --query-gpu=*) echo '{rows}'; exit;; esac\n{listing}"));
    let pools = vec![Some(pool(&[("", 0)])), Some(format!("{}[adapters.local]\n{settings}", pool(&[("", 0)])))];
    let mut ring = Ring::start(RingOptions { nodes: 2, pools, ..RingOptions::default() }).await.unwrap();
    let mut task = job("train");
    task["resources"]["gpus"] = json!("H800:2");
    let id = start(&ring, &task).await;

    let usage = measured(&ring, &id, |usage| usage["chips_idle_s"].as_u64() > Some(4)).await;
    let now = &usage["now"];
    let chips = json!([now["chip_load_permille"], now["chip_memory_bytes"], now["chip_power_mw"], usage["chips_idle"]]);
    assert_eq!(chips, json!([10, 2_u64 << 30, 250_000, false]), "{usage}");
    let (all, one) = (ok(&ring, "task top"), ok(&ring, "task top train"));
    assert!(all.contains("train") && all.contains("250 W"), "{all}");
    assert!(one.contains("100 W") && one.contains("150 W") && !one.contains("700 W"), "{one}");

    ok(&ring, "task cancel train --yes");
    let done = ended(&ring.client(0).unwrap(), &id, WAIT_TIMEOUT).await.unwrap();
    assert!(done["carbon"]["method"].as_str().unwrap().contains("measured mean of 250 W"), "{done}");
    ring.nodes[0].stop().await.unwrap();
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    let status = ok(&ring, "task status train");
    assert!(status.contains("chip load 1 % on average") && status.contains("measured mean of 250 W"), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_on_a_worker_is_measured() {
    let (ring, _port) = one_node().await;
    let _worker = Machine::join(&ring, "a", &invite(&ring));
    expect(&ring, "a:ready:0", 1).await;
    let id = start(&ring, &job("job")).await;
    assert_eq!(measured(&ring, &id, |_| true).await["now"]["chip_load_permille"], Value::Null);
}
