//! A service that is refused leaves nothing behind.

use super::arrays::{start, task};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_service_keeps_no_dataset_of_the_result_that_it_names() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let model = start(&client, &task("model", "echo 1 > weights", json!({ "outputs": ["weights"] }))).await;
    ended(&client, &model, WAIT_TIMEOUT).await.unwrap();

    let document = json!({
        "name": "web",
        "run": "sleep 60",
        "inputs": ["task:model/weights"],
        "secrets": ["ABSENT_TOKEN"],
        "service": { "ready": "/" },
    });
    let file = ring.folder().join("web.json");
    std::fs::write(&file, document.to_string()).unwrap();

    let data_dir = &ring.nodes[0].data_dir;
    let refused = causeway(data_dir, &["service", "up", file.to_str().unwrap()]).unwrap();
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && message.contains("ABSENT_TOKEN"), "{message}");

    let listed = causeway(data_dir, &["data", "list", "-o", "json"]).unwrap();
    let datasets = String::from_utf8_lossy(&listed.stdout);
    assert!(listed.status.success() && !datasets.contains("result-"), "{datasets}");
}
