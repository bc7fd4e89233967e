//! Bookings between real nodes: one sale per server across crashes, runs on a booking, and its bill.

use crate::durability::backup;
use crate::money::budgets::{document, start};
use crate::money::tariffs::{cli, file, prints};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, items, shell_task, submit};
use serde_json::{Value, json};

/// Saves only when it is stopped, and succeeds only from that checkpoint.
const TRAINER: &str = "touch out; [ -e state/saved ] && exit; mkdir -p state; \
    trap 'echo 1 > state/saved; exit 1' TERM; echo trapped; sleep 600 & wait";

fn has_reason(task: &Value, text: &str) -> bool {
    task["state"] == "pending" && task["reason"]["detail"].as_str().is_some_and(|detail| detail.contains(text))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_is_sold_once_across_crashes_and_a_restore() {
    let mut ring = Ring::start(RingOptions { nodes: 2, servers: 1, ..RingOptions::default() }).await.unwrap();
    let from = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 30 * 86_400).unwrap();
    let order = |name: &str| {
        json!({ "name": name, "region": "r1", "pool": "main", "class": "std-8", "servers": 1, "from": from.to_string(),
            "duration_s": 14 * 86_400, "price_hour_micro_max": 9_000_000, "currency": "CNY" })
    };
    let saved = backup::back_up(&ring, 1, &[]);
    ring.nodes[1].kill().unwrap();
    for name in ["one", "two"] {
        let booking = ring.client(0).unwrap().post("/v1/bookings", order(name)).await.unwrap();
        assert_eq!(booking["state"], "requested", "{booking}");
    }
    ring.kill_and_restart(0).await.unwrap();
    backup::start(&mut ring, 1).await;
    let buyer = ring.client(0).unwrap();
    let named = |page: &Value, state: &str| items(page).into_iter().find(|booking| booking["state"] == state);
    ring.wait_for(0, "/v1/bookings", |page| named(page, "confirmed").and(named(page, "refused")).is_some()).await;
    let sold = named(&buyer.get("/v1/bookings", vec![]).await.unwrap(), "confirmed").unwrap();
    assert_eq!(sold["terms"]["total_micro"], 8_832_000_u64 * 24 * 14);

    backup::lose(&mut ring, 1);
    backup::restore(&ring, 1, &saved);
    backup::start(&mut ring, 1).await;
    ring.wait_for(1, "/v1/restore", |report| report["finished"] == true).await;
    let refused = ring.client(1).unwrap().post("/v1/bookings", order("own")).await.unwrap_err();
    assert!(refused.to_string().contains("0 of the 1 servers are free"), "{refused}");
    prints(&ring, 1, &format!("booking create own --provider r1 --from {from} --for 1d -y"), 1, "the earliest start");
    prints(&ring, 1, &format!("booking cancel {} -y", sold["id"].as_str().unwrap()), 0, "cancelled");
    prints(&ring, 1, &format!("booking create own --provider r1 --from {from} --for 1d -y"), 0, "confirmed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_its_tasks_run_on_a_booking_and_only_the_booking_is_charged() {
    let mut ring = Ring::start(RingOptions { nodes: 2, servers: 1, ..RingOptions::default() }).await.unwrap();
    let buyer = ring.client(1).unwrap();
    let saved = backup::back_up(&ring, 1, &[]);
    prints(&ring, 1, "booking offers --gpus H800:8 --for 1d --provider r0", 0, "211.97 CNY");
    prints(&ring, 1, "booking create train --gpus H800:8 --for 1d --provider r0 -y", 0, "active");
    prints(&ring, 1, "booking extend train --for 1d -y", 0, "423.94 CNY");
    let booking = buyer.get("/v1/bookings/train", vec![]).await.unwrap()["id"].as_str().unwrap().to_owned();
    ring.kill_and_restart(0).await.unwrap();
    let seller = ring.client(0).unwrap();
    // The buyer gets the booking back from the seller, with its name and its extension.
    backup::lose(&mut ring, 1);
    backup::restore(&ring, 1, &saved);
    backup::start(&mut ring, 1).await;
    let buyer = ring.client(1).unwrap();
    ring.wait_for(1, "/v1/restore", |report| report["finished"] == true).await;
    prints(&ring, 1, "booking list", 0, "423.94 CNY");

    let other = start(&seller, &document("touch out", "r0"), "other").await;
    ring.wait_for(0, &format!("/v1/tasks/{other}"), |task| has_reason(task, "book")).await;
    let mut trainer = document(TRAINER, "r0");
    (trainer["checkpoint"], trainer["grace_period"]) = (json!({ "path": "state" }), json!("5s"));
    (trainer["booking"], trainer["retry"]) = (json!("train"), json!({ "max_attempts": 1 }));
    let plan = buyer.post("/v1/plans", trainer.clone()).await.unwrap();
    assert!(plan["feasible"] == true && plan["offers"][0]["price_hour_micro"] == 0, "{plan}");
    let task = start(&buyer, &trainer, "trainer").await;
    let path = format!("/v1/tasks/{task}");
    ring.wait_for(1, &path, |task| task["state"] == "running").await;
    ring.wait_for_output(1, &format!("task logs {task}"), "trapped").await;

    prints(&ring, 1, "booking cancel train -y", 0, "cancelled");
    assert_eq!(ended(&seller, &other, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    ring.wait_for(1, &path, |task| has_reason(task, "booking")).await;
    let total = buyer.get("/v1/bookings/train", vec![]).await.unwrap()["terms"]["total_micro"].as_i64().unwrap();
    let is_billed = |page: &Value| {
        let receipts = items(page);
        let sum: i64 = receipts.iter().filter_map(|receipt| receipt["amount_micro"].as_i64()).sum();

        // The time in which the seller restarted is free.
        let free = receipts.iter().flat_map(|receipt| receipt["free"].as_array().into_iter().flatten());
        let free_micro = free.filter_map(|time| time["duration_ms"].as_i64()).sum::<i64>() * 8_832_000 / 3_600_000;
        let is_confirmed = receipts.iter().all(|receipt| receipt["state"] == "confirmed");
        sum > 0 && (sum + free_micro - total).abs() <= 2 && is_confirmed
    };
    ring.wait_for(1, &format!("/v1/receipts?task={booking}"), is_billed).await;

    prints(&ring, 1, "booking create train --gpus H800:8 --for 1d --provider r0 -y", 0, "active");
    let done = ended(&buyer, &task, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(done["state"], "succeeded", "{done}");
    let receipts = buyer.get(&format!("/v1/receipts?task={task}"), vec![]).await.unwrap();
    assert!(items(&receipts).iter().all(|receipt| receipt["amount_micro"] == 0), "{receipts}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_on_a_booking_needs_no_price_of_its_own() {
    let ring = Ring::start(RingOptions { nodes: 2, servers: 1, ..RingOptions::default() }).await.unwrap();
    let pool = "pool add chips --backend local --servers 1 --cores 8 --memory 16G --storage 10G --chip RTX4090 --chips 8 \
        --currency CNY --chip-price 18";
    prints(&ring, 0, pool, 0, "");
    prints(&ring, 1, "booking create paid --provider r0 --pool chips --for 14d -y", 0, "active");

    let mut task = shell_task("cores", "touch out", &["r0"]);
    task["placement"] = json!({ "filter": "pool = chips" });
    let plan = format!("task plan {}", file(&ring, "cores.json", &task.to_string()));
    ring.wait_for_output(1, &plan, "has no core price").await;

    task["booking"] = "paid".into();
    let buyer = ring.client(1).unwrap();
    let task = submit(&buyer, &task, "cores").await.unwrap();
    let done = ended(&buyer, task["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap();
    assert_eq!(done["state"], "succeeded", "{done}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_booking_ends_with_its_pool_its_project_or_its_buyers_membership() {
    let ring = Ring::start(RingOptions { nodes: 2, servers: 1, ..RingOptions::default() }).await.unwrap();
    let pool =
        "pool add old --backend local --servers 1 --cores 1 --memory 1G --storage 1G --currency CNY --core-price 1";
    prints(&ring, 0, pool, 0, "");
    prints(&ring, 1, "project create p", 0, "");
    prints(&ring, 1, "booking create first --provider r0 --pool old --for 14d --project p -y", 0, "active");

    prints(&ring, 0, "pool retire old -y", 5, "of r1 (ends)");
    prints(&ring, 0, "pool retire old --dry-run", 0, "booking");
    prints(&ring, 0, "pool retire old --cascade -y", 0, "");
    ring.wait_for(1, "/v1/alerts", |page| page.to_string().contains("booking_cancelled")).await;
    prints(&ring, 1, "alert list --project p", 0, "booking first of project p");
    assert!(!cli(&ring, 1, "alert list --project default").1.contains("booking"));

    // A cancellation costs the fee that was signed, and the seller learns of it.
    prints(&ring, 0, "booking terms", 0, "pay nothing");
    prints(&ring, 0, "booking terms main --fee 50", 0, "50% of the rest");
    let from = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(30 * 24);
    prints(&ring, 1, &format!("booking create later --provider r0 --from {from:.0} --for 1d -y"), 0, "confirmed");
    prints(&ring, 0, "booking terms main --reset", 0, "free");
    prints(&ring, 1, "booking cancel later -y", 0, "the fee is 105.98 CNY");
    let is_paid = |receipt: &Value| receipt["agreed_micro"] == 105_984_000;
    ring.wait_for(1, "/v1/receipts", |page| items(page).iter().any(is_paid)).await;
    ring.wait_for(0, "/v1/alerts", |page| page.to_string().contains("booking_withdrawn")).await;

    // The fee adds no time to a booking that never began.
    let is_fee = |item: &Value| item["name"] == "later" && item["run_ms"] == 0;
    ring.wait_for(1, "/v1/costs", |page| items(page).iter().any(is_fee)).await;

    prints(&ring, 1, "booking create second --provider r0 --for 14d --project p -y", 0, "active");
    prints(&ring, 1, "project remove p -y", 5, "booking second (ends)");
    prints(&ring, 1, "project remove p --cascade -y", 0, "");

    // The only server is for sale again.
    prints(&ring, 1, "booking create third --provider r0 --for 14d -y", 0, "active");
    prints(&ring, 1, "member leave -y", 5, "booking third (ends)");
    prints(&ring, 0, "member expel r1 -y", 0, "");
    ring.wait_for(0, "/v1/bookings", |page| !page.to_string().contains("active")).await;
}
