//! Services, with a stand-in for the engine. Each scenario is a script in this folder.

use super::entering::{patient_ring, scenario_in};
use super::machines::{Machine, expect, invite, one_node};
use e2e::ring::{Ring, RingOptions};

fn scenario(ring: &Ring, name: &str) {
    scenario_in("serving", ring, name, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_is_updated_rolled_back_and_scaled_without_a_failed_request() {
    scenario(&Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap(), "updates");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn real_requests_replace_a_broken_replica_and_roll_back_a_broken_version() {
    scenario(&Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap(), "health");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_are_spread_and_outlive_a_crash_of_the_origin_and_the_loss_of_a_region() {
    let mut ring = Ring::start(patient_ring(3)).await.unwrap();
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_use_other_chips_and_move_back_to_a_region_that_returns() {
    let chips = ["chip = { model = 'NVH800S80', kind = 'GPU' }", "chip = { model = 'HWA910B3', kind = 'NPU' }"];
    let pools = chips.map(|chip| Some(super::accelerators::pool(&[(chip, 2000)]))).to_vec();
    scenario(&Ring::start(RingOptions { pools, ..patient_ring(2) }).await.unwrap(), "variants");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_on_a_worker_is_replaced_before_it_expires() {
    let (ring, _port) = one_node().await;
    let _worker = Machine::join(&ring, "a", &invite(&ring));
    expect(&ring, "a:ready:0", 1).await;
    scenario(&ring, "worker");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_pool_and_a_fixed_port_allow_an_update() {
    let options = RingOptions { nodes: 1, servers: 1, ..RingOptions::default() };
    let (ring, port) = (Ring::start(options).await.unwrap(), e2e::ports::Port::take().unwrap());
    scenario_in("serving", &ring, "full", &[("FIXED_PORT", port.number.to_string().as_str())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_second_listener_has_the_certificate_of_the_api() {
    let extra = "[gateway]\nlisten = '127.0.0.1:0'".to_owned();
    let mut ring = Ring::start(RingOptions { nodes: 1, extra, ..RingOptions::default() }).await.unwrap();
    scenario(&ring, "certificate");
    ring.kill_and_restart(0).await.unwrap();
    scenario(&ring, "tls");
}
