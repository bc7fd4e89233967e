//! The trial of a large federation: thirty regions assemble, half of them disappear, and the rest still decide.

use super::{Joining, cli, proposal, raft_voters, regions_in, vote};
use e2e::registry::{arrives, commit};
use e2e::ring::{Ring, RingOptions, has, identifier};
use serde_json::Value;
use std::time::Instant;

const REGIONS: usize = 30;
const VOTES_MAX: usize = 90;
const WAVES: usize = 3;
const LOST_PER_WAVE: usize = 5;
/// The most that five voters can lose at once.
const VOTERS_LOST_PER_WAVE: usize = 2;
/// The rules of `causeway setup`, except for the notice period.
const RULES: &str = "--approvals majority --voters 5 --admission-cap 3 --notice-period 15s";

fn options() -> RingOptions {
    RingOptions { nodes: 1, backend: "fake", servers: 1, ..RingOptions::production() }
}

async fn found() -> Ring {
    let mut ring = Ring::start(options()).await.unwrap();
    ring.nodes[0].stop().await.unwrap();
    std::fs::remove_dir_all(&ring.nodes[0].data_dir).unwrap();

    let config = ring.nodes[0].config.display().to_string();
    let mut arguments = vec!["init", "--config", &config];
    arguments.extend(RULES.split(' '));
    ring.nodes[0].run(&arguments).unwrap();

    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    ring.wait_for(0, "/v1/governance", has("/rules/admission_cap", 3)).await;
    ring
}

/// The indices of the nodes that run.
fn running(ring: &Ring) -> Vec<usize> {
    (0..ring.nodes.len()).filter(|at| ring.nodes[*at].pid().is_some()).collect()
}

/// Admits one more region with the votes of the oldest members. Returns the votes, of which the invitation is one.
async fn admit(ring: &mut Ring) -> usize {
    let members = running(ring);

    // A member that was slow to start may be dormant for a moment, which would lower the threshold.
    let is_settled = |view: &Value| {
        let dormant = regions_in(view, "dormant");
        members.iter().all(|at| !dormant.contains(&format!("r{at}")))
    };
    let governance = ring.wait_for(0, "/v1/governance", is_settled).await;
    let votes = usize::try_from(governance["admission_need"].as_u64().unwrap()).unwrap();

    let joining = Joining::begin(ring, &options(), members[0]).await;
    let region = format!("r{}", joining.at);
    for &at in &members[1..votes] {
        let id = proposal(ring, at, "admission", Some(&region)).await;
        vote(ring, at, &id, "for").await;
    }

    joining.finish(ring).await;
    votes
}

/// Waits until five running nodes are the Raft voters, and returns them.
async fn five_running_voters(ring: &Ring) -> Vec<usize> {
    let members = running(ring);
    let is_complete = |status: &Value| {
        let voters = raft_voters(status);
        voters.len() == 5 && voters.iter().all(|at| members.contains(at))
    };
    raft_voters(&ring.wait_for(0, "/v1/registry", is_complete).await)
}

/// Kills some Raft voters and some other members, and waits until only the survivors are counted. r0 observes.
async fn lose_a_wave(ring: &mut Ring) -> Vec<usize> {
    let voters = five_running_voters(ring).await;
    let mut lost: Vec<usize> = voters.iter().copied().filter(|at| *at != 0).take(VOTERS_LOST_PER_WAVE).collect();

    let others = running(ring).into_iter().rev().filter(|at| !voters.contains(at));
    lost.extend(others.take(LOST_PER_WAVE - VOTERS_LOST_PER_WAVE));
    for &at in &lost {
        ring.nodes[at].kill().unwrap();
    }

    let survivors: Vec<String> = running(ring).iter().map(|at| format!("r{at}")).collect();
    let are_counted = |view: &Value| {
        let counted = regions_in(view, "counted");
        counted.len() == survivors.len() && counted.iter().all(|region| survivors.contains(region))
    };
    ring.wait_for(0, "/v1/governance", are_counted).await;
    lost
}

/// Expels `region` with the votes of a majority of the running members.
async fn expel(ring: &Ring, region: &str) {
    let members = running(ring);
    cli(ring, members[0], &format!("member expel {region} --yes"));

    let id = proposal(ring, members[0], "expulsion", Some(region)).await;
    for &at in &members[1..=members.len() / 2] {
        vote(ring, at, &id, "for").await;
    }
    ring.wait_for(0, &format!("/v1/members/{region}"), has("/state", "expelled")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "runs 30 nodes for minutes: make trial-thirty"]
async fn thirty_regions_assemble_lose_half_and_still_decide() {
    let began = Instant::now();
    let mut ring = found().await;

    let mut votes = 0;
    while ring.nodes.len() < REGIONS {
        votes += admit(&mut ring).await;
    }
    println!("{:.0?}: {REGIONS} regions assembled with {votes} votes", began.elapsed());
    assert!(votes <= VOTES_MAX, "{votes} votes");

    ring.wait_for(0, "/v1/governance", has("/counted", REGIONS)).await;
    println!("{:.0?}: all probations have ended", began.elapsed());

    let mut lost = Vec::new();
    for _ in 0..WAVES {
        lost.extend(lose_a_wave(&mut ring).await);
        println!("{:.0?}: {} regions are lost and dormant", began.elapsed(), lost.len());
    }
    five_running_voters(&ring).await;

    expel(&ring, &format!("r{}", lost[0])).await;
    admit(&mut ring).await;

    let registered = identifier(REGIONS, 1);
    commit(&ring, REGIONS, &registered).await.unwrap();
    arrives(&ring, 0, &registered).await.unwrap();
    println!("{:.0?}: the rest have expelled, admitted and registered", began.elapsed());
}
