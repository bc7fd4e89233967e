//! Large files between a client and two regions.

use super::machines::succeeded;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, command, ended, has, history, shell_task, submit};
use serde_json::{Value, json};
use std::io::Read as _;

const MIB: usize = 1 << 20;

fn random(bytes: usize) -> Vec<u8> {
    let mut content = vec![0; bytes];
    std::fs::File::open("/dev/urandom").unwrap().read_exact(&mut content).unwrap();
    content
}

/// Runs the CLI at the first node, in the ring's folder. Returns its standard output and standard error.
#[track_caller]
fn cli(ring: &Ring, arguments: &[&str]) -> (String, String) {
    let done = command(&ring.nodes[0].data_dir, arguments).unwrap().current_dir(ring.folder()).output().unwrap();
    let [out, error] = [&done.stdout, &done.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    assert!(done.status.success(), "{arguments:?}: {error}");
    (out, error)
}

/// Submits a task that has `content` as its input. Returns its id and the CLI's messages.
fn start(ring: &Ring, mut document: Value, content: &[u8], project: &str) -> (String, String) {
    document["inputs"] = json!([{ "path": "input", "from": "input" }]);
    document["resources"]["storage"] = json!("1 GiB");
    std::fs::write(ring.folder().join("input"), content).unwrap();
    std::fs::write(ring.folder().join("task.json"), document.to_string()).unwrap();
    let (out, messages) = cli(ring, &["task", "run", "task.json", "--project", project, "-o", "json"]);
    (serde_json::from_str::<Value>(&out).unwrap()["id"].as_str().unwrap().to_owned(), messages)
}

/// A figure of each chunked fetch in a node's log.
pub(super) fn fetched(ring: &Ring, at: usize, field: &str) -> Vec<usize> {
    let log = std::fs::read_to_string(&ring.nodes[at].log).unwrap();
    let figure = |line: &str| line.split_once(&format!(" {field}="))?.1.split(' ').next()?.parse().ok();
    log.lines().filter(|line| line.contains("artifact fetched")).filter_map(figure).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_regions_send_only_the_chunks_that_changed() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    // The first case reads all fetches of the origin.
    e2e::share!(
        &ring,
        [
            a_checkpoint_and_an_output_reuse_the_chunks_of_an_earlier_checkpoint,
            only_changes_travel_within_a_project_and_a_download_continues
        ]
    )
    .await;
}

async fn only_changes_travel_within_a_project_and_a_download_continues(ring: &Ring) {
    let (client, mut content) = (ring.client(0).unwrap(), random(64 * MIB));
    for name in ["one", "two"] {
        client.post("/v1/projects", json!({ "name": name })).await.unwrap();
    }
    let mut id = String::new();
    for (project, is_reused) in [("one", false), ("one", true), ("two", false)] {
        content.insert(20 * MIB, 7);
        let messages;
        (id, messages) = start(ring, shell_task("copy", "(echo; cat input) > out", &["r1"]), &content, project);
        assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
        assert_eq!(messages.contains("the node had the rest"), is_reused, "{project}: {messages}");
        let (input, output) = (fetched(ring, 1, "received_bytes").pop(), fetched(ring, 0, "received_bytes").pop());
        assert!(if is_reused { input < Some(9 * MIB) } else { input == Some(content.len()) }, "{project}: {input:?}");
        assert!(output.is_some_and(|bytes| bytes < 9 * MIB), "the origin has the input: {output:?}");
    }
    let out = [b"\n".as_slice(), &content].concat();
    let kept = ring.folder().join("results/.causeway");
    std::fs::create_dir_all(&kept).unwrap();
    std::fs::write(kept.join(format!("download-{}", cpi::ids::ContentDigest::of(&out).hex())), &out[..MIB]).unwrap();
    cli(ring, &["task", "artifacts", &id, "--output", "results"]);
    assert!(std::fs::read(ring.folder().join("results/out")).unwrap() == out && !kept.exists());
    std::fs::create_dir(ring.folder().join("older")).unwrap();
    std::fs::write(ring.folder().join("older/out"), &content[MIB..]).unwrap();
    let (_, messages) = cli(ring, &["task", "artifacts", &id, "--output", "older"]);
    assert!(downloaded_mib(&messages) < 13.0, "{messages}");
}

/// What the CLI reports to have downloaded, if it took the rest from local files.
#[track_caller]
fn downloaded_mib(messages: &str) -> f64 {
    let line = messages.lines().find(|line| line.ends_with("the local files had the rest")).expect(messages);
    let words: Vec<&str> = line.split(' ').collect();
    if words[2] == "MiB" {
        words[1].parse().unwrap()
    } else {
        assert!(words[2].ends_with('B'), "{line}");
        0.0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dataset_comes_from_all_its_holders_within_the_cap_and_attracts_tasks() {
    // On one machine, round trips and response times measure only how busy it is.
    let origin = "[negotiation]\nask_timeout_ms = 15000\n[negotiation.weights]\nlatency = 0".to_owned();
    let each = vec![origin, String::new(), "[transfers]\nreceive_bytes_per_second = 32000000".to_owned()];
    let mut ring = Ring::start(RingOptions { each, ..RingOptions::default() }).await.unwrap();
    let (source, mut content) = (ring.folder().join("set"), random(65 * MIB));
    std::fs::create_dir(&source).unwrap();
    std::fs::write(source.join("large"), &content).unwrap();
    std::fs::write(source.join("small"), "one").unwrap();
    cli(&ring, &["data", "put", "set", "set", "--copies", "1"]);
    cli(&ring, &["data", "copy", "set", "--to", "r1"]);
    let reader = |regions: &[&str]| {
        let mut task = shell_task("reader", "test -s in/large && cp in/small out", regions);
        task["inputs"] = json!([{ "path": "in", "from": "data:set" }]);
        task
    };
    let accepted = submit(&ring.client(0).unwrap(), &reader(&["r2"]), "reader").await.unwrap();
    succeeded(&ring, accepted["id"].as_str().unwrap()).await;
    let [helped, received, took_ms] = ["helped_bytes", "received_bytes", "took_ms"].map(|it| fetched(&ring, 2, it)[0]);
    assert!(helped > 0 && helped < content.len(), "{helped} of {received}");
    // A busy machine can only make it slower. The cap allows a burst of 100 ms.
    assert!(received <= (took_ms + 110) * 32_000, "{received} bytes in {took_ms} ms");

    // After a restart, the origin has to ask who holds it.
    cli(&ring, &["data", "delete", "set", "--from", "r1", "-y"]);
    ring.wait_for(1, "/v1/dataset-cache", has("/guest_bytes", 0)).await;
    ring.kill_and_restart(0).await.unwrap();
    ring.all_see_all().await.unwrap();
    let client = ring.client(0).unwrap();
    let accepted = submit(&client, &reader(&["r1", "r2"]), "second").await.unwrap();
    let task = succeeded(&ring, accepted["id"].as_str().unwrap()).await;
    assert_eq!(task["place"]["region"], "r2", "{task}");

    let plan = client.post("/v1/plans", reader(&["r1", "r2"])).await.unwrap();
    let offers = plan["offers"].as_array().unwrap();
    let moved = |region: &str| offers.iter().find(|it| it["region"] == region)?["data_bytes"].as_u64();
    assert!(moved("r2") == Some(0) && moved("r1") > Some(65 << 20), "{plan}");
    assert_eq!(offers[0]["region"], "r2", "{plan}");

    // A download takes what an older version's folder has.
    cli(&ring, &["data", "get", "set", "saved"]);
    content.insert(30 * MIB, 7);
    std::fs::write(source.join("large"), &content).unwrap();
    cli(&ring, &["data", "put", "set", "set"]);
    let (_, messages) = cli(&ring, &["data", "get", "set", "saved"]);
    assert!(downloaded_mib(&messages) < 13.0, "{messages}");
    assert!(std::fs::read(ring.folder().join("saved/large")).unwrap() == content);
    let (_, messages) = cli(&ring, &["data", "get", "set", "saved"]);
    assert!(messages.contains("downloaded 0 B"), "{messages}");
    assert_eq!(std::fs::read_dir(ring.folder().join("saved")).unwrap().count(), 2);
}

async fn a_checkpoint_and_an_output_reuse_the_chunks_of_an_earlier_checkpoint(ring: &Ring) {
    let script = "mkdir -p state; head -c 33554432 /dev/urandom > base; trap 'cp state/weights out; exit 0' TERM; \
        while :; do (date +%N; cat base) > next; mv next state/weights; sleep 1; done";
    let mut task = shell_task("training", script, &["r1"]);
    task["checkpoint"] = json!({ "path": "state", "every": "1s" });
    (task["resources"]["storage"], task["resources"]["cpu"]) = (json!("1 GiB"), json!(1));
    let client = ring.client(0).unwrap();
    let id = submit(&client, &task, "training").await.unwrap()["id"].as_str().unwrap().to_owned();
    ring.wait_for_value("two checkpoints", async || fetched(ring, 0, "received_bytes"), |all| all.len() >= 2).await;
    cli(ring, &["task", "cancel", &id, "--yes"]);
    ended(&client, &id, WAIT_TIMEOUT).await.unwrap();
    cli(ring, &["task", "artifacts", &id, "--output", "trained"]);
    let (received, sizes) = (fetched(ring, 0, "received_bytes"), fetched(ring, 0, "size_bytes"));
    assert!(sizes.contains(&(32 * MIB + 10)), "the output is not among {sizes:?}");
    assert!(received[0] >= 32 * MIB && received[1..].iter().all(|bytes| *bytes < 17 * MIB), "{received:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_transfer_lends_its_chips_shows_its_progress_and_survives_both_nodes() {
    let each = vec!["[transfers]\nsend_bytes_per_second = 500000".to_owned()];
    let options = RingOptions { nodes: 2, servers: 1, each, ..RingOptions::default() };
    let mut ring = Ring::start(options).await.unwrap();
    let with_chips = |name: &str, max_runtime: &str| {
        let mut document = shell_task(name, "touch out", &["r1"]);
        document["resources"]["chips"] = json!({ "count": 8, "kind": "GPU" });
        (document["max_runtime"], document["grace_period"]) = (json!(max_runtime), json!("1s"));
        document
    };
    let client = ring.client(0).unwrap();
    let (id, _) = start(&ring, with_chips("large", "1h"), &random(48 * MIB), "default");
    let transfer = format!("/v1/tasks/{id}/transfer");
    ring.wait_for(0, &transfer, has("/region", "r1")).await;
    let short = submit(&client, &with_chips("short", "5s"), "short").await.unwrap();
    assert_eq!(ended(&client, short["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    let view = ring.wait_for(0, &transfer, |view| view["done_bytes"].as_u64() > Some(5 << 20)).await;
    assert_eq!((&view["region"], &view["total_bytes"]), (&json!("r1"), &json!(48 * MIB)), "{view}");
    assert!(view["seconds_left"].as_u64() > Some(0), "{view}");

    ring.kill_and_restart(1).await.unwrap();
    let config = std::fs::read_to_string(&ring.nodes[0].config).unwrap();
    std::fs::write(&ring.nodes[0].config, config.replace("send_bytes_per_second = 500000", "")).unwrap();
    ring.kill_and_restart(0).await.unwrap();
    let client = ring.client(0).unwrap();
    let task = ended(&client, &id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!((&task["state"], &task["runs"]), (&json!("succeeded"), &json!(1)), "{:?}", history(&client, &id).await);
    assert!(fetched(&ring, 1, "resumed_bytes")[0] > 0);
}
