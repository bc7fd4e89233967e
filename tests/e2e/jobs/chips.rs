//! The identifiers of single chips: they resolve from another region, and confine tasks. Needs root, for `mknod`.

use super::accelerators::{node, nvidia, pool, start};
use super::machines::{Machine, expect, invite, ok, succeeded};
use e2e::ports::Port;
use e2e::ring::{Ring, RingOptions, contains, has, items, output, shell_task};
use serde_json::{Value, json};

/// Two regions. The first has the worker `a` with the chips `GPU-a` to `GPU-d`.
async fn ring_with_worker() -> (Ring, Machine, Port) {
    let port = Port::take().unwrap();
    let own = format!("[adapters.remote]\nlisten = '127.0.0.1:{}'\n[identifiers]\nautomatic = true", port.number);
    let ring = Ring::start(RingOptions { nodes: 2, each: vec![own], ..RingOptions::default() }).await.unwrap();

    let dir = ring.folder().join("a");
    std::fs::create_dir_all(&dir).unwrap();
    let sizes = "node = ''\ncpu_milli = 0\nmemory_bytes = 0\nstorage_bytes = 0";
    std::fs::write(dir.join("worker.toml"), format!("{sizes}\n[local]\n{}", nvidia(&dir))).unwrap();

    let worker = Machine::join(&ring, "a", &invite(&ring));
    expect(&ring, "a:ready:0", 1).await;
    (ring, worker, port)
}

/// The identifier of a device, once node `at` lists it at `path`.
async fn identifier_of(ring: &Ring, at: usize, path: &str, device: &str) -> String {
    let find = |page: &Value| items(page).into_iter().find(|chip| chip["device"] == device);
    let page = ring.wait_for(at, path, |page| find(page).is_some()).await;
    find(&page).unwrap()["cpi"].as_str().unwrap().to_owned()
}

/// Waits until node `at` resolves `chip` to a value that satisfies `condition`. An error is a string.
async fn resolved(ring: &Ring, at: usize, chip: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let resolve = async || {
        let response = ring.client(at).unwrap().post("/v1/identifiers:resolve", json!({ "cpi": chip })).await;
        response.unwrap_or_else(|error| json!(format!("{error:?}")))
    };
    ring.wait_for_value("a resolved chip", resolve, condition).await
}

fn confined(name: &str, script: &str, filter: &str) -> Value {
    let mut task = shell_task(name, script, &[]);
    task["placement"] = json!({ "filter": filter });
    task["resources"]["gpus"] = json!("H800:1");
    task["max_runtime"] = json!("10m");
    task
}

async fn refusal_of(ring: &Ring, task: Value) -> String {
    format!("{:?}", ring.client(0).unwrap().post("/v1/plans", task).await.unwrap_err())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chip_resolves_from_another_region_with_its_faults_unless_it_is_private() {
    let (mut ring, _worker, _port) = ring_with_worker().await;
    let chip = identifier_of(&ring, 1, "/v1/chips?pool=workers", "GPU-b").await;
    let found = resolved(&ring, 1, &chip, has("/description/status/pool", "workers")).await;
    assert_eq!((&found["chip"]["server"], &found["chip"]["in_use"]), (&json!("a"), &json!(false)));

    let key = found["identifier"]["key"].as_str().unwrap();
    assert!(ring.client(0).unwrap().get(&format!("/v1/identifiers/{key}"), vec![]).await.is_err());

    ok(&ring, "host exclude a --chip GPU-b --reason fan");
    resolved(&ring, 1, &chip, has("/chip/health", "excluded")).await;
    ok(&ring, "host return a --chip GPU-b");
    ok(&ring, "chip hide workers");

    ring.kill_and_restart(0).await.unwrap();
    resolved(&ring, 1, &chip, contains("private")).await;
    resolved(&ring, 0, &chip, has("/chip/health", "healthy")).await;

    ok(&ring, "chip publish workers");
    ring.wait_for_output(1, &format!("chip history {chip}"), "fan").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confined_task_waits_for_its_chip_and_its_status_names_it() {
    let (ring, _worker, _port) = ring_with_worker().await;
    let client = ring.client(0).unwrap();
    let chip = identifier_of(&ring, 0, "/v1/chips", "GPU-c").await;
    resolved(&ring, 0, &chip, has("/description/status/pool", "workers")).await;

    assert!(refusal_of(&ring, confined("none", "true", "chip_uid = S404")).await.contains("no chip of a worker"));

    let holder = start(&ring, &confined("holder", "sleep 600", &format!("cpi = \"{chip}\""))).await;
    resolved(&ring, 0, &chip, has("/chip/in_use", true)).await;

    let script = "echo $NVIDIA_VISIBLE_DEVICES > out";
    let waiter = start(&ring, &confined("waiter", script, "address = a and chip_uid = GPU-c")).await;
    ring.wait_for(0, &format!("/v1/tasks/{waiter}/events"), contains("in use or out of service")).await;
    client.post(&format!("/v1/tasks/{holder}/cancel"), json!({})).await.unwrap();

    let task = succeeded(&ring, &waiter).await;
    assert_eq!(output(&client, &task, "out").await.unwrap(), b"GPU-c\n");
    ring.wait_for_output(0, &format!("task status {waiter}"), &chip).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_nodes_own_chips_resolve_but_confine_no_task() {
    let dir = tempfile::tempdir().unwrap();
    let ring = node(&format!("{}\n[identifiers]\nautomatic = true", nvidia(dir.path())), pool(&[("", 0)])).await;

    let chip = identifier_of(&ring, 0, "/v1/chips", "GPU-a").await;
    resolved(&ring, 0, &chip, has("/chip/server", "@node")).await;
    assert!(refusal_of(&ring, confined("own", "true", "chip_uid = GPU-a")).await.contains("only workers can confine"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: make bench-chips"]
async fn measure_ten_thousand_chips() {
    println!("{:#}", e2e::bench::workers::chips::run(1_250).await.unwrap());
}
