//! Full disks: writes and startup report the error, nothing is half-written, and the node recovers once space is freed.
//!
//! The node runs on a small tmpfs. Mounting it needs root.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, contains, ended, identifier, output, shell_task, submit};
use node_cli::CliError;
use serde_json::json;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;

/// Free bytes on the file system of `folder`.
fn free(folder: &Path) -> u64 {
    let disk = nix::sys::statvfs::statvfs(folder).expect("statvfs succeeds");
    disk.blocks_available() * disk.fragment_size()
}

/// Writes into `filler` until at most `left` bytes are free.
fn fill(folder: &Path, left: u64) {
    let mut filler = File::options().append(true).create(true).open(folder.join("filler")).expect("made");
    let piece = vec![1; 64 << 10];
    while free(folder) > left {
        let wanted = usize::try_from(free(folder).saturating_sub(left)).unwrap_or(piece.len()).clamp(1, piece.len());
        if filler.write_all(&piece[..wanted]).is_err() {
            return;
        }
    }
}

/// The status and the code of a problem.
fn problem(answer: Result<serde_json::Value, CliError>) -> (u16, String) {
    match answer.expect_err("refused") {
        CliError::Problem(problem) => (problem.status, problem.code.to_string()),
        other => panic!("no problem: {other}"),
    }
}

/// Fills the disk and submits work until it is rejected. Returns the attempt number. Retries are needed because the
/// node's cleanup may free space in between.
async fn refused_at(folder: &Path, ask: impl AsyncFn(u64) -> Result<serde_json::Value, CliError>) -> u64 {
    for attempt in 2..50 {
        fill(folder, 512 << 10);
        let answer = ask(attempt).await;
        if answer.is_err() {
            assert_eq!(problem(answer), (507, "disk_full".to_owned()));
            return attempt;
        }
    }
    panic!("the node accepted new work on a full disk");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_is_reported_and_loses_nothing_acknowledged() {
    let options = RingOptions { nodes: 1, disk_mib: Some(192), ..RingOptions::default() };
    let mut ring = Ring::start(options).await.expect("starts");
    let folder = ring.nodes[0].data_dir.clone();
    assert!(folder.join("ballast").is_file(), "the ballast is there from the start");
    let client = ring.client(0).expect("runs");
    let before =
        client.post("/v1/identifiers", json!({ "cpi": identifier(0, 1) })).await.expect("the disk has free space");
    let document = shell_task("before", "printf fine > out", &[]);
    let task = submit(&client, &document, "before").await.expect("the disk has free space");
    let id = task["id"].as_str().expect("an id").to_owned();
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.expect("ends")["state"], "succeeded");

    // Below `free_bytes_min`, every kind of new work is rejected. The node releases its ballast as the disk fills, so
    // fill that space too.
    ring.wait_until("the node deletes its ballast file", || {
        fill(&folder, 512 << 10);
        std::future::ready(!folder.join("ballast").exists() && free(&folder) <= 512 << 10)
    })
    .await;
    let task = refused_at(&folder, async |n| submit(&client, &document, &format!("full-{n}")).await).await;
    let claim = async |n| client.post("/v1/identifiers", json!({ "cpi": identifier(0, n) })).await;
    let refused = refused_at(&folder, claim).await;
    ring.wait_until("it is not ready, and names the disk", || {
        fill(&folder, 512 << 10);
        async {
            let state = client.readiness().await.expect("answers");
            state["ready"] == false && state.to_string().contains("bytes free")
        }
    })
    .await;
    let drafts = std::fs::read_dir(folder.join("artifacts/partial")).expect("there").count();
    assert_eq!(drafts, 0, "no partial files remain");
    // Reads still work.
    let key = before["key"].as_str().expect("a key").to_owned();
    client.get(&format!("/v1/identifiers/{key}"), vec![]).await.expect("reads work on a full disk");

    // Fill the disk completely. A node that starts now reports the cause.
    ring.nodes[0].kill().expect("dies");
    fill(&folder, 0);
    ring.nodes[0].start().expect("a process");
    let log_tail = ring.wait_for_exit(0).await;
    let names_cause = log_tail.contains("cannot be written") || log_tail.contains("is full");
    assert!(names_cause, "the log names the cause: {log_tail}");

    // Once space is freed, the node recovers with exactly the acknowledged data.
    std::fs::remove_file(folder.join("filler")).expect("ours");
    ring.nodes[0].start().expect("a process");
    ring.ready(0).await.expect("comes back");
    let client = ring.client(0).expect("runs");
    assert_eq!(client.get(&format!("/v1/tasks/{id}"), vec![]).await.expect("kept")["state"], "succeeded");
    client.get(&format!("/v1/identifiers/{key}"), vec![]).await.expect("kept");
    let unknown = cpi::identifier::Cpi::parse(&identifier(0, refused)).expect("valid").stable_key();
    assert_eq!(problem(client.get(&format!("/v1/identifiers/{unknown}"), vec![]).await).0, 404);
    let again = submit(&client, &document, &format!("full-{task}")).await.expect("the rejected task is now accepted");
    let id = again["id"].as_str().expect("an id").to_owned();
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.expect("ends")["state"], "succeeded");

    // The ballast is recreated when there is space, and lets a node start on a full disk.
    ring.wait_until("the ballast file is recreated", || std::future::ready(folder.join("ballast").is_file())).await;
    ring.nodes[0].kill().expect("dies");
    fill(&folder, 0);
    ring.nodes[0].start().expect("a process");
    ring.nodes[0].wait_up(WAIT_TIMEOUT).await.expect("the node starts by freeing its ballast");
    // Startup cleanup may have freed enough space, so keep filling.
    ring.wait_until("the node deletes its ballast file", || {
        fill(&folder, 0);
        std::future::ready(!folder.join("ballast").exists())
    })
    .await;
    std::fs::remove_file(folder.join("filler")).expect("ours");
    ring.ready(0).await.expect("the node becomes ready once space is freed");
}

/// The process whose command line is `sleep SECONDS`.
fn sleeper(seconds: &str) -> Option<nix::unistd::Pid> {
    let wanted = format!("sleep\0{seconds}\0");
    let mut processes = std::fs::read_dir("/proc").ok()?.flatten();
    let found = processes
        .find(|entry| std::fs::read(entry.path().join("cmdline")).is_ok_and(|line| line == wanted.as_bytes()))?;
    Some(nix::unistd::Pid::from_raw(found.file_name().to_str()?.parse().ok()?))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_region_stops_offering_and_keeps_results_until_there_is_space() {
    let options = RingOptions { nodes: 2, disk_mib: Some(256), ..RingOptions::default() };
    let mut ring = Ring::start(options).await.expect("starts");
    // Raise the minimum, so that the node's records stay writable on a disk that counts as full.
    let config = std::fs::read_to_string(&ring.nodes[1].config).expect("its configuration");
    let config = config.replace("free_bytes_min = 1048576", "free_bytes_min = 67108864");
    std::fs::write(&ring.nodes[1].config, config).expect("written");
    ring.kill_and_restart(1).await.expect("restarts");
    let (origin, folder) = (ring.client(0).expect("runs"), ring.nodes[1].data_dir.clone());
    let start = async |name: &str, script: &str| {
        let mut document = shell_task(name, script, &["r1"]);
        (document["retry"]["max_attempts"], document["max_runtime"]) = (json!(1), json!("600s"));
        submit(&origin, &document, name).await.expect("accepted")["id"].as_str().expect("an id").to_owned()
    };
    // The duration identifies this test's process.
    let seconds = format!("500.{}", std::process::id());
    let running = start("running", &format!("sleep {seconds}; printf kept > out")).await;
    ring.wait_until("it runs", || std::future::ready(sleeper(&seconds).is_some())).await;

    fill(&folder, 20 << 20);
    for node in &ring.nodes {
        let list = || causeway(&node.data_dir, &["pool", "list"]).expect("starts").stdout;
        let is_shown =
            || String::from_utf8_lossy(&list()).lines().any(|row| row.starts_with("r1") && row.contains("disk_full"));
        ring.wait_until("`pool list` shows the full disk", || std::future::ready(is_shown())).await;
    }
    ring.wait_for(1, "/v1/alerts?kind=disk_full", contains(&running)).await;
    let waiting = start("waiting", "printf later > out").await;
    let path = format!("/v1/tasks/{waiting}");
    ring.wait_for(0, &path, |task| task["reason"]["code"] == "disk_full" && task["runs"] == 0).await;

    fill(&folder, 20 << 20);
    nix::sys::signal::kill(sleeper(&seconds).expect("it still runs"), nix::sys::signal::Signal::SIGKILL).expect("ends");
    let keeps = || {
        std::future::ready(
            std::fs::read_to_string(&ring.nodes[1].log).is_ok_and(|log| log.contains("no space for run results")),
        )
    };
    ring.wait_until("the results wait", keeps).await;

    std::fs::remove_file(folder.join("filler")).expect("ours");
    for (id, expected) in [(running, "kept"), (waiting, "later")] {
        let task = ended(&origin, &id, WAIT_TIMEOUT).await.expect("ends");
        assert_eq!(output(&origin, &task, "out").await.expect("it has its output"), expected.as_bytes());
    }
}
