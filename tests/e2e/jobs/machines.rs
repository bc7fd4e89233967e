//! Plain machines join a pool as workers, each a real process that shares no folder with the node.

use e2e::ports::Port;
use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, command, ended, input, items, kill_runs_below, output, shell_task, submit,
};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// A worker's process. Dropping it also ends its runs.
pub(crate) struct Machine {
    pub(crate) folder: PathBuf,
    process: Child,
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.kill();
        kill_runs_below(&self.folder);
    }
}

impl Machine {
    pub(crate) fn join(ring: &Ring, name: &str, token: &str) -> Self {
        let process = join(ring, name, token).stderr(Stdio::null()).spawn().unwrap();
        Self { folder: ring.folder().join(name), process }
    }

    pub(crate) fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    pub(crate) fn start(&mut self, ring: &Ring) {
        self.process = cli(ring, "worker run --dir").arg(&self.folder).stderr(Stdio::null()).spawn().unwrap();
    }

    /// Takes over a process that runs a worker in `folder`.
    pub(crate) fn of(process: Child, folder: PathBuf) -> Self {
        Self { folder, process }
    }

    /// The working folders of its runs.
    pub(crate) fn runs(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.folder.join("runs")).unwrap().flatten();
        entries.map(|entry| entry.path().join("work")).filter(|work| work.join("started").exists()).collect()
    }
}

pub(crate) fn cli(ring: &Ring, line: &str) -> Command {
    let mut command = command(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
    command.current_dir(ring.folder());
    command
}

pub(crate) fn ok(ring: &Ring, line: &str) -> String {
    let done = cli(ring, line).output().unwrap();
    assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

pub(crate) fn refusal(mut command: Command) -> String {
    let done = command.output().unwrap();
    assert!(!done.status.success(), "{command:?}");
    String::from_utf8(done.stderr).unwrap()
}

pub(crate) fn invite(ring: &Ring) -> String {
    ok(ring, "worker invite").trim_end().strip_prefix("causeway worker join ").unwrap().to_owned()
}

fn join(ring: &Ring, name: &str, token: &str) -> Command {
    let sizes = "--cores 1 --memory 1G --storage 1G";
    cli(ring, &format!("worker join {token} --name {name} --dir {name} --foreground {sizes}"))
}

/// Waits until the workers have these states, each given as `NAME:STATE:RUNS`, and the pool counts `servers`.
pub(crate) async fn expect(ring: &Ring, states: &str, servers: u64) {
    let client = ring.client(0).unwrap();
    let current = async || {
        let workers = items(&client.get("/v1/workers", vec![]).await.ok()?);
        let state = |one: &Value| format!("{}:{}:{}", one["name"], one["state"], one["runs"]).replace('"', "");
        let pool = client.get("/v1/pools/workers/inventory", vec![]).await.ok()?;
        let counts: Vec<u64> =
            pool["pool"]["classes"].as_array()?.iter().filter_map(|c| c["servers"].as_u64()).collect();
        Some((workers.iter().map(state).collect::<Vec<_>>().join(" "), counts))
    };
    let wanted = Some((states.to_owned(), vec![servers]));
    ring.wait_for_value(&format!("the workers {wanted:?}"), current, |current| *current == wanted).await;
}

/// Submits a task that takes a whole worker and waits for the file `go`. It then copies its input to its output.
async fn start(ring: &Ring, name: &str, content: &[u8]) -> String {
    let client = ring.client(0).unwrap();
    let script = "touch started; until [ -e go ]; do sleep 0.05; done; cp in out; chmod +x out; echo copied";
    let mut task = shell_task(name, script, &[]);
    task["inputs"] = json!([input(&client, "in", content).await.unwrap()]);
    (task["resources"]["cpu"], task["resources"]["storage"]) = (json!(1), json!("20 MiB"));
    task["max_runtime"] = json!("10m");
    submit(&client, &task, name).await.unwrap()["id"].as_str().unwrap().to_owned()
}

async fn release(ring: &Ring, machine: &Machine) {
    let waiting = || machine.runs().into_iter().find(|work| !work.join("go").exists());
    let work = ring.wait_for_value("a run that waits", async || waiting(), Option::is_some).await.unwrap();
    std::fs::write(work.join("go"), "").unwrap();
}

pub(crate) async fn succeeded(ring: &Ring, id: &str) -> Value {
    let task = ended(&ring.client(0).unwrap(), id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(task["state"], "succeeded", "{task}");
    task
}

pub(crate) async fn one_node() -> (Ring, Port) {
    let port = Port::take().unwrap();
    // Workers filter system calls, as after `causeway setup`.
    let extra =
        format!("[adapters.local]\nfilter_syscalls = true\n[adapters.remote]\nlisten = '127.0.0.1:{}'", port.number);
    // The ring waits for a pool. This one stays empty.
    let pool = "[[pools]]\nname = 'spare'\nbackend = 'workers'\nclass = 'GC'\nfirmness = 'held'\nidentifiers = []\nclasses = []";
    let options = RingOptions { nodes: 1, extra, pools: vec![Some(pool.to_owned())], ..RingOptions::default() };
    (Ring::start(options).await.unwrap(), port)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_machines_form_one_pool_and_their_runs_survive_restarts() {
    let (mut ring, _port) = one_node().await;
    let token = invite(&ring);
    let mut a = Machine::join(&ring, "a", &token);
    expect(&ring, "a:ready:0", 1).await;
    assert!(refusal(join(&ring, "b", &token)).contains("has expired or was used"));
    assert!(refusal(join(&ring, "b", &token[..token.len() - 2])).contains("incomplete"));
    let token = invite(&ring);
    let mut other_node = adapter_host::enrolment::WorkerToken::decode(&token).unwrap();
    other_node.ca = cpi::ids::ContentDigest::of(b"another node");
    assert!(refusal(join(&ring, "b", &other_node.encode())).contains("is not the node that made the token"));
    assert!(
        refusal(cli(&ring, &format!("worker join {token} --name a --dir c --foreground"))).contains("worker a exists")
    );
    let b = Machine::join(&ring, "b", &token);
    expect(&ring, "a:ready:0 b:ready:0", 2).await;

    // Each machine gets one run. The input spans several pieces.
    let content: Vec<u8> = (0..2_500_000_u32).map(|n| (n % 251) as u8).collect();
    let ids = [start(&ring, "first", &content).await, start(&ring, "second", &content).await];
    ring.wait_until("each machine has a run", || async { a.runs().len() == 1 && b.runs().len() == 1 }).await;
    assert!(refusal(cli(&ring, "worker remove a --yes")).contains("has dependants: task"));

    // One run ends while both its worker's process and the node are down.
    a.kill();
    expect(&ring, "a:offline:1 b:ready:1", 1).await;
    release(&ring, &a).await;
    ring.kill_and_restart(0).await.unwrap();
    expect(&ring, "a:offline:1 b:ready:1", 1).await;
    a.start(&ring);
    release(&ring, &b).await;
    for id in &ids {
        let task = succeeded(&ring, id).await;
        assert!(output(&ring.client(0).unwrap(), &task, "out").await.unwrap() == content);
        assert_eq!(ok(&ring, &format!("task logs {id}")), "copied\n");
    }
    expect(&ring, "a:ready:0 b:ready:0", 2).await;

    // A drained worker gets nothing. The run of a removed one is placed again, on the worker that takes its number.
    ok(&ring, "worker drain a");
    let id = start(&ring, "third", b"third").await;
    expect(&ring, "a:drained:0 b:ready:1", 1).await;
    ok(&ring, "worker remove a --yes");
    let c = Machine::join(&ring, "c", &invite(&ring));
    expect(&ring, "b:ready:1 c:ready:0", 2).await;
    assert_eq!(ring.client(0).unwrap().get("/v1/workers/c", vec![]).await.unwrap()["server"], 0);
    ok(&ring, "worker remove b --force --yes");
    release(&ring, &c).await;
    succeeded(&ring, &id).await;
    expect(&ring, "c:ready:0", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_workers_folder_is_refused_until_it_is_readmitted() {
    let (mut ring, _port) = one_node().await;
    let mut original = Machine::join(&ring, "a", &invite(&ring));
    expect(&ring, "a:ready:0", 1).await;
    let id = start(&ring, "job", b"job").await;
    ring.wait_until("the run has started", || async { original.runs().len() == 1 }).await;
    ring.wait_until("the worker has a count", || async { original.folder.join("lineage.json").exists() }).await;

    let folder = ring.folder().join("copy");
    let log = ring.folder().join("copy.log");
    std::fs::create_dir(&folder).unwrap();
    for file in ["worker.toml", "ca.pem", "cert.pem", "key.pem", "lineage.json"] {
        std::fs::copy(original.folder.join(file), folder.join(file)).unwrap();
    }
    let start_copy =
        |ring: &Ring| cli(ring, "worker run --dir copy").stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap();
    let mut copy = Machine::of(start_copy(&ring), folder);
    ring.wait_for(0, "/v1/alerts?kind=worker_copied", e2e::ring::contains("a copy of worker a")).await;
    assert!(refusal(cli(&ring, "worker readmit a")).contains("is connected"));

    // The copy is the first to reach the restarted node.
    copy.kill();
    original.kill();
    ring.kill_and_restart(0).await.unwrap();
    copy.process = start_copy(&ring);
    let is_refused = || std::fs::read_to_string(&log).unwrap().contains("is a copy of worker a");
    ring.wait_until("the copy is refused again", || async { is_refused() }).await;
    original.start(&ring);
    release(&ring, &original).await;
    assert_eq!(succeeded(&ring, &id).await["runs"], 1);

    expect(&ring, "a:ready:0", 1).await;
    copy.kill();
    original.kill();
    expect(&ring, "a:offline:0", 0).await;
    ok(&ring, "worker readmit a");
    copy.start(&ring);
    expect(&ring, "a:ready:0", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folders_secrets_and_checkpoints_travel_to_and_from_a_worker() {
    let (ring, _port) = one_node().await;
    let machine = Machine::join(&ring, "a", &invite(&ring));
    let (client, folder) = (ring.client(0).unwrap(), ring.folder());
    std::fs::create_dir(folder.join("data")).unwrap();
    std::fs::write(folder.join("data/words"), "one two").unwrap();
    let secret = node_cli::Extra { body: Some(json!({ "value": "open-sesame" })), ..Default::default() };
    client.call(reqwest::Method::PUT, "/v1/secrets/TOKEN", secret).await.unwrap();
    let script = "mkdir -p state results; cp data/words state/; echo $TOKEN; echo ${#TOKEN} > results/length; \
        cp /bin/true tool; touch started; until [ -e go ]; do sleep 0.05; done";
    let mut task = shell_task("features", script, &[]);
    (task["inputs"], task["outputs"]) = (json!([{ "path": "data", "from": "data" }]), json!(["results/", "tool"]));
    (task["secrets"], task["checkpoint"]) = (json!(["TOKEN"]), json!({ "path": "state", "every": "1s" }));
    task["resources"]["storage"] = json!("20 MiB");
    std::fs::write(folder.join("task.json"), task.to_string()).unwrap();
    expect(&ring, "a:ready:0", 1).await;
    let id = ok(&ring, "task run task.json -o name").trim().to_owned();

    ring.wait_for(0, &format!("/v1/tasks/{id}"), |task| task["checkpoint"].is_object()).await;
    ok(&ring, &format!("task checkpoint {id} --output saved"));
    assert_eq!(std::fs::read_to_string(folder.join("saved/words")).unwrap(), "one two");
    let modified = |root: &std::path::Path| root.join("data/words").metadata().unwrap().modified().unwrap();
    ring.wait_until("the run has started", || async { !machine.runs().is_empty() }).await;
    assert_eq!(modified(&machine.runs()[0]), modified(folder));
    release(&ring, &machine).await;
    succeeded(&ring, &id).await;
    assert_eq!(ok(&ring, &format!("task logs {id}")), "***\n");
    ok(&ring, &format!("task artifacts {id} --output fetched"));
    assert_eq!(std::fs::read_to_string(folder.join("fetched/results/length")).unwrap(), "11\n");
    assert!(Command::new(folder.join("fetched/tool")).status().unwrap().success());
}
