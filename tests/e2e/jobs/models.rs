//! Models as inputs, from a mock of both hubs. `make models` takes a real one.

use super::hub::{COMMITS, Fault, Hub, TOKEN, WEIGHT_BYTES, WEIGHTS, content, sha256};
use crate::money::tariffs::prints;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, command, ended, history, output, shell_task, submit};
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

/// Lists the model's files, and prints its configuration and the hash of its weights.
const DESCRIBE: &str = "cd m; { find . -type f | LC_ALL=C sort | xargs -d'\\n'; cat config.json; echo; \
    cat weights/* | sha256sum | cut -c-64; } > \"$OLDPWD/out\"";
const ALL_FILES: &str = "./config.json ./onnx/model.onnx ./weights/model.safetensors ./说明 #1.md";

fn described(files: &str, repository: &str, commit: usize) -> String {
    format!("{files}\n{{\"v\":{}}}\n{}\n", commit + 1, sha256(&content(repository, commit, WEIGHTS)))
}

fn task(from: &str, region: &str) -> Value {
    let mut task = shell_task("model", DESCRIBE, &[region]);
    (task["inputs"], task["retry"]) = (json!([{ "path": "m", "from": from }]), json!({ "max_attempts": 1 }));
    task
}

/// Runs a task of r0. Returns its file `out`, or else why it was refused or failed.
pub(super) async fn run(ring: &Ring, project: &str, task: &Value, limit: Duration) -> String {
    let client = ring.client(0).unwrap().in_project(Some(project.to_owned()));
    let accepted = match submit(&client, task, &rand::random::<u64>().to_string()).await {
        Ok(accepted) => accepted,
        Err(error) => return format!("refused: {error} {error:?}"),
    };
    let id = accepted["id"].as_str().unwrap();
    let done = ended(&client, id, limit).await.unwrap();
    let record = format!("{done} {:?}", history(&client, id).await.unwrap());
    assert!(!record.contains(TOKEN), "{record}");
    if done["state"] != "succeeded" {
        return format!("failed: {record}");
    }
    ring.wait_until("the output arrives", || async { output(&client, &done, "out").await.is_ok() }).await;
    String::from_utf8(output(&client, &done, "out").await.unwrap()).unwrap()
}

pub(super) async fn assert_says(ring: &Ring, project: &str, task: &Value, part: &str) {
    let result = run(ring, project, task, WAIT_TIMEOUT).await;
    let is_failure = result.starts_with("failed:") && !part.contains(' ');
    assert!(result.contains(part) && !is_failure, "expected {part:?} in {result}\n{task}");
}

fn set_secret(ring: &Ring, project: &str, name: &str, value: &str) {
    let mut set = command(&ring.nodes[0].data_dir, &["secret", "set", name, "--project", project]).unwrap();
    let mut set = set.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    set.stdin.take().unwrap().write_all(value.as_bytes()).unwrap();
    assert!(set.wait().unwrap().success());
}

/// Two regions, each with its own mirror.
async fn start() -> (Ring, [Hub; 2]) {
    let hubs = [Hub::start(), Hub::start()];
    let section = |hub: &Hub| format!("[models]\nhf_endpoint = '{0}'\nmodelscope_endpoint = '{0}'", hub.url);
    let options = RingOptions { nodes: 2, each: hubs.iter().map(section).collect(), ..RingOptions::default() };
    (Ring::start(options).await.unwrap(), hubs)
}

fn assert_no_violations(hubs: &[Hub]) {
    for hub in hubs {
        assert_eq!(hub.state().violations, Vec::<String>::new());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pinned_model_is_downloaded_once_for_a_region_and_starts_while_the_hub_is_down() {
    let (mut ring, hubs) = start().await;
    let [home, mirror] = &hubs;
    let (open, first) = (task("hf://acme/open", "r1"), described(ALL_FILES, "open", 0));
    // The branch has moved on at the mirror, but the origin's commit counts.
    mirror.state().head = 1;
    mirror.state().faults = [Fault::Break, Fault::Expired, Fault::Limit, Fault::Corrupt].into();
    futures::future::join_all([(); 3].map(|()| assert_says(&ring, "default", &open, &first))).await;
    assert_eq!(mirror.state().downloads, [0, WEIGHT_BYTES / 3, 0], "it resumes, and starts over after a wrong hash");
    assert!(home.state().downloads.is_empty());

    for hub in &hubs {
        hub.state().is_down = true;
    }
    ring.kill_and_restart(1).await.unwrap();
    ring.all_see_all().await.unwrap();
    assert_says(&ring, "default", &open, &first).await;
    assert_says(&ring, "default", &task("hf://acme/open@v9", "r1"), "cannot look up").await;
    for hub in &hubs {
        hub.state().is_down = false;
    }

    home.state().head = 1;
    let mut chosen = open.clone();
    chosen["inputs"][0]["include"] = json!(["*.json", "weights/", "*.onnx"]);
    chosen["inputs"][0]["exclude"] = json!(["onnx/*"]);
    assert_says(&ring, "default", &chosen, &described("./config.json ./weights/model.safetensors", "open", 1)).await;
    assert_says(&ring, "default", &task(&format!("hf://acme/open@{}", COMMITS[0]), "r1"), &first).await;
    assert_eq!(mirror.state().downloads.len(), 4);
    let second = described(ALL_FILES, "open", 1);
    assert_says(&ring, "default", &task("hf://acme/open@refs/pr/1", "r0"), &second).await;
    mirror.state().faults = [Fault::Break].into();
    assert_says(&ring, "default", &task("modelscope://acme/open", "r1"), &second).await;
    assert_says(&ring, "default", &task("hf://datasets/acme/open", "r1"), &described(ALL_FILES, "dataset", 0)).await;

    chosen["inputs"][0]["include"] = json!(["*.gguf"]);
    assert_says(&ring, "default", &chosen, "no file matches").await;
    for from in ["hf://acme/open@v9", "modelscope://acme/open@v9"] {
        assert_says(&ring, "default", &task(from, "r1"), "no such branch").await;
    }
    assert_no_violations(&hubs);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cached_model_reaches_only_projects_whose_token_has_access() {
    let (ring, hubs) = start().await;
    for (project, token) in [("with", Some(TOKEN)), ("wrong", Some("hf_other")), ("without", None)] {
        prints(&ring, 0, &format!("project create {project}"), 0, "");
        for name in ["HF_TOKEN", "MODELSCOPE_API_TOKEN"] {
            token.inspect(|token| set_secret(&ring, project, name, token));
        }
    }
    assert_says(&ring, "with", &task("hf://acme/open", "r1"), &described(ALL_FILES, "open", 0)).await;
    assert_eq!(hubs.each_ref().map(|hub| hub.state().tokens_seen), [0, 0], "a public model needs no token");

    for (from, why) in
        [("hf://acme/gated", "gated"), ("hf://acme/private", "private"), ("modelscope://acme/private", "private")]
    {
        let (task, expected) = (task(from, "r1"), described(ALL_FILES, why, 0));
        assert_says(&ring, "with", &task, &expected).await;
        assert_says(&ring, "without", &task, &format!("it is {why}")).await;
        assert_says(&ring, "wrong", &task, &format!("it is {why}")).await;
        for hub in &hubs {
            hub.state().is_down = true;
        }
        assert_says(&ring, "with", &task, &expected).await;
        assert_says(&ring, "without", &task, "cannot look up").await;
        assert_says(&ring, "wrong", &task, "cannot look up").await;
        for hub in &hubs {
            hub.state().is_down = false;
        }
    }
    let gated = task("hf://acme/gated", "r1");
    hubs[0].state().is_revoked = true;
    assert_says(&ring, "with", &gated, "it is gated").await;
    hubs[0].state().is_down = true;
    assert_says(&ring, "with", &gated, "cannot look up").await;
    assert_no_violations(&hubs);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "downloads 269 MB from huggingface.co; run it with `make models`"]
async fn a_real_model_is_downloaded_and_verified() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let mut task = task("hf://HuggingFaceTB/SmolLM2-135M-Instruct@12fd25f77366fa6b3b4b768ec3050bf629380bac", "r0");
    task["inputs"][0]["include"] = json!(["*.json", "model.safetensors"]);
    let hash = "5af571cbf074e6d21a03528d2330792e532ca608f24ac70a143f6b369968ab8c";
    for (name, script, expected) in [
        ("download", "wc -c < m/model.safetensors > out", "269060552"),
        ("cached", "wc -c < m/model.safetensors > out", "269060552"),
        ("hashed", "sha256sum m/model.safetensors > out", hash),
    ] {
        (task["command"][2], task["resources"]["cpu"]) = (json!(script), json!(1));
        let began = Instant::now();
        let result = run(&ring, "default", &task, Duration::from_secs(1800)).await;
        assert!(result.starts_with(expected), "{result}");
        println!("{name}: {:?}", began.elapsed());
    }
}
