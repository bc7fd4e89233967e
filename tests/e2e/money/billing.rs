//! Billing with real nodes: buyer and provider hold the same signed amounts, whatever is restarted.

use consensus_store::{RecordBatch, Records};
use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, causeway, command, contains, ended, items, shell_task, submit, timers,
};
use node_cli::Client;
use node_storage::tables::BILLING_STATE;
use serde_json::{Value, json};
use std::process::{Command, Output};

/// A task with one chip costs this much an hour in the pools of the test ring.
pub const PRICE_HOUR_MICRO: u64 = 1_010_063;

fn text(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

pub fn cli(ring: &Ring, at: usize, arguments: &[&str]) -> String {
    text(causeway(&ring.nodes[at].data_dir, arguments).unwrap())
}

pub fn cli_json(ring: &Ring, at: usize, arguments: &[&str]) -> Value {
    serde_json::from_str(&cli(ring, at, &[arguments, &["-o", "json"]].concat())).unwrap()
}

/// Submits a task that takes one chip in `region`, and returns its id.
pub async fn start(client: &Client, name: &str, script: &str, region: &str) -> String {
    let mut document = shell_task(name, &format!("{script}; echo done > out"), &[region]);
    document["resources"]["chips"] = json!({ "model": "NVH800S80", "count": 1 });
    document["max_runtime"] = json!("600s");
    submit(client, &document, name).await.unwrap()["id"].as_str().unwrap().to_owned()
}

/// Waits until node `at` shows a receipt of `task` that satisfies `wanted`, and returns it.
pub async fn receipt_where(ring: &Ring, at: usize, task: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let page = ring.wait_for(at, &format!("/v1/receipts?task={task}"), |page| wanted(&page["items"][0])).await;
    page["items"][0].clone()
}

async fn receipt(ring: &Ring, at: usize, task: &str, state: &str) -> Value {
    receipt_where(ring, at, task, |receipt| receipt["state"] == state).await
}

/// Waits until r0 and r1 have both signed, and returns the amount.
pub async fn agreed(ring: &Ring, task: &str) -> i64 {
    // The provider is the first to know of a correction, and the last to know of the countersignature.
    let (sold, bought) = (receipt(ring, 1, task, "confirmed").await, receipt(ring, 0, task, "confirmed").await);
    for field in ["id", "amount_micro", "agreed_micro", "currency", "metered", "free"] {
        assert_eq!(bought[field], sold[field], "{field}");
    }
    assert_eq!((&bought["side"], &sold["side"], &sold["project"]), (&json!("buyer"), &json!("provider"), &Value::Null));
    bought["amount_micro"].as_i64().unwrap()
}

pub fn balance(ring: &Ring, at: usize, account: &str) -> i64 {
    let balances = items(&cli_json(ring, at, &["ledger", "balances"]));
    assert_eq!(balances.iter().map(|one| one["balance_micro"].as_i64().unwrap()).sum::<i64>(), 0);
    balances.iter().find(|one| one["account"] == account).map_or(0, |one| one["balance_micro"].as_i64().unwrap())
}

/// Restarts node `at` with `row` as billing's state, and returns the row that it replaced.
async fn restart_with_state(ring: &mut Ring, at: usize, row: &[u8]) -> Vec<u8> {
    ring.nodes[at].kill().unwrap();
    let (records, mut batch) =
        (Records::open(&ring.nodes[at].data_dir.join("records")).unwrap(), RecordBatch::default());
    let replaced = records.get(BILLING_STATE, &[]).unwrap().unwrap();
    batch.put(BILLING_STATE, &[], row);
    tokio::task::spawn_blocking(move || records.write_blocking(batch)).await.unwrap().unwrap();
    ring.nodes[at].start().unwrap();
    replaced
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_billing_failed_takes_no_work_and_bills_its_runs_after_a_restart() {
    let extra = "[negotiation]\nlease_ttl_ms = 300000\n".to_owned();
    let mut ring = Ring::start(RingOptions { nodes: 2, extra, timers: &[timers::RECEIPTS], ..RingOptions::default() })
        .await
        .unwrap();
    let buyer = ring.client(0).unwrap();
    let runs = [start(&buyer, "first", "sleep 600", "r1").await, start(&buyer, "second", "sleep 600", "r1").await];
    for task in &runs {
        receipt_where(&ring, 1, task, |receipt| receipt["agreed_micro"].as_i64() > Some(0)).await;
    }
    let intact = restart_with_state(&mut ring, 1, b"damaged").await;
    let has_failed = || async {
        let Ok(client) = ring.client(1) else { return false };
        client.readiness().await.is_ok_and(|it| it["ready"] == false && it.to_string().contains("failed: billing;"))
    };
    ring.wait_until("the node reports that billing has failed", has_failed).await;
    ring.wait_for(1, "/v1/alerts?kind=background_task_failed", contains("billing")).await;
    let doctor = causeway(&ring.nodes[1].data_dir, &["doctor"]).unwrap();
    assert!(!doctor.status.success() && String::from_utf8_lossy(&doctor.stdout).contains("failed: billing;"));

    let provider = ring.client(1).unwrap();
    provider.post("/v1/region/uncordon", json!({})).await.unwrap();
    let machine = json!({ "adapter": "local", "verb": "provision", "pool": "main" });
    for (path, body) in [("/v1/tasks", shell_task("own", "true", &["r0"])), ("/v1/operations", machine)] {
        let refusal = format!("{:?}", provider.post(path, body).await.unwrap_err());
        assert!(refusal.contains("billing has failed"), "{refusal}");
    }
    let declined = start(&buyer, "new", "true", "r1").await;
    ring.wait_for(0, &format!("/v1/tasks/{declined}/explain"), contains("region_draining")).await;

    // One run ends while billing is down, the other afterwards. Both are charged for exactly the time that they ran.
    let cancel = async |task: &str| {
        buyer.post(&format!("/v1/tasks/{task}/cancel"), json!({})).await.unwrap();
        let wall_ms = ended(&buyer, task, WAIT_TIMEOUT).await.unwrap()["usage"]["wall_ms"].as_u64().unwrap();
        (PRICE_HOUR_MICRO * wall_ms).div_ceil(3_600_000) as i64
    };
    let first = cancel(&runs[0]).await;
    ring.nodes[1].stop().await.unwrap();
    restart_with_state(&mut ring, 1, &intact).await;
    ring.ready(1).await.unwrap();

    // The node takes work again, so the buyer reaches it. A cancellation sent earlier would be late, and that time is free.
    assert_eq!(ended(&buyer, &declined, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    let second = cancel(&runs[1]).await;
    assert_eq!([agreed(&ring, &runs[0]).await, agreed(&ring, &runs[1]).await], [first, second]);
}

/// Checks that hledger, the CSV and the JSON export give every account the balance that the node shows.
fn check_exports(ring: &Ring, at: usize) {
    let export = |format| cli(ring, at, &["ledger", "export", "--as", format]);
    let journal = ring.folder().join("journal");
    std::fs::write(&journal, export("hledger")).unwrap();
    let hledger = |arguments: &[&str]| {
        let mut hledger = Command::new("hledger");
        hledger.env("LC_ALL", "C.UTF-8").arg("-f").arg(&journal).args(arguments);
        text(hledger.output().expect("hledger is installed: run scripts/setup.sh test"))
    };
    hledger(&["check"]);
    let micro = |decimal: &str| decimal.replace('.', "").parse::<i64>().unwrap();
    let report = hledger(&["balance", "--no-total", "--empty"]);
    let (csv, entries): (_, Vec<Value>) = (export("csv"), serde_json::from_str(&export("json")).unwrap());
    for account in items(&cli_json(ring, at, &["ledger", "balances"])) {
        let name = account["account"].as_str().unwrap();
        let sign = |debit: &str, credit: &str| i64::from(debit == name) - i64::from(credit == name);
        let rows = csv.lines().skip(1).map(|row| row.split(',').collect::<Vec<_>>());
        let in_csv: i64 = rows.map(|row| sign(row[4], row[5]) * micro(row[6])).sum();
        let signed = |entry: &Value| {
            sign(entry["debit"].as_str().unwrap(), entry["credit"].as_str().unwrap())
                * entry["amount_micro"].as_i64().unwrap()
        };
        let line = report.lines().find(|line| line.ends_with(&format!(" {name}"))).expect(&report);
        let in_hledger = micro(line.split_whitespace().next().unwrap());
        assert_eq!(
            [in_csv, entries.iter().map(signed).sum(), in_hledger],
            [account["balance_micro"].as_i64().unwrap(); 3],
            "{name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn buyer_and_provider_hold_the_same_signed_amount_across_restarts() {
    let extra = "[negotiation]\nlease_ttl_ms = 300000\n".to_owned();
    let mut ring = Ring::start(RingOptions { nodes: 2, extra, timers: &[timers::RECEIPTS], ..RingOptions::default() })
        .await
        .unwrap();
    let client = ring.client(0).unwrap();
    let short = start(&client, "short", "sleep 0.3", "r1").await;
    let wall_ms = ended(&client, &short, WAIT_TIMEOUT).await.unwrap()["usage"]["wall_ms"].as_u64().unwrap();
    let first = agreed(&ring, &short).await;
    assert_eq!(first as u64, (PRICE_HOUR_MICRO * wall_ms).div_ceil(3_600_000));
    let status = cli(&ring, 0, &["task", "status", &short, "-o", "wide"]);
    assert!(status.contains(&format!("0.{first:06} CNY (confirmed)")), "{status}");

    let long = start(&client, "long", "sleep 600", "r1").await;
    let interim = receipt_where(&ring, 1, &long, |receipt| receipt["agreed_micro"].as_i64() > Some(0)).await;
    assert!(interim["state"] == "interim" && balance(&ring, 0, "reserved:default") > 0, "{interim}");
    for at in [1, 0] {
        ring.kill_and_restart(at).await.unwrap();
    }
    receipt_where(&ring, 1, &long, |receipt| receipt["agreed_micro"].as_i64() > interim["agreed_micro"].as_i64()).await;
    ring.client(0).unwrap().post(&format!("/v1/tasks/{long}/cancel"), json!({})).await.unwrap();
    let task = ended(&ring.client(0).unwrap(), &long, WAIT_TIMEOUT).await.unwrap();
    let second = agreed(&ring, &long).await;
    let most = (PRICE_HOUR_MICRO * task["usage"]["wall_ms"].as_u64().unwrap()).div_ceil(3_600_000);
    assert!((interim["agreed_micro"].as_i64().unwrap()..=most as i64).contains(&second), "{second} for {task}");

    ring.kill_and_restart(1).await.unwrap();
    assert_eq!(agreed(&ring, &short).await, first);
    let total = first + second;
    let accounts = ["project:default", "partner:r1", "reserved:default", "unconfirmed:default"];
    assert_eq!(accounts.map(|account| balance(&ring, 0, account)), [total, -total, 0, 0]);
    assert_eq!(["partner:r0", "supplier:main"].map(|account| balance(&ring, 1, account)), [total, -total]);
    let page = cli_json(&ring, 0, &["receipt", "list", "--limit", "1"]);
    let rest = cli_json(&ring, 0, &["receipt", "list", "--page-token", page["next_page_token"].as_str().unwrap()]);
    let amounts: Vec<Value> =
        [items(&page), items(&rest)].concat().iter().map(|one| one["amount_micro"].clone()).collect();
    assert_eq!(amounts, [second, first]);
    check_exports(&ring, 0);

    let saved = cli_json(&ring, 0, &["receipt", "show", &short]);
    let mut agreement = cli_json(&ring, 0, &["receipt", "agreement", &short]);
    let signed = items(&agreement);
    let [.., acceptance, outcome] = &signed[..] else { panic!("{agreement}") };
    assert_eq!((&acceptance["price_hour_micro"], &outcome["result"]), (&json!(PRICE_HOUR_MICRO), &json!("succeeded")));
    let key =
        |member: &str| cli_json(&ring, 0, &["member", "get", member])["signing_keys"][0].as_str().unwrap().to_owned();
    let (buyer, provider) = (key("r0"), key("r1"));
    ring.nodes.iter_mut().for_each(|node| node.kill().unwrap());
    let verify = |receipt: &Value, keys: &[&str]| {
        let file = ring.folder().join("receipt.json");
        std::fs::write(&file, receipt.to_string()).unwrap();
        causeway(&ring.nodes[0].data_dir, &[&["receipt", "verify", file.to_str().unwrap()], keys].concat()).unwrap()
    };
    assert!(text(verify(&saved, &["--buyer-key", &buyer, "--provider-key", &provider])).contains("confirmed"));
    let refusal = |output: Output| {
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(refusal(verify(&saved, &["--provider-key", &buyer])).contains("by another key"));
    assert!(text(verify(&agreement, &["--provider-key", &provider])).contains("acceptance"));
    assert!(refusal(verify(&agreement, &["--provider-key", &buyer])).contains("by another key"));
    agreement["items"][0]["price_hour_micro"] = json!(1);
    assert!(refusal(verify(&agreement, &[])).contains("`price_hour_micro` differs"));
    let mut altered = saved.clone();
    altered["amount_micro"] = json!(first + 1);
    assert!(refusal(verify(&altered, &[])).contains("`amount_micro` differs"));
    // The evidence starts with a version byte and the federation's id.
    let mut evidence = saved["evidence"].as_str().unwrap().to_owned();
    evidence.replace_range(8..9, if &evidence[8..9] == "A" { "B" } else { "A" });
    altered["evidence"] = json!(evidence);
    assert!(refusal(verify(&altered, &[])).contains("signature does not match"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn receipts_are_signed_in_an_undisturbed_federation() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    // The first case counts all receipts.
    e2e::share!(
        &ring,
        [
            projects_see_their_own_cost_and_disputes_are_settled_by_both,
            super::machine_billing::a_receipt_shows_allocated_time_and_the_bytes_that_left_the_region
        ]
    )
    .await;
}

async fn projects_see_their_own_cost_and_disputes_are_settled_by_both(ring: &Ring) {
    let client = ring.client(0).unwrap();
    client.post("/v1/projects", json!({ "name": "vision" })).await.unwrap();
    client.post("/v1/users", json!({ "name": "ada" })).await.unwrap();
    client.post("/v1/grants", json!({ "role": "submitter", "user": "ada", "project": "vision" })).await.unwrap();
    let token = client.post("/v1/tokens", json!({ "user": "ada" })).await.unwrap();
    let as_ada = |arguments: &[&str]| {
        let mut ada = command(&ring.nodes[0].data_dir, arguments).unwrap();
        ada.args(["-o", "json"]).env("CAUSEWAY_TOKEN", token["token"].as_str().unwrap()).output().unwrap()
    };
    let local = start(&client.clone().in_project(Some("vision".to_owned())), "local", "sleep 0.1", "r0").await;
    let remote = start(&client, "remote", "sleep 0.1", "r1").await;
    let sold = start(&ring.client(1).unwrap(), "sold", "sleep 0.1", "r0").await;
    let own = receipt(ring, 0, &local, "confirmed").await;
    let others = [receipt(ring, 0, &remote, "confirmed").await, receipt(ring, 0, &sold, "confirmed").await];
    assert_eq!(balance(ring, 0, "project:vision"), own["amount_micro"]);
    assert_eq!(items(&cli_json(ring, 0, &["receipt", "list"])).len(), 3);

    let listed = |arguments| items(&serde_json::from_str(&text(as_ada(arguments))).unwrap());
    assert_eq!(listed(&["receipt", "list"]), std::slice::from_ref(&own));
    assert!(listed(&["ledger", "balances"]).iter().all(|one| one["account"].as_str().unwrap().ends_with(":vision")));
    for other in &others {
        assert_eq!(as_ada(&["receipt", "show", other["id"].as_str().unwrap()]).status.code(), Some(3));
    }
    let refund = ["receipt", "correct", &local, "--amount", "0", "--note", "free"];
    for denied in [&["ledger", "export"][..], &["receipt", "list", "--project", "default"], &refund] {
        assert_eq!(as_ada(denied).status.code(), Some(4), "{denied:?}");
    }

    let exit = |at: usize, arguments: &[&str]| causeway(&ring.nodes[at].data_dir, arguments).unwrap().status.code();
    let raise = ["receipt", "correct", &remote, "--amount", "12.5", "--note", "support"];
    assert_eq!(exit(0, &raise), Some(3), "only the provider corrects");
    cli(ring, 1, &raise);
    for at in [0, 1] {
        let disputed = receipt(ring, at, &remote, "disputed").await;
        assert_eq!(disputed["dispute"]["ground"], "needs_approval");
        assert_eq!(
            (&disputed["amount_micro"], &disputed["agreed_micro"]),
            (&json!(12_500_000), &others[0]["amount_micro"])
        );
    }
    assert_eq!(exit(0, &["receipt", "approve", &remote, "--amount", "12"]), Some(5));
    cli(ring, 0, &["receipt", "approve", &remote, "--amount", "12.5"]);
    assert_eq!(agreed(ring, &remote).await, 12_500_000);
    cli(ring, 1, &["receipt", "correct", &remote, "--amount", "2", "--note", "refund"]);
    assert_eq!(agreed(ring, &remote).await, 2_000_000);
    assert_eq!(balance(ring, 0, "partner:r1"), -balance(ring, 1, "partner:r0"));
    check_exports(ring, 1);
}

/// r1 cannot sign: r0 shows the runs in both directions as unconfirmed, and posts nothing to r1's account.
async fn runs_stay_unconfirmed(ring: &Ring) {
    for (origin, provider) in [(0, "r1"), (1, "r0")] {
        let client = ring.client(origin).unwrap();
        let task = start(&client, "unsigned", "sleep 0.3", provider).await;
        assert_eq!(ended(&client, &task, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
        let shown = receipt(ring, 0, &task, "unconfirmed").await;
        assert!(shown["amount_micro"].as_u64() > Some(0) && shown["agreed_micro"] == 0, "{shown}");
        cli(ring, origin, &["task", "status", &task]);
    }
    assert!(balance(ring, 0, "unconfirmed:default") > 0);
    assert_eq!(["partner:r1", "reserved:default"].map(|account| balance(ring, 0, account)), [0, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_with_a_region_without_billing_are_unconfirmed() {
    let each = vec![String::new(), "[billing]\nenabled = false".to_owned()];
    runs_stay_unconfirmed(&Ring::start(RingOptions { nodes: 2, each, ..RingOptions::default() }).await.unwrap()).await;
}
