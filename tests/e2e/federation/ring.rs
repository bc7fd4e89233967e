//! Federations of real processes: tasks are placed, survive restarts and lost nodes, and impossible ones are refused
//! with reasons.

use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, Wait, causeway, command, ended, history, identifier, items, output, shell_task,
    submit, timers,
};
use node_cli::Extra;
use reqwest::Method;
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt as _, BufReader};

fn id_of(task: &Value) -> String {
    task["id"].as_str().expect("a task has an id").to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_run_in_an_undisturbed_federation() {
    let ring = Ring::start(RingOptions::production()).await.expect("starts");
    e2e::share!(
        &ring,
        [
            a_task_runs_in_the_required_region_and_returns_its_result,
            a_task_gets_its_volume_and_the_size_counts_as_storage,
            a_submissions_trace_id_appears_in_the_providers_log,
            an_impossible_task_gets_a_reason_from_each_region,
            logs_of_failed_attempts_are_readable_after_a_retry_succeeds,
            remote_logs_stream_while_the_task_runs,
            cancel_really_stops_the_run,
            super::paths::member_test_measures_the_paths_that_the_nodes_report,
            super::pending::a_refused_command_is_counted_and_logged_with_the_peer,
            super::releases::identifiers_of_later_versions_are_stored_and_resolved_unchanged
        ]
    )
    .await;
}

async fn a_task_runs_in_the_required_region_and_returns_its_result(ring: &Ring) {
    let client = ring.client(0).expect("runs");
    let document = shell_task("hello", "echo to the log; printf 'from %s' \"$CAUSEWAY_TASK\" > out", &["r2"]);
    let task = submit(&client, &document, "once").await.expect("is accepted");
    let id = id_of(&task);
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!((&done["state"], &done["place"]["region"]), (&json!("succeeded"), &json!("r2")), "{done}");
    assert_eq!(output(&client, &done, "out").await.expect("is here"), format!("from {id}").as_bytes());

    let again = submit(&client, &document, "once").await.expect("the same task");
    assert_eq!(id_of(&again), id);
    let logs = causeway(&ring.nodes[0].data_dir, &["task", "logs", &id]).expect("starts");
    assert_eq!(String::from_utf8_lossy(&logs.stdout), "to the log\n");
    // Cancelling an ended task needs no confirmation.
    let late = causeway(&ring.nodes[0].data_dir, &["task", "cancel", &id]).expect("starts");
    let printed = String::from_utf8_lossy(&late.stderr);
    assert!(
        late.status.success() && printed.contains("nothing was cancelled: the task ended as succeeded"),
        "{printed}"
    );
    let refused = causeway(&ring.nodes[0].data_dir, &["task", "status", "00000000000000000000000000"]).expect("starts");
    assert_eq!(refused.status.code(), Some(3), "{}", String::from_utf8_lossy(&refused.stderr));
}

async fn a_task_gets_its_volume_and_the_size_counts_as_storage(ring: &Ring) {
    let client = ring.client(0).expect("runs");
    let mut document = shell_task("spills", "echo much > tmp/spill/file && cat tmp/spill/file > out", &[]);
    document["volumes"] = json!([{ "name": "spill", "size": "2 GiB", "path": "tmp/spill" }]);
    let task = submit(&client, &document, "spills").await.expect("is accepted");
    let done = ended(&client, &id_of(&task), WAIT_TIMEOUT).await.expect("ends");
    assert_eq!(done["state"], "succeeded", "{done}");
    assert_eq!(output(&client, &done, "out").await.expect("is here"), b"much\n");
    document["volumes"][0]["size"] = json!("900 TiB");
    let plan = client.post("/v1/plans", document).await.expect("planning succeeds even without offers");
    let reason = &plan["refusals"][0]["reason"];
    assert_eq!(reason["code"], "shape_too_large", "{plan}");
    assert!(reason["detail"].as_str().is_some_and(|detail| detail.contains("MiB storage")), "{plan}");
}

async fn a_submissions_trace_id_appears_in_the_providers_log(ring: &Ring) {
    let client = ring.client(0).expect("runs");
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let headers = vec![("traceparent", format!("00-{trace}-00f067aa0ba902b7-01"))];
    let document = shell_task("traced", "printf done > out", &["r1"]);
    let extra = Extra { body: Some(document), headers, ..Extra::default() };
    let task = client.call(Method::POST, "/v1/tasks", extra).await.expect("is accepted");
    ended(&client, &id_of(&task), WAIT_TIMEOUT).await.expect("ends");
    let log = std::fs::read_to_string(&ring.nodes[1].log).expect("the node's log");
    let line = log.lines().rfind(|line| line.contains("starting run")).expect("it ran here");
    assert!(line.contains(trace) && line.contains(&id_of(&task)), "{line}");
}

async fn an_impossible_task_gets_a_reason_from_each_region(ring: &Ring) {
    let client = ring.client(1).expect("runs");
    let mut document = shell_task("impossible", "true", &[]);
    document["resources"]["chips"] = json!({ "model": "NVB200", "count": 1 });
    let plan = client.post("/v1/plans", document).await.expect("planning succeeds even without offers");
    assert_eq!(plan["feasible"], false, "{plan}");
    let refusals = plan["refusals"].as_array().expect("a list");
    assert_eq!(refusals.len(), 3, "{plan}");
    assert!(refusals.iter().all(|refusal| refusal["reason"]["code"] == "chip_unavailable"), "{plan}");

    let mut document = shell_task("wrong", "true", &[]);
    document["resorces"] = json!({});
    let refused = client.post("/v1/plans", document).await.expect_err("is refused");
    assert!(refused.to_string().contains("resources"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_is_killed_and_writes_resume() {
    let mut ring = Ring::start(RingOptions::production()).await.expect("starts");
    for round in 0..2u64 {
        let leader = ring.leader().await.expect("somebody leads");
        let other = (leader + 1) % 3;
        // Voters are added one at a time, and failover needs three.
        e2e::registry::voters(&ring, leader, 3).await.unwrap();
        let client = ring.client(other).expect("runs");
        client.post("/v1/identifiers", json!({ "cpi": identifier(other, 100 + round) })).await.expect("is accepted");

        ring.nodes[leader].kill().expect("dies");
        let begin = Instant::now();
        let mut number = 1_000 * (round + 1);
        let mut wait = Wait::new("a committed write", &ring.nodes);
        loop {
            number += 1;
            let answer = client.post("/v1/identifiers", json!({ "cpi": identifier(other, number) })).await;
            // A 202 response only means durable on this node; wait for the commit.
            if answer.as_ref().is_ok_and(|answer| answer["state"] == "active") {
                break;
            }
            wait.pause(&format!("{answer:?}")).await.unwrap();
        }
        timing::record("resuming writes after the leader is killed", begin.elapsed(), Duration::from_secs(5));

        ring.nodes[leader].start().expect("starts again");
        ring.ready(leader).await.expect("comes back");
        e2e::registry::arrives(&ring, leader, &identifier(other, number)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_outlives_its_node_and_its_origin() {
    let mut ring = Ring::start(RingOptions::production()).await.expect("starts");
    let client = ring.client(0).expect("runs");
    let document = shell_task("long", "echo begun; while [ ! -e go ]; do sleep 0.1; done; printf done > out", &["r1"]);
    let id = id_of(&submit(&client, &document, "long").await.expect("accepted"));
    ring.wait_for_state(0, &id, "running").await;

    ring.kill_and_restart(1).await.expect("the executing node comes back");
    ring.kill_and_restart(0).await.expect("the origin comes back");
    let client = ring.client(0).expect("runs");
    release(&ring, 1, "");
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!(done["state"], "succeeded", "{done}\n{:?}", history(&client, &id).await);
    assert_eq!(done["runs"], 1, "the run was found again, not repeated: {done}");
    assert_eq!(output(&client, &done, "out").await.expect("here"), b"done");
}

/// Creates the `go` file that the node's runs are waiting for.
fn release(ring: &Ring, at: usize, text: &str) {
    fn walk(folder: &std::path::Path, text: &str) {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                let _ = std::fs::write(entry.path().join("go"), text);
                walk(&entry.path(), text);
            }
        }
    }
    walk(&ring.nodes[at].data_dir.join("runs"), text);
}

async fn logs_of_failed_attempts_are_readable_after_a_retry_succeeds(ring: &Ring) {
    let client = ring.client(0).expect("runs");
    let script =
        "echo run \"$CAUSEWAY_FENCE\"; while [ ! -s go ]; do sleep 0.1; done; printf done > out; exit $(cat go)";
    let mut document = shell_task("tries", script, &["r1"]);
    document["retry"] = json!({ "max_attempts": 3, "on_exit": [75] });
    let id = id_of(&submit(&client, &document, "tries").await.expect("accepted"));
    let path = format!("/v1/tasks/{id}");
    for (run, code) in [(1, "75"), (2, "75"), (3, "0")] {
        ring.wait_for(0, &path, |task| task["runs"] == run && task["state"] == "running").await;
        release(ring, 1, code);
    }
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!(done["state"], "succeeded", "{done}");
    let runs = done["ended_runs"].as_array().expect("a list");
    let codes: Vec<_> = runs.iter().map(|run| run["exit_code"].as_i64()).collect();
    assert_eq!(codes, [Some(75), Some(75), Some(0)], "{done}");
    for run in runs {
        let number = run["run"].to_string();
        let logs = causeway(&ring.nodes[0].data_dir, &["task", "logs", &id, "--run", &number]).expect("starts");
        let fence = run["fence"].as_str().expect("a text");
        assert_eq!(String::from_utf8_lossy(&logs.stdout), format!("run {fence}\n"), "{done}");
    }
    let status = causeway(&ring.nodes[0].data_dir, &["task", "status", &id]).expect("starts");
    let status = String::from_utf8_lossy(&status.stdout);
    assert!(status.contains("Run 1 in r1: exit code 75, exit_nonzero\n"), "{status}");
}

async fn remote_logs_stream_while_the_task_runs(ring: &Ring) {
    let client = ring.client(0).expect("runs");
    // The run prints the time until it is released, so every line seen before then comes from a live run.
    let script = "while [ ! -e go ]; do date +%s%3N; sleep 0.1; done; printf done > out";
    let id = id_of(&submit(&client, &shell_task("clock", script, &["r1"]), "clock").await.expect("accepted"));
    let logs = command(&ring.nodes[0].data_dir, &["task", "logs", "-f", &id]).expect("is built");
    let mut logs = tokio::process::Command::from(logs);
    let mut logs = logs.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("starts");
    let mut lines = BufReader::new(logs.stdout.take().expect("a pipe")).lines();

    // The first line may have waited for the reader to attach, so the line that counts is one written after that.
    let mut next_line = async || {
        let line = tokio::time::timeout(WAIT_TIMEOUT, lines.next_line()).await.expect("a line while it runs");
        let written_ms = line.expect("reads").expect("the log goes on").parse().expect("ms since 1970");
        jiff::Timestamp::from_millisecond(written_ms).expect("a time")
    };
    next_line().await;
    let attached = jiff::Timestamp::now();
    let mut written = next_line().await;
    while written < attached {
        written = next_line().await;
    }
    let age = jiff::Timestamp::now().duration_since(written).unsigned_abs();
    timing::record("streaming a log line from another region", age, Duration::from_secs(2));

    release(ring, 1, "");
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!(done["state"], "succeeded", "{done}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_moves_to_another_region_if_its_provider_is_lost() {
    let options = RingOptions { timers: &[timers::LEASES], ..RingOptions::default() };
    let mut ring = Ring::start(options).await.expect("starts");
    let client = ring.client(0).expect("runs");
    let document = shell_task(
        "lost",
        "echo \"$CAUSEWAY_FENCE\"; while [ ! -e go ]; do sleep 0.1; done; printf done > out",
        &["r1", "r2"],
    );
    let id = id_of(&submit(&client, &document, "lost").await.expect("accepted"));
    let path = format!("/v1/tasks/{id}");
    let task = ring.wait_for_state(0, &id, "running").await;
    let first = if task["place"]["region"] == "r1" { 1 } else { 2 };
    ring.nodes[first].kill().expect("dies");

    let second = 3 - first;
    let other = format!("r{second}");
    ring.wait_for(0, &path, |task| task["state"] == "running" && task["place"]["region"] == other).await;
    release(&ring, second, "");
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!(done["state"], "succeeded", "{done}");
    assert_eq!(done["place"]["region"], other, "{done}\n{:?}", history(&client, &id).await);
    let ends = history(&client, &id).await.expect("a history");
    assert_eq!(ends.iter().filter(|event| event.starts_with("ended ")).count(), 1, "{ends:?}");
}

async fn cancel_really_stops_the_run(ring: &Ring) {
    let client = ring.client(0).expect("runs");
    let document = shell_task("endless", "trap '' TERM; while true; do sleep 0.1; done", &["r1"]);
    let id = id_of(&submit(&client, &document, "endless").await.expect("accepted"));
    let path = format!("/v1/tasks/{id}");
    ring.wait_for_state(0, &id, "running").await;
    client.post(&format!("{path}/cancel"), json!({})).await.expect("is taken");
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!((&done["state"], &done["reason"]["code"]), (&json!("cancelled"), &json!("cancelled")), "{done}");
    let runs = ring.nodes[1].data_dir.join("runs");
    let left = std::fs::read_dir("/proc")
        .expect("proc")
        .flatten()
        .filter(|entry| std::fs::read_link(entry.path().join("cwd")).is_ok_and(|cwd| cwd.starts_with(&runs)));
    let left: Vec<String> = left
        .map(|entry| std::fs::read_to_string(entry.path().join("cmdline")).unwrap_or_default())
        .filter(|line| line.contains("sleep") || line.contains("trap"))
        .collect();
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthorised_and_invalid_writes_are_rejected() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.expect("starts");
    let client = ring.client(0).expect("runs");
    // Another member's enterprise code.
    let refused = client.post("/v1/identifiers", json!({ "cpi": identifier(1, 7) })).await.expect_err("is refused");
    assert_eq!(refused.exit() as u8, 4, "{refused}");
    // A corrupted identifier: the error gives field, offset, expected value and release.
    let mut text = identifier(0, 7);
    text.replace_range(6..7, "Q");
    let refused = client.post("/v1/identifiers", json!({ "cpi": text })).await.expect_err("is refused");
    assert_eq!(refused.exit() as u8, 1, "{refused}");
    let message = refused.to_string();
    assert!(message.contains("offset 6") && message.contains("release 2"), "{message}");
    // No API key.
    let open = reqwest::Client::new();
    let answer = open.get(format!("{}/v1/members", client.base())).send().await.expect("answers");
    assert_eq!(answer.status().as_u16(), 401);
    // An expelled member's writes are rejected.
    let other = ring.client(1).expect("runs");
    client.post("/v1/members/r1/expel", json!({})).await.expect("is expelled");
    let is_connected =
        |member: &Value| member["region"] == "r1" && member["state"] == "active" && member["connection"] != "away";
    ring.wait_for(0, "/v1/members", |page| !items(page).iter().any(is_connected)).await;
    let written = other.post("/v1/identifiers", json!({ "cpi": identifier(1, 8) })).await;
    assert!(!written.is_ok_and(|answer| answer["state"] == "active"), "an expelled member wrote to the registry");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unwritable_directory_is_reported_at_startup() {
    let mut ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.expect("starts");
    ring.nodes[0].stop().await.expect("stops");
    let records = ring.nodes[0].data_dir.join("records");
    let aside = ring.nodes[0].data_dir.join("aside");
    std::fs::rename(&records, &aside).expect("moves");
    std::fs::write(&records, "not a folder").expect("writes");
    ring.nodes[0].start().expect("starts");
    let refused = ring.nodes[0].wait_up(WAIT_TIMEOUT).await.expect_err("it must not come up").to_string();
    assert!(refused.contains("records"), "{refused}");
    std::fs::remove_file(&records).expect("removes");
    std::fs::rename(&aside, &records).expect("moves back");
    ring.nodes[0].start().expect("starts");
    ring.ready(0).await.expect("the node starts once its folder is restored");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_config_key_fails_startup_and_suggests_the_nearest() {
    let mut ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.expect("starts");
    ring.nodes[0].stop().await.expect("stops");
    let text = std::fs::read_to_string(&ring.nodes[0].config).expect("reads");
    std::fs::write(&ring.nodes[0].config, text.replace("listen = \"127", "lisen = \"127")).expect("writes");
    ring.nodes[0].start().expect("starts");
    let refused = ring.nodes[0].wait_up(WAIT_TIMEOUT).await.expect_err("it must not come up").to_string();
    assert!(refused.contains("http.lisen") && refused.contains("http.listen"), "{refused}");
}
