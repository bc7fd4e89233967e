//! Arrays, dependencies, and the short ids and names of tasks, on real nodes.

use crate::accounts::ownership::{User, refusal, text};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, has, input, items, output, shell_task, submit};
use node_cli::Client;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A task without outputs, unless `fields` has some.
pub(crate) fn task(name: &str, script: &str, fields: Value) -> Value {
    let mut document = shell_task(name, script, &[]);
    document["outputs"] = json!([]);
    document.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    document
}

/// Submits a document with its name as the idempotency key, and returns the task's id.
pub(crate) async fn start(client: &Client, document: &Value) -> String {
    text(&submit(client, document, &text(&document["name"])).await.unwrap()["id"])
}

pub(crate) async fn get(client: &Client, task: &str) -> Value {
    client.get(&format!("/v1/tasks/{task}"), vec![]).await.unwrap()
}

async fn list(client: &Client, array: Option<&str>) -> Vec<Value> {
    let query = vec![("array", array.map(str::to_owned)), ("limit", Some("1000".to_owned()))];
    items(&client.get("/v1/tasks", query).await.unwrap())
}

/// Runs `causeway task` at the first node, expects `code`, and returns both streams.
#[track_caller]
fn cli(ring: &Ring, code: i32, arguments: &[&str]) -> String {
    let done = causeway(&ring.nodes[0].data_dir, &[&["task"], arguments].concat()).unwrap();
    let printed = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert_eq!(done.status.code(), Some(code), "{arguments:?}: {printed}");
    printed
}

async fn one_node() -> Ring {
    Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_array_and_its_dependents_survive_a_crash_and_pass_outputs_on() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let script = "i=$CAUSEWAY_ARRAY_INDEX; echo element $i of $CAUSEWAY_ARRAY_ID; mkdir d; ln -s n d/link; \
        echo $((i * $(cat factor))) | tee out > d/n";
    let fields = json!({
        "array": "1-18%4",
        "inputs": [input(&client, "factor", b"2").await.unwrap()],
        "outputs": ["out", "d/"],
        "placement": { "regions": ["r1"] },
    });
    let sweep = task("sweep", script, fields);
    let array = start(&client, &sweep).await;
    let sum = "mkdir more; echo x > more/a.json; printf '#!/bin/sh\\necho ran' > tool; chmod +x tool; \
        cat files/*/out folders/*/d/link | awk '{ s += $1 } END { print s }' > out";
    let inputs = json!([{ "path": "files", "from": "task:sweep/out" }, { "path": "folders", "from": "task:sweep/d/" }]);
    start(&client, &task("sum", sum, json!({ "inputs": inputs, "outputs": ["out", "tool", "more/*.json"] }))).await;
    let inputs = json!([
        { "path": "total", "from": "task:sum/out" },
        { "path": "json", "from": "task:sum/more/*.json" },
        { "path": "all", "from": "task:sum" },
    ]);
    let report = "cat total json/a.json all/more/a.json > out; all/tool >> out";
    let last = start(&client, &task("report", report, json!({ "inputs": inputs, "outputs": ["out"] }))).await;
    let waiting = get(&client, "report").await;
    assert_eq!((&waiting["state"], &waiting["reason"]["code"]), (&json!("pending"), &json!("waiting_for_tasks")));

    ring.wait_for(0, &format!("/v1/tasks?array={array}"), |page| items(page).len() > 4).await;
    ring.kill_and_restart(0).await.unwrap();
    let client = ring.client(0).unwrap();
    assert_eq!(start(&client, &sweep).await, array, "the idempotency key is still known");
    let done = ended(&client, &last, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(done["state"], "succeeded", "{done}");
    assert_eq!(output(&client, &done, "out").await.unwrap(), b"684\nx\nx\nran\n");

    let elements = list(&client, Some("sweep")).await;
    let indices: BTreeSet<u64> = elements.iter().map(|task| task["element"]["index"].as_u64().unwrap()).collect();
    assert_eq!((elements.len(), indices), (18, (1..=18).collect()));
    let names: Vec<String> = list(&client, None).await.iter().map(|task| text(&task["name"])).collect();
    assert_eq!(names, ["report", "sum", "sweep"]);
    assert!(cli(&ring, 0, &["list"]).contains("18 succeeded"));
    for element in ["sweep[3]".to_owned(), format!("{array}.3")] {
        assert_eq!(cli(&ring, 0, &["logs", &element]), format!("element 3 of {array}\n"));
    }
    assert!(cli(&ring, 3, &["logs", "sweep.19"]).contains("has no index 19"));
    let folder = ring.folder().join("results");
    cli(&ring, 0, &["artifacts", "sweep", "--output", folder.to_str().unwrap()]);
    for path in ["7/out", "7/d/n"] {
        assert_eq!(std::fs::read_to_string(folder.join(path)).unwrap(), "14\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn arrays_run_on_an_undisturbed_node() {
    let ring = one_node().await;
    e2e::share!(
        &ring,
        [
            failed_elements_are_retried_and_waiting_work_is_cancelled,
            paths_have_variables_and_the_results_of_a_stopped_array_are_gathered,
            names_and_quotas_stay_within_a_project
        ]
    )
    .await;
}

async fn failed_elements_are_retried_and_waiting_work_is_cancelled(ring: &Ring) {
    let client = ring.client(0).unwrap();
    let array = start(&client, &task("flaky", "test $CAUSEWAY_ARRAY_INDEX != 2", json!({ "array": "0-3" }))).await;
    start(&client, &task("next", "true", json!({ "after": [array] }))).await;
    assert!(cli(ring, 7, &["wait", "flaky"]).contains("1 of 4 elements did not succeed, such as index 2"));
    cli(ring, 7, &["wait", "next"]);
    assert_eq!(get(&client, "next").await["reason"]["code"], "dependency_failed");
    let ids = async || [get(&client, "flaky.1").await["id"].clone(), get(&client, "flaky.2").await["id"].clone()];
    let before = ids().await;
    assert!(cli(ring, 7, &["retry", "flaky", "--wait"]).contains("retrying 1 of 4 elements"));
    let after = ids().await;
    assert!(before[0] == after[0] && before[1] != after[1], "only the failed element ran again");
    assert_eq!(get(&client, &array).await["array"]["failed_indices"], "2");
    cli(ring, 5, &["retry", "flaky.1"]);

    let large = start(&client, &task("large", "sleep 50", json!({ "array": "0-9999%2" }))).await;
    let waiting = start(&client, &task("waiting", "true", json!({ "after": ["large"] }))).await;
    assert!(cli(ring, 0, &["cancel", &waiting, "--yes"]).contains("cancelled"));
    ring.wait_for(0, &format!("/v1/tasks/{large}"), has("/array/states/running", 2)).await;
    assert_eq!(get(&client, &large).await["array"]["summary"], "9998 pending, 2 running");
    assert!(cli(ring, 0, &["cancel", "large", "--yes", "--wait"]).contains("10000 cancelled"));
    let elements = list(&client, Some(&large)).await;
    assert!(elements.len() == 2 && elements.iter().all(|task| task["state"] == "cancelled"), "{elements:?}");
}

async fn paths_have_variables_and_the_results_of_a_stopped_array_are_gathered(ring: &Ring) {
    let client = ring.client(0).unwrap();
    for (index, text) in ["a", "b", "", "d"].iter().enumerate() {
        std::fs::write(ring.folder().join(format!("7-{index}.txt")), text).unwrap();
    }
    let fields = json!({
        "array": "0-3%1",
        "max_failures": 1,
        "env": { "SEED": "7" },
        "inputs": [{ "path": "in", "from": "$SEED-$CAUSEWAY_ARRAY_INDEX.txt" }],
        "outputs": ["r${SEED}-${CAUSEWAY_ARRAY_INDEX}"],
    });
    let file = ring.folder().join("sweep.json");
    std::fs::write(&file, task("sweep", "test -s in && cp in r7-$CAUSEWAY_ARRAY_INDEX", fields).to_string()).unwrap();
    cli(ring, 0, &["run", file.to_str().unwrap()]);
    let reader = |name: &str, source: &str, script: &str, array: Value| {
        let inputs = json!([{ "path": "in", "from": format!("task:{source}/r$SEED-$CAUSEWAY_ARRAY_INDEX") }]);
        task(name, script, json!({ "after_any": "sweep", "array": array, "inputs": inputs, "outputs": ["out"] }))
    };
    start(&client, &reader("all", "sweep", "cat in/*/* > out", Value::Null)).await;
    start(&client, &reader("each", "sweep.$CAUSEWAY_ARRAY_INDEX", "cat in > out; true", json!("1,3"))).await;
    assert!(cli(ring, 7, &["wait", "sweep"]).contains("`max_failures` was reached"));
    assert_eq!(get(&client, "sweep").await["array"]["summary"], "2 succeeded, 1 failed, 1 cancelled");
    cli(ring, 0, &["wait", "all"]);
    cli(ring, 0, &["wait", "each"]);
    for (name, expected) in [("all", "ab"), ("each.1", "b"), ("each.3", ""), ("sweep.1", "b")] {
        let done = get(&client, name).await;
        assert_eq!(output(&client, &done, &text(&done["artifacts"][0]["path"])).await.unwrap(), expected.as_bytes());
        // The origin handles these itself, so no other region gets them.
        let sent = get(&client, &format!("{name}/document")).await;
        assert!(["after_any", "max_failures", "element_inputs"].iter().all(|field| sent["document"][field].is_null()));
    }

    let outputs = json!(["$CAUSEWAY_TASK", { "path": "$TYPO", "optional": true }]);
    let single = task("single", "printf x > $CAUSEWAY_TASK", json!({ "outputs": outputs }));
    let accepted = submit(&client, &single, "single").await.unwrap();
    assert!(text(&accepted["warnings"][0]).contains("unknown variable $TYPO"), "{accepted}");
    let id = start(&client, &single).await;
    assert_eq!(accepted["id"], id);
    assert_eq!(output(&client, &ended(&client, &id, WAIT_TIMEOUT).await.unwrap(), &id).await.unwrap(), b"x");
}

async fn names_and_quotas_stay_within_a_project(ring: &Ring) {
    let admin = ring.client(0).unwrap();
    let ann = User::create(ring, 0, "ann", "submitter", Some("vision")).await;
    let bob = User::create(ring, 0, "bob", "submitter", Some("speech")).await;
    let plain = task("train", "true", json!({}));
    let older = start(&ann, &plain).await;
    ended(&ann, &older, WAIT_TIMEOUT).await.unwrap();
    let newer = submit(&ann, &plain, "again").await.unwrap();
    assert_eq!(get(&ann, "train").await["id"], newer["id"]);
    for part in [older[18..].to_lowercase(), older[..20].to_owned()] {
        assert_eq!(get(&ann, &part).await["id"], older);
    }
    let shared = format!("/v1/tasks/{}", &older[..4]);
    assert!(refusal(ann.get(&shared, vec![]).await).1.contains("matches several tasks"));
    for name in ["train", &older[18..], &older[..4], &format!("{older}.0")] {
        assert_eq!(refusal(bob.get(&format!("/v1/tasks/{name}"), vec![]).await).0, 404, "{name}");
        let (status, detail) = refusal(submit(&bob, &task("b", "true", json!({ "after": [name] })), "b").await);
        assert!(status / 100 == 4 && detail.contains("no task that you can use here"), "{detail}");
    }

    // A colleague's newer task does not take over the name.
    let eve = User::create(ring, 0, "eve", "submitter", Some("vision")).await;
    let of_eve = start(&eve, &plain).await;
    assert_eq!(get(&eve, "train").await["id"], of_eve);
    assert_eq!(get(&ann, "train").await["id"], newer["id"]);
    assert!(refusal(admin.get("/v1/tasks/train", vec![]).await).1.contains("several users"));
    let next = start(&ann, &task("after-train", "true", json!({ "after": "train" }))).await;
    assert_eq!(get(&ann, &format!("{next}/document")).await["parents"], json!([newer["id"]]));

    let unknown = task("c", "true", json!({ "inputs": [{ "path": "in", "from": "task:train/model" }] }));
    assert!(refusal(submit(&ann, &unknown, "c").await).1.contains("returns no outputs"));

    let limit = ["quota", "set", "--project", "speech", "--open-tasks", "2"];
    assert!(causeway(&ring.nodes[0].data_dir, &limit).unwrap().status.success());
    let array = start(&bob, &task("limited", "sleep 50", json!({ "array": "1-5" }))).await;
    ring.wait_for(0, &format!("/v1/tasks/{array}"), has("/reason/code", "quota_exceeded")).await;
    ring.wait_until("two elements exist", || async { list(&bob, Some(&array)).await.len() == 2 }).await;
    assert_eq!(refusal(ann.get("/v1/tasks", vec![("array", Some(array.clone()))]).await).0, 404);
    assert_eq!(refusal(ann.post(&format!("/v1/tasks/{array}/cancel"), json!({})).await).0, 404);
    admin.post("/v1/tasks/limited/cancel", json!({})).await.unwrap();
    assert_eq!(ended(&bob, &array, WAIT_TIMEOUT).await.unwrap()["state"], "cancelled");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_usage_and_receipts_of_an_array_lead_to_its_elements() {
    let mut ring = one_node().await;
    let client = ring.client(0).unwrap();
    let array = start(&client, &task("sweep", "sleep 600", json!({ "array": "1-2" }))).await;
    let both_run = || async {
        let running = list(&client, Some(&array)).await.iter().filter(|task| task["state"] == "running").count();
        running == 2 && get(&client, &array).await["state"] == "running"
    };
    ring.wait_until("both elements run", both_run).await;
    let elements = list(&client, Some(&array)).await;
    for top in [cli(&ring, 0, &["top"]), cli(&ring, 0, &["top", "sweep"])] {
        assert!(elements.iter().all(|element| top.contains(&text(&element["short_id"]))), "{top}");
    }
    let receipts = causeway(&ring.nodes[0].data_dir, &["receipt", "list", "--task", "sweep"]).unwrap();
    assert!(String::from_utf8_lossy(&receipts.stderr).contains("--task NAME.INDEX"), "{receipts:?}");
    cli(&ring, 0, &["cancel", "sweep", "--yes"]);
    ended(&client, &array, WAIT_TIMEOUT).await.unwrap();
    ring.nodes[0].kill().unwrap();
    assert!(cli(&ring, 6, &["top", "sweep"]).contains("give its whole id"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_array_shows_why_all_its_elements_wait() {
    let ring = one_node().await;
    let client = ring.client(0).unwrap();
    let array = start(&client, &task("sweep", "sleep 0.2", json!({ "array": "1-1000%1" }))).await;
    ring.wait_for(0, &format!("/v1/tasks?array={array}"), |page| items(page).len() > 1).await;
    assert!(causeway(&ring.nodes[0].data_dir, &["pool", "cordon", "main"]).unwrap().status.success());
    let shows_reason = |task: &Value| task["state"] == "running" && task["reason"]["code"] == "pool_cordoned";
    ring.wait_for(0, &format!("/v1/tasks/{array}"), shows_reason).await;
}
