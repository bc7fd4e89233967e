//! What keeps a machine from being created or from growing, and what a ban and a drain do to one that runs.

use super::{Federation, GIB, ORIGIN, PRICE_MICRO, PROVIDER, id_of, patch, request};
use crate::money::tariffs::prints;
use e2e::hypervisor::POOL;
use serde_json::{Value, json};

/// Waits until the origin refuses `request` for this reason. A setting that was just lifted may still give another.
async fn is_refused(federation: &Federation, request: &Value, reason: &str) {
    let refusal = async || {
        let response = federation.origin().post("/v1/machines", request.clone()).await;
        response.expect_err(reason).to_string()
    };
    federation.ring.wait_for_value(reason, refusal, |refusal| refusal.contains(reason)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_refusal_has_its_reason_and_a_drain_names_and_stops_a_machine() {
    let federation = Federation::start().await;
    let ring = &federation.ring;
    let wanted = request("box");

    federation.set_terms(POOL, json!({ "images": { "debian": "debian-13-base" } })).await;
    let mut unlisted = wanted.clone();
    unlisted["image"] = json!("private-image");
    is_refused(&federation, &unlisted, "has no image private-image, only debian").await;

    federation.set_terms(POOL, json!({ "guests": false })).await;
    is_refused(&federation, &wanted, "rents no machines to other regions").await;
    federation.set_terms(POOL, json!({ "guests": true })).await;

    prints(ring, PROVIDER, "pool cordon vms", 0, "");
    is_refused(&federation, &wanted, "pool vms is cordoned").await;
    let need = json!({ "cpu_milli": 1000, "memory_bytes": GIB, "storage_bytes": 0, "chip_milli": 0 });
    let provision = json!({ "adapter": POOL, "verb": "provision", "pool": POOL, "class": "host", "need": need });
    let refusal = federation.provider().post("/v1/operations", provision).await.unwrap_err().to_string();
    assert!(refusal.contains("pool vms is cordoned"), "{refusal}");
    prints(ring, PROVIDER, "pool uncordon vms", 0, "");

    prints(ring, PROVIDER, "quota set --partner r1 --cores 1", 0, "");
    is_refused(&federation, &wanted, "the quota of the renting region").await;
    prints(ring, PROVIDER, "quota set --partner r1 --cores unlimited", 0, "");

    prints(ring, ORIGIN, "quota set --project default --cores 1", 0, "");
    is_refused(&federation, &wanted, "the quota of project default").await;
    prints(ring, ORIGIN, "quota set --project default --cores 3", 0, "");

    // A day costs 4.824.
    prints(ring, ORIGIN, "budget set --project default --amount 4 --currency CNY --span total --hard", 0, "");
    is_refused(&federation, &wanted, "the budget of project default leaves").await;
    prints(ring, ORIGIN, "budget set --project default --amount 100 --currency CNY --span total --hard", 0, "");
    assert!(federation.platform.machines().is_empty());

    // A machine counts against the quota.
    federation.offer(&wanted).await;
    let id = id_of(&federation.create(wanted).await);
    is_refused(&federation, &request("second"), "the quota of project default").await;
    let growth = patch(&federation.origin(), "/v1/machines/box", json!({ "cpu_milli": 4000 })).await;
    let refusal = growth.unwrap_err().to_string();
    assert!(refusal.contains("the quota of project default"), "{refusal}");
    assert!(refusal.contains("the machine needs 2 (beyond what the machine has now)"), "{refusal}");

    // A ban stops the machine, and keeps it stopped until it is lifted.
    let traced = ring.get(PROVIDER, &format!("/v1/guest-runs?task={id}")).await.unwrap();
    let guest = traced["items"][0]["guest"].as_str().unwrap();
    prints(ring, PROVIDER, &format!("guest ban {guest} --stop --reason mining -y"), 0, "");
    federation.wait_for_state("box", "stopped").await;
    assert!(!federation.platform.machines()[&id].is_running);

    prints(ring, ORIGIN, "machine start box", 1, "its user is banned in that region: mining");
    prints(ring, PROVIDER, &format!("guest unban {guest}"), 0, "");
    prints(ring, ORIGIN, "machine start box", 0, "");
    federation.wait_for_state("box", "ready").await;

    // Without a deadline, a drain only waits.
    ring.wait_for_output(PROVIDER, "pool drain vms --timeout 2s", &id).await;
    federation.wait_for_state("box", "ready").await;
    assert!(federation.platform.machines()[&id].is_running);

    prints(ring, PROVIDER, "pool drain vms --deadline 1s --timeout 3m", 0, "");
    assert!(!federation.platform.machines()[&id].is_running);
    federation.wait_for_state("box", "stopped").await;
    federation.wait_for_alert("machine_notice").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_is_ordered_at_its_quoted_price_and_no_other_with_that_quote() {
    let federation = Federation::start().await;
    let origin = federation.origin();

    let quote = origin.post("/v1/machines:quote", request("box")).await.unwrap();
    assert_eq!(quote["offer"]["hour_micro"], PRICE_MICRO, "{quote}");
    assert_eq!(quote["recurring"][0]["costs"][0]["day_micro"], PRICE_MICRO * 24, "{quote}");
    assert!(federation.platform.machines().is_empty());

    let route = format!("/v1/machines?quote={}", quote["id"].as_str().unwrap());
    let mut larger = request("box");
    larger["cpu_milli"] = json!(4000);
    let refusal = origin.post(&route, larger).await.unwrap_err().to_string();
    assert!(refusal.contains("another request"), "{refusal}");

    let ordered = origin.post(&route, request("box")).await.unwrap();
    assert_eq!(ordered["price_hour_micro"], PRICE_MICRO, "{ordered}");
}
