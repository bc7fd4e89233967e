//! Prepaid balances and vouchers of a buyer region and of a project, enforced by real nodes.

use crate::durability::backup;
use crate::money::budgets::{document, raise_price, start, stopped_by};
use crate::money::tariffs::{cli, prints};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, items};
use serde_json::{Value, json};

/// Saves only when it is stopped, and succeeds only from that checkpoint.
const TRAINER: &str =
    "touch out; [ -e state/saved ] && exit; mkdir -p state; trap 'echo 1 > state/saved; exit 1' TERM; sleep 600 & wait";

fn has_reason(task: &Value, state: &str, text: &str) -> bool {
    task["state"] == state && task["reason"]["detail"].as_str().is_some_and(|detail| detail.contains(text))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_buyer_is_declined_warned_and_stopped_and_continues_after_a_top_up() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let buyer = ring.client(0).unwrap();
    let saved = backup::back_up(&ring, 1, &[]);
    raise_price(&ring, 1).await;
    prints(&ring, 1, "balance limit --partner r0 --currency CNY --credit 0", 0, "used_up");
    let mut trainer = document(TRAINER, "r1");
    (trainer["checkpoint"], trainer["grace_period"]) = (json!({ "path": "state" }), json!("2s"));
    let task = start(&buyer, &trainer, "trainer").await;
    let path = format!("/v1/tasks/{task}");
    ring.wait_for(0, &path, |task| has_reason(task, "pending", "pay r1 in advance")).await;

    let grant = |rest: &str| format!("voucher grant --partner r0 --currency CNY --issuer==廊坊 {rest}");
    prints(&ring, 1, &grant("V-1 --amount 3 --expires 2099-12-31"), 0, "valid");
    prints(&ring, 1, &grant("V-2 --amount 1 --expires 2098-12-31"), 0, "2099-01-01T00:00:00Z");
    prints(&ring, 1, &grant("v-2 --amount 9 --expires 2098-12-31"), 5, "exists with other terms");
    prints(&ring, 1, &grant("V-3 --amount 1 --expires 2020-01-01"), 1, "has passed");
    ring.wait_for(0, "/v1/prepaid", |page| page["items"][0]["vouchers_micro"] == 4_000_000).await;
    prints(&ring, 0, "payment record --to r1 --amount 8 --reference TX-1", 0, "claimed");
    ring.wait_for(1, "/v1/payments", |page| page["items"][0]["state"] == "claimed").await;

    // A project spends its own balance meanwhile.
    raise_price(&ring, 0).await;
    buyer.post("/v1/projects", json!({ "name": "vision" })).await.unwrap();
    let vision = buyer.clone().in_project(Some("vision".to_owned()));
    prints(&ring, 0, "balance add --project vision --currency CNY --amount 7 --reference A", 0, "7.00");
    prints(&ring, 0, "balance add --project vision --currency CNY --amount 7 --reference A", 0, "7.00");
    prints(&ring, 0, "balance limit --project vision --currency CNY --credit 2", 0, "9.00");

    // From here the trainer has money for only a few seconds, in which its warning must be seen.
    prints(&ring, 1, "payment confirm TX-1 --from r0", 0, "received");
    let own = start(&vision, &document("trap '' TERM; sleep 600", "r0"), "own").await;

    ring.wait_for(0, &path, |task| has_reason(task, "running", "will be stopped at about")).await;
    let stopped = ended(&buyer, &task, WAIT_TIMEOUT).await.unwrap();
    assert!(stopped["reason"]["code"] == "budget_exceeded" && has_reason(&stopped, "failed", "r0 at r1"), "{stopped}");
    for at in [0, 1] {
        let is_raised = |alert: &Value| alert["kind"] == "balance_low" && alert.to_string().contains("r0 at r1");
        ring.wait_for(at, "/v1/alerts", |page| items(page).iter().any(is_raised)).await;
    }
    stopped_by(&vision, &own, "its prepaid balance in CNY").await;
    let charged = async |task: &str| {
        let path = format!("/v1/receipts?task={task}");
        ring.wait_for(0, &path, |page| page["items"][0]["state"] == "confirmed").await;
        buyer.get(&path, vec![]).await.unwrap()["items"][0]["amount_micro"].as_i64().unwrap()
    };
    let (charged, own) = (charged(&task).await, charged(&own).await);
    assert!((6_000_000..=12_000_000).contains(&charged) && (4_000_000..=9_000_000).contains(&own), "{charged} {own}");

    let left = 12_000_000 - charged;
    for (at, account, sign) in [(0, "partner:r1", 1), (1, "partner:r0", -1)] {
        let agrees = |it: &Value| it["account"] == account && it["balance_micro"] == sign * left;
        ring.wait_for(at, "/v1/ledger/balances", |page| items(page).iter().any(agrees)).await;
        ring.wait_for(at, "/v1/prepaid?partner=r1", |page| page["items"][0]["balance_micro"] == left).await;
    }
    let report = "\u{feff}issuer,seller,currency,vouchers,amount,used,left,lapsed\n\
        '=廊坊,r1,CNY,2,4.000000,4.000000,0.000000,0.000000\n";
    assert_eq!([0, 1].map(|at| cli(&ring, at, "voucher report --csv").1), [report; 2]);

    // The backup has neither the account nor its payments.
    backup::lose(&mut ring, 1);
    backup::restore(&ring, 1, &saved);
    backup::start(&mut ring, 1).await;
    ring.wait_for(1, "/v1/restore", |report| report["finished"] == true).await;
    let is_back =
        |it: &Value| it["balance_micro"] == left && it["credit_limit_micro"] == 0 && it["vouchers_micro"] == 0;
    ring.wait_for(1, "/v1/prepaid", |page| is_back(&page["items"][0])).await;
    assert_eq!(cli(&ring, 1, "voucher report --csv").1, report);

    prints(&ring, 1, "balance add --partner r0 --currency CNY --amount 20 --reference TX-2 --yes", 0, "ok");
    let retried = buyer.post(&format!("{path}/retry"), json!({})).await.unwrap();
    let retried = ended(&buyer, retried["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap();
    assert_eq!(retried["state"], "succeeded", "{retried}");
}
