//! A request that names its quote starts what was quoted, or is refused.

use crate::money::budgets::{document, raise_price};
use crate::money::tariffs::{file, prints};
use e2e::ring::{Ring, RingOptions};
use serde_json::{Value, json};

fn quoted(route: &str, quote: &Value) -> String {
    format!("{route}?quote={}", quote["id"].as_str().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_starts_at_its_quoted_offer_or_is_refused() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    raise_price(&ring, 1).await;

    let client = ring.client(0).unwrap();
    let mut task = document("touch out", "r0");
    task["placement"] = json!({});

    // The ceiling is that of the expensive region, and the expected cost that of the offer.
    let quote = client.post("/v1/tasks:quote", task.clone()).await.unwrap();
    let total = |field: &str| quote[field][0]["total_micro"].as_u64().unwrap_or(0);
    assert!(quote["offer"]["region"] == "r0" && quote["offer"]["held_for_s"] != 0, "{quote}");
    assert!(total("expected") * 100 < total("costs"), "{quote}");

    let mut other = task.clone();
    other["max_runtime"] = json!("2h");
    let refusal = client.post(&quoted("/v1/tasks", &quote), other).await.unwrap_err();
    assert!(refusal.to_string().contains("another request"), "{refusal}");

    let started = client.post(&quoted("/v1/tasks", &quote), task.clone()).await.unwrap();
    assert_eq!(started["id"], quote["plan"]["id"]);
    assert_eq!(started["place"]["region"], "r0");

    let id = started["id"].as_str().unwrap();
    let enforced = client.get(&format!("/v1/tasks/{id}/quote"), Vec::new()).await.unwrap();
    assert_eq!(enforced["totals"][0]["total_micro"], total("costs"));
    ring.wait_for_state(0, id, "succeeded").await;

    // What cannot take a hold is submitted in the same way.
    for (field, value) in [("start", json!("best")), ("array", json!({ "indices": "0-1" })), ("after", json!([id]))] {
        let mut waiting = task.clone();
        waiting[field] = value;
        waiting["placement"] = json!({ "regions": ["r1"] });

        let quote = client.post("/v1/tasks:quote", waiting.clone()).await.unwrap();
        assert_eq!(quote["plan"]["held_for_s"], 0, "{field}");
        client.post(&quoted("/v1/tasks", &quote), waiting).await.unwrap();
    }

    let quote = client.post("/v1/tasks:quote?hold=false", task.clone()).await.unwrap();
    assert_eq!(quote["offer"]["region"], "r0", "{quote}");
    client.post("/v1/pools/main/cordon", json!({})).await.unwrap();

    let refusal = client.post(&quoted("/v1/tasks", &quote), task).await.unwrap_err();
    assert!(refusal.to_string().contains("the quoted offer is gone"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_workspace_with_chips_is_quoted_with_its_home_and_refused_at_a_higher_price() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();

    let tariff = "name = 'all'\npool = 'main'\ncurrency = 'CNY'\nfirst_day = 2020-01-01\n\
        [price]\ncpu_core_hour = 0\nmemory_gib_hour = 0\nchip_hour = 2\nstorage_gib_hour = 64\n";
    let path = file(&ring, "all.toml", tariff);
    prints(&ring, 0, &format!("tariff set {path}"), 0, "current");

    let spec = json!({ "gpus": "H800:1", "cpu": "0.5", "memory": "64 MiB", "storage": "20 MiB" });
    let new = json!({ "name": "lab", "size_bytes": 16 << 20, "spec": spec });
    let quote = client.post("/v1/workspaces:quote", new.clone()).await.unwrap();

    assert_eq!(quote["recurring"][0]["kind"], "home", "{quote}");
    assert_eq!(quote["recurring"][0]["costs"][0]["day_micro"], quote["costs"][0]["day_micro"], "{quote}");

    raise_price(&ring, 0).await;
    let refusal = client.post(&quoted("/v1/workspaces", &quote), new).await.unwrap_err();
    assert!(refusal.to_string().contains("the price has changed"), "{refusal}");
    assert!(client.get("/v1/volumes/lab-home", Vec::new()).await.is_err());
}
