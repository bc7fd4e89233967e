//! Large files between a client and two regions.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, command, ended, history, shell_task, submit, until};
use rand::Rng as _;
use serde_json::{Value, json};

const MIB: usize = 1 << 20;

fn random(bytes: usize) -> Vec<u8> {
    let mut content = vec![0; bytes];
    rand::rng().fill_bytes(&mut content);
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
fn fetched(ring: &Ring, at: usize, field: &str) -> Vec<usize> {
    let log = std::fs::read_to_string(&ring.nodes[at].log).unwrap();
    let figure = |line: &str| line.split_once(&format!(" {field}="))?.1.split(' ').next()?.parse().ok();
    log.lines().filter(|line| line.contains("artifact fetched")).filter_map(figure).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_changes_travel_within_a_project_and_a_download_continues() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let (client, mut content) = (ring.client(0).unwrap(), random(64 * MIB));
    for name in ["one", "two"] {
        client.post("/v1/projects", json!({ "name": name })).await.unwrap();
    }
    let mut id = String::new();
    for (project, is_reused) in [("one", false), ("one", true), ("two", false)] {
        content.insert(20 * MIB, 7);
        let messages;
        (id, messages) = start(&ring, shell_task("copy", "(echo; cat input) > out", &["r1"]), &content, project);
        assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
        assert_eq!(messages.contains("the node had the rest"), is_reused, "{project}: {messages}");
        let (input, output) = (fetched(&ring, 1, "received_bytes").pop(), fetched(&ring, 0, "received_bytes").pop());
        assert!(if is_reused { input < Some(9 * MIB) } else { input == Some(content.len()) }, "{project}: {input:?}");
        assert!(output.is_some_and(|bytes| bytes < 9 * MIB), "the origin has the input: {output:?}");
    }
    let out = [b"\n".as_slice(), &content].concat();
    let kept = ring.folder().join("results/.causeway");
    std::fs::create_dir_all(&kept).unwrap();
    std::fs::write(kept.join(format!("download-{}", cpi::ids::ContentDigest::of(&out).hex())), &out[..MIB]).unwrap();
    cli(&ring, &["task", "artifacts", &id, "--output", "results"]);
    assert!(std::fs::read(ring.folder().join("results/out")).unwrap() == out && !kept.exists());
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
    let progress = async || client.get(&format!("/v1/tasks/{id}/transfer"), Vec::new()).await.unwrap();
    until(WAIT_TIMEOUT, || async { progress().await["region"] == "r1" }).await.unwrap();
    let short = submit(&client, &with_chips("short", "5s"), "short").await.unwrap();
    assert_eq!(ended(&client, short["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    until(WAIT_TIMEOUT, || async { progress().await["done_bytes"].as_u64() > Some(5 << 20) }).await.unwrap();
    let view = progress().await;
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
