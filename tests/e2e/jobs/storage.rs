//! A full artifact store; copying, keeping and deleting results.

use super::arrays::{get, start, task};
use crate::accounts::ownership::text;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, has, input, output};
use futures::TryStreamExt as _;
use serde_json::{Value, json};

/// Runs a command at the first node, expects `code`, and returns both streams.
#[track_caller]
fn cli(ring: &Ring, code: i32, command: &str) -> String {
    let done = causeway(&ring.nodes[0].data_dir, &command.split(' ').collect::<Vec<_>>()).unwrap();
    let printed = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert_eq!(done.status.code(), Some(code), "{command}: {printed}");
    printed
}

#[tokio::test(flavor = "multi_thread")]
async fn results_wait_in_a_full_store_until_others_are_deleted() {
    let each = vec!["[artifacts]\ntotal_bytes_max = 1000000".to_owned(), String::new(), String::new()];
    let ring = Ring::start(RingOptions { nodes: 3, each, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let data = input(&client, "data", b"input").await.unwrap();
    let job = |name: &str, bytes: u32| {
        let fields = json!({ "inputs": [data], "outputs": ["large", "small"], "placement": { "regions": ["r1"] } });
        task(name, &format!("echo log; printf s > small; head -c {bytes} /dev/zero > large"), fields)
    };
    let mut twins = job("twins", 600_000);
    twins["array"] = json!("0-1");
    let first = start(&client, &job("first", 600_000)).await;
    let first = ended(&client, &first, WAIT_TIMEOUT).await.unwrap();
    ended(&client, &start(&client, &twins).await, WAIT_TIMEOUT).await.unwrap();
    let gate = start(&client, &task("gate", "sleep 600", json!({}))).await;
    start(&client, &task("reader", "true", json!({ "after": gate, "inputs": ["task:twins/small"] }))).await;
    // Once a result waits for space, the project can submit nothing more.
    let second = job("second", 600_001);
    let huge = job("huge", 2_000_000);
    let (second, huge) = tokio::join!(start(&client, &second), start(&client, &huge));
    for id in [&second, &huge] {
        ring.wait_for(0, &format!("/v1/tasks/{id}"), has("/reason/code", "disk_full")).await;
    }
    for command in ["task status second", "task explain second", "task events second"] {
        let printed = cli(&ring, 0, command);
        assert!(printed.contains("store is full") && printed.contains("causeway result list"), "{printed}");
    }
    assert!(cli(&ring, 1, "doctor").contains("results wait for space"));
    ring.wait_for_output(0, "alert list", "store_full").await;
    assert_eq!(cli(&ring, 0, "task logs second -q"), "log\n");
    cli(&ring, 0, "task cancel second --yes");
    assert!(cli(&ring, 5, "result delete second --yes").contains("has not ended"));

    assert!(cli(&ring, 5, "result delete twins.1 --yes").contains("still needs"));
    cli(&ring, 0, "task cancel reader --yes");
    cli(&ring, 0, "task cancel gate --yes");
    assert!(cli(&ring, 0, "result list").contains("twins"));
    assert!(cli(&ring, 0, "result delete twins --inputs --yes -o json").contains(r#""shared_bytes": 600"#));
    assert_eq!(output(&client, &first, "large").await.unwrap().len(), 600_000);
    cli(&ring, 0, "result delete first --yes");
    assert!(cli(&ring, 3, "task logs first").contains("were deleted"));
    assert_eq!(get(&client, "first/artifacts").await["items"][1]["expired"], true);
    assert!(cli(&ring, 0, "audit list -o json").contains("freed_bytes"));
    ring.wait_for(2, &format!("/v1/tasks/{}/artifacts", text(&first["id"])), has("/items/0/expired", true)).await;

    cli(&ring, 0, "result delete huge --waiting --yes");
    for (id, name, bytes) in [(&second, "large", 600_001), (&huge, "small", 1)] {
        let done = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
        assert_eq!((&done["runs"], output(&client, &done, name).await.unwrap().len()), (&json!(1), bytes));
        assert_eq!(cli(&ring, 0, &format!("task logs {id} -q")), "log\n");
    }
    cli(&ring, 0, "result delete first second huge --inputs --yes");
    let store = client.get("/v1/storage", vec![]).await.unwrap();
    let quota = client.get("/v1/quotas/projects/default", vec![]).await.unwrap();
    assert_eq!(json!([store["used_bytes"], store["full"], quota["stored_bytes"]["used"]]), json!([0, null, 0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_result_has_a_second_copy_is_repaired_from_it_and_becomes_a_dataset() {
    let ring = Ring::start(RingOptions::default()).await.unwrap();
    let client = ring.client(0).unwrap();
    let fields =
        json!({ "outputs": ["out/"], "resources": { "storage": "1 GiB" }, "placement": { "regions": ["r0"] } });
    let id = start(&client, &task("model", "mkdir out; head -c 65M /dev/zero > out/weights", fields)).await;
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");

    let has_two_copies = |results: &Value| results["outputs_in"].as_array().unwrap().len() == 2;
    let before = ring.wait_for(0, "/v1/tasks/model/results", has_two_copies).await;
    assert!(before["fetched"] == false && before["copied_bytes"].as_u64() > Some(0), "{before}");

    for folder in std::fs::read_dir(ring.nodes[0].data_dir.join("artifacts/objects")).unwrap() {
        for object in std::fs::read_dir(folder.unwrap().path()).unwrap() {
            std::fs::write(object.unwrap().path(), "damaged").unwrap();
        }
    }
    cli(&ring, 0, "result verify");
    ring.wait_for_output(0, "result list", "verification ended").await;
    ring.wait_for(0, "/v1/tasks/model/results", has_two_copies).await;

    cli(&ring, 0, "result keep model --for 90d");
    cli(&ring, 0, "data put weights task:model/out --copies 1");
    let after = get(&client, "model/results").await;
    assert!(before["expires_at"].is_null() && after["fetched"] == true && after["expires_at"].is_string(), "{after}");

    cli(&ring, 0, "result delete model --yes");
    let folder = ring.folder().join("got");
    cli(&ring, 0, &format!("data get weights {}", folder.display()));
    assert!(std::fs::read(folder.join("weights")).unwrap() == vec![0; 65 << 20]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_at_the_only_custodian_is_reported_as_one_copy() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let fields = json!({ "checkpoint": { "path": "ck" }, "placement": { "regions": ["r0"] } });
    let id = start(&client, &task("model", "mkdir -p ck; echo 1 > ck/weights", fields)).await;
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    assert_eq!(get(&client, "model/results").await["checkpoint_in"], json!(["r0"]));

    let is_reported = || async {
        let (_, pieces) = client.bytes("/metrics", vec![]).await.unwrap();
        let pieces: Vec<_> = pieces.try_collect().await.unwrap();
        String::from_utf8_lossy(&pieces.concat()).contains(r#"causeway_faults{kind="one_copy"} 1"#)
    };
    ring.wait_until("the metrics report one copy", is_reported).await;
}
