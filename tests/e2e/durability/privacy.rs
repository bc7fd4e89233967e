//! What the members that never run a task can find of it, through adoption, a replaced custodian, a restore and a purge.

use crate::durability::custody::{is_adopted, release, with_key};
use consensus_core::negotiation::TaskRecord;
use consensus_core::privacy::Privacy;
use consensus_store::{RecordBatch, Records};
use cpi::ids::TaskId;
use data_encoding::BASE64;
use e2e::ring::{Ring, RingOptions, binary, causeway, files_below, holds, output, shell_task, submit, timers};
use futures::TryStreamExt as _;
use node_storage::{Table, tables};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Every text that the user controls has this, followed by what it is.
const MARK: &str = "mark7c1e";

/// The markers of what the run writes are in no input, and so are found only where their kind is.
const SCRIPT: &str = r#"# mark7c1e-code
m=mark7; m=${m}c1e
echo $m-log; echo $m-error >&2
if [ ! -e $m-state/saved ]; then
    mkdir -p $m-state; { echo $m-checkpoint; head -c 9000000 /dev/urandom; } > $m-state/saved; sleep 600
fi
touch $m-state/restored
while [ ! -e go ]; do sleep 0.1; done
mkdir $m-folder; cp $m-state/saved $m-folder/copy; cat $m-input > $m-folder/$m-file; echo $m-output > $m-out; chmod +x $m-out
"#;

/// Runs the CLI as the user of r0, and returns its standard output.
fn user(ring: &Ring, arguments: &[&str]) -> String {
    let done = causeway(&ring.nodes[0].data_dir, arguments).unwrap();
    assert!(done.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

fn submit_marked(ring: &Ring, provider: usize) -> String {
    let folder = ring.folder().join("job");
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join(format!("{MARK}-script")), SCRIPT).unwrap();
    std::fs::write(folder.join(format!("{MARK}-input")), format!("{MARK}-content\n")).unwrap();

    let document = json!({
        "name": format!("{MARK}-name"),
        "workdir": "job",
        "command": ["sh", format!("{MARK}-script"), format!("{MARK}-argument")],
        "env": { MARK: format!("{MARK}-value") },
        "resources": { "cpu": "100m", "memory": "64 MiB", "storage": "100 MiB" },
        "checkpoint": { "path": format!("{MARK}-state"), "every": "10s" },
        "outputs": [format!("{MARK}-out"), format!("{MARK}-folder/")],
        "placement": { "regions": ["r0", format!("r{provider}")] },
    });
    let file = ring.folder().join("task.json");
    std::fs::write(&file, document.to_string()).unwrap();

    let project = format!("{MARK}-project");
    user(ring, &["project", "create", &project]);
    let task = user(ring, &["--project", &project, "task", "run", file.to_str().unwrap(), "-o", "json"]);
    serde_json::from_str::<Value>(&task).unwrap()["id"].as_str().unwrap().to_owned()
}

fn digests_in(bytes: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(bytes);
    let hex = text.split("sha256:").skip(1).filter_map(|rest| rest.get(..64));
    hex.filter(|hex| hex.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .map(|hex| format!("/v1/artifacts/sha256:{hex}"))
        .collect()
}

/// Whether the log of a prying node has `text`, also in the forms that bytes take in JSON messages.
fn has_received(log: &Path, text: &str) -> bool {
    let in_base64 = (0..3).map(|skipped| BASE64.encode(&text.as_bytes()[skipped..][..6]));
    let as_numbers = Vec::from_iter(text.bytes().map(|byte| byte.to_string())).join(",");

    let log = String::from_utf8_lossy(&std::fs::read(log).unwrap()).into_owned();
    in_base64.chain([as_numbers, text.to_owned()]).any(|form| log.contains(&form))
}

/// The routes and files in which the operator of node `at` finds a marker. `routes` gains those of the files that it meets.
async fn places_with_markers(ring: &Ring, at: usize, routes: &mut BTreeSet<String>) -> Vec<String> {
    let client = ring.client(at).unwrap();
    let mut found = Vec::new();

    let mut queue: Vec<_> = routes.iter().cloned().collect();
    while let Some(route) = queue.pop() {
        let Ok((_, pieces)) = client.bytes(&route, vec![]).await else { continue };
        let body = pieces.try_collect::<Vec<_>>().await.unwrap().concat();
        queue.extend(digests_in(&body).into_iter().filter(|route| routes.insert(route.clone())));
        found.extend(holds(&body, MARK).then_some(route));
    }

    let node = &ring.nodes[at];
    let is_marked = |file: &Path| !file.ends_with("ballast") && holds(&std::fs::read(file).unwrap_or_default(), MARK);
    let files = files_below(&node.data_dir).into_iter().filter(|file| is_marked(file));
    found.extend(files.map(|file| file.display().to_string()));
    found.extend(has_received(&node.log, MARK).then(|| node.log.display().to_string()));
    found
}

fn custodians(task: &Value) -> Vec<usize> {
    task["custodians"].as_array().unwrap().iter().map(|name| name.as_str().unwrap()[1..].parse().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_origin_and_the_provider_read_a_task_that_outlives_a_custodian_and_its_origin() {
    const PROVIDER: usize = 1;
    let extra =
        "[negotiation]\ndurability = \"quorum\"\ncustodian_regions = [\"r0\", \"r2\", \"r3\", \"r4\"]\n".to_owned();
    let timers = &[timers::ADOPTION, timers::REPLACEMENT];

    let folder = tempfile::tempdir().unwrap();
    let prying = folder.path().join("causeway-prying");
    std::os::unix::fs::symlink(binary("causeway").unwrap(), &prying).unwrap();
    let program = prying.display().to_string().leak();
    let options = RingOptions { nodes: 5, program, extra, timers, ..RingOptions::default() };
    let mut ring = Ring::start(options).await.unwrap();

    let backup = ring.folder().join("before.tar").display().to_string();
    user(&ring, &["backup", &backup]);

    let provider = ring.nodes[PROVIDER].data_dir.clone();
    let pool = |verb| assert!(causeway(&provider, &["pool", verb, "main"]).unwrap().status.success());
    pool("cordon");
    let id = submit_marked(&ring, PROVIDER);
    let path = format!("/v1/tasks/{id}");

    // The second custodian is to keep the checkpoint, so the third is replaced.
    let first = custodians(&ring.wait_for(0, &path, |task| task["state"] == "running").await);
    ring.nodes[first[2]].kill().unwrap();
    let newcomer = (2..5).find(|at| !first.contains(at)).unwrap();
    ring.wait_until("the new custodian has its share", || async {
        holds(&std::fs::read(&ring.nodes[newcomer].log).unwrap(), "share of a task's key")
    })
    .await;
    ring.wait_for(0, &path, |task| task["inputs_kept"] == "copied").await;
    ring.wait_until("the checkpoint has a copy", || async {
        e2e::ring::history(&ring.client(0).unwrap(), &id)
            .await
            .unwrap()
            .iter()
            .any(|it| it.contains("saved checkpoint"))
    })
    .await;
    user(&ring, &["task", "ticket", &id]);

    let parts =
        ["", "/document", "/events", "/logs", "/logs:merged", "/explain", "/artifacts", "/checkpoint", "/checkpoints"];
    let mut routes: BTreeSet<_> = parts.iter().map(|part| format!("{path}{part}")).collect();
    assert!(places_with_markers(&ring, 0, &mut routes).await.len() > 5, "the search finds the origin's markers");

    // The run is lost with its origin, and starts again from the custodians' copies.
    ring.nodes[0].kill().unwrap();
    e2e::ring::kill_runs_below(&ring.nodes[0].data_dir);
    pool("uncordon");
    ring.wait_for(newcomer, &path, is_adopted).await;
    ring.wait_for(newcomer, &path, |task| task["state"] == "running" && task["place"]["region"] == "r1").await;
    ring.wait_until("the ticket reads the active log", || async {
        user(&ring, &["task", "logs", &id, "--stdout"]) == format!("{MARK}-log\n")
    })
    .await;

    let checkpoints = format!("{path}/checkpoints");
    ring.wait_for(newcomer, &checkpoints, |list| list["at_provider"]["region"] == "r1").await;

    release(&ring, PROVIDER);
    let results = ring.folder().join("results");
    assert!(user(&ring, &["task", "status", &id, "--wait"]).contains(&format!("{MARK}-name")));
    user(&ring, &["task", "artifacts", &id, "--output", results.to_str().unwrap()]);

    let read = |name: String| std::fs::read(results.join(name)).unwrap();
    assert_eq!(read(format!("{MARK}-out")), format!("{MARK}-output\n").as_bytes());
    assert_eq!(read(format!("{MARK}-folder/{MARK}-file")), format!("{MARK}-content\n").as_bytes());
    assert_eq!(user(&ring, &["task", "logs", &id, "--stderr"]), format!("{MARK}-error\n"));

    let state = ring.folder().join("state");
    user(&ring, &["task", "checkpoint", &id, "--output", state.to_str().unwrap()]);
    assert!(std::fs::read(state.join("saved")).unwrap() == read(format!("{MARK}-folder/copy")));

    // The origin returns, and reads what happened meanwhile.
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    ring.nodes[first[2]].start().unwrap();
    ring.ready(first[2]).await.unwrap();
    let task = ring.wait_for(0, &path, |task| task["state"] == "succeeded").await;
    assert_eq!(task["artifacts"][0]["executable"], true, "{task}");
    ring.wait_for(0, &checkpoints, |list| list["items"][0]["region"] == "r1").await;
    assert_eq!(
        user(&ring, &["task", "artifacts", &id, &format!("{MARK}-out"), "--output", "-"]),
        format!("{MARK}-output\n")
    );

    // Its backup is older than the task and its project.
    ring.nodes[0].kill().unwrap();
    std::fs::remove_dir_all(&ring.nodes[0].data_dir).unwrap();
    user(&ring, &["restore", &backup, "--config", ring.nodes[0].config.to_str().unwrap()]);
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    ring.wait_for(0, &path, |task| task["state"] == "succeeded" && task["name"] == format!("{MARK}-name")).await;
    ring.wait_for(0, "/v1/restore", |report| report["finished"] == true).await;

    assert!(has_received(&ring.nodes[newcomer].log, "max_runtime"), "the search finds the outline");
    places_with_markers(&ring, 0, &mut routes).await;
    for at in 2..5 {
        assert_eq!(places_with_markers(&ring, at, &mut routes).await, Vec::<String>::new(), "r{at}");
    }

    user(&ring, &["result", "delete", &id, "--inputs", "--purge", "--yes"]);
    for at in [first[1], newcomer] {
        ring.wait_until("the custodian has forgotten the task", || async { ring.get(at, &path).await.is_err() }).await;
        assert_eq!(places_with_markers(&ring, at, &mut routes).await, Vec::<String>::new(), "r{at}");
    }
}

/// Gives each node the record that 0.5.0 would have stored. The first folder is the origin's.
fn make_readable(data_dirs: &[PathBuf], id: TaskId) {
    const TASKS: Table<TaskId, TaskRecord> = Table::versioned::<4>(tables::TASKS);
    let open = |data_dir: &PathBuf| Records::open(&data_dir.join("records")).unwrap();

    let mut record = TASKS.get(&open(&data_dirs[0]), &id).unwrap().unwrap();
    record.admission.privacy = Privacy::Readable;

    for data_dir in data_dirs {
        let mut batch = RecordBatch::default();
        TASKS.put(&mut batch, &id, &record);
        open(data_dir).write_blocking(batch).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_readable_copy_of_the_last_release_is_encrypted_once_its_task_has_ended() {
    const CUSTODIAN: usize = 2;
    let extra = "[negotiation]\ndurability = \"quorum\"\n".to_owned();
    let mut ring = Ring::start(RingOptions { extra, ..RingOptions::default() }).await.unwrap();

    let provider = ring.nodes[1].data_dir.clone();
    let pool = |verb| assert!(causeway(&provider, &["pool", verb, "main"]).unwrap().status.success());
    pool("cordon");

    let document = shell_task("old", "echo result | tee out", &["r1"]);
    let task = submit(&ring.client(0).unwrap(), &document, "old").await.unwrap();
    let id = task["id"].as_str().unwrap();
    let path = format!("/v1/tasks/{id}");
    for at in 1..3 {
        ring.wait_for(at, &path, |task| task["state"].is_string()).await;
    }

    for node in &mut ring.nodes {
        node.stop().await.unwrap();
    }
    let data_dirs: Vec<_> = ring.nodes.iter().map(|node| node.data_dir.clone()).collect();
    let task_id = id.parse().unwrap();
    tokio::task::spawn_blocking(move || make_readable(&data_dirs, task_id)).await.unwrap();

    ring.nodes.iter_mut().for_each(|node| node.start().unwrap());
    for at in 0..3 {
        ring.ready(at).await.unwrap();
    }
    ring.wait_for(CUSTODIAN, &path, |task| task["name"] == "old").await;

    pool("uncordon");
    let plain = ring.wait_for(0, &path, |task| task["state"] == "succeeded").await;
    ring.wait_for(CUSTODIAN, &path, |task| task["name"] != "old").await;
    assert!(output(&ring.client(CUSTODIAN).unwrap(), &plain, "out").await.is_err());

    let client = with_key(&ring, CUSTODIAN, id).await;
    let task = client.get(&path, vec![]).await.unwrap();
    assert_eq!(task["name"], "old");

    let result = async || output(&client, &task, "out").await.ok();
    assert_eq!(ring.wait_for_value("the bundle", result, Option::is_some).await.unwrap(), b"result\n");
}
