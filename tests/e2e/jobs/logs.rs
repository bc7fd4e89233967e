//! A task's logs: both streams in their order, their last lines, their times, and both ends of a long log.

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, command, ended, shell_task, submit};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::Stdio;

const LIMIT: usize = 65_536;

/// Runs a command line at the origin, and returns its standard output and standard error.
#[track_caller]
fn cli(ring: &Ring, line: &str) -> (String, String) {
    let done = causeway(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
    let [stdout, stderr] = [done.stdout, done.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert!(done.status.success(), "{line}: {stderr}");
    (stdout, stderr)
}

/// A task in the other region, whose script can call `await FILE` to wait for the test.
fn task(script: &str) -> Value {
    let script = format!("await() {{ until [ -e $1 ]; do sleep 0.02; done; }}; touch out; {script}");
    shell_task("logs", &script, &["r1"])
}

async fn start(ring: &Ring, script: &str) -> String {
    let accepted = submit(&ring.client(0).unwrap(), &task(script), &format!("key-{}", script.len())).await.unwrap();
    accepted["id"].as_str().unwrap().to_owned()
}

/// Lets the only running task pass its `await`.
fn release(ring: &Ring, name: &str) {
    let files = e2e::ring::files_below(&ring.nodes[1].data_dir);
    let outs: Vec<_> = files.iter().filter(|file| file.ends_with("work/out")).collect();
    assert!(!outs.is_empty());
    // The folder of an earlier run may not have been removed yet.
    outs.iter().for_each(|out| _ = std::fs::write(out.with_file_name(name), ""));
}

async fn until_shown(ring: &Ring, id: &str, last: &str) {
    let read = async || cli(ring, &format!("task logs {id} --merge --tail 1")).0;
    ring.wait_for_value(&format!("the line {last:?}"), read, |line| line == last).await;
}

async fn both_streams_keep_their_order(ring: &Ring) {
    let id =
        start(ring, "echo one; await a; echo two >&2; await b; echo three; await c; printf four >&2; await d").await;
    for (last, next) in [("one\n", Some("a")), ("two\n", Some("b")), ("three\n", Some("c")), ("four", None)] {
        until_shown(ring, &id, last).await;
        next.inspect(|next| release(ring, next));
    }
    let check = || {
        let logs = |flags: &str| cli(ring, &format!("task logs {id}{flags}"));
        assert_eq!(logs(""), ("one\nthree\n".into(), "two\nfour".into()));
        assert_eq!(logs(" --stdout"), ("one\nthree\n".into(), String::new()));
        assert_eq!(logs(" --stderr"), ("two\nfour".into(), String::new()));
        assert_eq!(logs(" --offset 4").0, "three\n");
        assert_eq!(logs(" --merge").0, "one\ntwo\nthree\nfour");
        assert_eq!(logs(" --merge --tail 3").0, "two\nthree\nfour");
        assert_eq!(logs(" --merge --tail 0").0, "");
        assert_eq!(logs(" --stdout --tail 1").0, "three\n");
        logs(" --merge --timestamps").0
    };
    let stamped = check();
    let lines: Vec<(jiff::Timestamp, &str)> = stamped
        .lines()
        .map(|line| line.split_once(' ').unwrap())
        .map(|(at, text)| (at.parse().unwrap(), text))
        .collect();
    assert!(lines.is_sorted_by_key(|line| line.0) && lines[0].0 < lines[3].0 && lines[3].1 == "four", "{stamped}");
    release(ring, "d");
    assert_eq!(cli(ring, &format!("task logs {id} -f --merge --tail 2")).0, "three\nfour");
    assert_eq!(check(), stamped);

    let client = ring.client(0).unwrap();
    let status = ended(&client, &id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(status["ended_runs"][0]["logs"].as_array().unwrap().len(), 2, "{status}");
    let resumed = format!("{}:4:4", status["ended_runs"][0]["fence"].as_str().unwrap());
    let mut events = client.events(&format!("/v1/tasks/{id}/logs:merged"), vec![], Some(&resumed)).await.unwrap();
    let event = futures::StreamExt::next(&mut events).await.unwrap().unwrap();
    assert_eq!((&event.data["stream"], &event.data["base64"]), (&json!("stdout"), &json!("dGhyZWUK")));
}

#[track_caller]
fn assert_both_ends(log: &str, last: &str) {
    assert!(log.starts_with("1\n2\n3\n") && log.ends_with(last), "{} bytes", log.len());
    assert_eq!(log.matches("bytes are left out here").count(), 1);
    assert!(log.len() > LIMIT * 3 / 4 && log.len() < LIMIT + 200, "{} bytes", log.len());
}

async fn a_long_log_keeps_both_ends(ring: &Ring) {
    let id = start(ring, "seq 200000; await a; echo the real cause").await;
    until_shown(ring, &id, "200000\n").await;
    for flags in ["", " --stdout"] {
        assert_both_ends(&cli(ring, &format!("task logs {id}{flags}")).0, "200000\n");
    }
    // These readers are beyond the stored log's length when the run ends.
    let followers = ["--merge", "--stdout"].map(|flag| {
        let mut follower = command(&ring.nodes[0].data_dir, &["task", "logs", "-f", &id, flag]).unwrap();
        let mut follower = follower.stdout(Stdio::piped()).spawn().unwrap();
        let (mut reader, mut log) = (BufReader::new(follower.stdout.take().unwrap()), String::new());
        while !log.ends_with("200000\n") {
            assert!(reader.read_line(&mut log).unwrap() > 0);
        }
        (follower, reader, log)
    });
    release(ring, "a");
    for (mut follower, mut reader, mut log) in followers {
        reader.read_to_string(&mut log).unwrap();
        assert!(follower.wait().unwrap().success());
        assert_both_ends(&log, "200000\nthe real cause\n");
    }
    let whole = cli(ring, &format!("task logs {id}")).0;
    assert_both_ends(&whole, "200000\nthe real cause\n");
    assert_eq!(cli(ring, &format!("task logs {id} --offset 50000")).0, whole[50_000..]);
    assert_eq!(cli(ring, &format!("task logs {id} --tail 2")).0, "200000\nthe real cause\n");
}

fn waiting_shows_both_streams_and_outlives_its_reader(ring: &Ring) {
    let (file, folder) = (ring.folder().join("task.json"), ring.folder().join("results"));
    let line = format!("task run {} --wait --logs --output {}", file.display(), folder.display());
    std::fs::write(&file, task("echo traceback >&2; printf unfinished").to_string()).unwrap();
    let (stdout, stderr) = cli(ring, &line);
    assert!(stdout.starts_with("unfinished\n") && stderr.contains("traceback\n"), "{stdout}{stderr}");

    for (code, exit) in [(0, 0), (3, 7)] {
        std::fs::remove_dir_all(&folder).unwrap();
        std::fs::write(&file, task(&format!("seq 9000; echo cause >&2; exit {code}")).to_string()).unwrap();
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut run = command(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
        let done = run.stdout(writer).output().unwrap();
        let stderr = String::from_utf8_lossy(&done.stderr);
        assert_eq!((done.status.code(), folder.join("out").exists()), (Some(exit), true), "{stderr}");
        assert!(stderr.contains("cause\n"), "{stderr}");
    }
}

async fn a_follower_that_is_behind_receives_every_run(ring: &Ring) {
    let (client, mut task) = (ring.client(0).unwrap(), task("echo run; exit 75"));
    task["retry"] = json!({ "max_attempts": 3, "on_exit": [75] });
    let id = submit(&client, &task, "short-runs").await.unwrap()["id"].as_str().unwrap().to_owned();
    let status = ended(&client, &id, WAIT_TIMEOUT).await.unwrap();
    let (log, run) = (("base64", "cnVuCg=="), ("region", "r1"));
    for (fence, skipped) in [("start", 0), (status["ended_runs"][0]["fence"].as_str().unwrap(), 1)] {
        let (path, resumed) = (format!("/v1/tasks/{id}/logs:merged"), format!("{fence}:0:0"));
        let mut events = client.events(&path, vec![], Some(&resumed)).await.unwrap();
        for (field, value) in [run, log, run, log, run, log].into_iter().skip(skipped) {
            let event = futures::StreamExt::next(&mut events).await.unwrap().unwrap();
            assert_eq!(event.data[field], value, "{}", event.data);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_outlives_its_provider_and_a_restart_of_the_origin() {
    let mut ring = Ring::start(super::secrets::impatient_ring()).await.unwrap();
    let mut task = task("seq 60000; echo one; await a; echo two >&2; await b");
    task["max_runtime"] = json!("10m");
    let client = ring.client(0).unwrap();
    let id = submit(&client, &task, "lost").await.unwrap()["id"].as_str().unwrap().to_owned();
    until_shown(&ring, &id, "one\n").await;
    // It is longer than one frame between regions.
    let stdout = (1..=60_000).map(|line| format!("{line}\n")).collect::<String>() + "one\n";
    assert_eq!(cli(&ring, &format!("task logs {id} --stdout")).0, stdout);
    release(&ring, "a");
    until_shown(&ring, &id, "two\n").await;
    ring.nodes[1].kill().unwrap();
    e2e::ring::kill_runs_below(&ring.nodes[1].data_dir);
    let check = |ring: &Ring, run: &str| {
        assert_eq!(cli(ring, &format!("task logs {id} --merge{run}")).0, format!("{stdout}two\n"));
    };
    check(&ring, " --run 1");

    let path = format!("/v1/tasks/{id}");
    ring.wait_for_state(0, &id, "pending").await;
    check(&ring, " --run 1");

    // No other region may run the task, so the origin waits for the run until the task ends.
    cli(&ring, &format!("task cancel {id} --yes"));
    ended(&client, &id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(cli(&ring, &format!("task logs {id} --run 1 --offset 1")).0, stdout[1..]);
    let is_stored = || async {
        let files = e2e::ring::files_below(&ring.nodes[0].data_dir.join("artifacts/sha256"));
        files.len() >= 3
    };
    ring.wait_until("the origin has stored the log", is_stored).await;
    // A read waits for the save in flight.
    check(&ring, " --run 1");

    ring.nodes[0].kill().unwrap();
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    check(&ring, "");
    let sizes = ring.client(0).unwrap().get(&format!("{path}/logs:size"), vec![]).await.unwrap();
    assert_eq!((&sizes["stdout_bytes"], &sizes["complete"]), (&json!(stdout.len()), &json!(true)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_is_whole_while_the_storage_has_room() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();
    let run = async |name: &str, script: &str| {
        let mut task = task(script);
        task["resources"]["storage"] = json!("16MiB");
        task["max_runtime"] = json!("10m");
        submit(&client, &task, name).await.unwrap()["id"].as_str().unwrap().to_owned()
    };
    let whole: String = (1..=8000).map(|line| format!("{line:0999}\n")).collect();

    let id = run("fits", "seq -f %0999.0f 8000").await;
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    assert!(cli(&ring, &format!("task logs {id}")).0 == whole);

    // The log gives way to the files, and the run goes on.
    let id = run("crowded", "seq -f %0999.0f 8000; head -c 14000000 /dev/zero > big; await a").await;
    let is_cut = || async { cli(&ring, &format!("task logs {id} --stdout")).0.contains("bytes are left out here") };
    ring.wait_until("the log has lost its middle", is_cut).await;
    release(&ring, "a");

    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    let (stdout, stderr) = cli(&ring, &format!("task status {id}"));
    assert!(format!("{stdout}{stderr}").contains("the logs did not fit"), "{stdout}{stderr}");
    let log = cli(&ring, &format!("task logs {id}")).0;
    assert!(log.starts_with(&whole[..500_000]) && log.ends_with(&whole[6_000_000..]) && log.len() < 3_000_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logs_read_the_same_from_another_region_during_and_after_a_run() {
    let extra = format!("[adapters.local]\nlog_bytes_max = {LIMIT}\n");
    let ring = Ring::start(RingOptions { nodes: 2, extra, ..RingOptions::default() }).await.unwrap();
    both_streams_keep_their_order(&ring).await;
    a_long_log_keeps_both_ends(&ring).await;
    waiting_shows_both_streams_and_outlives_its_reader(&ring);
    a_follower_that_is_behind_receives_every_run(&ring).await;
}
