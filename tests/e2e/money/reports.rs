//! Measures and reports with real nodes: both parties compute the same figures, and reports equal the ledger.

use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, causeway, command, ended, enterprise, has, items, shell_task, submit,
};
use serde_json::{Value, json};

/// Intelligent computing with known figures, and general computing on an unknown CPU.
const POOLS: &str = r#"[[pools]]
name = "ai"
backend = "local"
class = "IC"
firmness = "held"
carbon_g_per_kwh = 500
price = { currency = "CNY", cpu_core_hour_micro = 0, chip_hour_micro = 36000000 }
[[pools.classes]]
name = "h800"
cpu_model = "INX8480P"
chip = { model = "NVH800S80", kind = "GPU" }
servers = 1
per_server = { cpu_milli = 2000, memory_bytes = 8589934592, storage_bytes = 8589934592, chip_milli = 4000 }
[[pools]]
name = "plain"
backend = "local"
class = "GC"
firmness = "held"
price = { currency = "EUR", cpu_core_hour_micro = 3600000 }
[[pools.classes]]
name = "other"
cpu_model = ""
servers = 1
per_server = { cpu_milli = 6000, memory_bytes = 8589934592, storage_bytes = 8589934592, chip_milli = 0 }
"#;

fn cli(ring: &Ring, at: usize, line: &str) -> String {
    let output = causeway(&ring.nodes[at].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// A report's rows over all periods, so that midnight does not matter.
fn report(ring: &Ring, at: usize, line: &str) -> Vec<Value> {
    items(&serde_json::from_str(&cli(ring, at, &format!("report {line} --total -o json"))).unwrap())
}

/// Waits until `field` has the values `wanted` in a report's rows.
async fn reports(ring: &Ring, at: usize, line: &str, field: &str, wanted: Value) {
    let values = || json!(report(ring, at, line).iter().map(|row| &row[field]).collect::<Vec<_>>());
    ring.wait_for_value(&format!("{field} {wanted} in `{line}` at r{at}"), async || values(), |found| *found == wanted)
        .await;
}

/// Runs a task of r0 in r1, and returns its receipt once both have signed it.
async fn run(ring: &Ring, project: &str, script: &str, resources: (&str, Value)) -> Value {
    let client = ring.client(0).unwrap().in_project(Some(project.to_owned()));
    let mut document = shell_task("measured", &format!("sleep 1.2; echo done > out; {script}"), &["r1"]);
    document["resources"][resources.0] = resources.1;
    let task = submit(&client, &document, &format!("{project}-{}", script.len())).await.unwrap();
    let task = task["id"].as_str().unwrap();
    ended(&client, task, WAIT_TIMEOUT).await.unwrap();
    let mut shown = Vec::new();
    for at in [0, 1] {
        ring.wait_for(at, &format!("/v1/receipts?task={task}"), has("/items/0/state", "confirmed")).await;
        shown.push(serde_json::from_str::<Value>(&cli(ring, at, &format!("receipt show {task} -o json"))).unwrap());
    }
    assert_eq!(shown[0]["measure"], shown[1]["measure"]);
    shown.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_equal_the_receipts_and_the_ledger_across_restarts() {
    let extra = "[billing]\ninterim_every_s = 1\ntime_zone = \"Asia/Shanghai\"\n".to_owned();
    let options = RingOptions { nodes: 2, extra, pools: vec![None, Some(POOLS.to_owned())], ..RingOptions::default() };
    let mut ring = Ring::start(options).await.unwrap();
    let client = ring.client(0).unwrap();
    client.post("/v1/projects", json!({ "name": "vision" })).await.unwrap();
    client.post("/v1/users", json!({ "name": "ada" })).await.unwrap();
    client.post("/v1/grants", json!({ "role": "submitter", "user": "ada", "project": "vision" })).await.unwrap();
    let token = client.post("/v1/tokens", json!({ "user": "ada" })).await.unwrap();

    let chips = run(&ring, "vision", "true", ("chips", json!({ "model": "NVH800S80", "count": 2 }))).await;
    let plain = run(&ring, "default", "exit 3", ("cpu", json!(4))).await;
    let number = |value: &Value| value.as_u64().unwrap();
    let (ms, cpu_milli) = (number(&chips["billed_ms"]), number(&chips["metered"]["cpu_milli"]));
    let pflops_hours = 2 * 989_000 * ms / 3_600_000;
    assert_eq!(chips["measure"]["quantity_micro"], pflops_hours);
    assert_eq!(plain["measure"]["quantity_micro"], Value::Null);
    let listed = cli(&ring, 0, "receipt list -o wide");
    assert!(listed.contains(&format!("0.{pflops_hours:06}")) && listed.contains("core-hours of"), "{listed}");

    let file = ring.folder().join("receipt.json");
    std::fs::write(&file, chips.to_string()).unwrap();
    assert!(cli(&ring, 0, &format!("receipt verify {}", file.display())).contains("FP16 PFLOPS-Hours"));
    std::fs::write(&file, chips.to_string().replace("989000", "999000")).unwrap();
    let refused = causeway(&ring.nodes[0].data_dir, &["receipt", "verify", file.to_str().unwrap()]).unwrap();
    assert!(String::from_utf8(refused.stderr).unwrap().contains("`measure` differs"));

    // The buyer is killed once before it has counted everything, and once after.
    cli(&ring, 1, &format!("receipt correct {} --amount 0.000007 --note refund", chips["id"].as_str().unwrap()));
    ring.wait_for(1, "/v1/receipts?limit=2", has("/items/1/agreed_micro", 7)).await;
    for _ in 0..2 {
        ring.kill_and_restart(0).await.unwrap();
        reports(&ring, 0, "tasks --by project", "failed", json!([1, 0])).await;
        reports(&ring, 0, "tasks --by project", "success_rate", json!([0.0, 1.0])).await;
        reports(&ring, 0, "cost --by project", "amount_micro", json!([plain["amount_micro"], 7])).await;
    }
    let balances = items(&serde_json::from_str(&cli(&ring, 0, "ledger balances -o json")).unwrap());
    for row in report(&ring, 0, "cost --by project --interval hour") {
        let account = format!("project:{}", row["group"]["project"].as_str().unwrap());
        let balance = balances.iter().find(|one| one["account"] == account && one["currency"] == row["currency"]);
        assert_eq!(balance.unwrap()["balance_micro"], row["amount_micro"]);
    }
    reports(&ring, 1, "cost --side provider --by buyer", "amount_micro", json!([7, plain["amount_micro"]])).await;
    assert!(report(&ring, 1, "cost").is_empty() && report(&ring, 1, "tasks").is_empty());

    let usage = report(&ring, 0, "usage --by class,chip,city,enterprise --interval month");
    let group = json!({ "class": "IC", "chip": "NVH800S80", "city": "G210200", "enterprise": enterprise(1) });
    assert_eq!((&usage[1]["group"], number(&usage[1]["pflops_hours_fp16_micro"])), (&group, pflops_hours));
    let energy_uwh = (2_000 * 700 * 56 + cpu_milli * 350) * ms / (56 * 3_600);
    assert_eq!([&usage[1]["energy_mwh"], &usage[1]["co2e_mg"]].map(number), [energy_uwh / 1000, energy_uwh / 2000]);
    let csv = cli(&ring, 0, "report usage --total --csv");
    assert!(csv.ends_with(&format!(",,0.{pflops_hours:06},0.000000,,\n")), "missing figures are empty: {csv}");

    let as_ada = |line: &str| {
        let mut ada = command(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
        ada.env("CAUSEWAY_TOKEN", token["token"].as_str().unwrap()).output().unwrap()
    };
    assert_eq!(as_ada("report cost --total --csv").stdout, b"period,amount,currency\ntotal,0.000007,CNY\n");
    assert!(String::from_utf8(as_ada("report tasks --total --csv").stdout).unwrap().contains("\ntotal,1,0,0,1.0,1,"));
    for denied in ["report cost --project default", "report usage --side provider"] {
        assert_eq!(as_ada(denied).status.code(), Some(4), "{denied}");
    }
    for (line, cause) in [("capacity --by project", "no dimension"), ("cost --from 2020-01", "kept from")] {
        assert!(String::from_utf8(as_ada(&format!("report {line}")).stderr).unwrap().contains(cause), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn capacity_that_is_cordoned_or_down_is_connected_but_not_pooled() {
    let mut ring = Ring::start(RingOptions { nodes: 2, servers: 1, ..RingOptions::default() }).await.unwrap();
    let mut document = shell_task("busy", "sleep 600", &["r1"]);
    document["resources"]["chips"] = json!({ "model": "NVH800S80", "count": 8 });
    document["max_runtime"] = json!("600s");
    submit(&ring.client(0).unwrap(), &document, "busy").await.unwrap();
    let figure = |ring: &Ring, region: &str, name: &str| {
        report(ring, 0, &format!("capacity --only region={region}")).first().and_then(|row| row[name].as_f64())
    };
    ring.wait_until("r1's chips are in use", || async { figure(&ring, "r1", "chip_utilisation") > Some(0.0) }).await;
    let own =
        ["chips", "chip_pooling_rate", "chip_utilisation", "pflops_fp16_micro"].map(|name| figure(&ring, "r0", name));
    assert_eq!(own, [8.0, 1.0, 0.0, 7_912_000.0].map(Some));
    cli(&ring, 0, "pool cordon main");
    ring.wait_until("r0's pool counts as closed", || async { figure(&ring, "r0", "core_pooling_rate") < Some(1.0) })
        .await;

    // After its restart, r0 has no digest of r1.
    ring.nodes[1].kill().unwrap();
    ring.nodes[0].kill().unwrap();
    ring.nodes[0].start().unwrap();
    let path = "/v1/reports/capacity?total=true&region=r1";
    ring.wait_for(0, path, |page| page["items"][0]["chip_pooling_rate"].as_f64().is_some_and(|rate| rate < 1.0)).await;
}
