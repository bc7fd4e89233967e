//! Runs the procedures of `docs/operate/backup.md` on real processes.

use super::custody::{freeze, release};
use e2e::registry::{arrives, commit, status, voters};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, ended, identifier, items, output, shell_task, submit};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Runs a command at a node and returns its exit code, standard output and standard error.
fn run(ring: &Ring, at: usize, arguments: &[&str]) -> (i32, String, String) {
    let output = causeway(&ring.nodes[at].data_dir, arguments).unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
}

fn succeed(ring: &Ring, at: usize, arguments: &[&str]) -> String {
    let (exit, stdout, stderr) = run(ring, at, arguments);
    assert_eq!(exit, 0, "{arguments:?}: {stderr}");
    stdout + &stderr
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

pub(crate) fn back_up(ring: &Ring, at: usize, options: &[&str]) -> PathBuf {
    let file = ring.folder().join(format!("r{at}.tar"));
    succeed(ring, at, &[&["backup", text(&file)], options].concat());
    file
}

/// Loses the whole machine: the process, the data folder and the configuration.
pub(crate) fn lose(ring: &mut Ring, at: usize) {
    ring.nodes[at].kill().unwrap();
    std::fs::remove_dir_all(&ring.nodes[at].data_dir).unwrap();
    std::fs::remove_file(&ring.nodes[at].config).unwrap();
}

pub(crate) fn restore(ring: &Ring, at: usize, file: &Path) -> String {
    succeed(ring, at, &["restore", text(file), "--config", text(&ring.nodes[at].config)])
}

pub(crate) async fn start(ring: &mut Ring, at: usize) {
    ring.nodes[at].start().unwrap();
    ring.ready(at).await.unwrap();
}

fn raft_id(ring: &Ring, at: usize) -> u64 {
    let membership = std::fs::read(ring.nodes[at].data_dir.join("membership.json")).unwrap();
    serde_json::from_slice::<Value>(&membership).unwrap()["raft_id"].as_u64().unwrap()
}

async fn run_task(ring: &Ring, at: usize, name: &str, region: &str) -> Value {
    let client = ring.client(at).unwrap();
    let task = submit(&client, &shell_task(name, &format!("echo {name} | tee out"), &[region]), name).await.unwrap();
    let task = ended(&client, task["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap();
    assert_eq!(task["state"], "succeeded", "{task}");
    task
}

/// Backs up a running node, lets it work on and restart, loses it, and restores it.
async fn lose_and_restore(ring: &mut Ring, at: usize) -> PathBuf {
    let (own, other) = (format!("r{at}"), (at + 1) % ring.nodes.len());
    let [before, later, after] = [100, 101, 102].map(|number| identifier(at, number));
    commit(ring, at, &before).await.unwrap();
    ring.put_secret(at, "site/token", b"a secret of the site").unwrap();
    let task = run_task(ring, at, "before", &own).await;
    let file = back_up(ring, at, &["--artifacts"]);
    let (api_key, old_id) = (std::fs::read(ring.nodes[at].data_dir.join("api.key")).unwrap(), raft_id(ring, at));
    ring.kill_and_restart(at).await.unwrap();
    commit(ring, at, &later).await.unwrap();

    lose(ring, at);
    restore(ring, at, &file);
    start(ring, at).await;
    assert!(raft_id(ring, at) > old_id);
    arrives(ring, at, &before).await.unwrap();
    arrives(ring, at, &later).await.unwrap();
    commit(ring, at, &after).await.unwrap();
    for node in 0..ring.nodes.len() {
        arrives(ring, node, &after).await.unwrap();
    }
    assert_eq!(std::fs::read(ring.nodes[at].data_dir.join("api.key")).unwrap(), api_key);
    assert!(succeed(ring, at, &["vault", "list"]).contains("site/token"));
    assert_eq!(output(&ring.client(at).unwrap(), &task, "out").await.unwrap(), b"before\n");
    assert_eq!(succeed(ring, at, &["task", "logs", task["id"].as_str().unwrap()]), "before\n");
    run_task(ring, other, &format!("guest-of-{own}"), &own).await;
    for node in &ring.nodes {
        assert!(!std::fs::read_to_string(&node.log).unwrap().contains("equivocation"), "{}", node.region);
    }
    file
}

/// Waits until the registry has one learner, and returns its index. Members are numbered in join order.
async fn only_learner(ring: &Ring) -> usize {
    let has_one = |status: &Value| status["learners"].as_array().is_some_and(|learners| learners.len() == 1);
    let status = ring.wait_for(0, "/v1/registry", has_one).await;
    (1..ring.nodes.len()).find(|at| status["learners"][0] == format!("m{}", at + 1)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_a_voter_and_a_learner_are_restored() {
    let mut ring = Ring::start(RingOptions { nodes: 4, ..RingOptions::default() }).await.unwrap();
    voters(&ring, 0, 3).await.unwrap();
    let learner = only_learner(&ring).await;
    let voter = (1..4).find(|at| *at != learner).unwrap();
    lose_and_restore(&mut ring, learner).await;
    lose_and_restore(&mut ring, voter).await;
    voters(&ring, 0, 3).await.unwrap();
    let file = lose_and_restore(&mut ring, 0).await;

    // A second restore of the same file must not vote under the id of the first.
    voters(&ring, 0, 3).await.unwrap();
    let first_id = raft_id(&ring, 0);
    lose(&mut ring, 0);
    restore(&ring, 0, &file);
    start(&mut ring, 0).await;
    assert!(raft_id(&ring, 0) > first_id);
    commit(&ring, 0, &identifier(0, 103)).await.unwrap();
    arrives(&ring, voter, &identifier(0, 103)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_ended_after_the_backup_does_not_run_again() {
    let mut ring = Ring::start(RingOptions::default()).await.unwrap();
    voters(&ring, 0, 3).await.unwrap();
    let client = ring.client(1).unwrap();
    let document = shell_task("open", "until [ -e go ]; do sleep 0.1; done; date +%N > out", &["r2"]);
    let task = submit(&client, &document, "open").await.unwrap();
    let id = task["id"].as_str().unwrap();
    let mut array = shell_task("array", "touch out", &["r2"]);
    (array["array"], array["after"]) = ("0-2%2".into(), id.into());
    let array = submit(&client, &array, "array").await.unwrap();
    let array = array["id"].as_str().unwrap();
    let file = back_up(&ring, 1, &[]);
    ring.wait_for_state(1, id, "running").await;
    release(&ring, 2);
    ended(&client, array, WAIT_TIMEOUT).await.unwrap();
    let task = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(task["state"], "succeeded");
    let result = output(&client, &task, "out").await.unwrap();

    lose(&mut ring, 1);
    restore(&ring, 1, &file);
    start(&mut ring, 1).await;
    let client = ring.client(1).unwrap();
    let again = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(again["state"], "succeeded", "{again}");
    assert_eq!(ended(&client, array, WAIT_TIMEOUT).await.unwrap()["state"], "succeeded");
    let folder = ring.folder().join("fetched");
    succeed(&ring, 1, &["task", "artifacts", id, "--output", text(&folder)]);
    assert_eq!(std::fs::read(folder.join("out")).unwrap(), result);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_origin_fetches_newer_results_and_inputs_unasked() {
    let mut ring = Ring::start(RingOptions::default()).await.unwrap();
    voters(&ring, 0, 3).await.unwrap();
    let file = back_up(&ring, 1, &[]);
    let task = run_task(&ring, 1, "newer", "r2").await;
    let client = ring.client(1).unwrap();
    let mut open = shell_task("open", "sleep 60", &["r2"]);
    open["inputs"] = json!([e2e::ring::input(&client, "in", b"input").await.unwrap()]);
    let id = submit(&client, &open, "open").await.unwrap()["id"].as_str().unwrap().to_owned();
    ring.wait_for(1, &format!("/v1/tasks/{id}"), |task| task["inputs_kept"] == "copied").await;
    let workdir = ring.folder().join("workdir");
    std::fs::create_dir(&workdir).unwrap();
    std::fs::write(workdir.join("in"), "from the folder").unwrap();
    let failing =
        ["run", "--name", "failing", "--in", "r2", "--workdir", text(&workdir), "--", "sh", "-c", "cat in; exit 3"];
    assert!(run(&ring, 1, &failing).1.contains("from the folder"));
    ring.wait_for_output(1, "task get failing -o json", "\"copied\"").await;
    // This responds once the custodian has its copy.
    ring.wait_for(0, &format!("/v1/tasks/{}/artifacts?wait=true", task["id"].as_str().unwrap()), |_| true).await;

    lose(&mut ring, 1);
    restore(&ring, 1, &file);
    start(&mut ring, 1).await;
    let client = ring.client(1).unwrap();
    let input = json!({ "artifacts": open["inputs"] });
    for (view, path, content) in [(&task, "out", "newer\n"), (&input, "in", "input")] {
        let read = async || output(&client, view, path).await.ok();
        ring.wait_for_value(path, read, |bytes| bytes.as_deref() == Some(content.as_bytes())).await;
    }
    succeed(&ring, 1, &["task", "cancel", &id, "--yes"]);
    ring.wait_for_output(1, "task retry failing --wait --logs", "from the folder").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_founder_is_restored_and_never_founds_a_second_registry() {
    let mut ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let registered = identifier(0, 100);
    commit(&ring, 0, &registered).await.unwrap();
    ring.nodes[0].stop().await.unwrap();
    let (data_dir, config) = (ring.nodes[0].data_dir.clone(), ring.nodes[0].config.clone());
    let file = back_up(&ring, 0, &["--config", text(&config)]);
    let (exit, _, stderr) = run(&ring, 0, &["restore", text(&file), "--config", text(&config)]);
    assert!(exit == 5 && stderr.contains("replaces nothing"), "{stderr}");
    let (exit, _, stderr) = run(&ring, 0, &["backup", text(&config), "--config", text(&config)]);
    assert!(exit == 5 && stderr.contains("is not a backup"), "{stderr}");

    // Files copied by hand, with and without the records, and without the log and its marker.
    std::fs::remove_dir_all(data_dir.join("registry")).unwrap();
    for also_missing in [None, Some("records")] {
        std::fs::remove_file(data_dir.join("seat")).unwrap();
        if let Some(name) = also_missing {
            std::fs::remove_dir_all(data_dir.join(name)).unwrap();
        }
        ring.nodes[0].start().unwrap();
        let log_tail = ring.wait_for_exit(0).await;
        assert!(log_tail.contains("Raft log is missing"), "{log_tail}");
    }

    let original = std::fs::read(&config).unwrap();
    lose(&mut ring, 0);
    let (bytes, cut) = (std::fs::read(&file).unwrap(), file.with_extension("cut"));
    std::fs::write(&cut, &bytes[..bytes.len() / 2]).unwrap();
    let (exit, _, stderr) = run(&ring, 0, &["restore", text(&cut), "--config", text(&config)]);
    assert!(exit == 1 && stderr.contains("truncated") && !config.exists(), "{stderr}");
    assert!(succeed(&ring, 0, &["restore", text(&file), "--check"]).contains("checksum matches"));

    let elsewhere = file.with_extension("elsewhere");
    let moved = format!("data.dir={}", text(&elsewhere));
    let other_config = file.with_extension("toml");
    let restore_elsewhere = |options: &[&str]| {
        let arguments = [&["restore", text(&file), "--config", text(&other_config)], options].concat();
        let output = e2e::ring::causeway(&elsewhere, &arguments).unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    let (exit, said) = restore_elsewhere(&[]);
    assert!(exit == 2 && said.contains(&format!("--set {moved}")), "{said}");
    assert!(!data_dir.join("keys").exists() && !elsewhere.exists() && !other_config.exists());

    let (exit, said) = restore_elsewhere(&["--set", &moved]);
    assert!(exit == 0 && said.contains("--set are not saved") && elsewhere.join("membership.json").exists(), "{said}");

    assert!(restore(&ring, 0, &file).contains("registry recover"));
    assert_eq!(std::fs::read(&config).unwrap(), original);
    succeed(&ring, 0, &["registry", "recover", "--yes", "--config", text(&config)]);
    start(&mut ring, 0).await;
    arrives(&ring, 0, &registered).await.unwrap();
    commit(&ring, 0, &identifier(0, 101)).await.unwrap();
    assert_eq!(status(&ring, 0).await["epoch"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_of_two_members_is_restored() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let config = ring.nodes[0].config.clone();
    let recover = ["registry", "recover", "--yes", "--config", text(&config)];
    // As after `causeway setup`.
    let majority = || run(&ring, 0, &["member", "policy", "--admission-approvals", "majority"]).0 == 0;
    ring.wait_until("the policy is accepted", || std::future::ready(majority())).await;
    let file = back_up(&ring, 0, &[]);

    let later = identifier(1, 100);
    commit(&ring, 1, &later).await.unwrap();
    arrives(&ring, 1, &later).await.unwrap();
    let folder = ring.folder().join("corpus");
    std::fs::create_dir(&folder).unwrap();

    let mut last_version = 0;
    let mut issue_version = |ring: &Ring| {
        std::fs::write(folder.join("text"), last_version.to_string()).unwrap();
        let put = run(ring, 0, &["data", "put", "corpus", text(&folder), "-o", "json"]);
        assert_eq!(put.0, 0, "{}", put.2);

        let version = serde_json::from_str::<Value>(&put.1).unwrap()["version"].as_u64().unwrap();
        assert!(version > last_version, "version {version} was issued after version {last_version}");
        last_version = version;
    };
    issue_version(&ring);

    // The escrow's holder keeps running, but misses a version.
    freeze(&ring, 1, true);
    ring.wait_for(0, "/v1/members/r1", |member| member["connection"] == "away").await;
    issue_version(&ring);

    // The second restore is from an earlier epoch. The holder may miss the version before it too, because it restarts.
    for epoch in 1..=2 {
        lose(&mut ring, 0);
        freeze(&ring, 1, false);
        assert!(restore(&ring, 0, &file).contains("one voter"));
        succeed(&ring, 0, &recover);
        start(&mut ring, 0).await;
        arrives(&ring, 0, &later).await.unwrap();
        assert_eq!(status(&ring, 0).await["epoch"], epoch);
        ring.wait_for(1, "/v1/registry", |registry| registry["epoch"] == epoch).await;
        arrives(&ring, 1, &later).await.unwrap();

        ring.wait_for(0, "/v1/restore", |report| report["objects"] == "recovered").await;
        issue_version(&ring);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decisions_since_the_backup_return_from_the_escrow_or_are_held() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let cli = |ring: &Ring, line: &str| succeed(ring, 1, &line.split(' ').collect::<Vec<_>>());
    let start_task = async |ring: &Ring, document: Value| {
        let task = submit(&ring.client(1).unwrap(), &document, document["name"].as_str().unwrap()).await.unwrap();
        task["id"].as_str().unwrap().to_owned()
    };
    let lose_and_catch_up = async |ring: &mut Ring, file: &Path| {
        lose(ring, 1);
        restore(ring, 1, file);
        start(ring, 1).await;
        ring.wait_for(1, "/v1/restore", |report| report["finished"] == true).await;
    };

    let mut running = shell_task("running", "sleep 600", &["r0"]);
    running["max_runtime"] = "600s".into();
    let running = start_task(&ring, running).await;
    ring.wait_for_state(1, &running, "running").await;
    let mut arrays = Vec::new();
    for name in ["cancelled", "held"] {
        let mut array = shell_task(name, "touch out", &["r1"]);
        array["array"] = "0-1".into();
        array["after_any"] = json!([running]);
        arrays.push(start_task(&ring, array).await);
    }

    // The response to a cancellation waits for the escrow.
    let file = back_up(&ring, 1, &[]);
    cli(&ring, "task cancel cancelled --yes");
    lose_and_catch_up(&mut ring, &file).await;
    ring.wait_for_state(1, &arrays[0], "cancelled").await;
    assert_eq!(ring.get(1, "/v1/restore/holds").await.unwrap()["projects"], json!([]));

    // This policy leaves the escrow without a holder.
    let file = back_up(&ring, 1, &[]);
    cli(&ring, "project policy default --providers r1 --custodians none");
    lose_and_catch_up(&mut ring, &file).await;
    let status = cli(&ring, "restore --status");
    assert!(status.contains(&arrays[1]) && status.contains("causeway restore --release default"), "{status}");

    let client = ring.client(1).unwrap();
    let refusal = submit(&client, &shell_task("away", "touch out", &["r0"]), "away").await.unwrap_err();
    assert!(refusal.to_string().contains("restore --release default"), "{refusal}");
    run_task(&ring, 1, "home", "r1").await;

    ring.wait_for_state(1, &running, "running").await;
    cli(&ring, "task cancel running --yes");
    let is_held = |array: &Value| array["reason"]["detail"].as_str().is_some_and(|it| it.contains("--release"));
    ring.wait_for(1, &format!("/v1/tasks/{}", arrays[1]), is_held).await;

    cli(&ring, "restore --release default");
    ring.wait_for_state(1, &arrays[1], "succeeded").await;
    run_task(&ring, 1, "released", "r0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_runs_nothing_again_that_was_charged_since_the_backup() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let cli = |ring: &Ring, line: &str| succeed(ring, 1, &line.split(' ').collect::<Vec<_>>());
    let sold = async |ring: &Ring| items(&ring.get(0, "/v1/receipts").await.unwrap()).len();

    // The backup has the first element as a task, and the second only in the array.
    let script = "[ $CAUSEWAY_ARRAY_INDEX = 1 ] || until [ -e go ]; do sleep 0.1; done; touch out";
    let mut array = shell_task("sweep", script, &["r0"]);
    array["array"] = "0-1%1".into();
    array["max_runtime"] = "600s".into();
    let array = submit(&ring.client(1).unwrap(), &array, "sweep").await.unwrap()["id"].as_str().unwrap().to_owned();
    let path = format!("/v1/tasks/{array}");
    ring.wait_for(1, &path, |array| array["array"]["states"]["running"] == 1).await;
    let file = back_up(&ring, 1, &[]);

    // This policy leaves the escrow without a holder.
    cli(&ring, "project create clinic");
    cli(&ring, "project policy clinic --providers r1 --custodians none");
    release(&ring, 0);
    ring.wait_for_state(1, &array, "succeeded").await;
    let is_settled = |page: &Value| items(page).iter().filter(|it| it["state"] == "confirmed").count() == 2;
    ring.wait_for(0, "/v1/receipts", is_settled).await;

    lose(&mut ring, 1);
    restore(&ring, 1, &file);
    start(&mut ring, 1).await;
    ring.wait_for(1, "/v1/restore", |report| report["finished"] == true).await;
    let advises_release = |array: &Value| array["reason"]["next_step"].to_string().contains("--release default");
    ring.wait_for(1, "/v1/restore/holds", |holds| holds["projects"][0]["already_run"][0].is_string()).await;
    ring.wait_for(1, &path, advises_release).await;

    cli(&ring, "restore --release default");
    let ended = ring.wait_for(1, &path, |array| !array["ended_at"].is_null()).await;
    assert_eq!(ended["array"]["states"], json!({ "cancelled": 1, "failed": 1 }), "{ended}");
    assert_eq!(sold(&ring).await, 2);

    cli(&ring, &format!("task retry {array}"));
    ring.wait_for(1, &path, |array| array["array"]["states"]["running"] == 1).await;
    release(&ring, 0);
    ring.wait_for_state(1, &array, "succeeded").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_that_ended_since_the_backup_stay_ended_although_the_escrow_is_late() {
    let mut ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.unwrap();
    let config = ring.nodes[0].config.clone();
    let client = ring.client(0).unwrap();
    let mut ids = Vec::new();
    for (name, script) in [("done", "until [ -e go ]; do sleep 0.1; done; touch out"), ("stopped", "sleep 600")] {
        let mut document = shell_task(name, script, &["r1"]);
        document["max_runtime"] = "600s".into();
        let id = submit(&client, &document, name).await.unwrap()["id"].as_str().unwrap().to_owned();
        ring.wait_for_state(0, &id, "running").await;
        ids.push(id);
    }
    let file = back_up(&ring, 0, &[]);

    release(&ring, 1);
    ring.wait_for_state(0, &ids[0], "succeeded").await;
    succeed(&ring, 0, &["task", "cancel", "stopped", "--yes"]);
    ring.wait_for_state(0, &ids[1], "cancelled").await;

    lose(&mut ring, 0);
    restore(&ring, 0, &file);
    succeed(&ring, 0, &["registry", "recover", "--yes", "--config", text(&config)]);
    ring.nodes[1].kill().unwrap();
    start(&mut ring, 0).await;
    let held = ring.get(0, "/v1/restore/holds").await.unwrap();
    assert_eq!(held["projects"][0]["tasks"].as_array().unwrap().len(), 2, "{held}");

    start(&mut ring, 1).await;
    ring.wait_for(0, "/v1/restore", |report| report["finished"] == true).await;
    assert_eq!(ring.get(0, "/v1/restore/holds").await.unwrap()["projects"], json!([]));

    for (id, state) in ids.iter().zip(["succeeded", "cancelled"]) {
        let task = ended(&ring.client(0).unwrap(), id, WAIT_TIMEOUT).await.unwrap();
        assert_eq!(task["state"], state, "{task}");
        let receipts = ring.get(1, &format!("/v1/receipts?task={id}")).await.unwrap();
        assert_eq!(receipts["items"].as_array().unwrap().len(), 1, "{receipts}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_catches_up_and_keeps_its_runs_although_a_partner_is_late() {
    let mut ring = Ring::start(RingOptions { nodes: 4, ..RingOptions::default() }).await.unwrap();
    voters(&ring, 0, 3).await.unwrap();
    // The learner is restored, so that the registry keeps its quorum without the partner.
    let at = only_learner(&ring).await;
    let partner = at % 3 + 1;
    let cli = |ring: &Ring, at, line: &str| succeed(ring, at, &line.split(' ').collect::<Vec<_>>());
    let begin = async |ring: &Ring, origin, provider: usize, name: &str, more: Value| {
        let mut document = shell_task(name, "sleep 600", &[&format!("r{provider}")]);
        document["max_runtime"] = "600s".into();
        document.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let task = submit(&ring.client(origin).unwrap(), &document, name).await.unwrap();
        let id = task["id"].as_str().unwrap().to_owned();
        ring.wait_for_state(origin, &id, "running").await;
        (origin, id)
    };
    cli(&ring, at, "budget set --project default --amount 5000 --currency CNY --hard");
    let (_, array) = begin(&ring, at, 0, "array", json!({ "array": "0-3%1" })).await;
    assert!(run(&ring, at, &["restore", "--status"]).2.contains("not restored"));
    let file = back_up(&ring, at, &[]);

    let runs = [
        begin(&ring, at, 0, "own", json!({})).await,
        begin(&ring, at, partner, "local", json!({ "durability": "local" })).await,
        begin(&ring, 0, at, "guest", json!({})).await,
    ];
    let mut receipts = Vec::new();
    for (buyer, seller) in [(at, partner), (partner, at)] {
        let chips = json!({ "chips": { "model": "NVH800S80", "count": 1 }, "cpu": "100m", "memory": "64 MiB", "storage": "1 MiB" });
        let (_, id) = begin(&ring, buyer, seller, "paid", json!({ "resources": chips })).await;
        cli(&ring, buyer, &format!("task cancel {id} --yes"));
        let path = format!("/v1/receipts?task={id}");
        let receipt = ring.wait_for(at, &path, |page| page["items"][0]["state"] == "confirmed").await;
        assert_ne!(receipt["items"][0]["amount_micro"], 0);
        receipts.push((path, receipt));
    }
    cli(&ring, at, &format!("payment record --from r{partner} --amount 7 --currency CNY --reference TX-1 --yes"));
    ring.wait_for(partner, "/v1/payments", |page| page["items"][0]["state"] == "received").await;
    let accounts = async |ring: &Ring| {
        let mut all = e2e::ring::items(&ring.get(at, "/v1/ledger/balances").await.unwrap());
        all.retain(|it| {
            ["partner", "project", "cash"].iter().any(|kind| it["account"].as_str().unwrap().starts_with(kind))
        });
        all
    };
    let before = accounts(&ring).await;
    assert_eq!(before.len(), 3, "{before:?}");

    ring.nodes[partner].kill().unwrap();
    ring.nodes[at].kill().unwrap();
    for path in std::fs::read_dir(&ring.nodes[at].data_dir).unwrap().map(|entry| entry.unwrap().path()) {
        if !path.ends_with("runs") {
            std::fs::remove_dir_all(&path).or_else(|_| std::fs::remove_file(&path)).unwrap();
        }
    }
    restore(&ring, at, &file);
    start(&mut ring, at).await;
    let early = cli(&ring, at, "restore --status");
    assert!(early.contains(&format!("r{partner}: waiting")), "{early}");
    assert!(cli(&ring, at, "task list -o json").contains(&runs[0].1));
    start(&mut ring, partner).await;
    let report = ring.wait_for(at, "/v1/restore", |report| report["finished"] == true).await;
    assert_eq!((&report["leases"], &report["tasks_without_owner"]), (&json!(1), &json!([])), "{report}");
    let late = cli(&ring, at, "restore --status");
    assert!(late.contains(&format!("r{partner}: recovered, receipts 2, payments 1")), "{late}");

    // The open runs get receipts after the outage. Nothing else may have changed.
    let balance = |all: &[Value], account: &str| {
        all.iter().find(|it| it["account"] == account).map_or(0, |it| it["balance_micro"].as_i64().unwrap())
    };
    let charged = async |task: &str| {
        let receipts = e2e::ring::items(&ring.get(at, &format!("/v1/receipts?task={task}")).await.unwrap());
        receipts.iter().map(|receipt| receipt["amount_micro"].as_i64().unwrap()).sum::<i64>()
    };
    let changes = async || {
        let now = accounts(&ring).await;
        let change = |account: &str| balance(&now, account) - balance(&before, account);
        let at_partner = charged(&runs[1].1).await;
        let at_founder =
            now.iter().find(|it| it["account"] == "partner:r0").map_or(0, |it| it["credits_micro"].as_i64().unwrap());

        [
            change("cash"),
            change(&format!("partner:r{partner}")) + at_partner,
            change("project:default") - at_partner - at_founder,
        ]
    };
    ring.wait_for_value("the accounts are as before", changes, |changes| *changes == [0; 3]).await;
    for (path, receipt) in &receipts {
        ring.wait_for(at, path, |page| page == receipt).await;
    }
    let spent = receipts[0].1["items"][0]["amount_micro"].as_u64();
    ring.wait_for(at, "/v1/budgets", |page| page["items"][0]["spent_micro"].as_u64() >= spent).await;

    // Only a run that is still alive ends by the cancellation's signal.
    for (origin, id) in &runs {
        ring.wait_for_state(*origin, id, "running").await;
        cli(&ring, *origin, &format!("task cancel {id} --yes"));
        let task = ended(&ring.client(*origin).unwrap(), id, WAIT_TIMEOUT).await.unwrap();
        assert_eq!((&task["runs"], &task["signal"]), (&json!(1), &json!(15)), "{task}");
    }
    cli(&ring, at, &format!("task cancel {array} --yes"));
    assert_eq!(ended(&ring.client(at).unwrap(), &array, WAIT_TIMEOUT).await.unwrap()["state"], "cancelled");
}
