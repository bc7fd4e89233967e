//! Changes of the active node, and what continues across them.

use super::{Pair, regions};
use crate::jobs::arrays::{start, task};
use crate::jobs::machines::{Machine, expect, invite};
use e2e::ring::{RingOptions, WAIT_TIMEOUT, command, ended, identifier, input, items, output, shell_task, timers};
use e2e::standby::Api;
use reqwest::Method;
use serde_json::{Value, json};

const WORKERS: &str =
    "[[pools]]\nname = 'spare'\nbackend = 'workers'\nclass = 'GC'\nfirmness = 'held'\nidentifiers = []\nclasses = []";
const SERVICE: &str = "name: smol\nrun: exec python3 engine.py\ninputs: [engine.py]\nservice: { model: smol, replicas: 1 }\n\
    placement: { regions: [r1] }\nresources: { cpu: 0.25, memory: 128MiB, storage: 64MiB }\n";

fn http() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap()
}

async fn ask_model(pair: &Pair, at: usize) -> bool {
    let key = std::fs::read_to_string(pair.ring.nodes[at].data_dir.join("api.key")).unwrap();
    let url = format!("{}/openai/v1/chat/completions", pair.ring.client(at).unwrap().base());
    let body = json!({ "model": "smol", "messages": [{ "role": "user", "content": "hello" }] });
    let response = http().post(url).bearer_auth(key.trim()).header("x-project", "default").json(&body).send().await;
    response.is_ok_and(|response| response.status().is_success())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_continues_after_the_active_node_and_its_disk_are_lost() {
    let options = RingOptions { pools: vec![Some(WORKERS.to_owned())], ..RingOptions::default() };
    let mut pair = Pair::start(options).await;
    let (second, api, client) = (pair.second, pair.api(0), pair.ring.client(0).unwrap());
    pair.add_user(0, "alice").await;
    let login = api.post("/v1/sessions", &json!({ "user": "alice", "password": "a long password" })).await.unwrap();
    let secret = json!({ "value": "hidden" }).to_string().into_bytes();
    api.call(Method::PUT, "/v1/secrets/KEY", "application/json", secret).await.unwrap();
    pair.ring.put_secret(0, "platform", b"credential").unwrap();

    let worker = Machine::join(&pair.ring, "worker", &invite(&pair.ring));
    expect(&pair.ring, "worker:ready:0", 1).await;
    let mut long = shell_task("long", "touch started; until [ -e go ]; do sleep 0.05; done; echo done > out", &["r0"]);
    long["max_runtime"] = json!("10m");
    let long = start(&client, &long).await;
    pair.shows(0, &format!("/v1/tasks/{long}"), |task| task["state"] == "running").await;

    let folder = pair.ring.folder().join("service");
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("engine.py"), include_str!("../../jobs/serving/engine.py")).unwrap();
    std::fs::write(folder.join("smol.yaml"), SERVICE).unwrap();
    let up = ["service", "up", "smol.yaml", "--env", "VERSION=one", "--wait", "--timeout", "3m"];
    let up = command(&pair.ring.nodes[0].data_dir, &up).unwrap().current_dir(&folder).output().unwrap();
    assert!(up.status.success() && ask_model(&pair, 0).await, "{up:?}");

    // These are the last acknowledgements: a large upload, and an array that exists only at its origin.
    let content: Vec<u8> = (0..5_000_000_u32).map(|n| (n % 251) as u8).collect();
    let upload = input(&client, "in", &content).await.unwrap();
    let fields = json!({ "array": "1-3%1", "placement": { "regions": ["r2"] }, "secrets": ["KEY"] });
    let array = start(&client, &task("sweep", "test $KEY = hidden", fields)).await;
    pair.ring.nodes[0].kill().unwrap();
    std::fs::remove_dir_all(&pair.ring.nodes[0].data_dir).unwrap();
    pair.shows(second, "/readyz", |node| node["ready"] == true).await;

    let client = pair.ring.client(second).unwrap();
    let whoami = http().get(format!("{}/v1/whoami", client.base())).bearer_auth(login["token"].as_str().unwrap());
    assert!(whoami.send().await.unwrap().text().await.unwrap().contains("alice"));
    assert!(pair.cli(second, 0, "vault list").contains("platform"));
    assert_eq!(ended(&client, &array, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    let mut copy = shell_task("copy", "cp in out", &["r1"]);
    (copy["inputs"], copy["resources"]["storage"]) = (json!([upload]), json!("20 MiB"));
    let copy = ended(&client, &start(&client, &copy).await, WAIT_TIMEOUT).await.unwrap();
    assert!(output(&client, &copy, "out").await.unwrap() == content);

    pair.ring.wait_until("the service responds", || ask_model(&pair, second)).await;
    let service = pair.api(second).get("/v1/services/smol").await.unwrap();
    assert_eq!(service["replicas"][0]["number"], 1, "{service}");

    std::fs::write(worker.runs()[0].join("go"), "").unwrap();
    let finished = ended(&client, &long, WAIT_TIMEOUT).await.unwrap();
    assert_eq!((&finished["state"], &finished["runs"]), (&json!("succeeded"), &json!(1)), "{finished}");
    for task in [long.as_str(), copy["id"].as_str().unwrap()] {
        let is_metered = |page: &Value| page["items"][0]["state"] == "confirmed";
        pair.shows(second, &format!("/v1/receipts?task={task}"), is_metered).await;
    }
    pair.cli(second, 0, "audit verify");
    let log = std::fs::read_to_string(pair.ring.nodes[second].data_dir.join("audit.log")).unwrap();
    assert!(["/v1/standby:invite", "/v1/secrets/KEY", "took_over"].iter().all(|entry| log.contains(entry)), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_active_node_continues_without_its_standby_and_returns_as_one() {
    let mut pair = Pair::start(RingOptions { timers: &[timers::LEASES], ..regions(3) }).await;
    let second = pair.second;
    let passive = pair.api(second).get("/v1/users").await.unwrap_err().to_string();
    assert!(passive.contains("503") && passive.contains("standby"), "{passive}");
    assert!(pair.api(second).get("/readyz").await.is_err());

    pair.ring.nodes[second].kill().unwrap();
    pair.add_user(0, "alone").await;
    assert_eq!(pair.api(0).status().await["in_sync"], false);
    assert!(pair.cli(0, 5, "standby promote").contains("not in sync"));
    pair.shows(0, "/v1/alerts?kind=standby_lost", |page| !items(page).is_empty()).await;
    pair.ring.nodes[second].start().unwrap();
    let generation = pair.in_sync(0).await;

    pair.ring.nodes[0].kill().unwrap();
    pair.shows(second, "/readyz", |node| node["ready"] == true).await;
    assert!(pair.has_user(second, "alone").await);
    pair.add_user(second, "later").await;
    pair.ring.nodes[0].start().unwrap();
    assert_eq!(pair.in_sync(second).await, generation + 1);

    // A stop hands the region back.
    pair.ring.nodes[second].stop().await.unwrap();
    pair.shows(0, "/readyz", |node| node["ready"] == true).await;
    assert!(pair.has_user(0, "later").await);
    register(&pair.api(0), 1).await;
}

async fn register(api: &Api, number: u64) {
    api.post("/v1/identifiers", &json!({ "cpi": identifier(0, number) })).await.unwrap();
}

async fn is_registered(api: &Api, number: u64) -> bool {
    api.post("/v1/identifiers:resolve", &json!({ "cpi": identifier(0, number) })).await.is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_on_the_active_machine_keeps_the_role_there() {
    let mut pair = Pair::start(RingOptions { nodes: 1, ..RingOptions::default() }).await;
    let second = pair.second;
    pair.cli(0, 0, "volume create home --size 64MiB");
    assert!(pair.cli(second, 5, "standby promote").contains("volume home"));

    pair.ring.nodes[0].stop().await.unwrap();
    pair.ring.nodes[0].start().unwrap();
    assert_eq!(pair.in_sync(0).await, 1);
    pair.shows(0, "/v1/volumes/home", |volume| volume["state"] == "ready").await;

    // A volume that a forced switch has left behind does not block the way back to it.
    pair.cli(second, 0, "standby promote --force");
    assert_eq!(pair.in_sync(second).await, 2);
    pair.shows(second, "/v1/volumes/home", |volume| volume["state"] == "lost").await;
    pair.cli(0, 0, "standby promote");
    assert_eq!(pair.in_sync(0).await, 3);
    pair.shows(0, "/v1/volumes/home", |volume| volume["state"] == "ready").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_without_peers_is_switched_on_request_and_promoted_by_hand() {
    let mut pair = Pair::start(RingOptions { nodes: 1, ..RingOptions::default() }).await;
    let second = pair.second;
    let running = start(&pair.ring.client(0).unwrap(), &task("local", "sleep 50", json!({}))).await;
    pair.shows(0, &format!("/v1/tasks/{running}"), |task| task["state"] == "running").await;
    assert!(pair.cli(second, 5, "standby promote").contains("own machine"));
    pair.cli(0, 0, &format!("task cancel {running} --yes"));
    pair.shows(0, &format!("/v1/tasks/{running}"), |task| task["state"] == "cancelled").await;

    // Once from each side.
    register(&pair.api(0), 1).await;
    let switch = || async { pair.api(second).promote().await.is_ok() };
    pair.ring.wait_until("the run has ended", switch).await;
    assert_eq!(pair.in_sync(second).await, 2);
    register(&pair.api(second), 2).await;
    pair.cli(second, 0, "standby promote");
    assert_eq!(pair.in_sync(0).await, 3);

    let abandoned = start(&pair.ring.client(0).unwrap(), &task("abandoned", "sleep 50", json!({}))).await;
    pair.shows(0, &format!("/v1/tasks/{abandoned}"), |task| task["state"] == "running").await;
    pair.add_user(0, "last").await;
    register(&pair.api(0), 3).await;
    pair.ring.nodes[0].kill().unwrap();
    let waiting = pair.shows(second, "/v1/standby", |node| node["peer"]["silent_ms"].as_u64() > Some(6000)).await;
    assert_eq!(waiting["role"], "standby");
    pair.cli(second, 0, "standby promote");
    assert!(pair.has_user(second, "last").await);
    register(&pair.api(second), 4).await;
    for number in 1..=4 {
        assert!(is_registered(&pair.api(second), number).await, "{number}");
    }
    assert!(!is_registered(&pair.api(second), 5).await);
    let runs = pair.ring.nodes[0].data_dir.join("runs");
    let is_left = || {
        std::fs::read_dir(&runs).unwrap().flatten().any(|run| run.file_name().to_string_lossy().contains(&abandoned))
    };
    assert!(is_left());
    pair.ring.nodes[0].start().unwrap();
    assert_eq!(pair.in_sync(second).await, 4);
    pair.ring.wait_until("the former active node ends its runs", || async { !is_left() }).await;
}
