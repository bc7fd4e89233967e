//! Who decides in a federation: holders of enterprise codes, majorities, revoked invitations and locations.

use crate::federation::joining::newcomer;
use consensus_registry::command::RING_VERSION_MAX;
use e2e::registry::{status, voters};
use e2e::ring::{Ring, RingOptions, causeway, enterprise, has, items};
use node_lab::process::NodeProcess;
use serde_json::{Value, json};
use std::process::Output;

async fn ring_of(nodes: usize) -> Ring {
    Ring::start(RingOptions { nodes, backend: "fake", ..RingOptions::default() }).await.expect("starts")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs a command at node `at` that must succeed.
#[track_caller]
pub(crate) fn run(ring: &Ring, at: usize, arguments: &[&str]) -> Output {
    let output = causeway(&ring.nodes[at].data_dir, arguments).unwrap();
    assert!(output.status.success(), "{arguments:?}: {}\n{}", stderr(&output), ring.nodes[at].last_words());
    output
}

/// The response of node `at`; null if it fails.
pub(crate) async fn get(ring: &Ring, at: usize, path: &str) -> Value {
    ring.get(at, path).await.unwrap_or_default()
}

/// Waits until every node has applied what node `at` has.
pub(crate) async fn replicated(ring: &Ring, at: usize) {
    let index = status(ring, at).await["applied_index"].as_u64().expect("responds");
    for other in 0..ring.nodes.len() {
        ring.wait_for(other, "/v1/registry", |status| status["applied_index"].as_u64() >= Some(index)).await;
    }
}

async fn invite(ring: &Ring, at: usize, code: &str) -> Value {
    ring.client(at).unwrap().post("/v1/members/invitations", json!({ "enterprises": [code] })).await.unwrap()
}

/// Runs `member join` until its error contains `expected`. A busy machine may report a timeout first.
async fn join_fails(ring: &Ring, node: &NodeProcess, invitation: &Value, expected: &str) {
    let (token, config) = (invitation["token"].as_str().unwrap(), node.config.display().to_string());
    let join = || node.run(&["member", "join", token, "--config", &config, "--wait", "100ms"]).unwrap_err().to_string();
    ring.wait_for_value(expected, async || join(), |error| error.contains(expected)).await;
}

fn join(node: &NodeProcess, invitation: &Value) {
    let (token, config) = (invitation["token"].as_str().unwrap(), node.config.display().to_string());
    node.run(&["member", "join", token, "--config", &config]).unwrap();
}

/// The row of `doctor` for `check` at node `at`; null if there is none.
fn doctor(ring: &Ring, at: usize, check: &str) -> Value {
    let output = causeway(&ring.nodes[at].data_dir, &["doctor", "-o", "json"]).unwrap();
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    rows.into_iter().find(|row| row["check"] == check).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_federation_begins_at_the_newest_ring_version() {
    let ring = ring_of(1).await;
    assert_eq!(status(&ring, 0).await["ring_version"], RING_VERSION_MAX);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_members_enterprise_code_needs_its_vote() {
    let ring = ring_of(3).await;
    voters(&ring, 0, 3).await.unwrap();
    let (code, holders) = (enterprise(0), json!([{ "enterprise": enterprise(0), "regions": ["r0"] }]));
    assert_eq!(doctor(&ring, 0, "approvals")["verdict"], "warn");

    let invitation = invite(&ring, 2, &code).await;
    assert_eq!(invitation["holders"], holders);
    let node = newcomer(&ring, 3);
    join_fails(&ring, &node, &invitation, "(1 of 2)").await;
    ring.wait_for(1, "/v1/members/r3", has("/holders", holders.clone())).await;
    run(&ring, 1, &["member", "approve", "r3"]);
    join_fails(&ring, &node, &invitation, "(2 of 3)").await;
    ring.wait_for(0, "/v1/members/r3", has("/state", "waiting")).await;
    run(&ring, 0, &["member", "approve", "r3"]);
    join(&node, &invitation);
    replicated(&ring, 0).await;

    let (own, wanted) = (enterprise(2), enterprise(1));
    let grant = ["member", "enterprises", "r2", "--enterprise", &own, "--enterprise", &wanted];
    let printed = stderr(&run(&ring, 0, &grant));
    assert!(printed.contains("1 of 2") && printed.contains("r1 must vote for it"), "{printed}");
    assert_eq!(get(&ring, 0, "/v1/members/r2").await["enterprise_codes"], json!([own]));
    run(&ring, 1, &grant);
    ring.wait_for(0, "/v1/members/r2", has("/enterprise_codes", json!([own, wanted]))).await;

    let version = get(&ring, 1, "/v1/members/r1").await["version"].clone();
    assert!(version.as_str().unwrap().starts_with(env!("CARGO_PKG_VERSION")), "{version}");
    ring.wait_for(0, "/v1/members/r1", has("/version", version)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_applies_from_the_first_start_and_follows_the_membership() {
    let mut ring = ring_of(1).await;
    ring.nodes[0].stop().await.unwrap();
    std::fs::remove_dir_all(&ring.nodes[0].data_dir).unwrap();
    let config = ring.nodes[0].config.display().to_string();
    let init = |approvals| ring.nodes[0].run(&["init", "--config", &config, "--approvals", approvals]);
    assert!(init("0").unwrap_err().to_string().contains("expected 1 to 64, or majority"));
    init("majority").unwrap();
    assert!(init("1").is_err(), "a second init changes nothing");
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    let policy = get(&ring, 0, "/v1/policy").await;
    assert_eq!((&policy["majority"], &policy["admission_approvals"]), (&json!(true), &json!(1)), "{policy}");

    ring.nodes.push(newcomer(&ring, 1));
    ring.join(1, 0).await.unwrap();
    ring.wait_for(1, "/v1/policy", has("/admission_approvals", 2)).await;
    join_fails(&ring, &newcomer(&ring, 2), &invite(&ring, 0, &enterprise(2)).await, "(1 of 2)").await;

    // Changing another setting keeps the majority.
    for at in [0, 1] {
        run(&ring, at, &["member", "policy", "--learners", "2"]);
    }
    ring.wait_for(0, "/v1/policy", has("/learners", 2)).await;
    assert_eq!(get(&ring, 0, "/v1/policy").await["majority"], true);
    replicated(&ring, 0).await;
    for at in [0, 1] {
        run(&ring, at, &["member", "policy", "--admission-approvals", "1"]);
    }
    ring.wait_for(0, "/v1/policy", has("/majority", false)).await;
    run(&ring, 0, &["member", "policy", "--admission-approvals", "majority"]);
    ring.wait_for(1, "/v1/policy", has("/majority", true)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_invitation_admits_nobody() {
    let mut ring = ring_of(2).await;
    let node = newcomer(&ring, 2);
    let (waiting, unused, used) = (
        invite(&ring, 0, &enterprise(1)).await,
        invite(&ring, 0, &enterprise(5)).await,
        invite(&ring, 0, &enterprise(6)).await,
    );
    let text = |invitation: &Value, field: &str| invitation[field].as_str().unwrap().to_owned();
    let open = |ring: &Ring| String::from_utf8(run(ring, 0, &["member", "invitations", "-o", "name"]).stdout).unwrap();
    assert_eq!(open(&ring).lines().count(), 3);

    join_fails(&ring, &node, &waiting, "(1 of 2)").await;
    run(&ring, 0, &["member", "revoke", &text(&waiting, "id")]);
    assert_eq!(items(&get(&ring, 0, "/v1/members").await).len(), 2, "its join no longer waits");
    let exit = |ring: &Ring, at: usize, what: &str| {
        causeway(&ring.nodes[at].data_dir, &["member", "revoke", what]).unwrap().status.code()
    };
    assert_eq!(exit(&ring, 1, &text(&unused, "token")), Some(4), "only the inviter revokes");
    assert_eq!(exit(&ring, 0, &"0".repeat(32)), Some(3));
    assert_eq!(exit(&ring, 0, &text(&unused, "token")), Some(0));
    assert_eq!(exit(&ring, 0, &text(&unused, "id")), Some(0), "it can be repeated");

    ring.kill_and_restart(0).await.unwrap();
    assert_eq!(open(&ring).trim(), text(&used, "id"));
    for invitation in [&waiting, &unused] {
        join_fails(&ring, &node, invitation, "revoked").await;
    }
    join(&node, &used);
    assert_eq!((open(&ring).trim(), exit(&ring, 0, &text(&used, "id"))), ("", Some(5)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_location_that_differs_from_the_registry_is_reported_and_corrected_by_vote() {
    let mut ring = ring_of(2).await;
    assert_eq!(doctor(&ring, 1, "location"), Value::Null);
    let config = std::fs::read_to_string(&ring.nodes[1].config).unwrap();
    let moved = config.replace("city = \"G210200\"\ncountry = \"CN\"", "city = \"UDEFRA\"\ncountry = \"DE\"");
    std::fs::write(&ring.nodes[1].config, moved).unwrap();
    ring.kill_and_restart(1).await.unwrap();
    let correction = "causeway member relocate r1 --city UDEFRA --country DE";
    let logged = || async { std::fs::read_to_string(&ring.nodes[1].log).unwrap().contains(correction) };
    ring.wait_until("the log says how to correct it", logged).await;
    let finding = doctor(&ring, 1, "location");
    assert!(finding["verdict"] == "WRONG" && finding["mend"].as_str().unwrap().contains(correction), "{finding}");

    let contradiction = causeway(&ring.nodes[0].data_dir, &["member", "relocate", "r1", "--country", "DE"]).unwrap();
    assert!(stderr(&contradiction).contains("the country of city G210200"), "{}", stderr(&contradiction));
    let vote: Vec<&str> = correction.split(' ').skip(1).collect();
    // The member's update of its addresses changes its revision, which supersedes a concurrent vote.
    let cast = |at: usize| causeway(&ring.nodes[at].data_dir, &vote).unwrap();
    let is_not_counted = || async { stderr(&cast(1)).contains("0 of 1") };
    ring.wait_until("a member does not decide its own location", is_not_counted).await;
    let is_decided = || async {
        cast(0);
        ring.client(0).unwrap().get("/v1/members/r1", vec![]).await.unwrap()["country"] == "DE"
    };
    ring.wait_until("the other member decides", is_decided).await;
    ring.wait_for(1, "/v1/members/r1", has("/country", "DE")).await;
    assert_eq!(doctor(&ring, 1, "location"), Value::Null);
}
