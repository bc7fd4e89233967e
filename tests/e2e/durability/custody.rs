//! Custody with real processes: a task survives the loss of its origin and has exactly one result.

use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, files_below, has, history, holds, input, output, shell_task,
    submit, task_key, timers,
};
use futures::TryStreamExt as _;
use serde_json::{Value, json};

fn options() -> RingOptions {
    let extra = "[negotiation]\ndurability = \"quorum\"\n".to_owned();
    RingOptions { nodes: 4, extra, timers: &[timers::ADOPTION], ..RingOptions::default() }
}

/// Replaces a lost custodian within seconds. A slow restart can take as long, and a replaced origin never reclaims its task.
fn replacing_options() -> RingOptions {
    RingOptions { timers: &[timers::ADOPTION, timers::REPLACEMENT], ..options() }
}

/// Submits a task that runs on node 1 until a file `go` appears in its directory. Returns its ID and custodians.
async fn kept_task(ring: &Ring) -> (String, Vec<usize>) {
    kept_task_ending(ring, "printf 'one result' > out").await
}

/// Like `kept_task`, but runs `script` at the end.
async fn kept_task_ending(ring: &Ring, script: &str) -> (String, Vec<usize>) {
    let client = ring.client(0).expect("runs");
    let mut document = shell_task("kept", &format!("while [ ! -e go ]; do sleep 0.1; done; {script}"), &["r1"]);
    document["resources"]["storage"] = json!("100 MiB");
    document["max_runtime"] = json!("300s");
    let task = submit(&client, &document, "kept").await.expect("is accepted");
    assert_eq!(task["durability"], "quorum", "the task is on two disks before it is acknowledged: {task}");
    let custodians = task["custodians"].as_array().expect("a list");
    let number = |region: &Value| {
        region.as_str().and_then(|name| name[1..].parse::<usize>().ok()).expect("a region name such as r1")
    };
    let custodians: Vec<usize> = custodians.iter().map(number).collect();
    assert_eq!((custodians.len(), custodians[0]), (3, 0), "{task}");
    let id = task["id"].as_str().expect("it has an id").to_owned();
    ring.wait_for_state(0, &id, "running").await;
    (id, custodians)
}

/// A client of node `at` that decrypts the task as the holder of its ticket does. The origin must be up.
pub(crate) async fn with_key(ring: &Ring, at: usize, id: &str) -> node_cli::Client {
    let key = task_key(&ring.client(0).expect("runs"), id).await.expect("the origin issues a ticket");
    ring.client(at).expect("runs").with_task_key(Some(&key))
}

/// Freezes or resumes a node's process, to simulate a partition.
pub(crate) fn freeze(ring: &Ring, at: usize, on: bool) {
    use nix::sys::signal::{Signal, kill};
    let pid = nix::unistd::Pid::from_raw(ring.nodes[at].pid().expect("it runs") as i32);
    kill(pid, if on { Signal::SIGSTOP } else { Signal::SIGCONT }).expect("the node's process can be signalled");
}

/// Compares the origin's view of a task's first output with a custodian's, which has its encrypted name.
async fn assert_same_result(ring: &Ring, at_origin: &Value, at_custodian: &Value) {
    let key = task_key(&ring.client(0).expect("runs"), at_origin["id"].as_str().expect("an id")).await.expect("a key");
    let key = adapter_files::sealed::SealKey::from_text(&key).expect("a valid key");
    let digest = at_origin["artifacts"][0]["digest"].as_str().expect("an output").parse().expect("a digest");
    assert_eq!(at_custodian["artifacts"][0]["digest"], key.encrypted_name(&digest).to_string(), "one result");
}

/// Whether a custodian other than the origin manages the task.
pub(super) fn is_adopted(task: &Value) -> bool {
    task["holder"].as_str().is_some_and(|holder| holder != "r0")
}

/// Whether the origin has been replaced as a custodian of the task.
fn is_without_origin(task: &Value) -> bool {
    task["custodians"].as_array().is_some_and(|regions| !regions.contains(&json!("r0")))
}

/// Creates the `go` file that the node's runs are waiting for.
pub(crate) fn release(ring: &Ring, at: usize) {
    fn walk(folder: &std::path::Path) {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                let _ = std::fs::write(entry.path().join("go"), "");
                walk(&entry.path());
            }
        }
    }
    walk(&ring.nodes[at].data_dir.join("runs"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_outlives_its_origin_and_its_disk() {
    let mut ring = Ring::start(options()).await.expect("starts");
    let (id, custodians) = kept_task(&ring).await;
    let clients = [with_key(&ring, custodians[1], &id).await, with_key(&ring, custodians[2], &id).await];
    ring.nodes[0].kill().expect("dies");
    let folder = ring.nodes[0].data_dir.clone();
    std::fs::rename(&folder, folder.with_extension("gone")).expect("the data folder can be moved away");

    let path = format!("/v1/tasks/{id}");
    ring.wait_for(custodians[1], &path, is_adopted).await;
    release(&ring, 1);
    let mut digests = Vec::new();
    for client in &clients {
        let done = ended(client, &id, WAIT_TIMEOUT).await.expect("ends");
        assert_eq!(done["state"], "succeeded", "{done}\n{:?}", history(client, &id).await);
        assert_eq!((&done["origin"], &done["runs"]), (&json!("r0"), &json!(1)), "the run was not restarted: {done}");
        digests.push(done["artifacts"][0]["digest"].clone());
        let events = history(client, &id).await.expect("a history");
        assert_eq!(events.iter().filter(|event| event.starts_with("ended ")).count(), 1, "{events:?}");
        let honest = |event: &String| event.starts_with("resumed ") && event.contains("may be missing");
        assert!(events.iter().any(honest), "the history warns that events may be missing: {events:?}");
        ring.wait_until("the output reaches this node", || async { output(client, &done, "out").await.is_ok() }).await;
        assert_eq!(output(client, &done, "out").await.expect("is here"), b"one result");
    }
    assert_eq!(digests[0], digests[1], "one result");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_origin_recovers_its_task_with_one_result() {
    let mut ring = Ring::start(options()).await.expect("starts");
    let (id, custodians) = kept_task(&ring).await;
    let path = format!("/v1/tasks/{id}");
    ring.nodes[0].kill().expect("dies");
    ring.wait_for(custodians[1], &path, is_adopted).await;
    ring.nodes[0].start().expect("starts again");
    ring.ready(0).await.expect("comes back");
    let client = ring.client(0).expect("runs");
    ring.wait_for(0, &path, has("/holder", "r0")).await;
    release(&ring, 1);
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!((&done["state"], &done["runs"]), (&json!("succeeded"), &json!(1)), "{done}");
    ring.wait_until("the output reaches this node", || async { output(&client, &done, "out").await.is_ok() }).await;
    assert_eq!(output(&client, &done, "out").await.expect("is here"), b"one result");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_origin_does_not_produce_a_second_result() {
    let ring = Ring::start(options()).await.expect("starts");
    let (id, custodians) = kept_task(&ring).await;
    let other = with_key(&ring, custodians[1], &id).await;
    freeze(&ring, 0, true);
    ring.wait_for(custodians[1], &format!("/v1/tasks/{id}"), is_adopted).await;
    release(&ring, 1);
    let there = ended(&other, &id, WAIT_TIMEOUT).await.expect("ends without its origin");
    assert_eq!((&there["state"], &there["runs"]), (&json!("succeeded"), &json!(1)), "{there}");
    freeze(&ring, 0, false);
    let client = ring.client(0).expect("runs");
    let here = ended(&client, &id, WAIT_TIMEOUT).await.expect("its origin learns of the end");
    assert_eq!((&here["state"], &here["runs"]), (&json!("succeeded"), &json!(1)), "{here}");
    assert_same_result(&ring, &here, &there).await;
    let events = history(&client, &id).await.expect("a history");
    assert_eq!(events.iter().filter(|event| event.starts_with("ended ")).count(), 1, "{events:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_custodian_is_replaced_and_the_replacement_adopts_the_task() {
    let mut options = replacing_options();
    options.nodes = 5;
    let mut ring = Ring::start(options).await.expect("starts");
    let (id, custodians) = kept_task(&ring).await;
    let path = format!("/v1/tasks/{id}");
    // Permanently kill a custodian that is not the provider.
    let gone = *custodians[1..].iter().find(|at| **at != 1).expect("two others, and one provider");
    let name = format!("r{gone}");
    ring.nodes[gone].kill().expect("dies");
    let set = |task: &Value| -> Vec<String> {
        let all = task["custodians"].as_array().cloned().unwrap_or_default();
        all.iter().filter_map(|region| region.as_str().map(str::to_owned)).collect()
    };
    let is_replaced = |task: &Value| !set(task).contains(&name) && set(task).len() == 3;
    let kept = set(&ring.wait_for(0, &path, is_replaced).await);
    let number = |region: &String| region[1..].parse::<usize>().expect("a region name such as r1");
    let new = kept.iter().map(number).find(|at| !custodians.contains(at)).expect("one custodian is the replacement");
    // Wait until the replacement knows its role. Until then it needs a majority of the old set, two of which will be
    // dead.
    let name = format!("r{new}");
    ring.wait_for(new, &path, |task| set(task).contains(&name)).await;
    ring.nodes[0].kill().expect("dies");
    ring.wait_for(new, &path, is_adopted).await;
    release(&ring, 1);
    let done = ended(&ring.client(new).expect("runs"), &id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!((&done["state"], &done["runs"]), (&json!("succeeded"), &json!(1)), "{done}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_custodian_catches_up_and_local_tasks_are_not_replicated() {
    let ring = Ring::start(options()).await.expect("starts");
    let (id, custodians) = kept_task(&ring).await;
    let away = *custodians[1..].iter().find(|at| **at != 1).expect("two others, and one provider");
    freeze(&ring, away, true);
    release(&ring, 1);
    let client = ring.client(0).expect("runs");
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("two disks are enough");
    assert_eq!(done["state"], "succeeded", "{done}");
    freeze(&ring, away, false);
    let late = ended(&ring.client(away).expect("runs"), &id, WAIT_TIMEOUT).await.expect("it catches up");
    assert_same_result(&ring, &done, &late).await;
    assert_eq!(late["holder"], "r0", "an ended task is not adopted");

    let mut document = shell_task("alone", "printf x > out", &["r1"]);
    document["durability"] = json!("local");
    let alone = submit(&client, &document, "alone").await.expect("is accepted");
    assert_eq!((&alone["durability"], &alone["custodians"]), (&json!("local"), &json!(["r0"])), "{alone}");
    let id = alone["id"].as_str().expect("it has an id");
    assert_eq!(ended(&client, id, WAIT_TIMEOUT).await.expect("ends")["state"], "succeeded");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inputs_and_results_are_not_on_any_disk_in_plaintext_after_the_task_ends() {
    const INPUT: &str = "marker-71c0a9e5d2b8";
    // The run derives this text, so it does not appear in the task document.
    let result = INPUT.to_uppercase();
    let mut ring = Ring::start(options()).await.expect("starts");
    let client = ring.client(0).expect("runs");
    let content = format!("{INPUT}\n").repeat(15_000);
    let mut document = shell_task("sealed", "tr a-z A-Z < in > out; head -n 9 out", &["r1"]);
    document["inputs"] = json!([input(&client, "in", content.as_bytes()).await.expect("is taken")]);
    let task = submit(&client, &document, "sealed").await.expect("is accepted");
    let done = ended(&client, task["id"].as_str().expect("an id"), WAIT_TIMEOUT).await.expect("ends");
    assert_eq!(done["state"], "succeeded", "{done}");
    assert!(output(&client, &done, "out").await.expect("is here") == content.to_uppercase().as_bytes());
    let custodians = task["custodians"].as_array().expect("a list");
    let other = custodians.iter().filter_map(Value::as_str).find(|name| !["r0", "r1"].contains(name)).expect("a third");
    let other = ring.nodes.iter().position(|node| node.region == other).expect("the region is in this ring");
    let id = task["id"].as_str().expect("an id");
    let keeper = with_key(&ring, other, id).await;
    let done = ended(&keeper, id, WAIT_TIMEOUT).await.expect("ends");
    ring.wait_until("the output reaches the other custodian", || async { output(&keeper, &done, "out").await.is_ok() })
        .await;

    let folder = ring.folder().to_owned();
    let shown = || {
        let files = files_below(&folder).into_iter();
        let read = |file: &std::path::PathBuf| std::fs::read(file).unwrap_or_default();
        files.filter(|file| [INPUT, &result].iter().any(|marker| holds(&read(file), marker))).collect::<Vec<_>>()
    };
    // The run's directory is removed once the origin has the result.
    ring.wait_for_value("the removal of all plaintext", async || shown(), Vec::is_empty).await;
    for node in &mut ring.nodes {
        node.stop().await.expect("stops");
    }
    assert!(shown().is_empty(), "{:?}", shown());
    for at in [0, 1, other] {
        let kept = files_below(&ring.nodes[at].data_dir.join("artifacts/sha256"));
        let whole = |file: &std::path::PathBuf| file.metadata().is_ok_and(|about| about.len() > content.len() as u64);
        assert!(kept.iter().any(whole), "node {at} has no encrypted copy: {kept:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_task_runs_from_the_copy_of_its_input_when_its_origin_is_lost() {
    let mut ring = Ring::start(RingOptions { nodes: 3, ..options() }).await.expect("starts");
    let provider = ring.nodes[1].data_dir.clone();
    let pool = |verb| assert!(causeway(&provider, &["pool", verb, "main"]).expect("runs").status.success());
    pool("cordon");
    let origin = ring.client(0).expect("runs");
    let mut document = shell_task("copied", "cat in in > out", &["r1"]);
    document["inputs"] = json!([input(&origin, "in", b"42").await.expect("is taken")]);
    // A custodian that already has the plain content still needs the encrypted copy.
    input(&ring.client(2).expect("runs"), "in", b"42").await.expect("is taken");
    freeze(&ring, 2, true);
    let task = submit(&origin, &document, "copied").await.expect("is accepted");
    let id = task["id"].as_str().expect("it has an id");
    let path = format!("/v1/tasks/{id}");
    ring.wait_for(1, &path, has("/inputs_kept", "copied")).await;
    assert_eq!(origin.get(&path, vec![]).await.expect("is there")["inputs_kept"], "unconfirmed");
    freeze(&ring, 2, false);
    for at in [0, 1] {
        ring.wait_for(at, &path, |task| task["inputs_kept"] == "copied" && task["state"] == "pending").await;
    }

    let keeper = with_key(&ring, 1, id).await;
    ring.nodes[0].kill().expect("dies");
    pool("uncordon");
    let done = ended(&keeper, id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!(done["state"], "succeeded", "{done}\n{:?}", history(&keeper, id).await);
    ring.wait_until("the output reaches this node", || async { output(&keeper, &done, "out").await.is_ok() }).await;
    assert_eq!(output(&keeper, &done, "out").await.expect("is here"), b"4242");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_inputs_reach_one_custodian_and_a_run_starts_from_them_without_the_origin() {
    let mut ring = Ring::start(RingOptions { nodes: 3, ..options() }).await.expect("starts");
    let provider = ring.nodes[2].data_dir.clone();
    let pool = |verb| assert!(causeway(&provider, &["pool", verb, "main"]).expect("runs").status.success());
    pool("cordon");

    let origin = ring.client(0).expect("runs");
    let mut document = shell_task("large", "wc -c < in > out", &["r2"]);
    document["inputs"] = json!([input(&origin, "in", &vec![7; 65 << 20]).await.expect("is taken")]);
    document["resources"]["storage"] = json!("200 MiB");
    let task = submit(&origin, &document, "large").await.expect("is accepted");
    let id = task["id"].as_str().expect("it has an id");
    ring.wait_for(0, &format!("/v1/tasks/{id}"), has("/inputs_kept", "copied")).await;

    let keeper = with_key(&ring, 1, id).await;
    ring.nodes[0].kill().expect("dies");
    pool("uncordon");
    let done = ended(&keeper, id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!(done["state"], "succeeded", "{done}\n{:?}", history(&keeper, id).await);
    ring.wait_until("the output reaches this node", || async { output(&keeper, &done, "out").await.is_ok() }).await;
    assert_eq!(output(&keeper, &done, "out").await.expect("is here"), b"68157440\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_origin_receives_the_outcome_and_the_result() {
    let mut ring = Ring::start(replacing_options()).await.expect("starts");
    let (id, custodians) = kept_task(&ring).await;
    let path = format!("/v1/tasks/{id}");
    ring.nodes[0].kill().expect("dies");
    for at in &custodians[1..] {
        ring.wait_for(*at, &path, is_without_origin).await;
    }
    ring.nodes[0].start().expect("starts again");
    ring.ready(0).await.expect("comes back");
    let origin = ring.client(0).expect("runs");
    ring.wait_for(0, &path, is_without_origin).await;
    release(&ring, 1);
    let done = ended(&origin, &id, WAIT_TIMEOUT).await.expect("ends");
    assert!(done["state"] == "succeeded" && done["ended_at"].is_string(), "{done}");
    ring.wait_until("the output reaches this node", || async { output(&origin, &done, "out").await.is_ok() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_origin_that_missed_the_end_serves_all_results() {
    let mut ring = Ring::start(replacing_options()).await.expect("starts");
    // Larger than the limit for copies to custodians.
    // One byte more than custodians copy.
    let size_bytes: u64 = (64 << 20) + 1;
    let script = format!("echo last words; head -c {size_bytes} /dev/zero > out");
    let (id, custodians) = kept_task_ending(&ring, &script).await;
    ring.nodes[0].kill().expect("dies");
    let other = ring.client(custodians[1]).expect("runs");
    ring.wait_for(custodians[1], &format!("/v1/tasks/{id}"), is_without_origin).await;
    release(&ring, 1);
    assert_eq!(ended(&other, &id, WAIT_TIMEOUT).await.expect("ends")["state"], "succeeded");
    ring.nodes[0].start().expect("starts again");
    ring.ready(0).await.expect("comes back");
    let client = ring.client(0).expect("runs");
    ended(&client, &id, WAIT_TIMEOUT).await.expect("the origin learns the outcome");

    let folder = ring.folder().join("results");
    let arguments = ["task", "artifacts", &id, "--output", folder.to_str().expect("text")];
    let fetched = causeway(&ring.nodes[0].data_dir, &arguments).expect("runs");
    assert!(fetched.status.success(), "{fetched:?}");
    assert_eq!(std::fs::metadata(folder.join("out")).expect("is there").len(), size_bytes);
    let events = history(&client, &id).await.expect("a history");
    assert_eq!(events.iter().filter(|event| event.starts_with("ended ")).count(), 1, "{events:?}");
    for at in &custodians {
        let log = causeway(&ring.nodes[*at].data_dir, &["task", "logs", "-f", &id]).expect("runs");
        let expected = if *at == 0 { "last words\n" } else { "" };
        assert_eq!((log.status.success(), &log.stdout[..]), (*at == 0, expected.as_bytes()), "r{at}: {log:?}");
    }
    let (_, pieces) = other.bytes("/metrics", vec![]).await.expect("answers");
    let metrics = String::from_utf8(pieces.try_collect::<Vec<_>>().await.expect("arrives").concat()).expect("text");
    assert!(!metrics.contains("causeway_placements_total{"), "a custodian counted the placement: {metrics}");
}
