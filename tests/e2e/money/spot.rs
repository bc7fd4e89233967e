//! Spot capacity, and series of prices and carbon intensity, with real nodes.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, history, items, output, shell_task, submit, timers};
use serde_json::{Value, json};

/// Returns standard output, then standard error.
fn cli(ring: &Ring, at: usize, line: &str) -> String {
    let output = causeway(&ring.nodes[at].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success() || line.starts_with("task plan"), "{line}: {text}");
    text
}

async fn get(ring: &Ring, at: usize, path: &str) -> Value {
    ring.client(at).unwrap().get(path, Vec::new()).await.unwrap_or_default()
}

async fn start(ring: &Ring, at: usize, task: &Value) -> String {
    let submitted = submit(&ring.client(at).unwrap(), task, task["name"].as_str().unwrap()).await;
    submitted.unwrap()["id"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guest_saves_its_work_for_the_owner_resumes_and_pays_the_spot_price() {
    let mut ring =
        Ring::start(RingOptions { nodes: 2, servers: 1, timers: &[timers::RECEIPTS], ..RingOptions::default() })
            .await
            .unwrap();
    assert!(cli(&ring, 1, "pool change main --spot-discount 60 --spot-notice 20s").contains("60% off, 20s notice"));
    ring.kill_and_restart(1).await.unwrap();
    ring.all_see_all().await.unwrap();
    ring.wait_for(0, "/v1/pools", |page| items(page).iter().any(|pool| pool["spot"].is_object())).await;

    // It exits with 0 at SIGTERM, which must not count as a success.
    let script = "[ -e state/saved ] && exec cp state/saved out; \
        trap 'mkdir -p state; echo work > state/saved; exit 0' TERM; echo ready; while sleep 0.1; do :; done";
    let mut guest = shell_task("guest", script, &["r1"]);
    (guest["capacity"], guest["checkpoint"], guest["outputs"]) =
        (json!("spot"), json!("state"), json!([{ "path": "out" }]));
    (guest["resources"]["cpu"], guest["retry"], guest["max_runtime"]) =
        (json!(8), json!({ "max_attempts": 1 }), json!("1h"));
    let (guest, client) = (start(&ring, 0, &guest).await, ring.client(0).unwrap());
    ring.wait_for_state(0, &guest, "running").await;
    ring.wait_for_output(0, &format!("task logs {guest}"), "ready").await;

    let mut owner = shell_task("owner", "touch out", &["r1"]);
    owner["resources"]["cpu"] = json!(8);
    let owner = ended(&ring.client(1).unwrap(), &start(&ring, 1, &owner).await, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(owner["state"], "succeeded", "{owner}");
    let task = ended(&client, &guest, WAIT_TIMEOUT).await.unwrap();
    let events = history(&client, &guest).await.unwrap();
    assert!(task["state"] == "succeeded" && task["runs"] == 2, "{task}\n{events:#?}");
    assert_eq!(output(&client, &task, "out").await.unwrap(), b"work\n");
    let purchase = get(&ring, 0, &format!("/v1/tasks/{guest}/purchase")).await;
    assert_eq!((&purchase["preemptions"], &purchase["spot"]["notice_ms"]), (&json!(1), &json!(20_000)), "{purchase}");

    let spot_price = (owner["place"]["price_hour_micro"].as_u64().unwrap() * 400).div_ceil(1000);
    let are_confirmed = |page: &Value| items(page).iter().filter(|it| it["state"] == "confirmed").count() == 2;
    for receipt in items(&ring.wait_for(0, &format!("/v1/receipts?task={guest}"), are_confirmed).await) {
        assert!(spot_price > 0 && receipt["price_hour_micro"] == spot_price, "{receipt}");
        let agreement = get(&ring, 0, &format!("/v1/receipts/{}/agreement", receipt["id"].as_str().unwrap())).await;
        assert_eq!(agreement["items"][0]["spot"]["discount_permille"], 600, "{agreement}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_series_survives_a_restart_and_another_region_waits_for_its_cheap_hour() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let hour = |ahead: i64| {
        jiff::Timestamp::from_second((jiff::Timestamp::now().as_second() / 3_600 + ahead) * 3_600).unwrap()
    };
    let (series, document, cheap) = (ring.folder().join("series.csv"), ring.folder().join("task.json"), hour(5));
    let rows = [(hour(-1), 600, 2), (cheap, 100, 1), (hour(6), 600, 2), (hour(50), 600, 2)];
    let rows = rows.map(|(time, carbon, price)| format!("{time},{carbon},{price}\n")).concat();
    std::fs::write(&series, format!("time,carbon,core_price\n{rows}")).unwrap();
    cli(&ring, 1, &format!("pool series main {}", series.display()));
    ring.kill_and_restart(1).await.unwrap();
    ring.all_see_all().await.unwrap();
    assert!(cli(&ring, 1, "pool series main").contains(&cheap.to_string()));

    let mut task = shell_task("patient", "touch out", &["r1"]);
    task["start"] = json!("best");
    std::fs::write(&document, task.to_string()).unwrap();
    ring.wait_for_output(0, &format!("task plan {}", document.display()), &format!("best start, at {cheap}")).await;
    let id = start(&ring, 0, &task).await;
    let reason = format!("a better start is expected at {cheap}");
    ring.wait_for(0, &format!("/v1/tasks/{id}"), |task| task["reason"].to_string().contains(&reason)).await;

    (task["name"], task["start"]) =
        (json!("timed"), json!(format!("{:.0}", jiff::Timestamp::now() + jiff::SignedDuration::from_secs(3))));
    let timed = ended(&ring.client(0).unwrap(), &start(&ring, 0, &task).await, WAIT_TIMEOUT).await.unwrap();
    let time = |value: &Value| value.as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert!(timed["state"] == "succeeded" && time(&timed["started_at"]) >= time(&task["start"]), "{timed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prices_of_a_series_or_signal_are_never_charged_in_another_currency() {
    async fn lists(ring: &Ring, currency: &str, core: u64, memory: u64) {
        let listed = || async {
            let pool = items(&get(ring, 0, "/v1/pools").await).into_iter().find(|pool| pool["name"] == "paid");
            let fields = ["currency", "cpu_core_hour_micro", "memory_gib_hour_micro", "carbon_g_per_kwh"];
            json!(pool.map(|pool| fields.map(|field| pool[field].clone())))
        };
        let expected = json!([currency, core * 1_000_000, memory * 1_000_000, 300]);
        ring.wait_for_value(&format!("the prices {expected}"), listed, |listed| *listed == expected).await;
    }
    let add = |ring: &Ring, column: &str, value: u32| {
        let file = ring.folder().join("series.csv");
        std::fs::write(&file, format!("time,{column}\n{:.0},{value}\n", jiff::Timestamp::now())).unwrap();
        cli(ring, 0, &format!("pool series paid {}", file.display()));
    };
    let mut ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    cli(&ring, 0, "pool add paid --backend local --cores 1 --memory 1G --currency CNY --core-price 36");
    add(&ring, "memory_price", 7);
    add(&ring, "carbon", 300);
    cli(&ring, 0, "pool signal paid --core-hour-micro 28000000");
    lists(&ring, "CNY", 28, 7).await;

    cli(&ring, 0, "pool change paid --currency USD --core-price 4");
    lists(&ring, "USD", 4, 0).await;
    add(&ring, "carbon", 300);
    ring.kill_and_restart(0).await.unwrap();
    lists(&ring, "USD", 4, 0).await;
    add(&ring, "core_price", 3);
    assert!(cli(&ring, 0, "pool change paid --core-price 5").contains("a series overrides"));
    lists(&ring, "USD", 3, 0).await;
}
