//! URL inputs and S3 outputs, against SeaweedFS. The test reads and writes objects through its filer, not through S3.

use adapter_files::ranks::Rank;
use adapter_files::remote::{Settings, UploadingRun, upload_of_rank};
use cpi::ids::{ContentDigest, Epoch, Fence, MemberId, TaskId};
use cpi::run::RunId;
use cpi::task::job::Upload;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, command, ended, history, output, shell_task, submit, until};
use e2e::s3::{KEY_ID, S3Server, SECRET};
use futures::StreamExt as _;
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

const ODD_KEYS: [&str; 4] = ["语料/第一 章.txt", "a+b &c=100%.txt", "what?#;[x].txt", "deep/er/empty"];
/// More than one page of a listing.
const SHARDS: usize = 1010;
const OFFLINE_POOL: &str = r#"[[pools]]
name = "offline"
backend = "local"
network = "none"
class = "GC"
identifiers = ["{identifier}"]
firmness = "held"
price = { currency = "", cpu_core_hour_micro = 0 }
[[pools.classes]]
name = "std-8"
cpu_model = "INX8480P"
servers = 1
per_server = { cpu_milli = 8000, memory_bytes = 34359738368, storage_bytes = 214748364800, chip_milli = 0 }
"#;

/// Forwards to a port, and breaks each connection after 7 MB in either direction, `breaks` times. Returns its URL.
fn flaky_proxy(port: u16, breaks: &Arc<AtomicU32>) -> String {
    let (listener, breaks) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::clone(breaks));
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let far = TcpStream::connect(("127.0.0.1", port)).unwrap();
            for (from, mut to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                let breaks = Arc::clone(&breaks);
                std::thread::spawn(move || {
                    let take_one = || breaks.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
                    if std::io::copy(&mut (&from).take(7_000_000), &mut to).is_ok_and(|bytes| bytes < 7_000_000)
                        || take_one().is_err()
                    {
                        let _ = std::io::copy(&mut &from, &mut to);
                    }
                    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
                });
            }
        }
    });
    url
}

fn set_secret(ring: &Ring, name: &str, value: &str) {
    let mut set = command(&ring.nodes[0].data_dir, &["secret", "set", name]).unwrap();
    let mut set = set.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    set.stdin.take().unwrap().write_all(value.as_bytes()).unwrap();
    assert!(set.wait().unwrap().success());
}

fn task(script: &str, inputs: Value) -> Value {
    let mut task = shell_task("objects", script, &["r1"]);
    task["resources"] = json!({ "cpu": "1", "memory": "256 MiB", "storage": "100 MiB" });
    task["retry"] = json!({ "max_attempts": 1 });
    task["inputs"] = inputs;
    task
}

fn fetching(from: &str) -> Value {
    task("cp in out", json!([{ "path": "in", "from": from }]))
}

/// Runs a task, and returns its file `out` or else its reason.
async fn run(ring: &Ring, task: &Value) -> String {
    let client = ring.client(0).unwrap();
    let accepted = submit(&client, task, &rand::random::<u64>().to_string()).await.unwrap();
    let id = accepted["id"].as_str().unwrap();
    let done = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    let record = format!("{done} {:?}", history(&client, id).await.unwrap());
    assert!(![SECRET, "test-key", "X-Amz"].iter().any(|secret| record.contains(secret)), "{record}");
    if done["state"] != "succeeded" {
        return format!("{}: {}", done["reason"]["code"].as_str().unwrap(), done["reason"]["detail"].as_str().unwrap());
    }
    ring.wait_until("the output arrives", || async { output(&client, &done, "out").await.is_ok() }).await;
    String::from_utf8(output(&client, &done, "out").await.unwrap()).unwrap()
}

async fn assert_ends(ring: &Ring, task: Value, start: &str, part: &str) {
    let result = run(ring, &task).await;
    assert!(result.starts_with(start) && result.contains(part), "{result}\n{task}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_move_between_the_store_and_a_run_with_the_runs_own_rights() {
    let server = S3Server::start().unwrap();
    let pools = vec![Some(OFFLINE_POOL.replace("{identifier}", &e2e::ring::identifier(0, 0)))];
    let ring = Ring::start(RingOptions { nodes: 2, pools, ..RingOptions::default() }).await.unwrap();
    until(WAIT_TIMEOUT, || server.put("public/hello", b"hello".into())).await.unwrap();
    let hello = format!("{}/public/hello", server.url());
    let is_served = || async { server.http.get(&hello).send().await.is_ok_and(|got| got.status().is_success()) };
    until(WAIT_TIMEOUT, is_served).await.unwrap();
    let content = |key: &str| if key.ends_with("empty") { Vec::new() } else { key.into() };
    let keys = (0..SHARDS).map(|shard| format!("shards/{shard}")).chain(ODD_KEYS.map(String::from));
    let put = |key: String| {
        let server = &server;
        // The server can refuse a write while it allocates a new bucket's volumes.
        let (path, content) = (format!("corpus/2026/{key}"), content(&key));
        async move { until(WAIT_TIMEOUT, || server.put(&path, content.clone())).await.unwrap() }
    };
    futures::stream::iter(keys).for_each_concurrent(8, put).await;

    // Without secrets, and with the network of the run's pool.
    let mut offline = fetching(&hello);
    offline["placement"]["regions"] = json!(["r0"]);
    let mut wrong = fetching(&hello);
    wrong["inputs"][0]["digest"] = json!(ContentDigest::of(b"other").to_string());
    let [mut public, mut private] = ["s3://public/hello", "s3://corpus/2026/"].map(fetching);
    let mut refused = task("exit 3", json!([]));
    refused["outputs"] = json!([{ "path": "model", "to": "s3://corpus/model" }]);
    for task in [&mut public, &mut private, &mut refused] {
        task["env"] = json!({ "AWS_ENDPOINT_URL": server.url() });
    }
    tokio::join!(
        assert_ends(&ring, fetching(&hello), "hello", ""),
        assert_ends(&ring, offline, "transfer_failed", "cannot connect"),
        assert_ends(&ring, wrong, "input_corrupt", "the task expects"),
        assert_ends(&ring, public, "hello", ""),
        assert_ends(&ring, private, "object_missing", "anonymous"),
        assert_ends(&ring, refused, "object_missing", "cannot write to s3://corpus/model"),
    );

    // A prefix in and a folder out, through connections that break.
    let breaks = Arc::new(AtomicU32::new(2));
    set_secret(&ring, "AWS_ENDPOINT_URL", &flaky_proxy(server.port(), &breaks));
    set_secret(&ring, "AWS_ACCESS_KEY_ID", "test-key");
    set_secret(&ring, "AWS_SECRET_ACCESS_KEY", SECRET);
    let script =
        "echo $(cat data/shards/* | wc -c) $AWS_SECRET_ACCESS_KEY > out; rm -r data/shards; seq 3000000 > data/model";
    let mut copying = task(script, json!([{ "path": "data", "from": "s3://corpus/2026/" }]));
    copying["outputs"] = json!(["out", { "path": "data/", "to": "s3://corpus/结果/" }]);
    let shard_bytes: usize = (0..SHARDS).map(|shard| format!("shards/{shard}").len()).sum();
    assert_eq!(run(&ring, &copying).await, format!("{shard_bytes}\n"), "the command does not get the credentials");
    for key in ODD_KEYS {
        assert_eq!(server.get(&format!("corpus/结果/{key}")).await.unwrap(), content(key), "{key}");
    }
    let model = ContentDigest::of((1..=3_000_000).map(|line| format!("{line}\n")).collect::<String>().as_bytes());
    assert_eq!(ContentDigest::of(&server.get("corpus/结果/model").await.unwrap()), model);
    assert_eq!(breaks.swap(2, Ordering::SeqCst), 0, "the upload was interrupted twice");
    let hashing = task("sha256sum < in > out", json!([{ "path": "in", "from": "s3://corpus/结果/model" }]));
    assert_ends(&ring, hashing, &model.hex(), "").await;
    assert_eq!(breaks.load(Ordering::SeqCst), 0, "the download was interrupted twice");

    let mut unwritten = task("touch out", json!([]));
    unwritten["outputs"] = json!([{ "path": "*.pt", "to": "s3://corpus/none/" }]);
    let mut small = fetching("s3://corpus/结果/model");
    small["resources"]["storage"] = json!("1 MiB");
    let mut small_for_prefix = fetching("s3://corpus/结果/");
    small_for_prefix["resources"]["storage"] = json!("1 MiB");
    tokio::join!(
        assert_ends(&ring, small_for_prefix, "start_failed: s3://corpus/结果/: ", "`resources.storage` to 22 MiB"),
        assert_ends(&ring, fetching("s3://corpus/absent"), "object_missing", "s3://corpus/absent: "),
        assert_ends(&ring, fetching("s3://corpus/absent/"), "object_missing", "no object has this prefix"),
        assert_ends(&ring, fetching("s3://corpus/2026"), "object_missing", "end the URL with /"),
        assert_ends(&ring, unwritten, "output_missing", "*.pt"),
        assert_ends(&ring, small, "start_failed", "`storage`"),
    );
}

/// Uploads `content` to `s3://results/KEY` as a run of `task` would whose fence is above any that the ring gives.
async fn upload_as_successor(server: &S3Server, task: TaskId, rank: Option<u32>, key: &str, content: Vec<u8>) {
    let fence = Fence { epoch: Epoch { counter: 99, member: MemberId(1) }, attempt: 1 };
    let env =
        [("AWS_ENDPOINT_URL", server.url().as_str()), ("AWS_ACCESS_KEY_ID", KEY_ID), ("AWS_SECRET_ACCESS_KEY", SECRET)]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let run = UploadingRun { key: RunId { task, fence }, job: task, lease_until: Arc::default() };
    let settings = Settings { env: env.into(), run: Some(run), ..Settings::default() };
    let upload = Upload { path: "file".to_owned(), to: format!("s3://results/{key}"), optional: false };

    let send = move || {
        let root = tempfile::tempdir().unwrap();
        let rank = rank.map(Rank::begin);
        std::fs::write(root.path().join("file"), content).unwrap();
        upload_of_rank(root.path(), &[upload], rank, &settings, &mut |_| (), &|_| ())
    };
    tokio::task::spawn_blocking(send).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_superseded_run_nor_another_rank_replaces_an_object() {
    let server = S3Server::start().unwrap();
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    server.create_bucket("results").await.unwrap();
    for (name, value) in
        [("AWS_ENDPOINT_URL", &*server.url()), ("AWS_ACCESS_KEY_ID", KEY_ID), ("AWS_SECRET_ACCESS_KEY", SECRET)]
    {
        set_secret(&ring, name, value);
    }

    // The run keeps its lease and learns of no successor, like one whose backend cannot freeze it.
    let mut old = task("echo old > model; echo waiting; until [ -e go ]; do sleep 0.05; done", json!([]));
    old["outputs"] = json!([{ "path": "model", "to": "s3://results/model" }]);
    let client = ring.client(0).unwrap();
    let accepted = submit(&client, &old, "old").await.unwrap();
    let id = accepted["id"].as_str().unwrap();
    ring.wait_for_output(0, &format!("task logs {id}"), "waiting").await;
    upload_as_successor(&server, id.parse().unwrap(), None, "model", b"new".into()).await;
    command(&ring.nodes[0].data_dir, &["exec", id, "--", "touch", "go"]).unwrap().output().unwrap();

    let done = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    assert!(done["reason"]["detail"].as_str().is_some_and(|detail| detail.contains("a later run")), "{done}");
    assert_eq!(server.get("results/model").await.unwrap(), b"new");

    // Rank 0 comes last, and has the server copy the object that it replaces.
    for (name, length) in [("small 章", 10), ("medium", 9 << 20), ("large", 17 << 20)] {
        for rank in [1, 2, 0] {
            upload_as_successor(&server, TaskId([1; 16]), Some(rank), &format!("p/{name}"), vec![rank as u8; length])
                .await;
        }
        for (rank, folder) in (0..).zip(["p", "p/.causeway-ranks/1", "p/.causeway-ranks/2"]) {
            let content = server.get(&format!("results/{folder}/{name}")).await.unwrap();
            assert!(content == vec![rank; length], "{folder}/{name}");
        }
    }
}
