//! Nodes with plugin backends: plugin processes that start, are killed, are missing or are swapped.

mod adding;
mod dialling;
mod takeover;

use cpi::ids::ContentDigest;
use e2e::bench::plugins::Programs;
use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, binary, ended, files_below, history, holds, items, output, shell_task, submit,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

fn id_of(task: &Value) -> String {
    task["id"].as_str().expect("a task has an id").to_owned()
}

fn sha256(path: &Path) -> ContentDigest {
    std::fs::File::open(path).and_then(adapter_files::folder::digest_of).expect("a program").0
}

/// A plugin's config entry.
fn plugin(name: &str, program: &Path, config: &str) -> String {
    let (path, sha256) = (program.display(), sha256(program));
    format!("[[adapters.plugin]]\nname = \"{name}\"\npath = \"{path}\"\nsha256 = \"{sha256}\"\nconfig = {config}\n")
}

/// The `local` adapter as an out-of-process plugin named `own`.
fn own() -> String {
    let program = binary("causeway-adapter-local").expect("is built");
    plugin("own", &program, "{ runs_dir = \"{dir}/runs\", devices.required = false }")
}

/// A pool backed by one plugin. It has chips, so that a task can select it.
fn chips_of(backend: &str) -> String {
    format!(
        r#"[[pools]]
name = "played"
backend = "{backend}"
class = "IC"
firmness = "held"
[[pools.classes]]
name = "gpu"
cpu_model = "INX8480P"
chip = {{ model = "NVH800S80", kind = "GPU" }}
servers = 1
per_server = {{ cpu_milli = 8000, memory_bytes = 34359738368, storage_bytes = 214748364800, chip_milli = 8000 }}
"#
    )
}

/// The same pool, priced above the one without chips.
fn dearer(pool: &str) -> String {
    let price =
        "firmness = \"held\"\nprice = { currency = \"CNY\", cpu_core_hour_micro = 900000, chip_hour_micro = 1000000 }";
    pool.replace("firmness = \"held\"", price)
}

fn chip_task(name: &str) -> Value {
    let mut document = shell_task(name, "exit 0", &[]);
    document["outputs"] = json!([]);
    document["resources"]["chips"] = json!({ "model": "NVH800S80", "count": 1 });
    document
}

async fn start(extra: String) -> Ring {
    let options = RingOptions { nodes: 1, backend: "own", first_without_chips: true, extra, ..RingOptions::default() };
    Ring::start(options).await.expect("starts")
}

/// The processes of a plugin: children of the node that were started as `program`.
fn plugin_pids(ring: &Ring, program: &str) -> Vec<i32> {
    let Some(node) = ring.nodes[0].pid() else { return Vec::new() };
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let ours = pids.filter(|pid| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let child = status.lines().any(|line| line == format!("PPid:\t{node}"));
        child && String::from_utf8_lossy(&line).split('\0').next().is_some_and(|arg| arg.ends_with(program))
    });
    ours.collect()
}

fn kill(pid: i32) {
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL).expect("dies");
}

/// The soft and the hard limit of a process's core files.
fn core_limits(pid: impl std::fmt::Display) -> Vec<String> {
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).expect("reads");
    let core = limits.lines().find_map(|line| line.strip_prefix("Max core file size")).expect("a limit");
    core.split_whitespace().take(2).map(str::to_owned).collect()
}

async fn is_up(ring: &Ring, adapter: &str) -> bool {
    let Ok(client) = ring.client(0) else { return false };
    let page = client.get("/v1/adapters", vec![]).await.unwrap_or_default();
    // The negotiator learns of it a moment later.
    let pools = client.get("/v1/pools", vec![]).await.unwrap_or_default();
    items(&page).iter().any(|one| one["name"] == adapter && one["ready"] == true)
        && !items(&pools).iter().any(|pool| pool["backend"] == adapter && pool["down"] == true)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pools_of_plugins_run_tasks_out_of_process_and_stop_with_the_node() {
    let fake = binary("causeway-adapter-fake").expect("is built");
    let ring = start(own() + &plugin("toy", &fake, "{}") + &dearer(&chips_of("toy"))).await;
    let client = ring.client(0).expect("runs");
    ring.wait_until("both come up", || async { is_up(&ring, "own").await && is_up(&ring, "toy").await }).await;

    let document = shell_task("hello", "echo to the log; printf 'from %s' \"$CAUSEWAY_TASK\" > out", &[]);
    let id = id_of(&submit(&client, &document, "hello").await.expect("is accepted"));
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!((&done["state"], &done["place"]["pool"]), (&json!("succeeded"), &json!("main")), "{done}");
    assert_eq!(output(&client, &done, "out").await.expect("is here"), format!("from {id}").as_bytes());
    let logs = e2e::ring::causeway(&ring.nodes[0].data_dir, &["task", "logs", &id]).expect("starts");
    assert_eq!(String::from_utf8_lossy(&logs.stdout), "to the log\n");

    let id = id_of(&submit(&client, &chip_task("played"), "played").await.expect("is accepted"));
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!((&done["state"], &done["place"]["pool"]), (&json!("succeeded"), &json!("played")), "{done}");

    let pids = [plugin_pids(&ring, "causeway-adapter-local"), plugin_pids(&ring, "causeway-adapter-fake")].concat();
    assert_eq!(pids.len(), 2, "{pids:?}");
    let mut ring = ring;
    ring.nodes[0].stop().await.expect("stops");
    assert!(pids.iter().all(|pid| !Path::new(&format!("/proc/{pid}")).exists()), "plugins end with their node");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_plugin_restarts_and_reattaches_without_starting_runs_twice() {
    let mut ring = start(own()).await;
    ring.wait_until("comes up", || is_up(&ring, "own")).await;
    let runs = ring.nodes[0].data_dir.join("runs");
    // Each start of a run appends a line.
    let script = "echo started >> out; while [ ! -e go ]; do sleep 0.05; done";
    for (round, with_node) in [false, true].into_iter().enumerate() {
        let client = ring.client(0).expect("runs");
        let mut tasks = Vec::new();
        for number in 0..6 {
            let key = format!("{round}-{number}");
            tasks.push(id_of(&submit(&client, &shell_task(&key, script, &[]), &key).await.expect("is accepted")));
        }
        for id in &tasks {
            ring.wait_for_state(0, id, "running").await;
        }

        let before: BTreeSet<i32> = plugin_pids(&ring, "causeway-adapter-local").into_iter().collect();
        assert_eq!(before.len(), 1);
        let killed = Instant::now();
        kill(*before.first().expect("one"));
        if with_node {
            ring.kill_and_restart(0).await.expect("comes back");
        }
        let again = || async {
            let now = plugin_pids(&ring, "causeway-adapter-local");
            now.iter().any(|pid| !before.contains(pid)) && is_up(&ring, "own").await
        };
        ring.wait_until("it is started again", again).await;
        if !with_node {
            timing::record("restarting a killed plugin", killed.elapsed(), Duration::from_secs(5));
        }

        for entry in std::fs::read_dir(&runs).expect("a folder").flatten() {
            let work = entry.path().join("work");
            if work.is_dir() {
                std::fs::write(work.join("go"), "").expect("writes");
            }
        }
        let client = ring.client(0).expect("runs");
        for id in &tasks {
            let done = ended(&client, id, WAIT_TIMEOUT).await.expect("ends");
            assert_eq!(done["state"], "succeeded", "{done}");
            assert_eq!(output(&client, &done, "out").await.expect("is here"), b"started\n");
            let history = history(&client, id).await.expect("a history");
            let started = history.iter().filter(|event| event.starts_with("started ")).count();
            assert_eq!(started, 1, "{history:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_plugin_only_affects_its_pool_until_it_is_installed() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = binary("causeway-adapter-fake").expect("is built");
    let later = folder.path().join("later");
    let entry = plugin("late", &program, "{}").replace(&program.display().to_string(), &later.display().to_string());
    let patience = "[adapters.host]\nquarantine_ms = 1000\ninventory_ms = 500\n";
    let mut ring = start(own() + &entry + &chips_of("late") + patience).await;
    let client = ring.client(0).expect("runs");
    let refusal = || async {
        let plan = client.post("/v1/plans", chip_task("refused")).await.unwrap_or_default();
        let all = plan["refusals"].as_array().cloned().unwrap_or_default();
        all.iter().map(|one| one["reason"].clone()).find(|reason| reason["code"] == "adapter_down")
    };
    ring.wait_until("the pool says what is wrong", || async {
        refusal().await.is_some_and(|reason| reason.to_string().contains("cannot be read"))
    })
    .await;
    // The other pool still works, and is chosen although it is more expensive.
    let id = id_of(&submit(&client, &shell_task("other", "printf x > out", &[]), "other").await.expect("is accepted"));
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.expect("ends")["state"], "succeeded");

    std::fs::copy(&program, &later).expect("is installed");
    let id = id_of(&submit(&client, &chip_task("late"), "late").await.expect("is accepted"));
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    assert_eq!((&done["state"], &done["place"]["pool"]), (&json!("succeeded"), &json!("played")), "{done}");
    ring.kill_and_restart(0).await.expect("comes back");
}

/// Runs the CLI against the first node, with `input` on stdin.
fn vault(ring: &Ring, arguments: &[&str], input: &[u8]) -> std::process::Output {
    use std::io::Write as _;
    let mut command = e2e::ring::command(&ring.nodes[0].data_dir, arguments).expect("is built");
    command
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped());
    let mut child = command.spawn().expect("starts");
    child.stdin.take().expect("piped").write_all(input).expect("takes the input");
    child.wait_with_output().expect("ends")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vault_secret_does_not_leak() {
    const CANARY: &str = "canary-5e0b77a1c94d";
    let fake = binary("causeway-adapter-fake").expect("is built");
    let entry = plugin("toy", &fake, "{ credential = \"platform/token\" }") + "credentials = [\"platform/token\"]\n";
    let fast = "[adapters.host]\nbackoff_ms_max = 500\nflaps_max = 1000\n[log]\nlevel = \"debug\"\n";
    // A second node logs the gossip that it receives from the first.
    let each = vec![own() + &entry + &chips_of("toy") + fast, "[log]\nlevel = \"debug\"\n".to_owned()];
    let plain = chips_of("local").replace("chip = { model = \"NVH800S80\", kind = \"GPU\" }\n", "");
    let plain =
        plain.replace("[[pools.classes]]", "price = { currency = '', cpu_core_hour_micro = 0 }\n[[pools.classes]]");
    let pools = vec![None, Some(plain.replace("chip_milli = 8000", "chip_milli = 0"))];
    let options =
        RingOptions { nodes: 2, backend: "own", first_without_chips: true, each, pools, ..RingOptions::default() };
    let mut ring = Ring::start(options).await.expect("starts");
    let client = ring.client(0).expect("runs");
    let down = || async {
        let plan = client.post("/v1/plans", chip_task("refused")).await.unwrap_or_default();
        plan.to_string().contains("platform/token")
    };
    ring.wait_until("without its credential the plugin is down, and says which one is missing", down).await;
    // An oversized secret is rejected, not truncated.
    let refused = vault(&ring, &["vault", "put", "platform/token"], &[b'x'; 8193]);
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("8192"), "{refused:?}");
    let put = vault(&ring, &["vault", "put", "platform/token", "--trim"], format!("{CANARY}\n").as_bytes());
    assert!(put.status.success(), "{put:?}");
    ring.wait_until("comes up without a restart of the node", || is_up(&ring, "toy")).await;
    let id = id_of(&submit(&client, &chip_task("with"), "with").await.expect("is accepted"));
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.expect("ends")["state"], "succeeded");

    // Without a terminal to confirm on, removal needs `--yes`.
    assert!(vault(&ring, &["vault", "put", "platform/old"], b"old").status.success());
    let unasked = vault(&ring, &["vault", "remove", "platform/old"], b"");
    assert!(!unasked.status.success() && String::from_utf8_lossy(&unasked.stderr).contains("--yes"), "{unasked:?}");
    assert!(holds(&vault(&ring, &["vault", "list"], b"").stdout, "platform/old"));
    let removed = vault(&ring, &["vault", "remove", "platform/old", "--yes"], b"");
    assert!(removed.status.success(), "{removed:?}");

    let mut looked_at = vec![("vault list", vault(&ring, &["vault", "list"], b"").stdout)];
    assert!(holds(&looked_at[0].1, "platform/token"));
    for path in ["/v1/adapters", "/v1/adapters/toy", "/v1/adapters/toy/logs", "/v1/pools", "/v1/openapi.json"] {
        looked_at.push((path, client.get(path, vec![]).await.expect("answers").to_string().into_bytes()));
    }
    looked_at
        .push(("a task", client.get(&format!("/v1/tasks/{id}"), vec![]).await.expect("answers").to_string().into()));
    let mut pids = plugin_pids(&ring, "causeway-adapter-fake");
    pids.push(i32::try_from(ring.nodes[0].pid().expect("runs")).expect("a pid"));
    assert_eq!(pids.len(), 2);
    for pid in pids {
        assert_eq!(core_limits(pid), ["1", "1"], "a core file would hold the canary");
        for file in ["environ", "cmdline"] {
            looked_at.push((file, std::fs::read(format!("/proc/{pid}/{file}")).expect("reads")));
        }
    }
    for (what, bytes) in &looked_at {
        assert!(!holds(bytes, CANARY), "{what}");
    }
    // Take a snapshot and stop the node to flush its data, then search the files of both nodes.
    client.post("/v1/registry/snapshots", json!({})).await.expect("a snapshot");
    ring.nodes[0].stop().await.expect("stops");
    let files = files_below(ring.folder());
    assert!(files.iter().any(|file| file.ends_with("vault")) && files.len() > 20, "{files:?}");
    for file in files {
        assert!(!holds(&std::fs::read(&file).unwrap_or_default(), CANARY), "{}", file.display());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_swap_under_load_fails_nothing() {
    let told = e2e::bench::plugins::swap(16, 25).await.expect("nothing is lost");
    println!("{told}");
    let slowest = Duration::from_secs_f64(told["requests"]["max_ms"].as_f64().expect("a figure") / 1000.0);
    timing::record("the slowest request during a plugin's swap", slowest, Duration::from_secs(1));
    assert_eq!(told["plugin_failures"], 0, "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn external_usage_shows_in_the_pool() {
    let told = e2e::bench::inventory::run(40, 1).await.expect("the node keeps in step");
    let slowest = Duration::from_secs_f64(told["change_seen_max_s"].as_f64().expect("a figure"));
    timing::record("showing a platform's external usage", slowest, Duration::from_secs(10));
}

/// Runs the CLI and asserts its exit code.
fn run(ring: &Ring, arguments: &[&str], code: i32) -> String {
    let output = e2e::ring::causeway(&ring.nodes[0].data_dir, arguments).expect("the program runs");
    let words = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {words}");
    words
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_is_registered_tested_swapped_and_removed_while_the_node_runs() {
    let programs = Programs::new().expect("a folder");
    let (first, second) = (
        programs.copy("causeway-adapter-fake", 1).expect("copies"),
        programs.copy("causeway-adapter-fake", 2).expect("copies"),
    );
    let mut ring = start(own() + &programs.section()).await;
    let files = ring.folder().join("files");
    std::fs::create_dir(&files).expect("a folder");
    let pool = json!({
        "name": "played", "backend": "toy", "class": "IC", "firmness": "held",
        "classes": [
            { "name": "plain", "cpu_model": "INX8480P", "servers": 2, "chip": null, "per_server":
                { "cpu_milli": 8000, "memory_bytes": 34_359_738_368_u64, "storage_bytes": 214_748_364_800_u64, "chip_milli": 0 } },
            { "name": "gpu", "cpu_model": "INX8480P", "servers": 2, "chip": { "model": "NVH800S80", "kind": "GPU" }, "per_server":
                { "cpu_milli": 8000, "memory_bytes": 34_359_738_368_u64, "storage_bytes": 214_748_364_800_u64, "chip_milli": 8000 } },
        ],
    });
    let mut request = json!({
        "name": "toy", "path": first, "sha256": sha256(&first).to_string(), "config": { "files_dir": files }, "pools": [pool],
    });
    let document = ring.folder().join("toy.yaml");
    std::fs::write(&document, request.to_string()).expect("writes");
    let file = document.display().to_string();
    run(&ring, &["adapter", "register", &file], 0);
    run(&ring, &["adapter", "register", &file], 1);
    request["name"] = json!("other");
    request["path"] = json!("/bin/true");
    std::fs::write(&document, request.to_string()).expect("writes");
    assert!(run(&ring, &["adapter", "register", &file], 1).contains("expected a file below"));
    ring.wait_until("comes up", || is_up(&ring, "toy")).await;

    let client = ring.client(0).expect("runs");
    let first_three = vec![("limit", Some("3".to_owned()))];
    let servers = client.get("/v1/adapters/toy/servers", first_three).await.expect("it tells them");
    assert_eq!((&servers["total"], items(&servers).len()), (&json!(4), 3), "{servers}");
    let (server, free) = (&items(&servers)[0], &items(&servers)[0]["free"]);
    assert_eq!((&server["class"], &free["chip_milli"]), (&json!("gpu"), &json!(8000)), "{servers}");
    assert!(run(&ring, &["adapter", "servers", "toy", "--all", "-o", "name"], 0).contains("played/plain/1"));
    assert!(run(&ring, &["adapter", "servers", "own"], 5).contains("cannot"), "local tells none");
    let offered = || async {
        let plan = client.post("/v1/plans", chip_task("offered")).await.unwrap_or_default();
        plan["offers"].as_array().is_some_and(|offers| !offers.is_empty())
    };
    ring.wait_until("its pool is offered", offered).await;
    let id = id_of(&submit(&client, &chip_task("one"), "one").await.expect("is accepted"));
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.expect("ends")["place"]["pool"], "played");
    assert!(run(&ring, &["adapter", "test", "toy", "--starts-runs"], 5).contains("pool drain"));
    run(&ring, &["pool", "drain", "played", "--timeout", "3m"], 0);
    let suite = run(&ring, &["adapter", "test", "toy", "--starts-runs", "--timeout", "3m"], 0);
    assert!(suite.contains(" not offered, 0 failed") && !suite.contains(" 0 not offered"), "{suite}");
    run(&ring, &["pool", "uncordon", "played"], 0);

    let second_sha256 = sha256(&second).to_string();
    let swapped = run(&ring, &["adapter", "swap", "toy", &second.display().to_string()], 0);
    assert!(swapped.contains(&second_sha256), "{swapped}");
    assert!(run(&ring, &["adapter", "rollback", "toy"], 0).contains(&sha256(&first).to_string()));
    run(&ring, &["adapter", "swap", "toy", &second.display().to_string()], 0);
    run(&ring, &["adapter", "reset", "toy"], 0);
    run(&ring, &["adapter", "logs", "toy"], 0);
    // `adapter bench` needs no node.
    let program = first.display().to_string();
    let bench = ["adapter", "bench", program.as_str(), "--runs", "40", "--at-once", "4", "-o", "json"];
    let told = e2e::ring::causeway(&ring.nodes[0].data_dir, &bench).expect("the program runs");
    assert!(told.status.success(), "{told:?}");
    let figures: Value = serde_json::from_slice(&told.stdout).expect("JSON");
    assert!(figures["runs"] == 40 && figures["runs_per_second"].as_f64().is_some_and(|rate| rate > 0.0), "{figures}");
    run(&ring, &["adapter", "remove", "own", "--yes"], 5);

    // The node runs its own copy of the binary.
    std::fs::remove_file(&second).expect("is there");
    ring.kill_and_restart(0).await.expect("comes back");
    ring.wait_until("it is still registered", || is_up(&ring, "toy")).await;
    assert!(run(&ring, &["adapter", "show", "toy"], 0).contains(&sha256(&first).to_string()), "a rollback is possible");
    let now = ring.client(0).expect("runs").get("/v1/adapters/toy", vec![]).await.expect("answers");
    let (wanted, before) = (&now["plugin"]["sha256"], &now["plugin"]["previous_sha256"]);
    assert_eq!((wanted, before), (&json!(second_sha256), &json!(sha256(&first).to_string())), "{now}");
    let client = ring.client(0).expect("runs");
    let id = id_of(&submit(&client, &chip_task("two"), "two").await.expect("is accepted"));
    assert_eq!(ended(&client, &id, WAIT_TIMEOUT).await.expect("ends")["place"]["pool"], "played");
    let gone = || async {
        let removed = e2e::ring::causeway(&ring.nodes[0].data_dir, &["adapter", "remove", "toy", "--yes"]);
        removed.is_ok_and(|output| output.status.success())
    };
    // A finished run's lease may briefly wait for the origin's acknowledgement.
    ring.wait_until("it is taken away", gone).await;
    let pools = client.get("/v1/pools", vec![]).await.expect("answers");
    assert!(items(&pools).iter().all(|pool| pool["name"] != "played"), "{pools}");
    run(&ring, &["adapter", "show", "toy"], 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_swap_persists_until_the_config_names_another_program() {
    let programs = Programs::new().expect("a folder");
    let copy = |version| programs.copy("causeway-adapter-fake", version).expect("copies");
    let (first, second, third) = (copy(1), copy(2), copy(3));
    let mut ring = start(own() + &plugin("toy", &first, "{}") + &chips_of("toy") + &programs.section()).await;
    ring.wait_until("comes up", || is_up(&ring, "toy")).await;
    run(&ring, &["adapter", "swap", "toy", &second.display().to_string()], 0);
    let runs =
        |ring: &Ring, program: &Path| run(ring, &["adapter", "show", "toy"], 0).contains(&sha256(program).to_string());

    ring.kill_and_restart(0).await.expect("comes back");
    ring.wait_until("comes up", || is_up(&ring, "toy")).await;
    assert!(runs(&ring, &second), "the swap holds");

    let config = ring.nodes[0].config.clone();
    let text = std::fs::read_to_string(&config).expect("reads");
    let (from, to) = (plugin("toy", &first, "{}"), plugin("toy", &third, "{}"));
    assert!(text.contains(&from), "{text}");
    std::fs::write(&config, text.replace(&from, &to)).expect("writes");
    ring.kill_and_restart(0).await.expect("comes back");
    ring.wait_until("comes up", || is_up(&ring, "toy")).await;
    assert!(runs(&ring, &third) && !runs(&ring, &second), "the configuration counts again");
}
