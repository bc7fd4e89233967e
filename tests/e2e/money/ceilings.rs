//! A task's quote as the limit on what it is charged.

use crate::money::budgets::{document, raise_price, start, stopped_by};
use crate::money::tariffs::prints;
use e2e::ring::{Ring, RingOptions, items};
use serde_json::{Value, json};

fn names_the_command(text: &Value) -> bool {
    text.as_str().is_some_and(|text| text.contains("causeway task raise"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_waits_for_a_raise_after_a_price_rise_and_is_stopped_at_its_new_quote() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let sleeper = document("sleep 600", "r0");

    // The price rises while the task waits for its project's quota.
    prints(&ring, 0, "quota set --project default --running-tasks 1", 0, "default");
    let blocker = start(&client, &sleeper, "blocker").await;
    ring.wait_for_state(0, &blocker, "running").await;
    let id = start(&client, &sleeper, "quoted").await;
    raise_price(&ring, 0).await;
    client.post(&format!("/v1/tasks/{blocker}/cancel"), json!({})).await.unwrap();

    let path = format!("/v1/tasks/{id}");
    ring.wait_for(0, &path, |task| task["state"] == "pending" && names_the_command(&task["reason"]["detail"])).await;
    let is_alert = |alert: &Value| alert["kind"] == "quote_too_low" && names_the_command(&alert["summary"]);
    ring.wait_for(0, "/v1/alerts", |page| items(page).iter().any(is_alert)).await;

    // A run needs 8 CNY to start.
    prints(&ring, 0, &format!("task raise {id} --to 5"), 0, "up to 5.00 CNY");
    prints(&ring, 0, &format!("task raise {id} --to 4CNY"), 1, "already 5.00 CNY");
    prints(&ring, 0, &format!("task raise {id} --to 15CNY"), 0, "up to 15.00 CNY");

    stopped_by(&client, &id, "its quote of 15.00 CNY").await;
    prints(&ring, 0, &format!("task raise {id}"), 5, "has ended");

    let retried = client.post(&format!("{path}/retry"), json!({})).await.unwrap();
    ring.wait_for_state(0, retried["id"].as_str().unwrap(), "running").await;
}
