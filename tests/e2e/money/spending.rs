//! Costs beforehand, committed money, and a second person's approval.

use crate::money::budgets::{document, raise_price};
use crate::money::tariffs::{cli, file, prints};
use e2e::ring::{Ring, RingOptions, command, items};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_sum_is_shown_first_and_waits_for_a_second_person() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let admin = ring.client(0).unwrap();
    admin.post("/v1/users", json!({ "name": "bo" })).await.unwrap();
    admin.post("/v1/grants", json!({ "role": "admin", "user": "bo", "project": "default" })).await.unwrap();
    let token = admin.post("/v1/tokens", json!({ "user": "bo" })).await.unwrap();
    raise_price(&ring, 1).await;
    prints(&ring, 0, "approval require --project default --above 1000 --currency CNY", 0, "CNY");

    let small = document("touch out", "r1");
    let mut array = small.clone();
    array["array"] = json!("0-2");
    let service = json!({ "name": "chat", "run": "sleep 600", "resources": small["resources"],
        "placement": small["placement"], "service": { "model": "m", "replicas": 2 } });

    let run_array = format!("task run {}", file(&ring, "array.json", &array.to_string()));
    let start_service = format!("service up {}", file(&ring, "service.json", &service.to_string()));
    let book = "booking create long --gpus H800:8 --for 30d --provider r1 -y".to_owned();
    for (line, cost) in
        [(&run_array, "CNY in total for 3 elements"), (&start_service, "172800.00 CNY a day"), (&book, "CNY in total")]
    {
        prints(&ring, 0, &format!("{line} --dry-run"), 0, cost);
        prints(&ring, 0, line, 4, "needs a second person's approval");
    }
    prints(&ring, 0, &format!("task run {}", file(&ring, "small.json", &small.to_string())), 0, "CNY in total");

    let requests = items(&admin.get("/v1/approvals", vec![]).await.unwrap());
    assert_eq!(requests.len(), 3, "{requests:?}");
    let id = requests.iter().find(|request| request["kind"] == "array").unwrap()["id"].as_str().unwrap();
    assert_ne!(cli(&ring, 0, &format!("approval approve {id} -y")).0, 0, "nobody approves their own request");

    let mut approve = command(&ring.nodes[0].data_dir, &["approval", "approve", id, "-y"]).unwrap();
    let approved = approve.env("CAUSEWAY_TOKEN", token["token"].as_str().unwrap()).output().unwrap();
    assert!(approved.status.success(), "{approved:?}");

    let mut alerts = items(&admin.get("/v1/alerts", vec![]).await.unwrap());
    alerts.retain(|alert| alert["kind"] == "approval_requested" && alert["state"] == "open");
    assert_eq!(alerts.len(), 2, "only the undecided requests: {alerts:?}");

    prints(&ring, 0, &run_array, 0, "CNY in total for 3 elements");
    prints(&ring, 0, &run_array, 4, "needs a second person's approval");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn orders_that_await_their_provider_share_one_budget() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let buyer = ring.client(0).unwrap();
    prints(&ring, 0, "budget set --project default --currency CNY --span total --hard --amount 100", 0, "total");
    ring.nodes[1].kill().unwrap();

    let from = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 60 * 86_400).unwrap();
    let order = |name: &str| {
        json!({ "name": name, "region": "r1", "pool": "main", "class": "std-8", "servers": 1, "from": from.to_string(),
            "duration_s": 10 * 3600, "price_hour_micro_max": 9_000_000, "currency": "CNY" })
    };
    assert_eq!(buyer.post("/v1/bookings", order("one")).await.unwrap()["state"], "requested");

    let refusal = buyer.post("/v1/bookings", order("two")).await.unwrap_err().to_string();
    assert!(refusal.contains("budget"), "{refusal}");
    ring.wait_for(0, "/v1/budgets/default/CNY/total", |budget| budget["committed_micro"] == 90_000_000).await;
}
