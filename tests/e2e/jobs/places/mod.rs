//! Restrictions and policies. r0 to r2 are in Beijing, Liaoning and Zhejiang.

use super::entering::{patient_ring, scenario_in};
use e2e::ring::{Ring, RingOptions};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_origin_outside_the_residency_refuses_work_before_its_upload() {
    let each = vec!["[negotiation]\nclassifications = { secret = [\"r1\"] }".to_owned()];
    let ring = Ring::start(RingOptions { each, ..patient_ring(2) }).await.unwrap();
    scenario_in("places", &ring, "origin", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_removes_the_custodians_records() {
    let ring = Ring::start(patient_ring(3)).await.unwrap();
    let [first, second] = [1, 2].map(|at| ring.client(at).unwrap());
    scenario_in("places", &ring, "purge", &[("URL1", first.base()), ("URL2", second.base())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_names_keep_digests_downloads_and_restrictions() {
    let ring = Ring::start(patient_ring(2)).await.unwrap();
    let client = e2e::ring::binary("causeway-client").unwrap();
    scenario_in("places", &ring, "list_names", &[("CLIENT", client.to_str().unwrap()), ("REPOSITORY", REPOSITORY)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_false_sha256_never_reaches_a_backend_that_might_trust_it() {
    let ring = Ring::start(RingOptions { backend: "fake", ..patient_ring(1) }).await.unwrap();
    scenario_in("places", &ring, "stated_digests", &[("REPOSITORY", REPOSITORY)]);
}
