//! Planned work and faulty hardware move a job with its checkpoint. Each job has one attempt, which a move must not use.

use super::accelerators::{node, nodes, pool, script, start};
use super::machines::{Machine, cli, expect, invite, ok, one_node, refusal, succeeded};
use e2e::ring::{Ring, WAIT_TIMEOUT, contains, ended, output, shell_task};
use serde_json::json;
use std::path::{Path, PathBuf};

/// Counts its runs in a checkpoint that it writes only on SIGTERM. It exits with the code in the file `go`.
const JOB: &str = r#"mkdir -p ck; n=$(( $(cat ck/n || echo 0) + 1 )); trap 'sleep 0.2; echo $n > ck/n; exit 0' TERM
echo $n > out; touch run-$n "on-$NVIDIA_VISIBLE_DEVICES"; until [ -s go ]; do sleep 0.05; done; exit $(cat go)"#;

async fn job(ring: &Ring, name: &str, gpus: Option<&str>) -> String {
    let mut task = shell_task(name, JOB, &[]);
    (task["retry"], task["max_runtime"]) = (json!({ "max_attempts": 1 }), json!("10m"));
    (task["checkpoint"], task["resources"]["gpus"]) = (json!({ "path": "ck", "every": "1h" }), json!(gpus));
    start(ring, &task).await
}

/// Waits for a run of task `id` on the machine with this folder that has written `file`. Returns its working folder.
async fn run_with(ring: &Ring, id: &str, machine: &Path, file: &str) -> PathBuf {
    let find = || {
        let runs = std::fs::read_dir(machine.join("runs")).ok()?.flatten();
        let own = runs.filter(|run| run.file_name().to_string_lossy().starts_with(id));
        own.map(|run| run.path().join("work")).find(|work| work.join(file).exists())
    };
    ring.wait_for_value(&format!("{file} in a run of {id}"), async || find(), Option::is_some).await.unwrap()
}

fn assert_shows(ring: &Ring, line: &str, parts: &[&str]) {
    let text = String::from_utf8(cli(ring, &format!("{line} -o json")).output().unwrap().stdout).unwrap();
    parts.iter().for_each(|part| assert!(text.contains(part), "{part}: {text}"));
}

/// Runs the units' `ExecStop` with a stand-in `systemctl` that reports `state`. Returns its messages.
fn stop_service(ring: &Ring, machine: &str, state: &str) -> String {
    let text = format!("[ \"$*\" = is-system-running ] || exit 2; echo {state}; [ {state} = running ]");
    script(&ring.folder().join("systemctl"), &text);
    let done =
        cli(ring, &format!("host shutdown --if-stopping {machine}")).env("PATH", ring.folder()).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    String::from_utf8(done.stderr).unwrap()
}

async fn two_workers(ring: &Ring) -> (Machine, Machine) {
    let a = Machine::join(ring, "a", &invite(ring));
    expect(ring, "a:ready:0", 1).await;
    let b = Machine::join(ring, "b", &invite(ring));
    expect(ring, "a:ready:0 b:ready:0", 2).await;
    (a, b)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_moves_between_workers_at_a_drain_and_a_shutdown() {
    let (ring, _port) = one_node().await;
    let (mut a, b) = two_workers(&ring).await;
    let id = job(&ring, "job", None).await;
    run_with(&ring, &id, &a.folder, "run-1").await;
    assert!(refusal(cli(&ring, "worker drain a --deadline 91d")).contains("90 days"));
    assert_eq!(stop_service(&ring, "--worker-dir a", "running"), "");
    ok(&ring, "worker drain a --deadline now");
    run_with(&ring, &id, &b.folder, "run-2").await;
    ok(&ring, "worker uncordon a");
    assert!(stop_service(&ring, "--worker-dir b", "stopping").contains("stopped 1 runs"));
    drop(b);
    run_with(&ring, &id, &a.folder, "run-3").await;

    // Without a connection, the checkpoint waits on the machine.
    a.kill();
    assert!(stop_service(&ring, "--worker-dir a --timeout 5s", "stopping").contains("stay on this machine"));
    ok(&ring, "host shutdown --worker-dir a --cancel");
    a.start(&ring);
    std::fs::write(run_with(&ring, &id, &a.folder, "run-4").await.join("go"), "0").unwrap();
    assert_eq!(output(&ring.client(0).unwrap(), &succeeded(&ring, &id).await, "out").await.unwrap(), b"4\n");
    assert_shows(
        &ring,
        &format!("task events {id}"),
        &["worker a was drained", "worker b is shutting down", "was shut down"],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_on_the_nodes_machine_resumes_after_drains_and_a_shutdown() {
    let mut ring = node("", pool(&[("", 0)])).await;
    let (id, own) = (job(&ring, "job", None).await, ring.nodes[0].data_dir.clone());
    run_with(&ring, &id, &own, "run-1").await;
    ring.client(0).unwrap().post("/v1/pools/main/drain", json!({ "deadline_s": 2 })).await.unwrap();
    ring.kill_and_restart(0).await.unwrap();
    ok(&ring, "pool drain main --timeout 3m");
    ok(&ring, "pool uncordon main");
    run_with(&ring, &id, &own, "run-2").await;
    ok(&ring, "region drain --deadline now --timeout 3m");
    ok(&ring, "region uncordon");
    run_with(&ring, &id, &own, "run-3").await;
    let config = format!("--config {}", ring.nodes[0].config.display());
    assert!(stop_service(&ring, &config, "stopping").contains("stopped 1 runs"));
    assert_shows(&ring, "pool list", &["\"cordoned\": true"]);
    ok(&ring, &format!("host shutdown {config} --cancel"));
    std::fs::write(run_with(&ring, &id, &own, "run-4").await.join("go"), "0").unwrap();
    succeeded(&ring, &id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_return_repeats_the_check_that_has_quarantined_the_machine() {
    let dir = tempfile::tempdir().unwrap();
    let broken = dir.path().join("broken");
    let passed = dir.path().join("passed");
    let check = dir.path().join("check");
    script(&check, &format!("test ! -e {broken:?} && touch {passed:?}"));

    let settings = format!("[adapters.local.devices]\ncheck_command = [{check:?}]\ncheck_interval_ms = 1000\n");
    let ring = node(&settings, pool(&[("", 0)])).await;
    let faults =
        async || ring.client(0).unwrap().get("/v1/hosts/@node", Vec::new()).await.unwrap()["faults"].to_string();

    ring.wait_for_value("the check after the boot", async || passed.exists(), |exists| *exists).await;
    std::fs::write(&broken, "").unwrap();
    ring.wait_for_value("the quarantine", faults, |faults| faults.contains("quarantined")).await;
    assert!(refusal(cli(&ring, "host return @node")).contains("still fails its check"));

    std::fs::remove_file(&broken).unwrap();
    ok(&ring, "host return @node");
    assert_eq!(faults().await, "[]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_with_a_broken_disk_is_quarantined_until_it_is_returned() {
    let (mut ring, _port) = one_node().await;
    let (a, b) = two_workers(&ring).await;
    let (runs, aside) = (a.folder.join("runs"), a.folder.join("aside"));
    std::fs::rename(&runs, &aside).unwrap();
    let id = job(&ring, "job", None).await;
    run_with(&ring, &id, &b.folder, "run-1").await;
    assert_shows(&ring, "doctor", &["the disk of worker a is quarantined", "causeway host return a"]);
    assert!(refusal(cli(&ring, "host return a")).contains("still fails its check"));

    std::fs::rename(&aside, &runs).unwrap();
    ok(&ring, "host check a");
    ring.kill_and_restart(0).await.unwrap();
    expect(&ring, "a:not_ready:0 b:ready:1", 1).await;
    ok(&ring, "host return a");
    ok(&ring, "host exclude b --reason fan --move-runs");
    std::fs::write(run_with(&ring, &id, &a.folder, "run-2").await.join("go"), "0").unwrap();
    succeeded(&ring, &id).await;
    assert_shows(&ring, &format!("task events {id}"), &["worker b is excluded: fan"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faulty_chips_are_taken_out_and_a_failing_tool_stops_no_run() {
    let (ring, _port) = one_node().await;
    let dir = ring.folder().join("a");
    nodes(&dir, &["nvidia0", "nvidia1", "nvidia2", "nvidia3", "nvidiactl"]);
    script(
        &dir.join("nvidia-smi"),
        &format!("[ \"$*\" = -q ] || exit 2; cd {dir:?}; [ -e mismatch ] && exit 18; cat gpu?"),
    );
    let set_gpu = |n: u32, remapping_failed: &str| {
        let text = format!(
            "GPU 00000000:0{n}:00.0\n    Product Name : NVIDIA H800\n    GPU UUID : GPU-{n}\n    Minor Number : {n}\n    \
            Remapped Rows\n        Remapping Failure Occurred : {remapping_failed}\n"
        );
        std::fs::write(dir.join("draft"), text)
            .and_then(|()| std::fs::rename(dir.join("draft"), dir.join(format!("gpu{n}"))))
            .unwrap();
    };
    (0..4).for_each(|n| set_gpu(n, "No"));
    let sizes = "node = ''\ncpu_milli = 0\nmemory_bytes = 0\nstorage_bytes = 0";
    std::fs::write(
        dir.join("worker.toml"),
        format!("{sizes}\n[local]\nchip_tools_dir = {dir:?}\nchip_devices_dir = {dir:?}"),
    )
    .unwrap();
    let mut a = Machine::join(&ring, "a", &invite(&ring));
    expect(&ring, "a:ready:0", 1).await;

    // One chip fails before the run, one makes its program fail, and one vanishes under it.
    set_gpu(0, "Yes");
    let id = job(&ring, "job", Some("H800:1")).await;
    let work = run_with(&ring, &id, &dir, "on-GPU-1").await;
    set_gpu(1, "Yes");
    std::fs::write(work.join("go"), "1").unwrap();
    run_with(&ring, &id, &dir, "on-GPU-2").await;
    std::fs::remove_file(dir.join("gpu2")).unwrap();
    (0..2).for_each(|_| drop(ok(&ring, "host check a")));
    let work = run_with(&ring, &id, &dir, "on-GPU-3").await;
    assert_shows(&ring, &format!("task events {id}"), &["chip GPU-1 of worker a is quarantined", "no longer lists it"]);

    ring.wait_for(0, "/v1/alerts?kind=chip_failed", contains(&id)).await;

    // The quarantines and the worker's class outlast its restart, even if the tool does not work then.
    std::fs::write(dir.join("mismatch"), "").unwrap();
    assert_shows(&ring, "host check a", &["unavailable", &id]);
    a.kill();
    expect(&ring, "a:offline:1", 0).await;
    a.start(&ring);
    expect(&ring, "a:ready:1", 1).await;
    std::fs::remove_file(dir.join("mismatch")).unwrap();
    assert!(refusal(cli(&ring, "host return a --chip GPU-1")).contains("Remapping Failure"));
    assert!(refusal(cli(&ring, "host exclude a --chip GPU-9")).contains("there is no chip"));
    assert!(refusal(cli(&ring, "host exclude a --chip GPU-")).contains("have an id that begins with"));
    (0..2).for_each(|n| set_gpu(n, "No"));
    ok(&ring, "host return a --chip GPU-1");
    let client = ring.client(0).unwrap();
    let pool = client.get("/v1/pools/workers/inventory", vec![]).await.unwrap();
    assert_eq!(pool["pool"]["classes"][0]["free"]["chip_milli"], 1000, "{pool}");

    // On a healthy chip, a failure is the program's.
    let broken = job(&ring, "broken", Some("H800:1")).await;
    std::fs::write(run_with(&ring, &broken, &dir, "on-GPU-1").await.join("go"), "1").unwrap();
    assert_eq!(ended(&client, &broken, WAIT_TIMEOUT).await.unwrap()["reason"]["code"], "exit_nonzero");
    std::fs::write(work.join("go"), "0").unwrap();
    succeeded(&ring, &id).await;
}
