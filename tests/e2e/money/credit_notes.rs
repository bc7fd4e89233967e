//! Credit notes with real nodes: a buyer's dispute, and a provider's credit for an incident.

use crate::money::billing::{agreed, balance, cli, cli_json, receipt_where, start};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, contains, ended, items, timers};
use serde_json::{Value, json};

/// Waits until node `at` shows the note in `state`, and returns it.
async fn note(ring: &Ring, at: usize, id: &str, state: &str) -> Value {
    let find = |page: &Value| items(page).into_iter().find(|note| note["id"] == id);
    find(&ring.wait_for(at, &format!("/v1/credit-notes?state={state}"), |page| find(page).is_some()).await).unwrap()
}

fn refusal(ring: &Ring, at: usize, arguments: &[&str]) -> String {
    let output = causeway(&ring.nodes[at].data_dir, arguments).unwrap();
    assert!(!output.status.success(), "{arguments:?}");
    String::from_utf8(output.stderr).unwrap()
}

async fn corrected(ring: &Ring, task: &str, amount: i64) {
    for at in [0, 1] {
        receipt_where(ring, at, task, |it| it["state"] == "confirmed" && it["agreed_micro"] == amount).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_charge_is_reduced_only_by_what_its_provider_approves() {
    let extra = "[negotiation]\nlease_ttl_ms = 300000\n".to_owned();
    let mut ring = Ring::start(RingOptions { nodes: 2, extra, timers: &[timers::RECEIPTS], ..RingOptions::default() })
        .await
        .unwrap();
    let (client, before) = (ring.client(0).unwrap(), jiff::Timestamp::now().to_string());
    let (short, long) =
        (start(&client, "short", "sleep 1", "r1").await, start(&client, "long", "sleep 600", "r1").await);
    let charged = agreed(&ring, &short).await;
    let dispute = |ring: &Ring, reason: &str| {
        let note = cli_json(ring, 0, &["receipt", "dispute", &short, "--note", reason]);
        assert_eq!((&note["state"], &note["amount_micro"]), (&json!("requested"), &json!(charged)));
        note["id"].as_str().unwrap().to_owned()
    };
    assert!(refusal(&ring, 0, &["receipt", "dispute", &short, "--note", "x", "--credit", "9"]).contains("at most"));

    // The request outlasts an outage of the provider, and the buyer cannot decide on it.
    ring.nodes[1].stop().await.unwrap();
    let first = dispute(&ring, "too slow");
    assert_eq!(dispute(&ring, "too slow"), first);
    assert!(refusal(&ring, 0, &["credit-note", "approve", &first]).contains("only its provider"));
    ring.nodes[1].start().unwrap();
    ring.ready(1).await.unwrap();
    note(&ring, 1, &first, "requested").await;
    ring.wait_for(1, "/v1/alerts?kind=credit_note_requested", contains(&first)).await;
    cli(&ring, 1, &["credit-note", "reject", &first, "--note", "it ran at full speed"]);
    cli(&ring, 0, &["credit-note", "withdraw", &first]);
    assert_eq!(note(&ring, 0, &first, "rejected").await["reply"], "it ran at full speed");

    let second = dispute(&ring, "一块卡有故障");
    note(&ring, 1, &second, "requested").await;
    assert_eq!(agreed(&ring, &short).await, charged);
    cli(&ring, 1, &["credit-note", "approve", &second, "--amount", "0.0001"]);
    corrected(&ring, &short, charged - 100).await;

    // Half of the original charge is credited once, and the run that continues is credited when it ends.
    receipt_where(&ring, 1, &long, |it| it["agreed_micro"].as_i64() > Some(0)).await;
    let after = jiff::Timestamp::now().to_string();
    let incident = ["receipt", "credit", "--from", &before, "--until", &after, "--note", "outage", "--whole-runs"];
    let incident = [&incident[..], &["--percent", "50", "--pool", "main"]].concat();
    assert!(refusal(&ring, 1, &incident).contains("--yes"));
    for repeated in [0, 2] {
        let credited = cli_json(&ring, 1, &[&incident[..], &["--yes"]].concat());
        assert_eq!((items(&credited).len(), &credited["repeated"]), (2, &json!(repeated)));
    }
    let short_total = charged - 100 - charged / 2;
    corrected(&ring, &short, short_total).await;
    client.post(&format!("/v1/tasks/{long}/cancel"), json!({})).await.unwrap();
    let wall_ms = ended(&client, &long, WAIT_TIMEOUT).await.unwrap()["usage"]["wall_ms"].as_u64().unwrap();
    let full = (crate::money::billing::PRICE_HOUR_MICRO * wall_ms).div_ceil(3_600_000) as i64;
    corrected(&ring, &long, full - full / 2).await;
    assert_eq!(note(&ring, 0, &second, "issued").await["amount_micro"], 100);
    let total = short_total + full - full / 2;
    assert_eq!([balance(&ring, 1, "partner:r0"), balance(&ring, 0, "partner:r1")], [total, -total]);
}
