//! A machine from its offer to its receipts, and one that its platform loses.

use super::{Federation, PRICE_MICRO, PROVIDER, SSH_KEY, delete, id_of, patch, request};
use e2e::hypervisor::POOL;
use e2e::ring::items;
use serde_json::{Value, json};
use std::time::Instant;

/// The hourly price with four cores.
const RESIZED_PRICE_MICRO: u64 = 401_000;

fn number(receipt: &Value, field: &str) -> u64 {
    receipt[field].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_in_another_region_is_charged_for_its_size_and_time_and_a_lost_one_is_reported() {
    let federation = Federation::start().await;
    let origin = federation.origin();
    federation.set_terms(POOL, json!({ "images": { "debian": "debian-13-base" }, "login": "guest" })).await;

    let mut wanted = request("box");
    wanted["image"] = json!("debian");
    wanted["ssh_keys"] = json!([format!("{SSH_KEY} ann@laptop")]);
    assert_eq!(federation.offer(&wanted).await["price_hour_micro"], PRICE_MICRO);
    assert!(federation.platform.machines().is_empty(), "a dry run orders nothing");

    let ordered_at = Instant::now();
    let machine = federation.create(wanted).await;
    let id = id_of(&machine);
    let shown = ["region", "origin", "login", "price_hour_micro", "currency"].map(|field| &machine[field]);
    assert_eq!(json!(shown), json!(["r0", "r1", "guest", PRICE_MICRO, "CNY"]), "{machine}");

    // The provider gets the key, but neither its comment nor the names of the machine and the project.
    let on_platform = || federation.platform.machines().remove(&id).unwrap();
    let user_data = on_platform().user_data;
    assert!(user_data.contains(SSH_KEY) && !user_data.contains("ann@laptop"), "{user_data}");
    assert_eq!(on_platform().image.as_deref(), Some("debian-13-base"));
    let hosted = items(&federation.ring.get(PROVIDER, "/v1/hosted-machines").await.unwrap()).remove(0);
    assert_eq!(json!(["id", "name", "project"].map(|field| &hosted[field])), json!([id, "", ""]));

    // The provider's next polls miss this one, while the test goes on.
    let lost = id_of(&federation.create(request("lost")).await);
    federation.platform.destroy(&lost);

    for (verb, state) in [("stop", "stopped"), ("start", "ready")] {
        origin.post(&format!("/v1/machines/box/{verb}"), json!({})).await.unwrap();
        federation.wait_for_state("box", state).await;
        assert_eq!(on_platform().state(), state);
    }

    patch(&origin, "/v1/machines/box", json!({ "cpu_milli": 4000 })).await.unwrap();
    let resized = federation.wait_for_state("box", "ready").await;
    assert_eq!(resized["price_hour_micro"], RESIZED_PRICE_MICRO, "{resized}");
    assert_eq!(on_platform().size["cpu_milli"], 4000);

    federation.wait_for_state("lost", "lost").await;
    federation.wait_for_alert("machine_lost").await;
    // Its rent has ended, although nobody has deleted it.
    federation.signed_receipts(&lost).await;

    delete(&origin, "box").await;
    federation.wait_until_gone(&origin, "box").await;
    let lifetime = ordered_at.elapsed();
    assert!(federation.platform.machines().is_empty());

    // It has no storage, so it was free while it was stopped.
    let mut paid = federation.signed_receipts(&id).await;
    paid.retain(|receipt| receipt["price_hour_micro"] != 0);
    let mut prices: Vec<u64> = paid.iter().map(|receipt| number(receipt, "price_hour_micro")).collect();
    prices.sort_unstable();
    assert_eq!(prices, [PRICE_MICRO, PRICE_MICRO, RESIZED_PRICE_MICRO], "{paid:?}");

    for receipt in &paid {
        let amount_micro = (number(receipt, "price_hour_micro") * number(receipt, "billed_ms")).div_ceil(3_600_000);
        let shown = ["kind", "project", "amount_micro", "agreed_micro"].map(|field| &receipt[field]);
        assert_eq!(json!(shown), json!(["machine", "default", amount_micro, amount_micro]), "{receipt}");
    }
    let billed_ms: u64 = paid.iter().map(|receipt| number(receipt, "billed_ms")).sum();
    assert!((1..=lifetime.as_millis()).contains(&u128::from(billed_ms)), "{paid:?} in {lifetime:?}");
}
