//! Tariffs, set with the CLI at a provider: what a buyer is offered, and what it is charged.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, has, items, shell_task, submit};
use serde_json::{Value, json};

/// Runs the CLI at a node. Returns its exit code and everything that it printed.
pub(crate) fn cli(ring: &Ring, at: usize, line: &str) -> (i32, String) {
    let done = causeway(&ring.nodes[at].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
    (done.status.code().unwrap(), String::from_utf8([done.stdout, done.stderr].concat()).unwrap())
}

/// Checks a command's exit code, and that it prints `wanted`.
pub(crate) fn prints(ring: &Ring, at: usize, line: &str, code: i32, wanted: &str) {
    let (found, printed) = cli(ring, at, line);
    assert!(found == code && printed.contains(wanted), "{line}: {found}, {printed}");
}

/// Writes a file, and returns its path.
pub(crate) fn file(ring: &Ring, name: &str, text: &str) -> String {
    let path = ring.folder().join(name);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// A chip costs 2 for at least the next hour, and 10 within three hours. Region r0 gets 25 % off.
fn tariff() -> String {
    let hour = jiff::Timestamp::now().as_second() / 3600;
    format!(
        "name = 'gpu'\npool = 'main'\ncurrency = 'CNY'\nfirst_day = 2020-01-01\n\
        [price]\ncpu_core_hour = 0\nmemory_gib_hour = 0\nchip_hour = 10\n\
        [[rate]]\nname = 'night'\nfrom = '{}:00'\nto = '{}:00'\nchip_hour = 2\n\
        [discount_percent]\nr0 = 25\n",
        hour % 24,
        (hour + 2) % 24
    )
}

fn document(max_runtime: &str) -> Value {
    let mut document = shell_task("priced", "echo done > out", &["r1"]);
    document["resources"]["chips"] = json!({ "kind": "GPU", "count": 1 });
    document["max_runtime"] = json!(max_runtime);
    document
}

/// Waits until r0 knows `listed` as the price of r1's chips. Then runs a task there, and returns its receipt's price.
async fn charged(ring: &Ring, listed: u64, max_runtime: &str, key: &str) -> u64 {
    let client = ring.client(0).unwrap();
    let is_listed = |pool: &Value| pool["region"] == "r1" && pool["chip_hour_micro"] == listed;
    ring.wait_for(0, "/v1/pools", |page| items(page).iter().any(is_listed)).await;
    let task = submit(&client, &document(max_runtime), key).await.unwrap()["id"].as_str().unwrap().to_owned();
    assert_eq!(ended(&client, &task, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    let page = ring.wait_for(0, &format!("/v1/receipts?task={task}"), has("/items/0/state", "confirmed")).await;
    page["items"][0]["price_hour_micro"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_is_offered_and_charged_the_highest_rate_it_can_reach_less_its_discount() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let (text, path) = (tariff(), file(&ring, "gpu.toml", &tariff()));
    prints(&ring, 1, &format!("tariff set {path}"), 0, "current");
    prints(
        &ring,
        1,
        "pool add spare --backend fake --cores 1 --memory 1G --currency CNY --core-price 2",
        0,
        "2.000000",
    );
    let refusals = [
        ("'gpu'", "'other'", 5, "gpu and other of pool main overlap"),
        ("CNY", "EUR", 1, "pool main is priced in CNY"),
        ("'main'", "'mian'", 1, "no pool \"mian\""),
        ("'main'", "'spare'", 5, "belongs to pool \"main\""),
        ("r0 =", "r9 =", 1, "no member is named \"r9\""),
        ("= 10", "= -10", 2, "line 8, `chip_hour = -10`: the amount is negative"),
    ];
    for (old, new, code, cause) in refusals {
        prints(&ring, 1, &format!("tariff set {}", file(&ring, "bad.toml", &text.replace(old, new))), code, cause);
    }
    assert_eq!(cli(&ring, 1, "tariff get gpu").1, std::fs::read_to_string(&path).unwrap());
    prints(&ring, 1, &format!("tariff test {path} --chips 1 --max-runtime 4h --partner r0"), 0, "30.000000");

    assert_eq!(charged(&ring, 2_000_000, "600s", "short").await, 1_500_000);
    ring.kill_and_restart(1).await.unwrap();
    assert_eq!(charged(&ring, 2_000_000, "4h", "long").await, 7_500_000);
    let mut long = document("4h");
    let plan = |document: &Value| format!("task plan {}", file(&ring, "task.json", &document.to_string()));
    prints(&ring, 0, &plan(&long), 1, "30.64 CNY");
    // 1.2 times four hours at the coming rate, whose discount the list price does not show.
    prints(&ring, 0, &plan(&long), 1, "cost: up to 48.00 CNY in total");
    // The listed rate fits this budget, but the offer does not.
    long["budget"] = json!({ "amount_minor": 2_999, "currency": "CNY" });
    prints(&ring, 0, &plan(&long), 0, "budget_exceeded");

    ring.client(1).unwrap().post("/v1/pools/main/signal", json!({ "chip_hour_micro": 4_000_000 })).await.unwrap();
    assert_eq!(charged(&ring, 4_000_000, "4h", "signalled").await, 3_000_000);
    prints(&ring, 1, "tariff delete gpu", 0, "deleted");
    assert_eq!(charged(&ring, 1_000_000, "4h", "declared").await, 1_010_063);
    prints(&ring, 1, "tariff get gpu", 3, "no tariff");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_pool_takes_guests_only_for_what_has_a_price() {
    let mut ring = Ring::start(RingOptions { nodes: 2, backend: "fake", ..RingOptions::default() }).await.unwrap();
    ring.wait_for(1, "/v1/pools", |page| items(page).iter().any(|pool| pool["region"] == "r0")).await;
    let add = "pool add new --backend fake --cores 8 --memory 32G --chip H800 --chips 8";
    prints(&ring, 1, add, 0, "causeway pool change new --currency CODE --core-price PRICE --chip-price PRICE");

    let mut task = document("1h");
    task["resources"] = json!({ "cpu": 1 });
    task["placement"] = json!({ "filter": "pool = new" });
    let plan = format!("task plan {}", file(&ring, "new.json", &task.to_string()));
    ring.wait_for_output(0, &plan, "has no valid tariff or price").await;
    ring.wait_for_output(1, "alert list", "pool_unpriced").await;

    ring.kill_and_restart(1).await.unwrap();
    ring.wait_for_output(1, "pool list --own", "unpriced").await;

    prints(&ring, 1, "pool change new --currency CNY --chip-price 18", 0, "18.000000");
    ring.wait_for_output(0, &plan, "has no core price").await;

    prints(&ring, 1, "pool change new --core-price 0", 0, "18.000000");
    let client = ring.client(0).unwrap();
    ring.wait_until("the plan no longer lacks a price", || async { !cli(&ring, 0, &plan).1.contains("core price") })
        .await;
    let id = submit(&client, &task, "free").await.unwrap()["id"].as_str().unwrap().to_owned();
    ring.wait_for(0, &format!("/v1/tasks/{id}"), |task| task["place"]["pool"] == "new").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn classes_have_their_own_prices_and_nothing_is_free_by_accident() {
    let configured = "[[pools]]\nname = 'kept'\nbackend = 'fake'\nclass = 'IC'\nfirmness = 'held'\nrequire_chips = true\n\
        price = { currency = 'CNY', chip_hour_micro = 1000000 }\n[[pools.classes]]\nname = 'a'\ncpu_model = 'INX8480P'\n\
        servers = 1\nchip = { model = 'GENNPU', kind = 'NPU' }\n\
        per_server = { cpu_milli = 8000, memory_bytes = 34359738368, storage_bytes = 34359738368, chip_milli = 1000 }\n";
    let pools = vec![None, Some(configured.to_owned())];
    let options = RingOptions { nodes: 2, pools, first_without_chips: true, ..RingOptions::default() };
    let mut ring = Ring::start(options).await.unwrap();
    let server = "--cores 8 --memory 32G --storage 100G --chips 8 --chip-price 0";
    prints(
        &ring,
        1,
        &format!("pool add gpu --backend fake --server-class big {server} --chip H800"),
        0,
        "chips for nothing",
    );
    prints(&ring, 1, &format!("pool change gpu --server-class small {server} --chip RTX4090"), 0, "class big, small");
    assert!(cli(&ring, 1, "doctor").1.contains("pool gpu offers its chips for nothing"));

    let text = "name = 't'\npool = 'gpu'\ncurrency = 'CNY'\nfirst_day = 2020-01-01\nlast_day = 8000-01-01\n\
        [price]\nserver_month = 58400\n[class.small]\ncpu_core_hour = 0\nmemory_gib_hour = 0\nchip_day = 48\n";
    let set = |ring: &Ring, text: &str| format!("tariff set {}", file(ring, "t.toml", text));
    prints(&ring, 1, &set(&ring, &text.replace("small", "smal")), 1, "no server class \"smal\"");
    prints(&ring, 1, &set(&ring, text), 0, "no tariff from 8000-01-02");
    prints(&ring, 1, "pool change gpu --currency CNY --core-price 5", 0, "a tariff overrides these prices");
    ring.wait_for_output(0, "pool list", "80.00 CNY/server").await;
    prints(&ring, 0, "pool list", 0, "2.00 CNY/chip");
    prints(&ring, 0, "gpus H800:4", 0, "40.00 CNY");
    let plan = |ring: &Ring, resources: Value| {
        let mut task = document("1h");
        task["resources"] = resources;
        format!("task plan {}", file(ring, "task.json", &task.to_string()))
    };
    let chips = || json!({ "chips": { "kind": "GPU", "count": 2 }, "cpu": 1, "memory": "1GiB" });
    prints(&ring, 0, &plan(&ring, chips()), 1, "4.34 CNY");
    prints(&ring, 0, &plan(&ring, json!({ "chips": "H800:4" })), 1, "40.00 CNY");

    prints(&ring, 1, &plan(&ring, json!({ "cpu": 1 })), 1, "gpu");
    prints(&ring, 1, "pool change gpu --require-chips", 0, "only tasks with chips");
    prints(&ring, 1, "pool change kept --require-chips=false", 5, "configuration file");
    ring.wait_for_output(0, &plan(&ring, json!({ "cpu": 1 })), "is kept for tasks with chips").await;

    prints(&ring, 1, &set(&ring, &text.replace("8000", "2021")), 0, "declines guests");
    ring.wait_for_output(0, &plan(&ring, chips()), "has no valid tariff").await;
    ring.wait_for_output(1, &plan(&ring, chips()), "4.34 CNY").await;
    ring.wait_for_output(1, "alert list", "pool_unpriced").await;
    prints(&ring, 1, "tariff delete t", 0, "declines guests");
    ring.kill_and_restart(1).await.unwrap();
    prints(&ring, 1, "pool list --own", 0, "unpriced");
    prints(&ring, 1, "pool describe gpu", 0, "only tasks with chips");
    prints(&ring, 1, "pool change gpu --chip-price 3", 0, "3.000000");
    ring.wait_for_output(0, "pool list", "3.00 CNY/chip").await;
    ring.wait_for_output(1, "alert list", "closed").await;
}
