//! A provider traces and bans one user of another region.

use super::user;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, items, shell_task, submit};
use node_cli::{Client, Target};
use serde_json::{Value, json};

fn client_with(node: &Client, token: &str) -> Client {
    let target = Target { url: node.base().to_owned(), key: Some(token.to_owned().into()), ca_file: None, node: None };
    Client::new(target, WAIT_TIMEOUT).unwrap()
}

/// Starts a task in r1 that ignores SIGTERM, and asks for a grace period that is longer than any test waits.
async fn start_stubborn(ring: &Ring, client: &Client, name: &str) -> String {
    let mut document = shell_task(name, "trap '' TERM; echo ready; sleep 600", &["r1"]);
    document["max_runtime"] = json!("600s");
    document["grace_period"] = json!("10m");

    let id = submit(client, &document, name).await.unwrap()["id"].as_str().unwrap().to_owned();
    ring.wait_for_state(0, &id, "running").await;
    ring.wait_for_output(0, &format!("task logs {id}"), "ready").await;
    id
}

async fn guest_of(ring: &Ring, task: &str) -> String {
    let runs = ring.wait_for(1, &format!("/v1/guest-runs?task={task}"), |page| !items(page).is_empty()).await;
    runs["items"][0]["guest"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_guests_is_banned_and_stopped_until_the_ban_is_lifted() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.expect("starts");
    let origin = ring.client(0).unwrap();
    let folders: Vec<_> = ring.nodes.iter().map(|node| node.data_dir.clone()).collect();
    let cli = |at: usize, arguments: &[&str]| {
        let done = causeway(&folders[at], arguments).unwrap();
        (done.status.code(), String::from_utf8_lossy(&done.stdout).trim().to_owned())
    };

    let ann = client_with(&origin, &user(&origin, "ann", "admin", Some("default")).await);
    let bob = client_with(&origin, &user(&origin, "bob", "admin", Some("default")).await);
    let anns_task = start_stubborn(&ring, &ann, "first").await;
    let bobs_task = start_stubborn(&ring, &bob, "second").await;

    // Only the origin leads from the pseudonym to the user.
    let guest = guest_of(&ring, &anns_task).await;
    assert_ne!(guest, guest_of(&ring, &bobs_task).await);
    assert_eq!(cli(0, &["guest", "resolve", &guest, "-o", "name"]), (Some(0), "ann".to_owned()));
    assert_ne!(cli(1, &["guest", "resolve", &guest]).0, Some(0));

    assert_eq!(cli(1, &["guest", "ban", "000000000000000000000000@r0"]).0, Some(3), "a mistyped guest");
    assert_eq!(cli(1, &["guest", "ban", &guest, "--stop", "--grace", "1s", "--reason", "mining", "-y"]).0, Some(0));
    assert_eq!(cli(1, &["guest", "list", "--banned", "-o", "name"]), (Some(0), guest.clone()));

    let has_ended_run = |task: &Value| task["ended_runs"][0].is_object();
    let stopped = ring.wait_for(0, &format!("/v1/tasks/{anns_task}"), has_ended_run).await;
    let why = "evicted by the operator of r1: its user is banned there: mining";
    assert_eq!(stopped["ended_runs"][0]["reason"]["detail"], why);
    ring.wait_for(1, &format!("/v1/guest-runs?task={anns_task}"), |page| page["items"][0]["ended_at"].is_string())
        .await;
    origin.post(&format!("/v1/tasks/{anns_task}/cancel"), json!({})).await.unwrap();

    let other = origin.get(&format!("/v1/tasks/{bobs_task}"), vec![]).await.unwrap();
    assert!(other["state"] == "running" && !has_ended_run(&other), "{other}");

    // Bob's task would outlast the test by its grace period.
    let bob = guest_of(&ring, &bobs_task).await;
    assert_eq!(cli(1, &["guest", "ban", &bob, "--stop", "--grace", "1s", "-y"]).0, Some(0));
    ring.wait_for(0, &format!("/v1/tasks/{bobs_task}"), has_ended_run).await;

    // A restart, a new token and another project change nothing.
    ring.kill_and_restart(1).await.unwrap();
    origin.post("/v1/projects", json!({ "name": "other" })).await.unwrap();
    origin.post("/v1/grants", json!({ "role": "admin", "user": "ann", "project": "other" })).await.unwrap();
    let token = origin.post("/v1/tokens", json!({ "user": "ann" })).await.unwrap();
    let ann = client_with(&origin, token["token"].as_str().unwrap()).in_project(Some("other".to_owned()));

    let short = shell_task("short", "echo done > out", &["r1"]);
    let refusal = "its user is banned in r1: mining";
    let is_refused = || async {
        let plan = ann.post("/v1/plans", short.clone()).await.unwrap();
        assert_eq!(plan["feasible"], false, "{plan}");
        plan.to_string().contains(refusal)
    };
    ring.wait_until("the provider refuses a plan", is_refused).await;

    let offers = ann.get("/v1/booking-offers", vec![("region", Some("r1".to_owned()))]).await.unwrap();
    assert!(offers["refusals"]["r1"] == refusal && items(&offers).is_empty(), "{offers}");

    assert_eq!(cli(1, &["guest", "unban", &guest]).0, Some(0));
    let id = submit(&ann, &short, "short").await.unwrap()["id"].as_str().unwrap().to_owned();
    assert_eq!(ended(&origin, &id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    assert_eq!(guest_of(&ring, &id).await, guest);

    let is_audited = || {
        let log = std::fs::read_to_string(folders[0].join("audit.log")).unwrap_or_default();
        log.contains("/v1/pseudonyms/{guest}/resolve")
    };
    ring.wait_until("the resolution is in the audit log", || std::future::ready(is_audited())).await;
}
