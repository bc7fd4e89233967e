//! What one region can do with another region's tasks and data.

use adapter_files::sealed::is_encrypted_name;
use cpi::ids::ContentDigest;
use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, files_below, input, items, output, shell_task, submit, timers,
};
use node_cli::{CliError, Client};
use serde_json::{Value, json};

async fn start(client: &Client, document: &Value) -> String {
    let task = submit(client, document, document["name"].as_str().unwrap()).await.expect("accepted");
    task["id"].as_str().unwrap().to_owned()
}

/// The status and detail of a refusal.
fn refusal(answer: Result<Value, CliError>) -> (u16, String) {
    match answer.expect_err("refused") {
        CliError::Problem(problem) => (problem.status, problem.detail.clone()),
        other => panic!("not a problem: {other}"),
    }
}

/// A task that copies `input` to its output in r1.
fn copy_task(name: &str, input: &Value, durability: &str) -> Value {
    let mut document = shell_task(name, "cat in > out", &["r1"]);
    (document["inputs"], document["durability"]) = (json!([input]), json!(durability));
    document["retry"]["max_attempts"] = json!(1);
    document
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regions_and_projects_are_kept_apart() {
    let ring = Ring::start(RingOptions::default()).await.expect("starts");
    // The first case counts r1's artifacts, and the second its tasks.
    e2e::share!(
        &ring,
        [
            a_digest_alone_does_not_read_another_regions_data,
            super::ownership::tasks_plans_and_artifacts_stay_in_their_project_and_region,
            an_evicted_guest_runs_elsewhere_without_using_an_attempt
        ]
    )
    .await;
}

async fn a_digest_alone_does_not_read_another_regions_data(ring: &Ring) {
    let (owner, other) = (ring.client(0).unwrap(), ring.client(2).unwrap());
    let mut copies = Vec::new();
    // The large content is challenged; the small one is always transferred.
    for (size, secret) in [("small", b"canary".to_vec()), ("large", b"canary".repeat(800_000))] {
        let entry = input(&owner, "in", &secret).await.unwrap();
        let mut document = copy_task(size, &entry, "local");
        document["resources"]["storage"] = json!("32 MiB");
        let id = start(&owner, &document).await;
        assert_eq!(ended(&owner, &id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
        copies.push((size, secret, entry, document));
    }

    let metrics = reqwest::get(format!("{}/metrics", ring.client(1).unwrap().base())).await.unwrap();
    let metrics = metrics.text().await.unwrap();
    for line in
        ["causeway_artifacts 2", "causeway_artifacts_bytes 4800006", "causeway_artifacts_limit_bytes 1125899906842624"]
    {
        assert!(metrics.lines().any(|shown| shown == line), "{line} is not in {metrics}");
    }

    for (size, secret, entry, document) in copies {
        // Zeros under the secret's digest satisfy the other origin's own check.
        let hex = ContentDigest::of(&secret).hex();
        let forged = ring.nodes[2].data_dir.join("artifacts/sha256").join(&hex[..2]).join(&hex);
        std::fs::create_dir_all(forged.parent().unwrap()).unwrap();
        std::fs::write(&forged, vec![0; secret.len()]).unwrap();
        for durability in ["local", "quorum"] {
            let id = start(&other, &copy_task(&format!("{size}-{durability}"), &entry, durability)).await;
            let task = ended(&other, &id, WAIT_TIMEOUT).await.unwrap();
            assert_eq!(task["artifacts"], json!([]), "{task}");

            // An origin that encrypts the file for its custodians finds the damage itself, and gives the file up.
            let code = &task["reason"]["code"];
            assert!(code == "input_corrupt" || (durability == "quorum" && code == "input_lost"), "{task}");
        }

        // An origin that has the content can use it.
        let _ = std::fs::remove_file(forged);
        input(&other, "in", &secret).await.unwrap();
        let task = ended(&other, &start(&other, &document).await, WAIT_TIMEOUT).await.unwrap();
        assert!(output(&other, &task, "out").await.unwrap() == secret);
    }

    // r1 has stored no forged file. As a custodian it may also have bundles.
    let files = files_below(&ring.nodes[1].data_dir.join("artifacts/sha256"));
    let names = files.iter().map(|file| format!("sha256:{}", file.file_stem().unwrap().display()));
    assert_eq!(names.filter(|name| !is_encrypted_name(&name.parse().unwrap())).count(), 2, "{files:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_custodian_cancels_only_what_it_adopted_and_the_history_names_its_region() {
    let negotiation = |regions| format!("[negotiation]\ncustodian_regions = {regions}\ncustody_orphan_after_ms = 8000");
    let each = [r#"["r1", "r2"]"#, r#"["r0", "absent"]"#, "[]"].map(negotiation).to_vec();
    let mut ring = Ring::start(RingOptions { each, ..RingOptions::default() }).await.expect("starts");
    let clients = [0, 1, 2].map(|at| ring.client(at).unwrap());
    let mut document = shell_task("long", "sleep 600", &["r1"]);
    document["max_runtime"] = json!("600s");
    let (status, detail) = refusal(submit(&clients[1], &document, "too-few").await);
    assert!(status == 422 && detail.contains("`negotiation.custodian_regions` leaves 1"), "{status} {detail}");

    let id = start(&clients[0], &document).await;
    let cancel = format!("/v1/tasks/{id}/cancel");
    for at in [1, 2] {
        ring.wait_for(at, &format!("/v1/tasks/{id}"), |task| task["state"] == "running" && task["holder"] == "r0")
            .await;
        let (status, detail) = refusal(clients[at].post(&cancel, json!({})).await);
        assert!(status == 403 && detail.contains("which r0 manages"), "{status} {detail}");
    }

    let key = e2e::ring::task_key(&clients[0], &id).await.unwrap();
    ring.nodes[0].kill().unwrap();
    let cancel_anywhere = async || {
        for at in [1, 2] {
            if clients[at].post(&cancel, json!({})).await.is_ok() {
                return Some(at);
            }
        }
        None
    };
    let adopter =
        ring.wait_for_value("a custodian that adopts the task", cancel_anywhere, Option::is_some).await.unwrap();
    let client = &clients[adopter].clone().with_task_key(Some(&key));
    let region = format!("r{adopter}");
    assert_eq!(ended(client, &id, WAIT_TIMEOUT).await.unwrap()["state"], "cancelled");
    let events = items(&client.get(&format!("/v1/tasks/{id}/events"), vec![]).await.unwrap());
    assert!(events.iter().all(|event| event["actor_region"].is_string()), "{events:?}");
    for (kind, region) in [("submitted", "r0"), ("cancel_requested", &region)] {
        let event = events.iter().find(|event| event["kind"] == kind).unwrap();
        assert_eq!((&event["actor"], &event["actor_region"]), (&json!("principal:operator"), &json!(region)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tasks_of_an_expelled_region_are_cancelled() {
    let mut ring =
        Ring::start(RingOptions { timers: &[timers::ADOPTION], ..RingOptions::default() }).await.expect("starts");
    let mut document = shell_task("long", "sleep 600", &["r1"]);
    document["max_runtime"] = json!("600s");
    let id = start(&ring.client(2).unwrap(), &document).await;
    ring.wait_for_state(0, &id, "running").await;
    ring.nodes[2].kill().unwrap();
    ring.wait_for(0, &format!("/v1/tasks/{id}"), |task| task["state"] == "running" && task["holder"] != "r2").await;

    let expel = || causeway(&ring.nodes[0].data_dir, &["member", "expel", "r2", "--yes"]).unwrap().status.success();
    ring.wait_until("r2 is expelled", || async { expel() }).await;
    ring.wait_for_state(0, &id, "cancelled").await;
}

async fn an_evicted_guest_runs_elsewhere_without_using_an_attempt(ring: &Ring) {
    // The lease of an earlier case's run lasts until its origin has acknowledged the result.
    for at in [1, 2] {
        ring.wait_for(at, "/v1/guests", |page| items(page).is_empty()).await;
    }

    let origin = ring.client(0).unwrap();
    let mut document = shell_task("guest", "sleep 600", &["r1", "r2"]);
    (document["max_runtime"], document["retry"]["max_attempts"]) = (json!("600s"), json!(1));
    let id = start(&origin, &document).await;
    let task = ring.wait_for_state(0, &id, "running").await;
    let (first, second) = if task["place"]["region"] == "r1" { (1, 2) } else { (2, 1) };
    let cli = |arguments: &[&str]| {
        let done = causeway(&ring.nodes[first].data_dir, arguments).unwrap();
        (done.status.code(), String::from_utf8_lossy(&done.stdout).into_owned())
    };
    let host = ring.client(first).unwrap();
    let own = start(&host, &shell_task("own", "sleep 600", &[&format!("r{first}")])).await;
    ring.wait_for_state(first, &own, "running").await;
    assert_eq!(cli(&["pool", "guests", "--origin", "r0", "-o", "name"]), (Some(0), format!("{id}\n")));
    assert_eq!(cli(&["pool", "guests", "--origin", "r2", "-o", "name"]), (Some(0), String::new()));
    assert_eq!(cli(&["pool", "guests", "--pool", "absent"]).0, Some(3));
    assert_eq!(cli(&["pool", "evict", &own, "-y"]).0, Some(3), "its own task is no guest");
    assert_eq!(refusal(host.post(&format!("/v1/guests/{id}/evict"), json!({ "reason": "a\nb" })).await).0, 422);

    assert_eq!(cli(&["pool", "evict", &id, "--reason", "maintenance", "-y"]).0, Some(0));
    let has_moved = |task: &Value| task["state"] == "running" && task["place"]["region"] == format!("r{second}");
    let task = ring.wait_for(0, &format!("/v1/tasks/{id}"), has_moved).await;
    assert_eq!(task["ended_runs"][0]["reason"]["detail"], format!("evicted by the operator of r{first}: maintenance"));
    assert_eq!(cli(&["pool", "guests", "-o", "name"]), (Some(0), String::new()));
    let is_audited = || {
        let log = std::fs::read_to_string(ring.nodes[first].data_dir.join("audit.log")).unwrap_or_default();
        log.lines().any(|line| line.contains(&format!("/v1/guests/{id}/evict")) && line.contains("maintenance"))
    };
    ring.wait_until("the eviction is in the audit log", || std::future::ready(is_audited())).await;

    origin.post(&format!("/v1/tasks/{id}/cancel"), json!({})).await.unwrap();
    host.post(&format!("/v1/tasks/{own}/cancel"), json!({})).await.unwrap();
}
