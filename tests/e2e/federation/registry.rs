//! The replicated registry with real processes: lost and purged logs, distant voters, and members outside the Raft
//! group.

use e2e::history::{Recorder, check};
use e2e::registry::{arrives, commit, status, voters};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, Wait, causeway, enterprise, has, identifier, items};
use node_cli::{Client, Extra};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

fn registry_dir(ring: &Ring, at: usize) -> PathBuf {
    ring.nodes[at].data_dir.join("registry")
}

fn log_contains(ring: &Ring, at: usize, expected: &str) -> bool {
    std::fs::read_to_string(&ring.nodes[at].log).is_ok_and(|text| text.contains(expected))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_log_rejoins_under_a_new_raft_id_and_votes_again() {
    let mut ring = Ring::start(RingOptions::default()).await.expect("starts");
    voters(&ring, 0, 3).await.unwrap();
    let before = identifier(0, 100);
    commit(&ring, 0, &before).await.unwrap();
    let lost = (ring.leader().await.expect("somebody leads") + 1) % 3;
    ring.nodes[lost].kill().expect("dies");
    std::fs::remove_dir_all(registry_dir(&ring, lost).join("log")).expect("it had a log");
    let (other, meanwhile) = ((lost + 1) % 3, identifier((lost + 1) % 3, 101));
    commit(&ring, other, &meanwhile).await.unwrap();

    ring.nodes[lost].start().expect("starts again");
    ring.ready(lost).await.expect("the node recovers without intervention");
    assert!(log_contains(&ring, lost, "empty replica with a new Raft id"), "{}", ring.nodes[lost].last_words());
    arrives(&ring, lost, &before).await.unwrap();
    arrives(&ring, lost, &meanwhile).await.unwrap();
    // Once `other` has applied this write, it also knows that the old id is retired.
    commit(&ring, other, &identifier(other, 103)).await.unwrap();
    arrives(&ring, other, &identifier(other, 103)).await.unwrap();
    voters(&ring, other, 3).await.unwrap();
    let region = ring.nodes[lost].region.clone();
    let votes = |member: &Value| member["role"] == "voter" || member["role"] == "leader";
    ring.wait_for(other, &format!("/v1/members/{region}"), votes).await;
    // Kill another voter, so that the next commit needs the rejoined node's vote.
    let third = (lost + 2) % 3;
    ring.nodes[third].kill().expect("dies");
    commit(&ring, other, &identifier(other, 102)).await.unwrap();
    arrives(&ring, lost, &identifier(other, 102)).await.unwrap();
    // With its log intact, the node restarts normally under the new Raft ID.
    ring.nodes[third].start().expect("starts again");
    ring.ready(third).await.expect("comes back");
    ring.kill_and_restart(lost).await.expect("comes back with its log");
}

/// The generation of a node's state store. Installing a snapshot starts a new one.
fn generation(ring: &Ring, at: usize) -> u64 {
    let pointer = registry_dir(ring, at).join("state").join("CURRENT_GENERATION");
    std::fs::read_to_string(pointer).expect("a node that ran has one").trim().parse().expect("a number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_behind_the_purged_log_catches_up_from_a_snapshot() {
    let extra = "[registry]\nsnapshot_log_bytes = 1048576\nlog_entries_kept = 0\n".to_owned();
    let mut ring = Ring::start(RingOptions { extra, ..RingOptions::default() }).await.expect("starts");
    voters(&ring, 0, 3).await.unwrap();
    let away = (ring.leader().await.expect("somebody leads") + 1) % 3;
    let at = (away + 1) % 3;
    ring.nodes[away].kill().expect("dies");
    let generation_before = generation(&ring, away);
    let client = ring.client(at).expect("runs");
    let last_there = status(&ring, at).await["last_log_index"].as_u64().expect("an index");
    // Write until two snapshots are ahead of the offline replica. The second purges the log before the first.
    let mut first = None;
    let mut number = 1_000;
    ring.wait_for(at, "/v1/registry", |status| status["leader"].is_string()).await;
    let mut wait = Wait::new("two snapshots", &ring.nodes);
    let last = loop {
        let cpis: Vec<String> = (number..number + 500).map(|number| identifier(at, number)).collect();
        let last = cpis[499].clone();
        let answer = client.post("/v1/identifiers:register", json!({ "cpis": cpis })).await;
        if answer.is_ok() {
            number += 500;
        }
        let leader = ring.leader().await.expect("somebody leads");
        let made = status(&ring, leader).await["snapshot_index"].as_u64();
        if let Some(made) = made.filter(|made| *made > last_there + 2)
            && *first.get_or_insert(made) < made
            && answer.is_ok()
        {
            break last;
        }
        wait.pause(&format!("a snapshot at {made:?}")).await.unwrap();
    };
    commit(&ring, at, &identifier(at, 900)).await.unwrap();

    ring.nodes[away].start().expect("starts again");
    ring.ready(away).await.expect("comes back");
    arrives(&ring, away, &last).await.unwrap();
    arrives(&ring, away, &identifier(at, 900)).await.unwrap();
    assert!(generation(&ring, away) > generation_before, "the replica did not install a snapshot");
    // The replica continues from the log, and its state matches the others'.
    commit(&ring, away, &identifier(away, 901)).await.unwrap();
    ring.wait_until("both replicas have the same state hash", || async {
        let (here, there) = (status(&ring, away).await, status(&ring, at).await);
        here["applied_index"] == there["applied_index"] && here["state_hash"] == there["state_hash"]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_resume_after_the_leader_dies_with_distant_voters() {
    let rtt = Duration::from_millis(200);
    let mut ring = Ring::start(RingOptions { rtt, ..RingOptions::default() }).await.expect("starts");
    voters(&ring, 0, 3).await.unwrap();
    // After a few seconds of round-trip measurements, Raft restarts with adapted timers that stagger the voters'
    // elections.
    let in_turn = |at: usize| {
        let log = std::fs::read_to_string(&ring.nodes[at].log).unwrap_or_default();
        log.lines().rfind(|line| line.contains("Raft starts again")).is_some_and(|line| line.contains("rank: Some("))
    };
    for at in 0..3 {
        ring.wait_until("the voter adapts its timers", || async { in_turn(at) }).await;
    }
    let leader = ring.leader().await.expect("somebody leads");
    let other = (leader + 1) % 3;
    let begin = Instant::now();
    commit(&ring, other, &identifier(other, 100)).await.unwrap();
    let usual = begin.elapsed();
    assert!(usual >= rtt, "a write takes at least one round trip: {usual:?}");
    let client = std::sync::Arc::new(ring.client(other).expect("runs"));
    let text = identifier(other, 100);
    let mut reads = Vec::new();
    for _ in 0..9 {
        let begin = Instant::now();
        let query = json!({ "cpi": text, "consistency": "linearizable" });
        let answer = client.post("/v1/identifiers:resolve", query).await.expect("there is a quorum");
        reads.push(begin.elapsed());
        assert_eq!(answer["identifier"]["cpi"], text, "{answer}");
    }
    reads.sort_unstable();
    println!("round trips of 200 ms: a linearizable read at a non-leader took {:?} (median of 9)", reads[4]);
    ring.nodes[leader].kill().expect("dies");
    let begin = Instant::now();
    // Start a new write every 100 ms, so that none waits for another's timeout.
    let mut writes = tokio::task::JoinSet::new();
    let mut tick = tokio::time::interval(Duration::from_millis(100));
    let mut number = 200;
    let resumed = async {
        loop {
            tokio::select! {
                _ = tick.tick() => {
                    number += 1;
                    let (client, cpi) = (client.clone(), identifier(other, number));
                    writes.spawn(async move { client.post("/v1/identifiers", json!({ "cpi": cpi })).await });
                }
                Some(Ok(answer)) = writes.join_next() => {
                    // A 202 response only means durable on this node; wait for the commit.
                    if answer.is_ok_and(|answer| answer["state"] == "active") {
                        return begin.elapsed();
                    }
                }
            }
        }
    };
    let took = tokio::time::timeout(WAIT_TIMEOUT, resumed).await.unwrap_or_else(|_| {
        panic!("writes do not resume:\n{}", ring.nodes[other].last_words());
    });

    // Subtract the normal write latency (to the leader and one more voter) from the failover time. One election takes
    // under four seconds, and a split vote needs two.
    timing::record("resuming writes among distant voters", took.saturating_sub(usual), Duration::from_secs(10));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_outside_raft_replicate_from_neighbours_and_report_staleness() {
    let mut ring = Ring::start(RingOptions { nodes: 5, ..RingOptions::default() }).await.expect("starts");
    let set = causeway(&ring.nodes[0].data_dir, &["member", "policy", "--voters", "3", "--learners", "0"]);
    let set = set.expect("starts");
    assert!(set.status.success(), "{}", String::from_utf8_lossy(&set.stderr));
    let client = ring.client(0).expect("runs");
    let roles = async || {
        let members = client.get("/v1/members", vec![]).await.unwrap_or_default();
        let role = |m: &Value| (m["region"].as_str().unwrap_or_default().to_owned(), m["role"].clone());
        items(&members).iter().map(role).collect::<Vec<_>>()
    };
    let followers = async || {
        let all = roles().await;
        let found = all.iter().filter(|(_, role)| *role == "follower").map(|(region, _)| region.clone());
        found.collect::<Vec<_>>()
    };
    let regions = ring.wait_for_value("two followers", followers, |regions| regions.len() == 2).await;
    let followers: Vec<usize> = (0..5).filter(|at| regions.contains(&ring.nodes[*at].region)).collect();
    // A write at a follower is forwarded to the leader, replicated back, and readable there.
    for at in followers.iter().copied() {
        let text = identifier(at, 300);
        commit(&ring, at, &text).await.unwrap();
        let (client, key) = (ring.client(at).expect("runs"), cpi::identifier::Cpi::parse(&text).expect("valid"));
        let path = format!("/v1/identifiers/{}", key.stable_key());
        let read = client.call_with_headers(Method::GET, &path, Extra::default()).await;
        let (_, headers) = read.expect("a node reads its own write");
        assert!(headers.contains_key("x-index") && headers.contains_key("x-as-of"), "{headers:?}");
    }
    // A follower gets other members' writes from its neighbours, and its staleness from the leader's beacon.
    let writer = (0..5).find(|at| !followers.contains(at)).expect("three nodes are in the Raft group");
    commit(&ring, writer, &identifier(writer, 301)).await.unwrap();
    for at in followers.iter().copied() {
        arrives(&ring, at, &identifier(writer, 301)).await.unwrap();
        ring.wait_for(at, "/v1/registry", |status| status["age_ms"].as_u64().is_some_and(|age| age < 10_000)).await;
    }
    // The leader dies while a follower is down. The follower catches up afterwards.
    let leader = ring.leader().await.expect("somebody leads");
    let away = followers[0];
    ring.nodes[away].kill().expect("dies");
    ring.nodes[leader].kill().expect("dies");
    let writer =
        (0..5).find(|at| *at != leader && !followers.contains(at)).expect("two nodes of the Raft group are still up");
    commit(&ring, writer, &identifier(writer, 302)).await.unwrap();
    ring.nodes[away].start().expect("starts again");
    ring.ready(away).await.expect("comes back");
    arrives(&ring, away, &identifier(writer, 302)).await.unwrap();
    arrives(&ring, followers[1], &identifier(writer, 302)).await.unwrap();
    assert_ne!(enterprise(away), enterprise(writer), "each node has its own enterprise code");
}

/// Exit codes of the command line.
const DENIED: i32 = 4;
const CONFLICT: i32 = 5;

/// Repeats a CLI command at node `at` until it exits with `code`.
async fn operator_gets(ring: &Ring, at: usize, command: &[&str], code: i32) {
    let run = || causeway(&ring.nodes[at].data_dir, command).expect("starts");
    let what = format!("exit code {code} from {command:?} at r{at}");
    ring.wait_for_value(&what, async || run(), |output| output.status.code() == Some(code)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_granted_an_enterprise_code_and_takes_over_an_expelled_members_identifiers() {
    let ring = Ring::start(RingOptions { backend: "fake", ..RingOptions::default() }).await.expect("starts");
    voters(&ring, 0, 3).await.unwrap();
    let first = ring.client(0).expect("runs");
    let (left, new) = (identifier(1, 100), identifier(1, 101));
    commit(&ring, 1, &left).await.unwrap();
    arrives(&ring, 2, &left).await.unwrap();

    // r2 cannot use r1's enterprise code until r1 votes to grant it.
    operator_gets(&ring, 2, &["id", "register", &new], DENIED).await;
    let (own, granted) = (enterprise(2), enterprise(1));
    let grant = ["member", "enterprises", "r2", "--enterprise", &own, "--enterprise", &granted];
    operator_gets(&ring, 1, &grant, 0).await;
    commit(&ring, 2, &new).await.unwrap();
    ring.wait_for(0, "/v1/members/r2", has("/enterprise_codes", json!([own, granted]))).await;

    // r1 owns its identifiers for as long as it is a member.
    operator_gets(&ring, 2, &["id", "register", &left], CONFLICT).await;
    operator_gets(&ring, 0, &["member", "expel", "r1", "--reason", "its disks are lost", "--yes"], 0).await;
    commit(&ring, 2, &left).await.unwrap();
    let key = cpi::identifier::Cpi::parse(&left).expect("valid").stable_key();
    let path = format!("/v1/identifiers/{key}");
    ring.wait_for(0, &path, |view| view["owner_region"] == "r2" && view["revision"] == 2).await;
    let history = first.get(&format!("{path}/history"), vec![]).await.expect("answers");
    let owners: Vec<Value> = items(&history).iter().map(|revision| revision["owner"].clone()).collect();
    assert_eq!(owners, [json!("m2"), json!("m3")], "the history spans both owners: {history}");
}

/// Reads the identifier, and revises it if `writes`, until `over` is set.
async fn keep_calling(calls: Arc<Recorder>, client: Client, writes: bool, over: Arc<AtomicBool>) {
    while !over.load(Ordering::Relaxed) {
        if calls.read(&client).await.is_err() {
            // The node is down or has no leader.
            tokio::time::sleep(Duration::from_millis(20)).await;
        } else if writes {
            let _ = calls.write(&client).await;
        }
    }
}

/// Waits until `more` further writes are committed.
async fn committed(ring: &Ring, calls: &Recorder, more: usize) {
    let count = || calls.history().iter().filter(|call| call.writes && call.ended.is_some()).count();
    let wanted = count() + more;
    ring.wait_until("writes continue", || async { count() >= wanted }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_and_writes_are_linearizable_across_a_leader_restart() {
    let mut ring = Ring::start(RingOptions { backend: "fake", ..RingOptions::default() }).await.expect("starts");
    voters(&ring, 0, 3).await.unwrap();
    let leader = ring.leader().await.expect("somebody leads");
    let owner = (leader + 1) % 3;
    let text = identifier(owner, 100);
    commit(&ring, owner, &text).await.unwrap();
    let (calls, over) = (Arc::new(Recorder::new(&text).expect("valid")), Arc::new(AtomicBool::new(false)));

    let begin = |ring: &Ring, at: usize, writes| {
        tokio::spawn(keep_calling(Arc::clone(&calls), ring.client(at).expect("runs"), writes, Arc::clone(&over)))
    };
    let mut clients: Vec<_> = (0..3).map(|at| begin(&ring, at, false)).collect();
    clients.extend((0..3).map(|_| begin(&ring, owner, true)));
    committed(&ring, &calls, 40).await;
    ring.nodes[leader].kill().expect("dies");
    committed(&ring, &calls, 40).await;
    ring.nodes[leader].start().expect("starts again");
    ring.ready(leader).await.expect("comes back");
    // The restarted node has a new port.
    clients.push(begin(&ring, leader, false));
    committed(&ring, &calls, 40).await;
    over.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.expect("ends");
    }
    for at in 0..3 {
        let client = ring.client(at).expect("runs");
        ring.wait_until("every node answers", || async { calls.read(&client).await.is_ok() }).await;
    }
    let mut history = calls.history().clone();
    check(&history).expect("the history is linearizable");

    // The same history fails if its last read returns the first revision.
    let (first, last) = (history[0].clone(), history.last_mut().expect("a read"));
    (last.revision, last.text) = (first.revision, first.text);
    assert!(check(&history).expect_err("a stale read").to_string().contains("is not linearizable"));
}
