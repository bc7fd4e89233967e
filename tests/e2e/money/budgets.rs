//! Budgets of projects and tasks, enforced by real nodes.

use crate::money::tariffs::{cli, file, prints};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, command, ended, items, shell_task, submit};
use node_cli::Client;
use serde_json::{Value, json};

/// Makes a chip of the node cost 1 CNY a second.
pub(crate) async fn raise_price(ring: &Ring, at: usize) {
    let signal = json!({ "chip_hour_micro": 3_600_000_000_u64, "cpu_core_hour_micro": 0, "memory_gib_hour_micro": 0 });
    ring.client(at).unwrap().post("/v1/pools/main/signal", signal).await.unwrap();
    let is_raised = |pool: &Value| pool["chip_hour_micro"] == 3_600_000_000_u64;
    ring.wait_for(0, "/v1/pools", |page| items(page).iter().any(is_raised)).await;
}

/// A run needs 4 s to stop, and money for 8 s to start.
pub(crate) fn document(script: &str, region: &str) -> Value {
    let mut document = shell_task("spender", script, &[region]);
    (document["max_runtime"], document["resources"]["chips"]) = (json!("600s"), json!({ "kind": "GPU", "count": 1 }));
    document["grace_period"] = json!("1s");
    document
}

pub(crate) async fn start(client: &Client, document: &Value, key: &str) -> String {
    submit(client, document, key).await.unwrap()["id"].as_str().unwrap().to_owned()
}

pub(crate) async fn stopped_by(client: &Client, task: &str, budget: &str) {
    let task = ended(client, task, WAIT_TIMEOUT).await.unwrap();
    assert!(task["state"] == "cancelled" && task["reason"]["detail"].as_str().unwrap().contains(budget), "{task}");
    assert!(task["reason"]["next_step"].as_str().unwrap().contains("task retry"), "{task}");
    assert!(!task.to_string().contains("by its owner"), "{task}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hard_budget_stops_runs_without_receipts_and_holds_the_queue_across_a_restart() {
    let each = vec![String::new(), "[billing]\nenabled = false\n".to_owned()];
    let mut ring = Ring::start(RingOptions { nodes: 2, each, ..RingOptions::default() }).await.unwrap();
    let admin = ring.client(0).unwrap();
    admin.post("/v1/projects", json!({ "name": "vision" })).await.unwrap();
    admin.post("/v1/users", json!({ "name": "ada" })).await.unwrap();
    admin.post("/v1/grants", json!({ "role": "submitter", "user": "ada", "project": "vision" })).await.unwrap();
    let token = admin.post("/v1/tokens", json!({ "user": "ada" })).await.unwrap();
    raise_price(&ring, 1).await;
    let set =
        |amount: &str| format!("budget set --project vision --currency CNY --span total --hard --amount {amount}");
    prints(&ring, 0, &set("-1"), 2, "negative");
    prints(&ring, 0, &set("9223372036855"), 2, "exceeds the maximum");
    prints(&ring, 0, &set("1000"), 0, "ok");
    prints(&ring, 0, "budget set --project default --currency CNY --soft --amount 1", 0, "month");
    prints(&ring, 0, "quota set --project vision --running-tasks 3", 0, "vision");

    let (vision, sleeper) = (admin.clone().in_project(Some("vision".to_owned())), document("sleep 600", "r1"));
    let (mut tasks, mut patient) = (Vec::new(), sleeper.clone());
    patient["grace_period"] = json!("30s");
    for key in ["a", "b", "c"] {
        tasks.push(start(&vision, &sleeper, key).await);
    }

    // Under the real limit, the first runs could spend what the last one needs to start.
    for task in &tasks {
        ring.wait_for_state(0, task, "running").await;
    }
    prints(&ring, 0, &set("27"), 0, "27.00");

    let queued = format!("/v1/tasks/{}", start(&vision, &patient, "queued").await);
    for task in &tasks {
        stopped_by(&vision, task, "the budget of project vision (27.000000 CNY in total) is used up").await;
    }
    // The rest was kept for the runs to stop.
    let budget = admin.get("/v1/budgets/vision/CNY/total", vec![]).await.unwrap();
    assert!((14_000_000..=27_000_000).contains(&budget["spent_micro"].as_u64().unwrap()), "{budget}");
    ring.wait_for(0, &queued, |task| task["state"] == "pending" && task["reason"]["code"] == "budget_exceeded").await;
    prints(&ring, 0, &set("5"), 0, "used_up");
    ring.kill_and_restart(0).await.unwrap();
    let admin = ring.client(0).unwrap();
    let vision = admin.clone().in_project(Some("vision".to_owned()));
    let refusal = submit(&vision, &sleeper, "late").await.unwrap_err().to_string();
    assert!(refusal.contains("the budget of project vision (5.000000 CNY in total) is used up"), "{refusal}");
    ring.wait_for(0, &queued, |task| task["state"] == "pending" && task["reason"]["code"] == "budget_exceeded").await;
    let plan = format!("task plan --project vision {}", file(&ring, "task.json", &sleeper.to_string()));
    prints(&ring, 0, &plan, 0, "would not start now: the budget of project vision");

    let as_ada = |line: &str| {
        let mut ada = command(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
        ada.env("CAUSEWAY_TOKEN", token["token"].as_str().unwrap()).output().unwrap()
    };
    assert_eq!(as_ada("budget list -o name").stdout, b"vision\n");
    assert_eq!(
        [as_ada(&set("99")), as_ada("budget get --project default")].map(|done| done.status.code()),
        [Some(4); 2]
    );
    let alerts = items(&admin.get("/v1/alerts", vec![]).await.unwrap());
    let mut raised: Vec<_> =
        alerts.iter().map(|alert| (&alert["summary"].as_str().unwrap()[..4], alert["count"].as_u64())).collect();
    raised.sort_unstable();
    assert_eq!(raised, ["100 ", "50 %", "80 %"].map(|start| (start, Some(1))), "once for each threshold");

    prints(&ring, 0, "budget delete --project vision --currency CNY --span total", 0, "deleted");
    ring.wait_for(0, &queued, |task| task["state"] == "running").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_another_currency_nor_retries_escape_a_budget() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let (client, sleeper) = (ring.client(0).unwrap(), document("sleep 600", "r0"));
    raise_price(&ring, 0).await;
    let earlier = start(&client, &sleeper, "earlier").await;
    ring.wait_for_state(0, &earlier, "running").await;
    let set = |rest: &str| assert_eq!(cli(&ring, 0, &format!("budget set --project default {rest}")).0, 0);
    set("--currency EUR --hard --amount 100");
    ring.wait_for(0, "/v1/alerts", |page| page["items"][0]["kind"] == "budget_currency").await;
    let refused = start(&client, &sleeper, "refused").await;
    assert_eq!(ended(&client, &refused, WAIT_TIMEOUT).await.unwrap()["reason"]["code"], "budget_exceeded");
    prints(&ring, 0, &format!("task explain {refused}"), 0, "may only spend EUR");
    set("--currency EUR --hard --amount 0");
    stopped_by(&client, &earlier, "0.000000 EUR for 2").await;

    // A soft budget admits its currency and stops nothing. Each run alone fits the task's own budget.
    set("--currency CNY --soft --amount 0");
    let mut retried = document("trap 'exit 75' TERM; sleep 600 & wait", "r0");
    retried["max_runtime"] = json!("1s");
    retried["retry"] = json!({ "max_attempts": 10, "on_exit": [75] });
    retried["budget"] = json!({ "amount_minor": 800, "currency": "CNY" });
    let id = start(&client, &retried, "retried").await;
    let task = ended(&client, &id, WAIT_TIMEOUT).await.unwrap();
    let detail = task["reason"]["detail"].as_str().unwrap();
    assert!(task["runs"].as_u64() > Some(1) && detail.contains("the budget of the task"), "{task}");
    let cost = client.get(&format!("/v1/tasks/{id}/cost"), vec![]).await.unwrap();
    assert!(cost["totals"][0]["amount_micro"].as_u64() <= Some(8_000_000), "{cost}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_that_ended_while_the_origin_was_down_stops_no_other() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    raise_price(&ring, 1).await;
    prints(&ring, 0, "budget set --project default --currency CNY --hard --amount 9", 0, "ok");
    let (client, mut cheap) = (ring.client(0).unwrap(), document("sleep 600", "r1"));
    cheap["resources"]["chips"] = json!({ "kind": "GPU", "milli": 10 });
    let short = document("until [ -e go ]; do sleep 0.1; done; touch out", "r1");
    let mut tasks = Vec::new();
    for (key, document) in [("cheap", cheap), ("short", short)] {
        tasks.push(start(&client, &document, key).await);
        ring.wait_for_state(0, &tasks[tasks.len() - 1], "running").await;
    }
    ring.nodes[0].kill().unwrap();
    crate::durability::custody::release(&ring, 1);

    // Long enough for the short run to use the budget up, had it gone on.
    tokio::time::sleep(std::time::Duration::from_secs(9)).await;
    crate::durability::backup::start(&mut ring, 0).await;
    let client = ring.client(0).unwrap();
    assert_eq!(ended(&client, &tasks[1], WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    ring.wait_for(0, "/v1/budgets", |page| page["items"][0]["state"] == "ok").await;
    let events = client.get(&format!("/v1/tasks/{}/events", tasks[0]), vec![]).await.unwrap().to_string();
    assert!(events.contains("resumed") && !events.contains("cancel"), "{events}");
    assert!(!client.get("/v1/alerts", vec![]).await.unwrap().to_string().contains("budget_"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_run_counts_for_no_more_than_its_time_to_stop() {
    // To the origin this looks like a dead machine: the run neither ends nor has receipts.
    let provider = "[billing]\nenabled = false\n[adapters.local]\ncancel_grace_ms = 600000\n";
    let each = vec![String::new(), provider.to_owned()];
    let ring = Ring::start(RingOptions { nodes: 2, each, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();

    let price = json!({ "cpu_core_hour_micro": 36_000_000 });
    ring.client(1).unwrap().post("/v1/pools/main/signal", price).await.unwrap();
    ring.wait_for(0, "/v1/pools", |page| items(page).iter().any(|it| it["cpu_core_hour_micro"] == 36_000_000)).await;
    prints(&ring, 0, "budget set --project default --currency CNY --span total --hard --amount 100", 0, "ok");

    let mut stuck = shell_task("stuck", "trap '' TERM; echo ready; sleep 600", &["r1"]);
    stuck["max_runtime"] = json!("600s");
    let id = start(&client, &stuck, "stuck").await;
    ring.wait_for_output(0, &format!("task logs {id}"), "ready\n").await;
    ring.wait_for(0, "/v1/budgets", |page| page["items"][0]["spent_micro"].as_u64() > Some(0)).await;
    assert_eq!(cli(&ring, 0, &format!("task cancel {id} --yes")).0, 0);

    let amounts = async || {
        let budget = client.get("/v1/budgets/default/CNY/total", vec![]).await.unwrap();
        let cost = client.get(&format!("/v1/tasks/{id}/cost"), vec![]).await.unwrap();
        [&budget["spent_micro"], &cost["totals"][0]["amount_micro"]].map(|micro| micro.as_u64().unwrap())
    };
    let stand_still = || async {
        let before = amounts().await;
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        amounts().await == before
    };
    ring.wait_until("the amounts stop rising", stand_still).await;
    assert_eq!(client.get(&format!("/v1/tasks/{id}"), vec![]).await.unwrap()["state"], "running");
}
