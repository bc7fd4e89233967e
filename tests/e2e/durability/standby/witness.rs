//! The pair's place in the registry: its address, its Raft id and its transport key.

use super::{Pair, regions};
use crate::durability::backup::{back_up, restore};
use e2e::registry::{arrives, commit, voters};
use e2e::ring::identifier;

fn destroy(pair: &mut Pair, at: usize) {
    pair.ring.nodes[at].kill().unwrap();
    std::fs::remove_dir_all(&pair.ring.nodes[at].data_dir).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_from_before_a_takeover_restores_the_region() {
    let mut pair = Pair::start(regions(3)).await;
    let (second, backup) = (pair.second, back_up(&pair.ring, 0, &[]));
    destroy(&mut pair, 0);
    let address = format!("/udp/{}/", pair.ports[6].number);
    pair.shows(1, "/v1/members/r0", |member| member["addresses"].to_string().contains(&address)).await;
    pair.shows(second, "/readyz", |node| node["ready"] == true).await;
    commit(&pair.ring, second, &identifier(0, 1)).await.unwrap();

    // The backup has a transport key that the peers now refuse, and knows nothing of the second generation.
    destroy(&mut pair, second);
    std::fs::remove_file(pair.config(0)).unwrap();
    restore(&pair.ring, 0, &backup);
    pair.ring.nodes[0].start().unwrap();
    arrives(&pair.ring, 0, &identifier(0, 1)).await.unwrap();
    pair.join(0, second).await;
    pair.shows(0, "/v1/standby", |node| node["generation"].as_u64() > Some(2) && node["automatic"] == true).await;
    voters(&pair.ring, 1, 3).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_of_two_regions_needs_no_witness() {
    let mut pair = Pair::start(regions(2)).await;
    let second = pair.second;
    pair.ring.nodes[1].kill().unwrap();
    pair.ring.nodes[second].kill().unwrap();
    pair.add_user(0, "alone").await;
    pair.ring.nodes[1].start().unwrap();
    pair.ring.nodes[second].start().unwrap();
    pair.in_sync(0).await;

    commit(&pair.ring, 0, &identifier(0, 1)).await.unwrap();
    destroy(&mut pair, 0);
    pair.shows(second, "/v1/standby", |node| node["state"] == "unreachable").await;
    pair.cli(second, 0, "standby promote");
    assert!(pair.has_user(second, "alone").await);
    commit(&pair.ring, second, &identifier(0, 2)).await.unwrap();
    for number in [1, 2] {
        arrives(&pair.ring, 1, &identifier(0, number)).await.unwrap();
    }
}
