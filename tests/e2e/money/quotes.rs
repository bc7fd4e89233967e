//! A request that names its quote starts what was quoted, or is refused.

use crate::money::budgets::{document, raise_price, start};
use crate::money::tariffs::{file, prints};
use e2e::ring::{Ring, RingOptions, items};
use node_cli::Extra;
use reqwest::Method;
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
    let refusal = client.post(&quoted("/v1/workspaces", &quote), new.clone()).await.unwrap_err();
    assert!(refusal.to_string().contains("the price has changed"), "{refusal}");
    assert!(client.get("/v1/volumes/lab-home", Vec::new()).await.is_err());

    client.post("/v1/workspaces", new.clone()).await.unwrap();
    let refusal = client.post("/v1/workspaces:quote", new).await.unwrap_err();
    assert!(refusal.to_string().contains("workspace lab already exists"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_and_a_booking_are_held_to_their_quotes() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();

    let from = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 30 * 86_400).unwrap();
    let order = json!({
        "name": "train", "region": "r1", "pool": "main", "class": "std-8", "servers": 1, "from": from.to_string(),
        "duration_s": 10 * 3600, "price_hour_micro_max": 9_000_000, "currency": "CNY",
    });
    let quote = client.post("/v1/bookings:quote", order.clone()).await.unwrap();
    assert_eq!(quote["costs"][0]["total_micro"], 90_000_000, "{quote}");

    let mut longer = order.clone();
    longer["duration_s"] = json!(20 * 3600);
    let refusal = client.post(&quoted("/v1/bookings", &quote), longer).await.unwrap_err();
    assert!(refusal.to_string().contains("another request"), "{refusal}");
    client.post(&quoted("/v1/bookings", &quote), order).await.unwrap();

    let task = document("touch out", "r1");
    let service = json!({
        "name": "chat", "run": "sleep 600", "resources": task["resources"], "placement": task["placement"],
        "service": { "model": "m", "replicas": 2 },
    });
    let request = async || client.post("/v1/services:quote", service.clone()).await.unwrap();
    let quote = ring.wait_for_value("a price", request, |quote: &Value| quote["priced"] == true).await;
    assert_eq!(quote["recurring"][0]["kind"], "replicas", "{quote}");
    assert_eq!(quote["recurring"][0]["costs"], quote["costs"], "{quote}");

    raise_price(&ring, 1).await;
    let body = Extra { body: Some(service.clone()), ..Extra::default() };
    let refusal = client.call(Method::PUT, &quoted("/v1/services/chat", &quote), body).await.unwrap_err();
    assert!(refusal.to_string().contains("the price has changed"), "{refusal}");
    assert!(client.get("/v1/services/chat", Vec::new()).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_page_of_the_table_has_the_sums_of_all_pages() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    raise_price(&ring, 1).await;

    for key in ["one", "two", "three"] {
        let id = start(&client, &document("sleep 1; touch out", "r1"), key).await;
        ring.wait_for_state(0, &id, "succeeded").await;
    }

    let is_confirmed = |row: &Value| row["cost"]["totals"][0]["state"] == "confirmed";
    // A receipt may arrive between the reading of the sums and that of the rows.
    let is_settled =
        |table: &Value| items(table).iter().all(is_confirmed) && table["sums"]["cost"][0]["state"] == "confirmed";
    let whole = ring.wait_for(0, "/v1/tasks:table?name=spender", is_settled).await;

    let amount = |row: &Value| row["cost"]["totals"][0]["amount_micro"].as_i64().unwrap();
    let total: i64 = items(&whole).iter().map(amount).sum();
    assert!(total > 0 && whole["sums"]["cost"][0]["amount_micro"] == total, "{whole}");

    let mut query = vec![("name", Some("spender".to_owned())), ("limit", Some("2".to_owned()))];
    let first = client.get("/v1/tasks:table", query.clone()).await.unwrap();
    query.push(("page_token", first["next_page_token"].as_str().map(str::to_owned)));
    let second = client.get("/v1/tasks:table", query).await.unwrap();

    assert_eq!([items(&first), items(&second)].map(|rows| rows.len()), [2, 1]);
    assert_eq!([&first["sums"], &second["sums"]], [&whole["sums"]; 2]);
}
