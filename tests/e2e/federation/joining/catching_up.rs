//! Joining, restarting and catching up under every leader, after log compaction, and with the founder gone.

use super::newcomer;
use e2e::registry::{arrives, commit, status, voters};
use e2e::ring::{Ring, RingOptions, identifier};
use serde_json::json;

/// Registers identifiers at the founder that take up more than 1 MiB of log, which is more than one append carries.
async fn lengthen_log(ring: &Ring, first: u64) {
    let client = ring.client(0).unwrap();
    for batch in 0..16 {
        let texts: Vec<String> = (0..500).map(|n| identifier(0, first + batch * 500 + n)).collect();
        client.post("/v1/identifiers:register", json!({ "cpis": texts })).await.unwrap();
    }
    arrives(ring, 0, &identifier(0, first + 16 * 500 - 1)).await.unwrap();
}

async fn add(ring: &mut Ring, by: usize) -> usize {
    let at = ring.nodes.len();
    let node = newcomer(ring, at);
    ring.nodes.push(node);
    ring.join(at, by).await.unwrap();
    at
}

/// The leader according to voter `at`.
async fn leader_at(ring: &Ring, at: usize) -> Option<usize> {
    status(ring, at).await["leader_region"].as_str()?.strip_prefix('r')?.parse().ok()
}

/// Makes `heir` the leader of voters 0 to 2 and leaves the previous leader stopped. The third voter misses an entry, so
/// it cannot win the election, and must catch up under `heir`.
async fn hand_over(ring: &mut Ring, heir: usize, serial: u64) {
    let leader = ring.leader().await.unwrap();
    if leader == heir {
        return;
    }
    let (third, text) = (3 - leader - heir, identifier(heir, serial));
    ring.nodes[third].kill().unwrap();
    commit(ring, heir, &text).await.unwrap();
    ring.nodes[leader].kill().unwrap();
    ring.nodes[third].start().unwrap();
    arrives(ring, third, &text).await.unwrap();
    ring.wait_until("another node leads", || async { leader_at(ring, heir).await.is_some_and(|now| now != leader) })
        .await;
}

async fn start_stopped(ring: &mut Ring) {
    for at in 0..ring.nodes.len() {
        if ring.nodes[at].pid().is_none() {
            ring.nodes[at].start().unwrap();
            ring.ready(at).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regions_join_restart_and_catch_up_under_every_leader() {
    let extra = "[registry]\nsnapshot_log_bytes = 2097152\nlog_entries_kept = 0".to_owned();
    let mut ring = Ring::start(RingOptions { nodes: 1, extra, ..RingOptions::default() }).await.unwrap();
    // Whatever a newcomer applies first, the founder is the only member in it.
    lengthen_log(&ring, 1_000).await;
    add(&mut ring, 0).await;
    add(&mut ring, 0).await;
    voters(&ring, 0, 3).await.unwrap();

    // The founder is gone. The second member leads.
    hand_over(&mut ring, 1, 1).await;
    // An unplanned election may have made the third member the previous leader.
    if ring.nodes[2].pid().is_none() {
        ring.nodes[2].start().unwrap();
        ring.ready(2).await.unwrap();
    }
    ring.nodes[0].kill().unwrap();
    let fourth = add(&mut ring, 2).await;
    ring.nodes[fourth].kill().unwrap();

    // After compaction, the third member leads. One region joins, and one returns whose entries are purged.
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    lengthen_log(&ring, 20_000).await;
    for at in 0..3 {
        ring.wait_for(at, "/v1/registry", |status| status["snapshot_index"].as_u64() > Some(0)).await;
    }
    hand_over(&mut ring, 2, 2).await;
    let fifth = add(&mut ring, 2).await;
    start_stopped(&mut ring).await;
    arrives(&ring, fourth, &identifier(0, 27_999)).await.unwrap();
    ring.kill_and_restart(fifth).await.unwrap();

    // The founder leads again, and then loses its registry. It was admitted with nobody else in its roster.
    hand_over(&mut ring, 0, 3).await;
    start_stopped(&mut ring).await;
    ring.nodes[0].kill().unwrap();
    std::fs::remove_dir_all(ring.nodes[0].data_dir.join("registry")).unwrap();
    start_stopped(&mut ring).await;
    let text = identifier(fifth, 4);
    commit(&ring, fifth, &text).await.unwrap();
    for at in 0..ring.nodes.len() {
        arrives(&ring, at, &text).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newcomer_that_restarts_with_an_early_state_catches_up_without_the_founder() {
    let mut ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let early = ring.folder().join("early");
    ring.nodes[0].stop().await.unwrap();
    let copy = |from: &std::path::Path, to: &std::path::Path| {
        assert!(std::process::Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
    };
    copy(&ring.nodes[0].data_dir.join("registry"), &early);
    start_stopped(&mut ring).await;
    add(&mut ring, 0).await;
    add(&mut ring, 0).await;
    voters(&ring, 1, 3).await.unwrap();
    voters(&ring, 2, 3).await.unwrap();
    ring.nodes[0].kill().unwrap();

    // Admit a region, and give it the replica that it would have after a crash in its first moments.
    let (node, client) = (newcomer(&ring, 3), ring.client(1).unwrap());
    let invited = client.post("/v1/members/invitations", json!({ "region": "r3", "enterprises": [] })).await.unwrap();
    let config = node.config.display().to_string();
    node.run(&["member", "join", invited["token"].as_str().unwrap(), "--config", &config]).unwrap();
    copy(&early, &node.data_dir.join("registry"));
    ring.nodes.push(node);
    ring.nodes[3].start().unwrap();
    ring.ready(3).await.unwrap();
}
