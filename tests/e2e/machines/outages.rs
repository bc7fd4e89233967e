//! Silence never deletes a machine: it outlasts a partition, and the loss of its owner's records. A refusal never undoes
//! a deletion.

use super::{Federation, ORIGIN, PROVIDER, delete, id_of, request};
use crate::durability::backup::{back_up, lose, restore, start};
use crate::durability::custody::freeze;
use e2e::ring::{has, items};
use jiff::Timestamp;
use serde_json::Value;

/// Waits until the origin lists a machine as ready: in its project if the escrow had it, and else among the restored
/// objects. Returns that project.
async fn project_after_restore(federation: &Federation, id: &str) -> String {
    let list = async || {
        let mut machines = Vec::new();
        for project in ["default", "_restored"] {
            let client = federation.origin().in_project(Some(project.to_owned()));
            machines.extend(items(&client.get("/v1/machines", vec![]).await.unwrap_or_default()));
        }
        machines.retain(|machine| machine["state"] == "ready");
        machines
    };
    let is_the_only_one = |ready: &Vec<Value>| ready.len() == 1 && ready[0]["id"] == id;

    let ready = federation.ring.wait_for_value("the machine is back", list, is_the_only_one).await;
    ready[0]["project"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_outlasts_a_partition_and_a_restore_and_a_deletion_counts_from_when_it_was_made() {
    let mut federation = Federation::start().await;
    let backup = back_up(&federation.ring, ORIGIN, &[]);
    let kept = id_of(&federation.create(request("kept")).await);
    let deleted = id_of(&federation.create(request("deleted")).await);

    // The deletion is made once the link is lost, so it is stored and sent later.
    freeze(&federation.ring, PROVIDER, true);
    federation.ring.wait_for(ORIGIN, "/v1/members/r0", has("/connection", "away")).await;
    let origin = federation.origin();
    assert_eq!(delete(&origin, "deleted").await["state"], "deleting");
    let acknowledged_at = Timestamp::now();

    let is_unreachable = |machine: &Value| machine["unreachable_since"].is_string();
    let silent = federation.ring.wait_for(ORIGIN, "/v1/machines/kept", is_unreachable).await;
    assert_eq!(silent["state"], "ready", "{silent}");
    assert_eq!(federation.platform.machines().len(), 2);

    freeze(&federation.ring, PROVIDER, false);
    federation.wait_until_gone(&origin, "deleted").await;
    assert!(federation.platform.machines().keys().eq([&kept]));
    for receipt in federation.signed_receipts(&deleted).await {
        let until: Timestamp = receipt["metered"]["until"].as_str().unwrap().parse().unwrap();
        assert!(until <= acknowledged_at, "it was deleted by {acknowledged_at}: {receipt}");
    }

    // The backup knows neither machine.
    lose(&mut federation.ring, ORIGIN);
    restore(&federation.ring, ORIGIN, &backup);
    start(&mut federation.ring, ORIGIN).await;
    let project = project_after_restore(&federation, &kept).await;
    assert!(federation.platform.machines()[&kept].is_running);

    let owner = federation.origin().in_project(Some(project));
    delete(&owner, &kept).await;
    federation.wait_until_gone(&owner, &kept).await;
    assert!(federation.platform.machines().is_empty());
    federation.signed_receipts(&kept).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_deletion_ends_the_rent_alerts_the_provider_and_is_repeated() {
    let federation = Federation::start().await;
    let id = id_of(&federation.create(request("box")).await);
    let origin = federation.origin();

    federation.platform.refuse_deletions(true);
    delete(&origin, "box").await;
    let acknowledged_at = Timestamp::now();

    let has_alert = |page: &Value| items(page).iter().any(|alert| alert["kind"] == "machine_not_released");
    federation.ring.wait_for(PROVIDER, "/v1/alerts", has_alert).await;
    let machine = origin.get("/v1/machines/box", vec![]).await.unwrap();
    assert_eq!(machine["state"], "deleting", "{machine}");

    federation.platform.refuse_deletions(false);
    federation.wait_until_gone(&origin, "box").await;
    assert!(federation.platform.machines().is_empty());
    for receipt in federation.signed_receipts(&id).await {
        let until: Timestamp = receipt["metered"]["until"].as_str().unwrap().parse().unwrap();
        assert!(
            until <= acknowledged_at + jiff::SignedDuration::from_secs(1),
            "deleted by {acknowledged_at}: {receipt}"
        );
    }
}
