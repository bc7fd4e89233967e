//! An array has one budget, and starts elements only while its user may submit.

use crate::accounts::ownership::{User, text};
use crate::money::budgets::{document, raise_price, start};
use crate::money::tariffs::{file, prints};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, items, shell_task};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_array_is_quoted_and_charged_at_most_its_budget_also_if_it_is_retried() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    raise_price(&ring, 1).await;

    // Each element costs 2 CNY and could cost 10, and it needs 8 to start.
    let mut array = document("sleep 2", "r1");
    array["array"] = json!("0-11");
    array["outputs"] = json!([]);
    array["max_runtime"] = json!("6s");
    array["budget"] = json!({ "amount_minor": 1_300, "currency": "CNY" });
    let estimate = client.post("/v1/tasks:estimate", array.clone()).await.unwrap();
    assert_eq!(estimate["costs"][0]["total_micro"], 13_000_000, "{estimate}");

    let id = start(&client, &array, "array").await;
    for is_retry in [false, true] {
        if is_retry {
            client.post(&format!("/v1/tasks/{id}/retry"), json!({})).await.unwrap();
        }
        let task = ended(&client, &id, WAIT_TIMEOUT).await.unwrap();
        assert!(task["state"] == "failed" && task["reason"]["code"] == "budget_exceeded", "{task}");
        assert!(text(&task["reason"]["next_step"]).contains("with a new budget"), "{task}");
        assert!(task["array"]["states"]["succeeded"].as_u64().unwrap() >= 1, "{task}");
    }

    let receipts = items(&ring.get(0, "/v1/receipts").await.unwrap());
    let charged_micro: u64 = receipts.iter().filter_map(|receipt| receipt["amount_micro"].as_u64()).sum();
    assert!((1..=13_000_000).contains(&charged_micro), "{receipts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_array_fails_if_its_budget_does_not_cover_the_egress_of_one_element() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let tariff = "name = 't'\npool = 'main'\ncurrency = 'CNY'\n[price]\ncpu_core_hour = 1\nmemory_gib_hour = 0\n\
        chip_hour = 0\negress_gib = 1024\n";
    prints(&ring, 1, &format!("tariff set {}", file(&ring, "tariff.toml", tariff)), 0, "");
    let is_priced = |pool: &Value| pool["region"] == "r1" && pool["cpu_core_hour_micro"] == 1_000_000;
    ring.wait_for(0, "/v1/pools", |page| items(page).iter().any(is_priced)).await;

    // An element may send 1 MiB, for 1 CNY.
    let mut array = shell_task("sweep", "touch out", &["r1"]);
    array["array"] = json!("0-9");
    array["budget"] = json!({ "amount_minor": 30, "currency": "CNY" });
    let client = ring.client(0).unwrap();
    let id = start(&client, &array, "array").await;

    let task = ended(&client, &id, WAIT_TIMEOUT).await.unwrap();
    assert!(task["state"] == "failed" && task["reason"]["code"] == "budget_exceeded", "{task}");
    assert!(text(&task["reason"]["detail"]).contains("with its egress"), "{task}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_array_of_a_disabled_user_starts_no_queued_element_until_the_user_is_enabled() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let ada = User::create(&ring, 0, "ada", "submitter", Some("vision")).await;
    prints(&ring, 0, "quota set --project vision --running-tasks 1", 0, "vision");

    let mut array = shell_task("sweep", "sleep 600", &[]);
    array["array"] = json!("0-2");
    array["max_runtime"] = json!("600s");
    let id = start(&ada, &array, "array").await;
    let path = format!("/v1/tasks/{id}");

    let elements = format!("/v1/tasks?array={id}");
    let is_running = |task: &Value| task["state"] == "running";
    let page = ring.wait_for(0, &elements, |page| items(page).len() == 3 && items(page).iter().any(is_running)).await;
    let (running, queued): (Vec<Value>, Vec<Value>) = items(&page).into_iter().partition(is_running);

    prints(&ring, 0, "user disable ada", 0, "");
    for element in &queued {
        ring.wait_for_state(0, &text(&element["id"]), "cancelled").await;
    }
    prints(&ring, 0, &format!("task cancel {} --yes", text(&running[0]["id"])), 0, "");
    let waiting =
        ring.wait_for(0, &path, |task| task["array"]["states"] == json!({ "cancelled": 1, "pending": 2 })).await;
    assert_eq!(waiting["reason"]["code"], "not_permitted", "{waiting}");
    assert!(text(&waiting["reason"]["detail"]).contains("user ada is disabled"), "{waiting}");

    prints(&ring, 0, "user enable ada", 0, "");
    ring.wait_for(0, &path, |task| task["array"]["states"]["running"] == 1).await;
    prints(&ring, 0, &format!("task cancel {id} --yes --wait"), 0, "");
}
