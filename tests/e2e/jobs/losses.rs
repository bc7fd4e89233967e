//! A result of which no region has a whole copy.

use super::arrays::{start, task};
use cpi::ids::ContentDigest;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, output};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_only_copy_is_named_by_its_download_by_an_alert_and_by_doctor() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let id = start(&client, &task("fragile", "head -c 5000 /dev/zero > out", json!({ "outputs": ["out"] }))).await;
    let done = ended(&client, &id, WAIT_TIMEOUT).await.unwrap();

    let hex = ContentDigest::of(&[0; 5000]).hex();
    let path = ring.nodes[0].data_dir.join("artifacts/sha256").join(&hex[..2]).join(format!("{hex}.sealed"));
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[2500] ^= 1;
    std::fs::remove_file(&path).unwrap();
    std::fs::write(&path, bytes).unwrap();

    let error = output(&client, &done, "out").await.unwrap_err().to_string();
    assert!(error.contains("the stored copy is damaged"), "{error}");

    ring.wait_for_output(0, "alert list -o json", "results_lost").await;
    ring.wait_for(0, &format!("/v1/tasks/{id}/results"), |results| results["parts"][0]["lost"] == true).await;
    ring.wait_for_output(0, "doctor -o json", &format!("{id} (fragile)")).await;
}
