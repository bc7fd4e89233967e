//! Services, with a stand-in for the engine. Each scenario is a script in this folder.

use super::entering::scenario_in;
use e2e::ring::{Ring, RingOptions};

fn scenario(ring: &Ring, name: &str) {
    scenario_in("serving", ring, name, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_is_updated_rolled_back_and_scaled_without_a_failed_request() {
    scenario(&Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap(), "updates");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_are_spread_and_outlive_a_crash_of_the_origin_and_the_loss_of_a_region() {
    let mut ring = Ring::start(RingOptions::default()).await.unwrap();
    scenario(&ring, "spread");
    ring.kill_and_restart(0).await.unwrap();
    ring.all_see_all().await.unwrap();
    scenario(&ring, "restarted");
    ring.nodes[2].kill().unwrap();
    scenario(&ring, "lost");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_notice_of_a_preemption_replaces_a_spot_replica() {
    let options = RingOptions { nodes: 1, servers: 1, ..RingOptions::default() };
    scenario(&Ring::start(options).await.unwrap(), "spot");
}
