//! The gateway of services. Each scenario is a Python script in this folder.

use super::entering::{patient_ring, scenario_in};
use e2e::ring::{Ring, RingOptions};
use std::path::PathBuf;
use std::time::Duration;

/// Returns the scenario's folder.
fn scenario(ring: &Ring, name: &str, rtt_ms: u64) -> PathBuf {
    scenario_in("gateway", ring, "python", &[("SCENARIO", name), ("RTT_MS", rtt_ms.to_string().as_str())]);
    let folder = ring.folder().join(name);
    std::fs::rename(ring.folder().join("python"), &folder).unwrap();
    folder
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_passed_on_limited_metered_and_cancelled() {
    let extra = "[gateway]\nlisten = '127.0.0.1:0'\nqueue_max = 2\nbody_bytes_max = 65536".to_owned();
    let mut ring = Ring::start(RingOptions { nodes: 2, extra, ..RingOptions::default() }).await.unwrap();
    scenario(&ring, "models", 0);
    scenario(&ring, "listener", 0);
    ring.kill_and_restart(0).await.unwrap();
    ring.all_see_all().await.unwrap();
    scenario(&ring, "restarted", 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_after_a_region_falls_silent_or_is_killed() {
    scenario(&Ring::start(patient_ring(3)).await.unwrap(), "regions", 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the package openai: make trial-gateway"]
async fn the_official_client_works_unchanged() {
    scenario(&Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap(), "official", 0);
}

async fn measure(rtt_ms: u64) {
    let options = RingOptions { nodes: 2, rtt: Duration::from_millis(rtt_ms), ..RingOptions::default() };
    let ring = Ring::start(options).await.unwrap();
    print!("{}", std::fs::read_to_string(scenario(&ring, "measure", rtt_ms).join("result")).unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark that needs sglang-router and nginx: make bench-gateway"]
async fn measure_cpu_and_memory() {
    measure(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: make bench-gateway"]
async fn measure_first_byte() {
    measure(50).await;
}
