//! The record of an admitted task outlasts a restart, and reaches the elements of an array.

use crate::money::budgets::{document, raise_price};
use e2e::ring::{Ring, RingOptions, items};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_total_that_was_shown_is_shared_by_an_arrays_elements_and_outlasts_a_restart() {
    let mut ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    raise_price(&ring, 0).await;

    let client = ring.client(0).unwrap();
    let first = client.post("/v1/tasks", document("sleep 600", "r0")).await.unwrap();
    let first = first["id"].as_str().unwrap();

    let mut array = document("touch out", "r0");
    array["array"] = json!({ "indices": "0-1" });
    array["after_any"] = json!([first]);

    let refusal = client.post("/v1/tasks?up_to=CNY:6.40", array.clone()).await.unwrap_err();
    assert!(refusal.to_string().contains("millionths"), "{refusal}");

    let array = client.post("/v1/tasks?up_to=CNY:2000000000", array).await.unwrap();
    let array = array["id"].as_str().unwrap();

    ring.kill_and_restart(0).await.unwrap();
    let client = ring.client(0).unwrap();
    client.post(&format!("/v1/tasks/{first}/cancel"), json!({})).await.unwrap();
    ring.wait_for_state(0, array, "succeeded").await;

    let elements = client.get("/v1/tasks", vec![("array", Some(array.to_owned()))]).await.unwrap();
    assert_eq!(items(&elements).len(), 2, "{elements}");
    for element in items(&elements) {
        let quote =
            client.get(&format!("/v1/tasks/{}/quote", element["id"].as_str().unwrap()), Vec::new()).await.unwrap();
        assert_eq!(quote["totals"], json!([{ "currency": "CNY", "total_micro": 1_000_000_000 }]), "{quote}");
    }
}
