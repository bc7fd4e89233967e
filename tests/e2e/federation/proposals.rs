//! The list of proposals and votes by id; probation, dormancy and the choice of Raft's voters.

mod thirty;

use super::governance::{get, replicated, run};
use e2e::registry::voters;
use e2e::ring::{Ring, RingOptions, causeway, enterprise, has, items};
use serde_json::{Value, json};
use std::process::{Child, Stdio};

fn options(nodes: usize) -> RingOptions {
    RingOptions { nodes, backend: "fake", ..RingOptions::default() }
}

/// Runs a command at node `at` that must succeed, and returns both its streams. `line` is split at spaces.
#[track_caller]
fn cli(ring: &Ring, at: usize, line: &str) -> String {
    let arguments: Vec<&str> = line.split(' ').collect();
    let output = run(ring, at, &arguments);
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Waits until node `at` lists a proposal of `kind` about `region`, and returns the id as the CLI shows it.
async fn proposal(ring: &Ring, at: usize, kind: &str, region: Option<&str>) -> String {
    let find =
        |page: &Value| items(page).into_iter().find(|open| open["kind"] == kind && open["region"] == json!(region));
    let page = ring.wait_for(at, "/v1/proposals?limit=1000", |page| find(page).is_some()).await;

    find(&page).unwrap()["id"].as_str().unwrap()[..12].to_owned()
}

/// Votes at node `at`, once it knows the proposal.
async fn vote(ring: &Ring, at: usize, id: &str, choice: &str) -> String {
    ring.wait_for(at, &format!("/v1/proposals/{id}"), has("/can_vote", true)).await;
    cli(ring, at, &format!("proposal vote {id} {choice} --yes"))
}

/// The regions whose `voting` is `state` in a response of `/v1/governance`.
fn regions_in(governance: &Value, state: &str) -> Vec<String> {
    let members = governance["members"].as_array().into_iter().flatten();
    let matching = members.filter(|member| member["voting"] == state);
    matching.map(|member| member["region"].as_str().unwrap().to_owned()).collect()
}

/// The indices of the nodes that are Raft voters in a response of `/v1/registry`.
fn raft_voters(status: &Value) -> Vec<usize> {
    let index = |id: &Value| id.as_str().unwrap().trim_start_matches('m').parse::<usize>().unwrap() - 1;
    status["voters"].as_array().into_iter().flatten().map(index).collect()
}

/// A new region whose `member join` is running. Dropping it ends the command.
struct Joining {
    at: usize,
    command: Child,
}

impl Joining {
    async fn begin(ring: &mut Ring, options: &RingOptions, inviter: usize) -> Self {
        let at = ring.add_node(options).unwrap();
        let request = json!({ "region": format!("r{at}"), "enterprises": [enterprise(at)] });
        let invitation = ring.client(inviter).unwrap().post("/v1/members/invitations", request).await.unwrap();

        let config = ring.nodes[at].config.display().to_string();
        let arguments = ["member", "join", invitation["token"].as_str().unwrap(), "--config", &config, "--quiet"];
        let command = ring.nodes[at].command(&arguments).stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap();
        Self { at, command }
    }

    /// Waits for the admission, and starts the node.
    async fn finish(mut self, ring: &mut Ring) {
        let has_ended = || std::future::ready(self.command.try_wait().unwrap().is_some());
        ring.wait_until("the admission", has_ended).await;
        assert!(self.command.wait().unwrap().success(), "r{} was not admitted", self.at);

        ring.nodes[self.at].start().unwrap();
        ring.ready(self.at).await.unwrap();
    }
}

impl Drop for Joining {
    fn drop(&mut self) {
        let _ = self.command.kill();
        let _ = self.command.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_vote_for_and_against_proposals_by_id() {
    let mut ring = Ring::start(options(3)).await.unwrap();
    ring.wait_for_output(0, "member policy --admission-approvals majority -o json", "\"majority\": true").await;
    ring.wait_for(0, "/v1/governance", has("/is_enforced", true)).await;
    replicated(&ring, 0).await;

    // A released command names the id for the others, who get an alert.
    let printed = cli(&ring, 0, "member policy --learners 3");
    let policy = proposal(&ring, 1, "policy", None).await;
    assert!(printed.contains(&format!("causeway proposal vote {policy} for")), "{printed}");

    let is_open = |alert: &Value| alert["kind"] == "vote_needed" && alert["closed_at"].is_null();
    ring.wait_for(1, "/v1/alerts", |page| items(page).iter().any(is_open)).await;
    ring.wait_for_output(1, "doctor", &format!("causeway proposal get {policy}")).await;

    assert!(cli(&ring, 1, "proposal list").contains(&policy));
    let shown = cli(&ring, 1, &format!("proposal get {policy}"));
    assert!(shown.contains("learners") && shown.contains("1 of 2"), "{shown}");

    vote(&ring, 1, &policy, "for").await;
    ring.wait_for(2, "/v1/policy", has("/learners", 3)).await;

    // A join.
    let joining = Joining::begin(&mut ring, &options(3), 0).await;
    let admission = proposal(&ring, 1, "admission", Some("r3")).await;
    vote(&ring, 1, &admission, "for").await;
    joining.finish(&mut ring).await;
    ring.all_see_all().await.unwrap();

    // A suspension needs all three others, so one vote against rejects it until that member changes its vote.
    cli(&ring, 0, "member suspend r2 --reason unpaid --yes");
    let suspension = proposal(&ring, 1, "suspension", Some("r2")).await;
    vote(&ring, 1, &suspension, "against").await;

    let rejected = ring.wait_for(0, &format!("/v1/proposals/{suspension}"), has("/state", "rejected")).await;
    assert_eq!((&rejected["against"], &rejected["reason"]), (&json!(["r1"]), &json!("unpaid")));

    for at in [1, 3] {
        vote(&ring, at, &suspension, "for").await;
    }
    ring.wait_for(0, "/v1/members/r2", has("/state", "suspended")).await;

    // A vote for an expulsion needs confirmation, and an unknown id is not found.
    cli(&ring, 0, "member expel r2 --yes");
    let expulsion = proposal(&ring, 1, "expulsion", Some("r2")).await;

    let exit = |id: &str| causeway(&ring.nodes[1].data_dir, &["proposal", "vote", id, "for"]).unwrap().status.code();
    assert_eq!(exit(&expulsion), Some(2));
    assert_eq!(exit("000000000000"), Some(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probation_and_dormancy_change_the_count_and_a_voter_can_be_excluded() {
    let mut ring = Ring::start(options(3)).await.unwrap();
    voters(&ring, 0, 3).await.unwrap();
    ring.wait_for_output(0, "member policy --admission-cap 1 --notice-period 1h -o json", "\"admission_cap\": 1").await;
    cli(&ring, 0, "member policy --admission-approvals majority");
    ring.wait_for(0, "/v1/governance", has("/need", 2)).await;

    // One member admits r3, which is not counted. Another objects.
    Joining::begin(&mut ring, &options(3), 0).await.finish(&mut ring).await;
    assert_eq!(regions_in(&get(&ring, 0, "/v1/governance").await, "probation"), ["r3"]);
    assert!(cli(&ring, 0, "member list").contains("probation"));

    let probation = proposal(&ring, 1, "probation", Some("r3")).await;
    vote(&ring, 1, &probation, "against").await;

    cli(&ring, 0, "member policy --notice-period 5s --reason test");
    vote(&ring, 1, &proposal(&ring, 1, "policy", None).await, "for").await;
    ring.wait_for(0, "/v1/governance", has("/rules/notice_period_s", 5)).await;

    // A whole notice period passes before r2 is dormant, and the objection still holds.
    ring.nodes[2].kill().unwrap();
    let governance = ring.wait_for(0, "/v1/governance", |view| regions_in(view, "dormant") == ["r2"]).await;
    assert_eq!(regions_in(&governance, "counted"), ["r0", "r1"]);
    assert!(cli(&ring, 0, "member list").contains("dormant"));

    ring.nodes[2].start().unwrap();
    ring.ready(2).await.unwrap();
    ring.wait_for(0, "/v1/governance", has("/counted", 3)).await;

    vote(&ring, 1, &probation, "for").await;
    ring.wait_for(0, "/v1/governance", has("/counted", 4)).await;

    // The fourth member replaces an excluded voter.
    let status = ring.wait_for(0, "/v1/registry", |status| raft_voters(status).len() == 3).await;
    let excluded = raft_voters(&status).into_iter().max().unwrap();
    cli(&ring, 0, &format!("member policy --exclude-voter r{excluded}"));

    let exclusion = proposal(&ring, 0, "policy", None).await;
    for at in [1, 2] {
        vote(&ring, at, &exclusion, "for").await;
    }

    let is_replaced = |status: &Value| raft_voters(status).len() == 3 && !raft_voters(status).contains(&excluded);
    ring.wait_for(0, "/v1/registry", is_replaced).await;
}
