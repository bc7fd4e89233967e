//! Runs on a platform and on a worker, and a command that follows them, continue when the standby takes over.

use super::{id_of, run};
use adapters::testkit::cloud::{SimulatedCloud, SimulatedHost};
use e2e::ports::Port;
use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, binary, causeway, command, contains, ended, output, shell_task, submit,
};
use serde_json::{Value, json};
use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use tokio::process::{Child, Command};

const CLOUD: &str = r#"
[[adapters.plugin]]
name = "cloud"
remote = true
credentials = ["cloud"]
config = { url = "URL/v3", credential = "cloud", insecure = true, image = "debian", runner = "causeway-runner" }
[[pools]]
name = "vms"
backend = "cloud"
class = "GC"
classes = []
firmness = "estimate"
"#;

/// The listeners of one node: for the other node, for plugins and workers, and for runners.
fn listeners(ports: &[Port]) -> String {
    let sections = ["standby", "adapters.remote", "adapters.desk"].iter().zip(ports);
    sections.map(|(name, port)| format!("[{name}]\nlisten = \"127.0.0.1:{}\"\n", port.number)).collect()
}

fn start(command: &mut Command, log: &Path) -> Child {
    command.stdin(Stdio::null()).stderr(File::create(log).unwrap()).kill_on_drop(true).spawn().unwrap()
}

fn stdout(ring: &Ring, arguments: &[&str]) -> String {
    let output = causeway(&ring.nodes[0].data_dir, arguments).unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A task that prints a line, waits for the file `go`, and prints another.
fn waiting_task(name: &str, go: &str) -> Value {
    let script = format!("echo before; echo started >> out; while [ ! -e {go} ]; do sleep 0.1; done; echo after");
    let mut task = shell_task(name, &script, &["r0"]);
    task["max_runtime"] = json!("10m");
    task
}

/// Adds a standby for the first region, and returns its index once it can take over.
async fn add_standby(ring: &mut Ring, ports: &[Port]) -> usize {
    let at = ring.add_node(&RingOptions::default()).unwrap();
    let mesh = |config: &str| config.lines().find(|line| line.contains("quic-v1")).unwrap().to_owned();
    let [first, generated] = [0, at].map(|node| std::fs::read_to_string(&ring.nodes[node].config).unwrap());
    let [old_dir, new_dir] = [0, at].map(|node| ring.nodes[node].data_dir.display().to_string());
    let config = first.replace(&listeners(&ports[..3]), &listeners(&ports[3..6]));
    // The node binds its HTTP port again when it takes over.
    let config = config.replace("\"127.0.0.1:0\"", &format!("\"127.0.0.1:{}\"", ports[6].number));
    let config = config.replace(&mesh(&first), &mesh(&generated)).replace(&old_dir, &new_dir);
    std::fs::write(&ring.nodes[at].config, config).unwrap();
    let (token, file) = (stdout(ring, &["standby", "invite", "-q"]), ring.nodes[at].config.display().to_string());
    ring.nodes[at].run(&["standby", "join", token.trim(), "--config", &file]).unwrap();
    ring.nodes[at].start().unwrap();
    ring.wait_for(0, "/v1/standby", |pair| pair["in_sync"] == true && pair["automatic"] == true).await;
    at
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_through_a_plugin_and_on_a_worker_continue_across_a_takeover() {
    let cloud = SimulatedCloud::start(None).await;
    let host = SimulatedHost { vcpus: (8, 0), memory_mb: (32_000, 0), gpus: (2, 0) };
    cloud.lock().hosts.insert("host-0".to_owned(), host);
    cloud.lock().keeps_tokens = true;
    let ports: Vec<Port> = (0..7).map(|_| Port::take().unwrap()).collect();
    let each = vec![listeners(&ports[..3]) + &CLOUD.replace("URL", &cloud.url)];
    let options = RingOptions { backend: "fake", first_without_chips: true, each, ..RingOptions::default() };
    let mut ring = Ring::start(options).await.unwrap();
    let (folder, client) = (ring.folder().to_owned(), ring.client(0).unwrap());
    let credential = br#"{"application_credential_id": "id", "application_credential_secret": "secret"}"#;
    ring.put_secret(0, "cloud", credential).unwrap();
    run(&ring, &["pool", "cordon", "main"], 0);

    // Everything starts before there is a standby. Until the plugin connects, only the worker has room.
    let invitation: Value = serde_json::from_str(&stdout(&ring, &["worker", "invite", "-o=json"])).unwrap();
    let mut worker = Command::new(binary("causeway").unwrap());
    worker.args(["worker", "join", invitation["token"].as_str().unwrap(), "--name=w1", "--foreground"]);
    worker.args(["--cores=1", "--memory=1G", "--storage=1G", "--dir"]).arg(folder.join("worker"));
    let _worker = start(&mut worker, &folder.join("worker.log"));
    let on_worker = id_of(&submit(&client, &waiting_task("worker", "go"), "worker").await.unwrap());
    ring.wait_for_state(0, &on_worker, "running").await;

    let pass = folder.join("pass").display().to_string();
    run(&ring, &["adapter", "invite", "cloud", "--out", &pass], 0);
    let mut plugin = Command::new(binary("causeway-adapter-openstack").unwrap());
    plugin.args(["--dial", &format!("127.0.0.1:{}", ports[1].number)]);
    for part in ["ca", "cert", "key"] {
        plugin.args([format!("--{part}"), format!("{pass}/{part}.pem")]);
    }
    let _plugin = start(&mut plugin, &folder.join("plugin.log"));
    let mut document = waiting_task("cloud", &folder.join("go").display().to_string());
    document["resources"]["chips"] = json!({ "model": "NVA100S80", "count": 1 });
    ring.wait_for(0, "/v1/pools", contains("NVA100S80")).await;
    let on_cloud = id_of(&submit(&client, &document, "cloud").await.unwrap());
    ring.wait_until("a server is created", || async { !cloud.lock().asked.is_empty() }).await;
    let server = cloud.lock().asked.remove(0);
    let script = data_encoding::BASE64.decode(server["user_data"].as_str().unwrap().as_bytes()).unwrap();
    let (script, mut runner) = (String::from_utf8(script).unwrap(), Command::new(binary("causeway-runner").unwrap()));
    for name in ["CAUSEWAY_DESK_URL", "CAUSEWAY_DESK_TOKEN", "CAUSEWAY_RUN"] {
        runner.env(name, script.split(&format!("{name}='")).nth(1).and_then(|rest| rest.split('\'').next()).unwrap());
    }
    let mut runner = start(runner.env("CAUSEWAY_RUN_DIR", &folder), &folder.join("runner.log"));
    ring.wait_for_state(0, &on_cloud, "running").await;

    let standby = add_standby(&mut ring, &ports).await;
    let mut follow = Command::from(command(&ring.nodes[0].data_dir, &["task", "logs", &on_cloud, "-f"]).unwrap());
    let followed = folder.join("followed");
    let mut follow = start(follow.stdout(File::create(&followed).unwrap()), &folder.join("follow.log"));
    let has_printed = || async { std::fs::read_to_string(&followed).unwrap() == "before\n" };
    ring.wait_until("the log is followed", has_printed).await;

    let mut fences = Vec::new();
    for id in [&on_worker, &on_cloud] {
        fences.push(client.get(&format!("/v1/tasks/{id}"), vec![]).await.unwrap()["fence"].clone());
    }
    ring.nodes[0].kill().unwrap();
    std::fs::remove_dir_all(&ring.nodes[0].data_dir).unwrap();
    ring.ready(standby).await.expect("the standby takes over");
    std::fs::write(folder.join("go"), "").unwrap();
    for entry in std::fs::read_dir(folder.join("worker/runs")).unwrap().flatten() {
        if entry.path().join("work").is_dir() {
            std::fs::write(entry.path().join("work/go"), "").unwrap();
        }
    }

    // This client still names the first node.
    for (id, fence) in [&on_worker, &on_cloud].into_iter().zip(fences) {
        let task = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
        assert!(task["state"] == "succeeded" && task["fence"] == fence, "{task}");
        assert_eq!(output(&client, &task, "out").await.unwrap(), b"started\n");
    }
    for process in [&mut runner, &mut follow] {
        assert!(tokio::time::timeout(WAIT_TIMEOUT, process.wait()).await.unwrap().unwrap().success());
    }
    assert_eq!(std::fs::read_to_string(&followed).unwrap(), "before\nafter\n");
    assert!(cloud.lock().asked.is_empty(), "no second server was created");
    let is_released = || async { cloud.lock().servers.is_empty() };
    ring.wait_until("the plugin deletes the server for the new node", is_released).await;
}
