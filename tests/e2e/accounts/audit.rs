//! Runs the procedures of `docs/operate/security.md` on real processes.

use consensus_store::{RecordBatch, Records, Table};
use e2e::ring::{Ring, RingOptions, causeway, identifier, items, shell_task, submit, timers};
use serde_json::{Value, json};
use std::path::Path;

/// Runs a command at a node and returns its exit code, standard output and standard error.
fn run(ring: &Ring, at: usize, arguments: &[&str]) -> (i32, String, String) {
    let output = causeway(&ring.nodes[at].data_dir, arguments).unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
}

fn succeed(ring: &Ring, at: usize, arguments: &[&str]) -> String {
    let (exit, stdout, stderr) = run(ring, at, arguments);
    assert_eq!(exit, 0, "{arguments:?}: {stdout}{stderr}");
    stdout
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn list(ring: &Ring, filter: &[&str]) -> Vec<Value> {
    let page = succeed(ring, 0, &[&["audit", "list", "--all", "-o", "json"], filter].concat());
    items(&serde_json::from_str(&page).unwrap())
}

fn verify(ring: &Ring, at: usize, arguments: &[&str]) -> Value {
    let (exit, stdout, stderr) = run(ring, at, &[&["audit", "verify", "-o", "json"], arguments].concat());
    let report: Value = serde_json::from_str(&stdout).unwrap_or_else(|_| panic!("{stderr}"));
    assert_eq!(exit, i32::from(report["intact"] != true), "{report}");
    report
}

/// Waits until the other node responds and holds a checkpoint of the newest record.
async fn covered(ring: &Ring, at: usize) -> Value {
    let is_covered = |report: &Value| report["uncovered"] == 0 && report["peers"][0]["error"].is_null();
    ring.wait_for_value("a checkpoint at the peer", async || verify(ring, at, &[]), is_covered).await
}

async fn create_projects(ring: &Ring, at: usize, names: &[&str]) {
    for name in names {
        ring.client(at).unwrap().post("/v1/projects", json!({ "name": name })).await.unwrap();
    }
}

async fn start(ring: &mut Ring, at: usize) {
    ring.nodes[at].start().unwrap();
    ring.ready(at).await.unwrap();
}

async fn two_regions() -> Ring {
    Ring::start(RingOptions { nodes: 2, timers: &[timers::AUDIT], ..RingOptions::default() }).await.unwrap()
}

#[track_caller]
fn assert_has(record: &Value, expected: &Value) {
    for (name, value) in expected.as_object().unwrap() {
        if value.is_object() {
            assert_has(&record[name], value)
        } else {
            assert_eq!(&record[name], value, "{name} in {record}")
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_and_denials_are_recorded_without_secrets() {
    let mut ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let url = |path: &str| format!("{}{path}", client.base());
    let get = async |path: &str, token: &str| http.get(url(path)).bearer_auth(token).send().await.unwrap().status();
    let password = "correct horse battery";
    create_projects(&ring, 0, &["vision"]).await;
    client.post("/v1/users", json!({ "name": "ann", "password": password })).await.unwrap();
    client.post("/v1/grants", json!({ "role": "submitter", "user": "ann", "project": "vision" })).await.unwrap();
    let issued = client.post("/v1/tokens", json!({ "user": "ann", "ttl_s": 600 })).await.unwrap();
    client.post("/v1/users", json!({ "name": "bob", "password": 271_828_182_845_u64 })).await.unwrap_err();
    let token = issued["token"].as_str().unwrap();
    let invitation = client.post("/v1/members/invitations", json!({})).await.unwrap();
    let registered = client.post("/v1/identifiers", json!({ "cpi": identifier(0, 1) })).await.unwrap();
    let task = submit(&client, &shell_task("audited", "true", &[]), "audited").await.unwrap();
    for (user, password, status) in [("ann", password, 201), ("ann", "wrong password", 401), ("hunter2", "x", 401)] {
        let login = http.post(url("/v1/sessions")).json(&json!({ "user": user, "password": password }));
        assert_eq!(login.send().await.unwrap().status(), status);
    }
    assert_eq!(get("/v1/audit?principal=in-the-query", token).await, 403);
    assert_eq!(get(&format!("/v1/tasks/{}", task["id"].as_str().unwrap()), token).await, 404);
    let revoke =
        async |id: &str| client.call(reqwest::Method::DELETE, &format!("/v1/tokens/{id}"), Default::default()).await;
    revoke(token).await.unwrap_err();
    revoke(issued["id"].as_str().unwrap()).await.unwrap();
    assert_eq!(get("/v1/whoami", token).await, 401);
    for _ in 0..200 {
        assert_eq!(get("/v1/members", "guess").await, 401);
    }

    let grant = json!({ "principal": "operator", "project": "vision", "address": "127.0.0.1", "outcome": "ok",
        "detail": { "role": "submitter", "user": "ann" } });
    assert_has(&list(&ring, &["--route", "/v1/grants"])[0], &grant);
    assert_has(&list(&ring, &["--route", "/v1/identifiers"])[0], &json!({ "detail": { "key": registered["key"] } }));
    let submission = list(&ring, &["--project", "default", "--outcome", "ok", "--since", "1h"]).remove(0);
    assert_has(&submission, &json!({ "route": "/v1/tasks", "detail": { "id": task["id"] } }));
    assert_eq!(
        list(&ring, &["--trace-id", submission["trace_id"].as_str().unwrap()]),
        std::slice::from_ref(&submission)
    );
    assert!(succeed(&ring, 0, &["audit", "show", &submission["seq"].to_string()]).contains("audited"));
    assert_has(&list(&ring, &["--route", "/v1/tokens"])[2], &json!({ "detail": { "id": issued["id"], "ttl_s": 600 } }));
    let by_ann = list(&ring, &["--principal", "ann@r0"]);
    let expected = [
        json!({ "status": 401, "outcome": "denied", "token_id": issued["id"] }),
        json!({ "status": 404, "outcome": "denied", "project": "default" }),
        json!({ "status": 403, "outcome": "denied", "path": "/v1/audit", "token_id": issued["id"] }),
        json!({ "status": 401, "outcome": "denied", "route": "/v1/sessions" }),
        json!({ "status": 201, "outcome": "ok", "detail": { "login": "password" } }),
    ];
    assert_eq!(by_ann.len(), expected.len(), "{by_ann:?}");
    by_ann.iter().zip(&expected).for_each(|(record, expected)| assert_has(record, expected));
    let flood = list(&ring, &["--route", "/v1/members", "--outcome", "denied"]);
    assert_eq!(flood.iter().map(|record| record["count"].as_u64().unwrap_or(1)).sum::<u64>(), 200);
    assert!(flood.len() < 100, "{} records", flood.len());
    let export = succeed(&ring, 0, &["audit", "export"]);
    let secret = token.split_once('.').unwrap().1;
    for secret in [
        password,
        "271828182845",
        "wrong password",
        "hunter2",
        "in-the-query",
        secret,
        invitation["token"].as_str().unwrap(),
    ] {
        assert!(!export.contains(secret), "{secret}");
    }
    let file = ring.folder().join("audit.jsonl");
    std::fs::write(&file, export).unwrap();
    assert_eq!(verify(&ring, 0, &[text(&file)])["intact"], true);
    assert!(succeed(&ring, 0, &["audit", "export", "--csv"]).starts_with("seq,time,"));

    // What was acknowledged survives a crash.
    create_projects(&ring, 0, &["last"]).await;
    ring.kill_and_restart(0).await.unwrap();
    assert_eq!(list(&ring, &["--route", "/v1/projects"])[0]["detail"]["name"], "last");
    assert_eq!(verify(&ring, 0, &[])["intact"], true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn administrative_changes_fail_while_the_log_cannot_be_written() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    create_projects(&ring, 0, &["before"]).await;
    let (log, aside) = (ring.nodes[0].data_dir.join("audit.log"), ring.nodes[0].data_dir.join("aside"));
    std::fs::rename(&log, &aside).unwrap();
    // The node may have created the file again.
    while std::fs::create_dir(&log).is_err() {
        std::fs::remove_file(&log).unwrap();
    }
    for (name, consequence) in [("made", "the change was made"), ("refused", "nothing was changed")] {
        let error = client.post("/v1/projects", json!({ "name": name })).await.unwrap_err().to_string();
        assert!(error.contains(consequence) && error.contains("audit log cannot be written"), "{error}");
    }
    client.get("/v1/projects/refused", vec![]).await.unwrap_err();
    submit(&client, &shell_task("meanwhile", "true", &[]), "meanwhile").await.unwrap();

    std::fs::remove_dir(&log).unwrap();
    create_projects(&ring, 0, &["after"]).await;
    let names: Vec<Value> =
        list(&ring, &["--outcome", "ok"]).iter().map(|record| record["detail"]["name"].clone()).collect();
    assert_eq!(names, ["after", "meanwhile", "made"]);
    assert_has(&verify(&ring, 0, &[])["problems"][0], &json!({ "kind": "removed", "seq": 1 }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_reveals_a_cut_tail_even_after_the_keys_were_rotated() {
    let mut ring = two_regions().await;
    create_projects(&ring, 1, &["a", "b", "c", "d"]).await;
    assert_eq!(covered(&ring, 1).await["intact"], true);
    succeed(&ring, 1, &["member", "rotate-keys", "--yes"]);
    assert_eq!(covered(&ring, 1).await["intact"], true);
    ring.nodes[1].stop().await.unwrap();

    let folder = ring.nodes[1].data_dir.clone();
    assert_eq!(verify(&ring, 1, &[text(&folder)])["intact"], true);
    let log = std::fs::read_to_string(folder.join("audit.log")).unwrap();
    std::fs::write(folder.join("audit.log"), log.split_inclusive('\n').take(2).collect::<String>()).unwrap();
    // Remove the node's own evidence too.
    std::fs::remove_file(folder.join("audit.checkpoint")).unwrap();
    let mut batch = RecordBatch::default();
    batch.delete_range(Table(b'c'), &[], &[0xff]);
    Records::open(&folder.join("records")).unwrap().write_blocking(batch).unwrap();
    let held = ring.folder().join("held.json");
    std::fs::write(&held, succeed(&ring, 0, &["audit", "checkpoints", "r1", "--all", "-o", "json"])).unwrap();
    let offline = verify(&ring, 1, &[text(&folder), "--checkpoints", text(&held)]);
    assert_has(&offline["problems"][0], &json!({ "kind": "truncated", "seq": 3 }));

    start(&mut ring, 1).await;
    create_projects(&ring, 1, &["e", "f", "g", "h", "i"]).await;
    let report = covered(&ring, 1).await;
    assert_eq!(report["problems"][0]["kind"], "rewritten", "{report}");
    let (exit, stdout, stderr) = run(&ring, 1, &["audit", "verify"]);
    assert!(exit == 1 && stdout.contains("r0 answered") && stderr.contains("held by r0"), "{stdout}{stderr}");
    ring.nodes[0].kill().unwrap();
    assert!(succeed(&ring, 1, &["audit", "verify"]).contains("r0 did not answer"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_reports_the_records_that_its_backup_lacks() {
    let mut ring = two_regions().await;
    create_projects(&ring, 1, &["a"]).await;
    let file = ring.folder().join("r1.tar");
    succeed(&ring, 1, &["backup", text(&file)]);
    let at_backup = verify(&ring, 1, &[])["last_seq"].as_u64().unwrap();
    create_projects(&ring, 1, &["b", "c", "d"]).await;
    covered(&ring, 1).await;
    ring.nodes[1].kill().unwrap();
    std::fs::remove_dir_all(&ring.nodes[1].data_dir).unwrap();
    succeed(&ring, 1, &["restore", text(&file), "--config", text(&ring.nodes[1].config)]);
    start(&mut ring, 1).await;
    let report = covered(&ring, 1).await;
    let lost = json!({ "kind": "lost_in_restore", "seq": at_backup + 1, "last_seq": at_backup + 3 });
    assert_has(&report["problems"][0], &lost);
    assert_eq!(verify(&ring, 1, &["--from", &(at_backup + 4).to_string()])["intact"], true);
}
