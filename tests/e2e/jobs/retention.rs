//! Results wait for their owner's download, and a store that is short of space refuses only who fills it.

use super::arrays::{get, start, task};
use crate::accounts::ownership::{client_with, text};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, has, output, submit};
use node_cli::Client;
use serde_json::{Value, json};

/// Runs a command at a node, expects `code`, and returns both streams.
#[track_caller]
fn cli(ring: &Ring, at: usize, code: i32, command: &str) -> String {
    let done = causeway(&ring.nodes[at].data_dir, &command.split(' ').collect::<Vec<_>>()).unwrap();
    let printed = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert_eq!(done.status.code(), Some(code), "{command}: {printed}");
    printed
}

async fn unfetched(client: &Client, name: &str) -> Value {
    get(client, &format!("{name}/row")).await["unfetched"].clone()
}

async fn finish(client: &Client, document: &Value) -> Value {
    let done = ended(client, &start(client, document).await, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(done["state"], "succeeded", "{done}");
    done
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_results_expires_only_after_its_whole_download() {
    let ring = Ring::start(RingOptions::default()).await.unwrap();
    let client = ring.client(0).unwrap();
    let work = ring.folder().join("work");
    std::fs::create_dir(&work).unwrap();
    let script =
        "mkdir -p ck out; echo c >ck/c; echo a >out/a; echo b >out/b; echo m >m; head -c 3M /dev/urandom >left";
    let document = json!({
        "name": "model", "workdir": ".", "run": script, "outputs": ["out/", "m"],
        "checkpoint": { "path": "ck" }, "placement": { "regions": ["r1"] },
    });
    std::fs::write(work.join("task.json"), document.to_string()).unwrap();
    cli(&ring, 0, 0, &format!("task run {}", work.join("task.json").display()));
    let done = ring.wait_for_state(0, "model", "succeeded").await;

    let used = |store: &Value| store["used_bytes"].as_u64().unwrap();
    ring.wait_for(0, "/v1/storage", |store| used(store) > 3 << 20).await;
    ring.wait_for(1, "/v1/storage", |store| used(store) < 1 << 20).await;

    // Neither one of two outputs, nor a file inside the other, nor its use by another task is their download.
    let got = ring.folder().join("got");
    let fetch = |name: &str| cli(&ring, 0, 0, &format!("task artifacts model {name} --output {}", got.display()));
    fetch("m");
    fetch("out/a");
    finish(&client, &task("reader", "true", json!({ "inputs": ["task:model/out"] }))).await;
    assert_eq!(unfetched(&client, "model").await, json!(["outputs", "checkpoint", "left_behind"]));
    assert!(cli(&ring, 0, 0, "task status model").contains("not before the download"));

    fetch("out/");
    assert_eq!(unfetched(&client, "model").await, json!(["checkpoint", "left_behind"]));
    let results = get(&client, "model/results").await;
    assert!(results["expires_at"].is_null() && results["parts"][0]["expires_at"].is_string(), "{results}");

    fetch("left-behind");
    cli(&ring, 0, 0, &format!("task checkpoint model --output {}", got.display()));
    assert_eq!(unfetched(&client, "model").await, json!([]));
    assert!(get(&client, &format!("{}/row", text(&done["id"]))).await["results_expire_at"].is_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_with_a_ticket_counts_at_the_origin() {
    let ring = Ring::start(RingOptions::default()).await.unwrap();
    let client = ring.client(0).unwrap();
    let done = finish(&client, &task("model", "echo weights >m", json!({ "outputs": ["m"] }))).await;
    let id = text(&done["id"]);
    let ticket = client.post(&format!("/v1/tasks/{id}/ticket"), json!({})).await.unwrap();

    let holder = client_with(ring.client(2).unwrap().base(), &text(&ticket["ticket"]));
    let holder = holder.with_task_key(ticket["key"].as_str());
    let copy = ended(&holder, &id, WAIT_TIMEOUT).await.unwrap();
    ring.wait_until("the custodian serves the output", || async { output(&holder, &copy, "m").await.is_ok() }).await;

    // The CLI sends this once it has saved a file.
    holder.post("/v1/artifacts:received", json!({ "digests": [copy["artifacts"][0]["digest"]] })).await.unwrap();
    ring.wait_for(0, "/v1/tasks/model/results", has("/fetched", true)).await;

    // The custodian knows only the encrypted name of the reader.
    ring.wait_for_output(0, "audit list -o json", r#""principal": "operator@r0""#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fetched_results_make_room_and_then_only_the_largest_project_is_refused() {
    let each = vec!["[artifacts]\ntotal_bytes_max = 1000000".to_owned()];
    let ring = Ring::start(RingOptions { nodes: 1, each, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let job = |name: &str, bytes: u32| {
        task(name, &format!("head -c {bytes} /dev/urandom >out"), json!({ "outputs": ["out"] }))
    };
    let got = ring.folder().join("got");

    for name in ["fetched", "kept"] {
        finish(&client, &job(name, 300_000)).await;
        cli(&ring, 0, 0, &format!("task artifacts {name} --output {}", got.join(name).display()));
    }
    cli(&ring, 0, 0, "result keep kept");
    let unfetched = finish(&client, &job("unfetched", 620_000)).await;
    assert_eq!(get(&client, "fetched/artifacts").await["items"][0]["expired"], true);
    cli(&ring, 0, 0, &format!("task artifacts kept --output {}", got.join("again").display()));

    ring.wait_for_output(0, "alert list", "storage_short").await;
    let refusal = submit(&client, &job("more", 1), "more").await.unwrap_err().to_string();
    assert!(refusal.contains("stores the most") && refusal.contains("unfetched ("), "{refusal}");

    cli(&ring, 0, 0, "project create other");
    cli(&ring, 0, 0, "run --project other --no-workdir -- true");
    assert_eq!(output(&client, &unfetched, "out").await.unwrap().len(), 620_000);

    cli(&ring, 0, 0, "result delete unfetched --yes");
    finish(&client, &job("more", 1)).await;
}
