//! Restrictions and policies. r0 to r2 are in Beijing, Liaoning and Zhejiang.

use super::entering::{patient_ring, scenario_in};
use e2e::ring::Ring;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restrictions_follow_the_data_and_a_policy_binds_its_project() {
    let ring = Ring::start(patient_ring(3)).await.unwrap();
    scenario_in("places", &ring, "restrictions", &[]);
    scenario_in("places", &ring, "policy", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cascade_removes_ended_tasks_and_caches_from_excluded_regions() {
    let ring = Ring::start(patient_ring(3)).await.unwrap();
    scenario_in("places", &ring, "holdings", &[]);
}
