//! Datasets: versions, caches, copies, restrictions, outputs and folders of the site.

use super::arrays::start;
use super::machines::{Machine, cli, expect, invite, ok, one_node, refusal, succeeded};
use e2e::ring::{Ring, RingOptions, has, items, output, shell_task, submit};
use node_cli::Extra;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;

/// Prints a file, and what tells one copy of it from another. Fails unless it can write beside the data, if it can
/// change the data, or if it sees what an earlier run wrote.
const READ: &str = "(cat in/text; stat -c ' %i %z' in/text) > out; test -s in/deep/large && \
    mkdir in/deep/cache && ! truncate -s 0 in/text";

/// Writes the folder `name`, with `text` in a small file and a large file that is a part of its own.
fn folder(ring: &Ring, name: &str, text: &str) {
    let root = ring.folder().join(name);
    std::fs::create_dir_all(root.join("deep")).unwrap();
    std::fs::write(root.join("text"), text).unwrap();
    std::fs::write(root.join("deep/large"), name.repeat(3_000_000 / name.len())).unwrap();
}

/// A task that reads `dataset` at `in`.
fn reader(name: &str, dataset: &str, script: &str, regions: &[&str]) -> Value {
    let mut task = shell_task(name, script, regions);
    task["inputs"] = json!([{ "path": "in", "from": format!("data:{dataset}") }]);
    task["resources"]["storage"] = json!("20 MiB");
    task
}

/// Runs a task, and returns its output.
async fn run(ring: &Ring, document: &Value) -> String {
    let client = ring.client(0).unwrap();
    let id = start(&client, document).await;
    let out = output(&client, &succeeded(ring, &id).await, "out").await.unwrap();
    String::from_utf8(out).unwrap()
}

fn show(ring: &Ring, dataset: &str) -> Value {
    serde_json::from_str(&ok(ring, &format!("data show {dataset} -o json"))).unwrap()
}

#[track_caller]
fn refused(ring: &Ring, line: &str, words: &str) {
    let message = refusal(cli(ring, line));
    assert!(message.contains(words), "{line}: {message}");
}

async fn await_cache(ring: &Ring, at: usize, expected: &[&str]) {
    let labels = |cache: &Value| items(cache).iter().map(|item| item["label"].clone()).collect::<Vec<_>>();
    ring.wait_for(at, "/v1/dataset-cache", |cache| labels(cache) == expected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_is_pinned_travels_once_and_is_not_evicted_while_it_is_read() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    folder(&ring, "words", "one");
    assert_eq!(ok(&ring, "data put words words --copies 1 -o name"), "words@1\n");
    assert_eq!(ok(&ring, "data put words words -o name"), "words@1\n");
    let first = run(&ring, &reader("first", "words", READ, &["r1"])).await;
    assert!(first.starts_with("one "), "{first}");
    // A hold that a crash leaves would end only after hours.
    ring.wait_for(1, "/v1/dataset-cache", has("/items/0/runs", 0)).await;
    ring.kill_and_restart(1).await.unwrap();
    assert_eq!(run(&ring, &reader("second", "words", READ, &["r1"])).await, first);
    assert_eq!(show(&ring, "words")["cached_in"], json!(["r1"]));

    let client = ring.client(0).unwrap();
    let sleeper = start(&client, &reader("sleeper", "words", "sleep 60", &["r1"])).await;
    let mut later = reader("later", "words", READ, &["r1"]);
    later["after_any"] = json!(["sleeper"]);
    let waiting = start(&client, &later).await;
    folder(&ring, "words", "two");
    assert_eq!(ok(&ring, "data put words words -o name"), "words@2\n");
    assert_eq!(start(&client, &later).await, waiting, "a repeated submission");
    refused(&ring, "data delete words@1 -y", "has dependants: task");

    ring.wait_for_state(0, &sleeper, "running").await;
    let provider = ring.client(1).unwrap();
    let shrink = Extra { body: Some(json!({ "size_bytes": 1 })), ..Extra::default() };
    provider.call(reqwest::Method::PUT, "/v1/dataset-cache", shrink).await.unwrap();
    await_cache(&ring, 1, &["data:words@1 of r0"]).await;
    let reset = Extra { body: Some(json!({})), ..Extra::default() };
    provider.call(reqwest::Method::PUT, "/v1/dataset-cache", reset).await.unwrap();
    ok(&ring, &format!("task cancel {sleeper} -y"));
    assert_eq!(output(&client, &succeeded(&ring, &waiting).await, "out").await.unwrap(), first.as_bytes());

    ok(&ring, "data delete words@1 -y");
    await_cache(&ring, 1, &[]).await;
    let missing = submit(&client, &reader("gone", "words@1", READ, &[]), "gone").await.unwrap_err().to_string();
    assert!(missing.contains("has no dataset words@1"), "{missing}");
    ok(&ring, "data get words saved");
    for file in ["text", "deep/large"] {
        let read = |root: &str| std::fs::read(ring.folder().join(root).join(file)).unwrap();
        assert!(read("saved") == read("words"), "{file}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_gets_a_second_copy_where_that_is_allowed() {
    let settings = "[negotiation]\ncustodian_regions = [\"r2\"]\ndurability = \"local\"\n\
        classifications = { internal = [\"r0\", \"r1\"] }";
    let each = vec![settings.to_owned(), String::new(), String::new()];
    let ring = Ring::start(RingOptions { each, ..RingOptions::default() }).await.unwrap();
    folder(&ring, "words", "one");
    folder(&ring, "notes", "two");

    let shown = String::from_utf8(cli(&ring, "data put words words").output().unwrap().stderr).unwrap();
    assert!(shown.contains("second copy: no charge, in r2"), "{shown}");
    ring.wait_for(0, "/v1/datasets/words", has("/stored_in", json!(["r0", "r2"]))).await;

    let words = show(&ring, "words");
    assert_eq!(words["encrypted_in"], json!(["r2"]));
    await_cache(&ring, 2, &["an encrypted copy of r0"]).await;
    let manifest = format!("/v1/artifacts/{}", words["digest"].as_str().unwrap());
    let refusal = ring.client(2).unwrap().get(&manifest, Vec::new()).await.unwrap_err();
    assert!(matches!(refusal, node_cli::CliError::Problem(ref problem) if problem.status == 404), "{refusal:?}");

    // The run waits until r0 has opened the only copy.
    ok(&ring, "data delete words --from r0 -y");
    assert_eq!(run(&ring, &reader("restored", "words", "cat in/text > out", &["r2"])).await, "one");

    // Only r1 is cleared for it, and only r2 is trusted with copies.
    let shown = cli(&ring, "data put notes notes --classification internal").output().unwrap();
    assert!(shown.status.success() && String::from_utf8_lossy(&shown.stderr).contains("notes@1 has one copy: its"));
    assert_eq!(show(&ring, "notes")["one_copy"]["cause"], "no_region");

    ok(&ring, "data delete words --from r2 -y");
    assert_eq!(show(&ring, "words")["copies"], 1);
    refused(&ring, "data protect words@1", "needs confirmation");
    ok(&ring, "data protect words@1 --yes");
    ring.wait_for(0, "/v1/datasets/words", has("/stored_in", json!(["r0", "r2"]))).await;
    await_cache(&ring, 1, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn datasets_stay_where_they_may_be() {
    let each = vec!["[negotiation]\nclassifications = { internal = [\"r0\", \"r1\"] }".to_owned()];
    let ring = Ring::start(RingOptions { each, ..RingOptions::default() }).await.unwrap();
    e2e::share!(
        &ring,
        [
            an_output_stays_where_it_was_written_with_the_restrictions_of_its_inputs,
            projects_are_apart_and_a_folder_of_the_site_never_leaves
        ]
    )
    .await;
}

async fn an_output_stays_where_it_was_written_with_the_restrictions_of_its_inputs(ring: &Ring) {
    let client = ring.client(0).unwrap();
    folder(ring, "raw", "raw");
    refused(ring, "data put raw raw --residency CN-LN", "cannot be in r0");
    ok(ring, "data put raw raw --classification internal --copies 1");
    refused(ring, "data copy raw --to r2", "is classified as internal");
    let plan = client.post("/v1/plans", reader("outside", "raw", "true", &["r2"])).await;
    assert!(plan.is_err() || plan.as_ref().is_ok_and(|plan| plan["feasible"] == false), "{plan:?}");

    let mut writer = reader("writer", "raw", "mkdir new; tr a-z A-Z < in/text > new/text", &["r1"]);
    writer["outputs"] = json!([{ "path": "new/", "to": "data:clean" }]);
    writer["copies"] = json!(1);
    let writer = start(&client, &writer).await;
    let mut next = reader("next", "clean", "cat in/text > out", &["r1"]);
    next["after"] = json!([writer]);
    assert_eq!(run(ring, &next).await, "RAW");
    let clean = show(ring, "clean");
    assert_eq!((&clean["stored_in"], &clean["classifications"]), (&json!(["r1"]), &json!(["internal"])));
    assert_eq!(succeeded(ring, &writer).await["artifacts"], json!([]));

    refused(ring, "data delete clean --from r1 -y", "no region but r1");
    ok(ring, "data get clean");
    assert_eq!(std::fs::read(ring.folder().join("clean/text")).unwrap(), b"RAW");
    ok(ring, "data delete clean --from r1 -y");
    ok(ring, "data copy raw --to r1");
    ok(ring, "data delete raw --from r0 -y");
    assert_eq!(run(ring, &reader("back", "raw", "cat in/text > out", &["r0"])).await, "raw");
    ok(ring, "data delete raw -y");
    await_cache(ring, 1, &[]).await;
}

async fn projects_are_apart_and_a_folder_of_the_site_never_leaves(ring: &Ring) {
    let admin = ring.client(0).unwrap();
    admin.post("/v1/projects", json!({ "name": "vision" })).await.unwrap();
    admin.post("/v1/users", json!({ "name": "ada" })).await.unwrap();
    admin.post("/v1/grants", json!({ "role": "submitter", "user": "ada", "project": "vision" })).await.unwrap();
    let token = admin.post("/v1/tokens", json!({ "user": "ada" })).await.unwrap();
    let ada = |line: &str| {
        let mut command = cli(ring, line);
        command.env("CAUSEWAY_TOKEN", token["token"].as_str().unwrap());
        command
    };
    folder(ring, "site", "here");
    let site = ring.folder().join("site");
    std::fs::set_permissions(site.join("text"), std::fs::Permissions::from_mode(0o644)).unwrap();
    let register = format!("data register site {}", site.display());
    assert!(refusal(ada(&format!("{register} --project vision"))).contains("adapters"));
    ok(ring, &register);
    assert_eq!(run(ring, &reader("site", "site", "cat in/text > out", &[])).await, "here");
    let plan = admin.post("/v1/plans", reader("away", "site", "true", &["r1"])).await;
    assert!(plan.is_err() || plan.as_ref().is_ok_and(|plan| plan["feasible"] == false), "{plan:?}");
    refused(ring, "data copy site --to r1", "never leaves");
    refused(ring, "data get site saved", "never leaves");
    refusal(ada("data show site --project default"));
    refusal(ada("data show site --project vision"));

    ok(ring, "quota set --project vision --stored 4MiB");
    assert!(ada("data put own site --copies 1 --project vision").output().unwrap().status.success());
    folder(ring, "other", "more");
    assert!(refusal(ada("data put other other --project vision")).contains("quota"));
    assert!(admin.call(reqwest::Method::DELETE, "/v1/projects/vision", Extra::default()).await.is_err());
    assert!(ada("data delete own -y --project vision").output().unwrap().status.success());
    assert!(ada("data put other other --copies 1 --project vision").output().unwrap().status.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_keeps_a_dataset_across_its_restart() {
    let (ring, _port) = one_node().await;
    let mut machine = Machine::join(&ring, "a", &invite(&ring));
    expect(&ring, "a:ready:0", 1).await;
    folder(&ring, "words", "one");
    ok(&ring, "data put words words");
    let first = run(&ring, &reader("first", "words", READ, &[])).await;
    assert!(first.starts_with("one "), "{first}");
    machine.kill();
    machine.start(&ring);
    expect(&ring, "a:ready:0", 1).await;
    assert_eq!(run(&ring, &reader("second", "words", READ, &[])).await, first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_project_reads_what_another_region_shares_until_that_is_revoked() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let owner = |line: &str| {
        let done = e2e::ring::causeway(&ring.nodes[1].data_dir, &Vec::from_iter(line.split(' '))).unwrap();
        assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    };
    for text in ["one", "two"] {
        folder(&ring, "words", text);
        owner(&format!("data put words {} --copies 1", ring.folder().join("words").display()));
    }

    refused(&ring, "data accept r1/default/words", "offer of r1/default/words");
    owner("data share words --with r0/default --for 1h");
    assert_eq!(ok(&ring, "data accept -o name"), "r1/default/words@2\n");
    assert_eq!(ok(&ring, "data accept r1/default/words@2 -o name"), "words@2\n");

    assert_eq!(run(&ring, &reader("shared", "words", "cat in/text > out", &["r0"])).await, "two");
    ok(&ring, "data get words saved");
    assert_eq!(std::fs::read_to_string(ring.folder().join("saved/text")).unwrap(), "two");
    assert_eq!(ok(&ring, "get data:words/text -"), "two");
    refused(&ring, "get data:words/deep -", "is for one file");
    refused(&ring, "data share words --with r1/other", "belongs to another region's project");

    let shares: Value = serde_json::from_str(&owner("data share words -o json")).unwrap();
    let share = &shares["items"][0];
    assert!(share["sent_to"] == json!(["r0"]) && share["users"].as_array().unwrap().len() == 1, "{share}");

    assert!(owner("data share words --revoke r0/default").contains("ended"));
    ring.wait_for(0, "/v1/datasets/words", has("/state", "unshared")).await;
    await_cache(&ring, 0, &[]).await;
    refused(&ring, "data get words again", "no longer shared");

    let late = reader("late", "words", "cat in/text > out", &["r0"]);
    let refusal = submit(&ring.client(0).unwrap(), &late, "late").await.unwrap_err().to_string();
    assert!(refusal.contains("no longer shared"), "{refusal}");
}
