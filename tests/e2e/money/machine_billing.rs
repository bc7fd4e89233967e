//! Metering with real nodes: machines and reservations are charged to their project, and receipts show raw usage.

use e2e::bench::inventory::{cloud_of, in_step, node_over};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, items, shell_task, submit};
use node_cli::{Client, Extra};
use serde_json::{Value, json};

const GIB: u64 = 1 << 30;

fn size(cores: u64) -> Value {
    json!({ "cpu_milli": cores * 1000, "memory_bytes": GIB, "storage_bytes": GIB, "chip_milli": 0 })
}

fn cli(ring: &Ring, arguments: &[&str]) -> String {
    let output = causeway(&ring.nodes[0].data_dir, arguments).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs an operation to its end.
async fn operate(ring: &Ring, client: &Client, body: Value) -> Value {
    let extra = Extra { body: Some(body), ..Extra::default() };
    let begun = client.call(reqwest::Method::POST, "/v1/operations", extra).await.unwrap();
    ring.wait_for(0, &format!("/v1/operations/{}", begun["id"].as_str().unwrap()), |now| now["ended_at"].is_string())
        .await
}

/// Waits until a task, machine or reservation has `count` receipts, all confirmed. Returns them, the oldest first.
async fn confirmed(ring: &Ring, id: &Value, count: usize) -> Vec<Value> {
    let is_complete =
        |page: &Value| items(page).len() == count && items(page).iter().all(|one| one["state"] == "confirmed");
    let page = ring.wait_for(0, &format!("/v1/receipts?task={}", id.as_str().unwrap()), is_complete).await;
    items(&page).into_iter().rev().collect()
}

fn ms(operation: &Value, field: &str) -> i64 {
    operation[field].as_str().unwrap().parse::<jiff::Timestamp>().unwrap().as_millisecond()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machines_and_reservations_are_charged_to_their_project() {
    let ring = Ring::start(RingOptions { nodes: 1, backend: "fake", ..RingOptions::default() }).await.unwrap();
    let admin = ring.client(0).unwrap();
    admin.post("/v1/projects", json!({ "name": "vision" })).await.unwrap();
    let client = admin.clone().in_project(Some("vision".to_owned()));
    let order = |verb: &str, cores| json!({ "adapter": "fake", "verb": verb, "pool": "main", "class": "std-8", "need": size(cores) });
    let mut reserve = order("reserve", 4);
    reserve["ttl_s"] = json!(1);
    let reservation = operate(&ring, &client, reserve).await;
    assert_eq!(operate(&ring, &client, order("provision", 64)).await["state"], "failed");
    let mut provision = order("provision", 1);
    provision["volumes"] = json!([{ "name": "data", "class": "", "size_bytes": 9 * GIB }]);
    let mut steps = vec![operate(&ring, &client, provision).await];
    let machine = steps[0]["resource"].clone();
    let has_started = |page: &Value| page["items"][0]["state"] == "running";
    ring.wait_for(0, &format!("/v1/receipts?task={}", machine.as_str().unwrap()), has_started).await;

    // A day of the machine is committed, at 2.424.
    let set_budget = |amount: u32| {
        let line = format!("budget set --project vision --amount {amount} --currency CNY --span total --hard");
        cli(&ring, &line.split(' ').collect::<Vec<_>>());
    };
    set_budget(4);
    let larger = json!({ "adapter": "fake", "verb": "modify", "resource": machine, "need": size(2) });
    for request in [order("provision", 1), larger] {
        let refusal = client.post("/v1/operations", request).await.unwrap_err().to_string();
        assert!(refusal.contains("the budget of project vision leaves 1.5"), "{refusal}");
    }
    set_budget(2);
    ring.wait_for(0, "/v1/alerts", |page| items(page).iter().any(|alert| alert["kind"] == "rent_uncovered")).await;
    set_budget(100);

    // The machine keeps the prices of its request.
    admin.post("/v1/pools/main/signal", json!({ "cpu_core_hour_micro": 900_000 })).await.unwrap();
    for (verb, need) in [("modify", size(2)), ("stop", Value::Null), ("start", Value::Null), ("release", Value::Null)] {
        steps.push(
            operate(&ring, &client, json!({ "adapter": "fake", "verb": verb, "resource": machine, "need": need }))
                .await,
        );
    }

    let periods = confirmed(&ring, &machine, 4).await;
    for (at, (period, (cores, price))) in
        periods.iter().zip([(1, 101_000), (2, 201_000), (0, 0), (2, 201_000)]).enumerate()
    {
        let length = ms(&steps[at + 1], if at == 3 { "begun_at" } else { "ended_at" }) - ms(&steps[at], "ended_at");
        let shown = ["kind", "resource", "project", "price_hour_micro", "billed_ms"].map(|field| &period[field]);
        assert_eq!(json!(shown), json!(["machine", machine, "vision", price, length]), "{period}");
        let time = ["core_ms", "storage_gib_ms"].map(|field| &period["metered"][field]);
        assert_eq!(json!(time), json!([cores * length, 10 * length]), "{period}");
    }
    let expired = confirmed(&ring, &reservation["resource"], 1).await.remove(0);
    let shown = ["kind", "billed_ms", "amount_micro"].map(|field| &expired[field]);
    assert_eq!(json!(shown), json!(["reservation", 1000, 401_000_u64.div_ceil(3600)]));

    // The sale is posted after the purchase.
    ring.wait_for(0, "/v1/receipts?side=provider&state=confirmed", |page| items(page).len() == 5).await;
    let all = items(&admin.get("/v1/receipts", vec![]).await.unwrap());
    let total: i64 = all.iter().map(|receipt| receipt["amount_micro"].as_i64().unwrap()).sum();
    assert_eq!(all.len(), 5, "the failed machine has no receipt");
    let is_released =
        |page: &Value| items(page).iter().all(|it| it["account"] != "commitments" || it["balance_micro"] == 0);
    for balance in items(&ring.wait_for(0, "/v1/ledger/balances", is_released).await) {
        let expected = match balance["account"].as_str().unwrap() {
            "project:vision" => total,
            "supplier:main" => -total,
            _ => 0,
        };
        assert_eq!(balance["balance_micro"], expected, "{balance}");
    }
    assert!(cli(&ring, &["receipt", "list"]).contains("-reservation."));
    let file = ring.folder().join("receipt.json");
    std::fs::write(&file, cli(&ring, &["receipt", "show", machine.as_str().unwrap(), "-o", "json"])).unwrap();
    assert!(cli(&ring, &["receipt", "verify", file.to_str().unwrap()]).contains("-machine."));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_meter_outlives_a_crash_and_ends_when_the_machine_is_found_gone() {
    let cloud = cloud_of(1).await;
    let mut ring = node_over(&cloud, None).await.unwrap();
    let client = ring.client(0).unwrap();
    in_step(&client, &cloud).await.unwrap();
    let need = json!({ "cpu_milli": 1000, "memory_bytes": GIB, "storage_bytes": 0, "chip_milli": 0 });
    let provision = json!({ "adapter": "cloud", "verb": "provision", "pool": "vms", "class": "c256-m976-d1000",
        "image": "debian", "need": need });
    let made = operate(&ring, &client, provision).await;
    ring.kill_and_restart(0).await.unwrap();
    let restarted = jiff::Timestamp::now().as_millisecond();
    let path = format!("/v1/receipts?task={}", made["resource"].as_str().unwrap());
    ring.wait_for(0, &path, |page| page["items"][0]["billed_ms"].as_i64() >= Some(restarted - ms(&made, "ended_at")))
        .await;
    cloud.lock().servers.clear();
    let deleted = jiff::Timestamp::now().as_millisecond();
    let receipt = confirmed(&ring, &made["resource"], 1).await.remove(0);
    let until = ms(&receipt["metered"], "until");
    assert!((restarted..=deleted).contains(&until), "{receipt}");
    assert_eq!(receipt["billed_ms"], until - ms(&made, "ended_at"));
}

pub(super) async fn a_receipt_shows_allocated_time_and_the_bytes_that_left_the_region(ring: &Ring) {
    let client = ring.client(0).unwrap();
    // The origin already has the third task's output, so it does not fetch it.
    for (name, bytes, region, egress) in
        [("a", 300_000, "r1", 300_000), ("b", 200_000, "r0", 0), ("c", 300_000, "r1", 0)]
    {
        let mut document = shell_task(name, &format!("sleep 0.1; head -c {bytes} /dev/zero > out"), &[region]);
        document["resources"] = json!({ "cpu": "2", "memory": "3 GiB", "storage": "1 GiB" });
        document["volumes"] = json!([{ "name": "scratch", "size": "4 GiB", "path": "scratch" }]);
        let id = submit(&client, &document, name).await.unwrap()["id"].clone();
        assert_eq!(ended(&client, id.as_str().unwrap(), WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
        let metered = confirmed(ring, &id, 1).await.remove(0)["metered"].take();
        let time = metered["running_ms"].as_u64().unwrap();
        let fields = ["core_ms", "memory_gib_ms", "chip_ms", "storage_gib_ms", "result_bytes", "egress_bytes"];
        assert_eq!(json!(fields.map(|field| &metered[field])), json!([2 * time, 3 * time, 0, 5 * time, bytes, egress]));
        let shown = cli(ring, &["receipt", "show", id.as_str().unwrap()]);
        assert!(["Core time", "Storage time", "GiB-s", "Egress"].iter().all(|line| shown.contains(line)), "{shown}");
    }
}
