//! Machine and reservation operations on a real node. They survive SIGKILL and run once. Callers follow them by
//! polling, watching or signed webhooks, and platform callbacks speed them up.

use e2e::bench::inventory::{cloud_of, in_step, node_over};
use e2e::bench::plugins::{Programs, entry};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, has, items, until};
use futures::StreamExt as _;
use node_api::auth::read_key;
use node_api::node_file::NodeFile;
use node_cli::{CliError, Client, Extra};
use node_webhook::{SIGNATURE_HEADER, TIMESTAMP_HEADER, sign};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const SECRET: &str = "a-secret-of-webhooks";
const POOL: &str = r#"
[[pools]]
name = "vms"
backend = "cloud"
class = "GC"
firmness = "held"
[[pools.classes]]
name = "small"
cpu_model = "INX8480P"
servers = 2
per_server = { cpu_milli = 4000, memory_bytes = 17179869184, storage_bytes = 1073741824, chip_milli = 0 }
"#;

fn amount(cores: u64) -> Value {
    json!({ "cpu_milli": cores * 1000, "memory_bytes": 1_u64 << 30, "storage_bytes": 0, "chip_milli": 0 })
}

async fn begin(client: &Client, body: Value, key: &str) -> Result<Value, CliError> {
    let headers = vec![("idempotency-key", key.to_owned())];
    client.call(reqwest::Method::POST, "/v1/operations", Extra { body: Some(body), headers, ..Extra::default() }).await
}

async fn over(ring: &Ring, operation: &Value) -> Value {
    let path = format!("/v1/operations/{}", operation["id"].as_str().expect("an id"));
    ring.wait_for(0, &path, |now| matches!(now["state"].as_str(), Some("done" | "failed"))).await
}

/// A received webhook request: timestamp, signature, body.
type WebhookRequest = (u64, String, Vec<u8>);

/// Answers 500 to the first request and 200 to all others.
pub(crate) async fn receiver() -> (String, Arc<Mutex<Vec<WebhookRequest>>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("listens");
    let url = format!("http://{}/hook", listener.local_addr().expect("an address"));
    let deliveries: Arc<Mutex<Vec<WebhookRequest>>> = Arc::default();
    let all = Arc::clone(&deliveries);
    tokio::spawn(async move {
        let mut first = true;
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut text = Vec::new();
            let (head, length) = loop {
                if stream.read_buf(&mut text).await.unwrap_or(0) == 0 {
                    break (0, 0);
                }
                if let Some(end) = text.windows(4).position(|part| part == b"\r\n\r\n") {
                    let head = String::from_utf8_lossy(&text[..end]).to_lowercase();
                    let value = |name: &str| {
                        head.lines().find_map(|line| line.strip_prefix(&format!("{name}: "))).unwrap_or("").to_owned()
                    };
                    let length = value("content-length").parse::<usize>().unwrap_or(0);
                    let timestamp = value(TIMESTAMP_HEADER).parse().unwrap_or(0);
                    all.lock().expect("the lock is not poisoned").push((
                        timestamp,
                        value(SIGNATURE_HEADER),
                        Vec::new(),
                    ));
                    break (end + 4, length);
                }
            };
            while text.len() < head + length {
                if stream.read_buf(&mut text).await.unwrap_or(0) == 0 {
                    break;
                }
            }
            if let Some(last) = all.lock().expect("the lock is not poisoned").last_mut() {
                last.2 = text[head..].to_vec();
            }
            let status = if first { "500 Internal Server Error" } else { "200 OK" };
            first = false;
            let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    (url, deliveries)
}

async fn start(programs: &Programs, program: &std::path::Path, pool: &str) -> Ring {
    let timing = "quarantine_ms = 1000\ninventory_ms = 500\n";
    let extra = programs.section() + timing + &entry("cloud", program, "{}").expect("an entry") + pool;
    Ring::start(RingOptions { nodes: 1, backend: "fake", extra, ..RingOptions::default() }).await.expect("starts")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_goes_through_its_lifecycle_and_the_caller_is_notified() {
    let programs = Programs::new().expect("a folder");
    let program = programs.copy("causeway-adapter-fake", 1).expect("copies");
    let ring = start(&programs, &program, POOL).await;
    let client = ring.client(0).expect("runs");
    e2e::bench::plugins::up(&ring, "cloud").await.expect("comes up");
    let (url, deliveries) = receiver().await;
    let secret = ring.folder().join("secret");
    std::fs::write(&secret, SECRET).expect("writes");
    let put = ["vault", "put", "webhook/test", "--file", &secret.display().to_string()];
    assert!(causeway(&ring.nodes[0].data_dir, &put).expect("runs").status.success());

    let operations = vec![("topics", Some("operations".to_owned()))];
    let mut watch = client.events("/v1/watch", operations, None).await.expect("a stream");
    let wanted = json!({ "adapter": "cloud", "verb": "provision", "pool": "vms", "class": "small", "need": amount(1),
        "webhook": { "url": url, "secret": "webhook/test" } });
    let made = begin(&client, wanted.clone(), "web-1").await.expect("is accepted");
    let again = begin(&client, wanted.clone(), "web-1").await.expect("the same");
    assert_eq!((&made["id"], &made["resource"]), (&again["id"], &again["resource"]));
    let mut other = wanted.clone();
    other["need"] = amount(2);
    assert_eq!(begin(&client, other, "web-1").await.expect_err("another request").exit() as u8, 5);
    let done = over(&ring, &made).await;
    assert_eq!((&done["state"], &done["machine"]["state"]), (&json!("done"), &json!("ready")), "{done}");

    let notified = async {
        loop {
            let event = watch.next().await.expect("the stream stays open").expect("an event");
            if event.kind == "operation" && event.data["id"] == made["id"] && event.data["state"] == "done" {
                return;
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, notified).await.expect("watchers receive the end");

    let machines = || {
        let listed = causeway(&ring.nodes[0].data_dir, &["resource", "machines", "-o", "name"]).expect("runs");
        String::from_utf8_lossy(&listed.stdout).trim().to_owned()
    };
    assert_eq!(json!(machines()), made["resource"]);
    let on = |verb: &str| json!({ "adapter": "cloud", "verb": verb, "resource": made["resource"] });
    let mut modify = on("modify");
    modify["need"] = amount(2);
    let mut all = Vec::new();
    for (key, body) in [("m", modify), ("s", on("stop")), ("b", on("start")), ("r", on("release"))] {
        all.push(begin(&client, body, key).await.expect("is accepted"));
    }
    for (operation, state) in all.iter().zip(["ready", "stopped", "ready", "released"]) {
        let done = over(&ring, operation).await;
        assert_eq!((&done["state"], &done["machine"]["state"]), (&json!("done"), &json!(state)), "{done}");
    }
    assert_eq!(machines(), "", "it was released");
    let lost = begin(&client, on("start"), "late").await.expect("is accepted");
    assert_eq!(over(&ring, &lost).await["reason"]["code"], "run_lost");
    let page = client.get("/v1/operations", vec![("limit", Some("4".to_owned()))]).await.expect("a page");
    assert_eq!((items(&page).len(), &page["total"], &items(&page)[0]["id"]), (4, &json!(6), &lost["id"]));

    for (field, body) in [
        ("verb", json!({ "adapter": "cloud", "verb": "melt", "resource": made["resource"] })),
        ("adapter", json!({ "adapter": "nowhere", "verb": "release", "resource": made["resource"] })),
        ("resource", json!({ "adapter": "cloud", "verb": "release" })),
        ("pool", json!({ "adapter": "cloud", "verb": "provision", "pool": "main", "class": "x", "need": amount(1) })),
        (
            "webhook",
            json!({ "adapter": "cloud", "verb": "release", "resource": made["resource"],
            "webhook": { "url": "http://example.org/", "secret": "webhook/test" } }),
        ),
    ] {
        let refused = begin(&client, body, field).await.expect_err("is refused").to_string();
        assert!(refused.contains(field), "{field}: {refused}");
    }

    // The first delivery got a 500 and was retried. Every delivery is signed.
    let notified = || async {
        deliveries.lock().expect("the lock is not poisoned").iter().skip(1).any(|(_, _, body)| {
            serde_json::from_slice::<Value>(body).is_ok_and(|view| view["id"] == made["id"] && view["state"] == "done")
        })
    };
    ring.wait_until("the webhook receives the end", notified).await;
    let deliveries = deliveries.lock().expect("the lock is not poisoned");
    assert!(deliveries.len() >= 2);
    for (timestamp, signature, body) in deliveries.iter() {
        assert_eq!(*signature, sign(SECRET.as_bytes(), *timestamp, body));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn capacity_is_reserved_refused_when_exhausted_and_released() {
    let programs = Programs::new().expect("a folder");
    let program = programs.copy("causeway-adapter-fake", 1).expect("copies");
    // `estimate`: others may use the platform too.
    let ring = start(&programs, &program, &POOL.replace("held", "estimate")).await;
    let client = ring.client(0).expect("runs");
    e2e::bench::plugins::up(&ring, "cloud").await.expect("comes up");
    let mut wanted = json!({ "adapter": "cloud", "verb": "reserve", "pool": "vms", "class": "small" });
    wanted["need"] = amount(4);
    let refused =
        begin(&client, wanted.clone(), "endless").await.expect_err("a reservation needs a duration").to_string();
    assert!(refused.contains("ttl_s"), "{refused}");
    wanted["ttl_s"] = json!(600);
    // There are two servers, and each reservation takes one.
    let mut kept = Vec::new();
    for (key, state) in [("a", "done"), ("b", "done"), ("c", "failed")] {
        let begun = begin(&client, wanted.clone(), key).await.expect("is accepted");
        kept.push(over(&ring, &begun).await);
        assert_eq!(kept[kept.len() - 1]["state"], state, "{kept:?}");
    }
    assert_eq!(kept[0]["machine"]["state"], "ready");
    assert_eq!(kept[2]["reason"]["code"], "no_capacity_now");
    let is_full = |pool: &Value| pool["name"] == "vms" && pool["classes"][0]["free"]["cpu_milli"] == 0;
    ring.wait_for(0, "/v1/pools?own=true", |page| items(page).iter().any(is_full)).await;
    // Repeat through the CLI. Released capacity can be reserved again, but only once.
    let file = ring.folder().join("capacity.yaml");
    std::fs::write(&file, wanted.to_string()).expect("writes");
    let file = file.display().to_string();
    let resource = kept[0]["resource"].as_str().expect("an id");
    for (arguments, code, state) in [
        (["unreserve", "cloud", resource, "--wait"], 0, "done"),
        (["reserve", file.as_str(), "--wait", "--quiet"], 0, "done"),
        (["reserve", file.as_str(), "--wait", "--quiet"], 1, "failed"),
    ] {
        let arguments = [&["-o", "json", "resource"][..], &arguments[..]].concat();
        let output = causeway(&ring.nodes[0].data_dir, &arguments).expect("runs");
        let operation: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        assert_eq!(
            (output.status.code(), &operation["state"]),
            (Some(code), &json!(state)),
            "{arguments:?}: {output:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operation_outlives_kills_of_the_node_and_waits_for_its_platform() {
    let programs = Programs::new().expect("a folder");
    let program = programs.copy("causeway-adapter-fake", 1).expect("copies");
    let hidden = program.with_extension("hidden");
    let mut ring = {
        let text = entry("cloud", &program, "{}").expect("an entry");
        std::fs::rename(&program, &hidden).expect("hides");
        let extra = programs.section() + "quarantine_ms = 1000\n" + &text + POOL;
        let options = RingOptions { nodes: 1, backend: "fake", extra, ..RingOptions::default() };
        Ring::start(options).await.expect("starts")
    };
    let client = ring.client(0).expect("runs");
    let body = json!({ "adapter": "cloud", "verb": "provision", "pool": "vms", "class": "small", "need": amount(1) });
    let made =
        begin(&client, body.clone(), "one").await.expect("the operation is accepted whatever its platform's state");
    ring.kill_and_restart(0).await.expect("comes back");
    let client = ring.client(0).expect("runs");
    let again = begin(&client, body, "one").await.expect("the same operation after the kill");
    assert_eq!((&again["id"], &again["state"]), (&made["id"], &json!("working")));
    std::fs::rename(&hidden, &program).expect("is installed");
    let done = over(&ring, &made).await;
    assert_eq!((&done["state"], &done["machine"]["state"]), (&json!("done"), &json!("ready")), "{done}");
    let page = client.get("/v1/operations", vec![]).await.expect("a page");
    assert_eq!(page["total"], 1);
    ring.kill_and_restart(0).await.expect("comes back");
    let client = ring.client(0).expect("runs");
    let path = format!("/v1/operations/{}", made["id"].as_str().expect("an id"));
    assert_eq!(client.get(&path, vec![]).await.expect("answers")["state"], "done");
}

/// Repeats `requests` until `enough` returns true, and asserts that each gets `status`.
async fn keep_sending(requests: &[reqwest::RequestBuilder], status: u16, enough: impl Fn(Duration) -> bool) {
    let begun = Instant::now();
    let send = || async {
        for request in requests {
            let answer = request.try_clone().expect("no stream").send().await.expect("answers");
            assert_eq!(answer.status().as_u16(), status, "{request:?}");
        }
        enough(begun.elapsed())
    };
    until(WAIT_TIMEOUT, send).await.expect("the condition is met");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_callback_triggers_a_poll_and_repeated_forged_or_late_ones_change_nothing() {
    const TOKEN: &str = "7f3c9a1e5b8d2f604c7a9e1b3d5f8a20";
    const OTHERS: &str = "02a8f5d3b1e9a7c406f2d8b5e1a9c3f7";
    let cloud = cloud_of(1).await;
    cloud.lock().builds_slowly = true;
    let ring = node_over(&cloud, None).await.expect("starts");
    ring.put_secret(0, "callback/cloud", TOKEN.as_bytes()).expect("is kept");
    ring.put_secret(0, "callback/fake", OTHERS.as_bytes()).expect("is kept");
    let client = ring.client(0).expect("runs");
    in_step(&client, &cloud).await.expect("its pool is there");
    let node = NodeFile::read(&ring.nodes[0].data_dir.join("node.json")).expect("it runs");
    let http = reqwest::Client::new();
    let post = |path: &str| http.post(format!("{}/v1/{path}", node.url));
    let good = [
        post("callbacks/cloud")
            .bearer_auth(TOKEN)
            .json(&json!({ "event_type": "instance.create.end", "state": "active" })),
        post(&format!("callbacks/cloud?try=2&token={TOKEN}"))
            .header("content-type", "text/xml")
            .body(vec![0xff; 50_000]),
        post("callbacks/cloud").bearer_auth(TOKEN),
    ];
    let wanted = json!({ "adapter": "cloud", "verb": "provision", "pool": "vms", "class": "c256-m976-d1000",
        "image": "debian", "need": amount(1) });
    let made = begin(&client, wanted.clone(), "slow").await.expect("is accepted");
    let path = format!("/v1/operations/{}", made["id"].as_str().expect("an id"));
    let now = || async { client.get(&path, vec![]).await.expect("answers") };
    ring.wait_until("a server is created", || async { !cloud.lock().servers.is_empty() }).await;
    // Exclude the plugin's periodic polls, which query the whole site.
    let polls = || -> u64 {
        cloud.lock().lookups.iter().filter(|(tag, _)| !tag.starts_with("causeway-site-")).map(|(_, times)| times).sum()
    };

    // Repeated false callbacks trigger one poll per second. Each poll doubles the node's own interval, up to 30 s, so
    // by itself it would poll at most 12 times before the wait's deadline.
    let (before, begun) = (polls(), Instant::now());
    keep_sending(&good, 202, |_| polls() >= before + 14).await;
    assert!(begun.elapsed() >= Duration::from_secs(6), "14 polls took only {:?}", begun.elapsed());
    assert_eq!(now().await["state"], "working");

    let forged = [
        post("callbacks/cloud"),
        post("callbacks/cloud?token="),
        post("callbacks/cloud").bearer_auth(OTHERS),
        post("callbacks/cloud").bearer_auth(format!("{TOKEN}0")),
        post("callbacks/cloud").bearer_auth(read_key(&node.api_key_file).expect("a key").as_str()),
        post("callbacks/nowhere").bearer_auth(TOKEN),
        post("operations").bearer_auth(TOKEN).json(&wanted),
        http.get(format!("{}{path}", node.url)).bearer_auth(TOKEN),
    ];
    // Meanwhile, the polls triggered by valid callbacks finish.
    keep_sending(&forged, 401, |time| time.as_secs() >= 2).await;
    let before = polls();
    keep_sending(&forged, 401, |time| time.as_secs() >= 3).await;
    assert!(polls() <= before + 1, "only the last valid callback may still cause a poll");

    cloud.lock().servers.get_mut("s1").expect("was made")["status"] = json!("ACTIVE");
    keep_sending(&good[..1], 202, |_| true).await;
    let called_back = Instant::now();
    ring.wait_for(0, &path, has("/state", "done")).await;
    timing::record("ending an operation after its callback", called_back.elapsed(), Duration::from_secs(10));

    let (done, before) = (now().await, polls());
    keep_sending(&good, 202, |time| time.as_millis() >= 1_500).await;
    assert_eq!((now().await, polls()), (done, before), "late callbacks change nothing");
    assert_eq!(cloud.lock().asked.len(), 1);

    let too_long = vec![b'x'; node_config::HttpConfig::default().body_bytes_max + 1];
    keep_sending(&[post("callbacks/cloud").bearer_auth(TOKEN).body(too_long)], 413, |_| true).await;
    ring.put_secret(0, "callback/cloud", OTHERS.as_bytes()).expect("is replaced");
    keep_sending(&good[2..], 401, |_| true).await;
}
