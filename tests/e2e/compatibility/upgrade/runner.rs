//! A job on a simulated OpenStack, under the last release's runner and plugin, while its provider is upgraded.

use super::{old_program, start_upgraded};
use crate::money::billing::cli;
use adapters::testkit::cloud::{SimulatedCloud, SimulatedHost};
use e2e::ports::Port;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, contains, ended, output, shell_task, submit};
use serde_json::json;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

/// Longer than a lease and than the extension for a planned stop, so that only the upgraded node keeps the run alive.
const LONGER_THAN_A_LEASE: Duration = Duration::from_secs(25);

fn settings(cloud_url: &str, plugin_port: u16, runner_port: u16) -> String {
    format!(
        r#"[negotiation]
lease_ttl_ms = 15000
lease_renew_ms = 2000
frozen_ms_max = 15000
[adapters.remote]
listen = "127.0.0.1:{plugin_port}"
[adapters.desk]
listen = "127.0.0.1:{runner_port}"
[[adapters.plugin]]
name = "cloud"
remote = true
credentials = ["cloud"]
config = {{ url = "{cloud_url}/v3", credential = "cloud", insecure = true, image = "debian", runner = "causeway-runner" }}
[[pools]]
name = "vms"
backend = "cloud"
class = "GC"
classes = []
firmness = "estimate"
"#
    )
}

fn old_command(name: &str) -> Command {
    let mut command = Command::new(Path::new(old_program()).with_file_name(name));
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

fn start_plugin(ring: &Ring, port: u16) -> Child {
    let credential = json!({ "application_credential_id": "id", "application_credential_secret": "secret" });
    ring.put_secret(0, "cloud", credential.to_string().as_bytes()).unwrap();
    let pass = ring.folder().join("pass").display().to_string();
    cli(ring, 0, &["adapter", "invite", "cloud", "--out", &pass]);

    let mut plugin = old_command("causeway-adapter-openstack");
    plugin.arg("--dial").arg(format!("127.0.0.1:{port}"));
    plugin.args(["ca", "cert", "key"].iter().flat_map(|part| [format!("--{part}"), format!("{pass}/{part}.pem")]));
    plugin.spawn().unwrap()
}

/// Acts as the next server: starts the runner with the ticket in its user data.
async fn start_runner(ring: &Ring, cloud: &SimulatedCloud) -> Child {
    ring.wait_until("a server is created", || async { !cloud.lock().asked.is_empty() }).await;
    let server = cloud.lock().asked.remove(0);
    let user_data = data_encoding::BASE64.decode(server["user_data"].as_str().unwrap().as_bytes()).unwrap();
    let user_data = String::from_utf8(user_data).unwrap();

    let mut runner = old_command("causeway-runner");
    for name in ["CAUSEWAY_DESK_URL", "CAUSEWAY_DESK_TOKEN", "CAUSEWAY_RUN"] {
        let (_, rest) = user_data.split_once(&format!("{name}='")).unwrap();
        runner.env(name, rest.split_once('\'').unwrap().0);
    }
    runner.env("CAUSEWAY_RUN_DIR", ring.folder()).spawn().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release's programs: run `make upgrade-test`"]
async fn a_job_under_an_old_runner_lasts_through_the_upgrade_of_its_provider() {
    let cloud = SimulatedCloud::start(None).await;
    let host = SimulatedHost { vcpus: (8, 0), memory_mb: (32_000, 0), gpus: (2, 0) };
    cloud.lock().hosts.insert("host-0".to_owned(), host);
    cloud.lock().keeps_tokens = true;

    let plugin_port = Port::take().unwrap();
    let runner_port = Port::take().unwrap();
    let options = RingOptions {
        nodes: 1,
        program: old_program(),
        backend: "fake",
        first_without_chips: true,
        extra: settings(&cloud.url, plugin_port.number, runner_port.number),
        ..RingOptions::default()
    };
    let mut ring = Ring::start(options).await.unwrap();
    let _plugin = start_plugin(&ring, plugin_port.number);
    ring.wait_for(0, "/v1/pools", contains("NVA100S80")).await;

    let go = ring.folder().join("go");
    let script = format!("echo before; echo started >> out; until [ -e {go:?} ]; do sleep 0.1; done; echo after");
    let mut document = shell_task("cloud", &script, &["r0"]);
    document["resources"]["chips"] = json!({ "model": "NVA100S80", "count": 1 });
    document["max_runtime"] = json!("10m");
    let submitted = submit(&ring.client(0).unwrap(), &document, "cloud").await.unwrap();
    let id = submitted["id"].as_str().unwrap();

    let mut runner = start_runner(&ring, &cloud).await;
    ring.wait_for_output(0, &format!("task logs {id}"), "before\n").await;

    ring.nodes[0].stop().await.unwrap();
    start_upgraded(&mut ring, 0).await;
    tokio::time::sleep(LONGER_THAN_A_LEASE).await;
    std::fs::write(go, "").unwrap();

    let client = ring.client(0).unwrap();
    let task = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    assert_eq!((&task["state"], &task["runs"]), (&json!("succeeded"), &json!(1)), "{task}");
    assert_eq!(output(&client, &task, "out").await.unwrap(), b"started\n");
    assert_eq!(cli(&ring, 0, &["task", "logs", id]), "before\nafter\n");

    assert!(tokio::time::timeout(WAIT_TIMEOUT, runner.wait()).await.unwrap().unwrap().success());
    ring.wait_until("the server is deleted", || async { cloud.lock().servers.is_empty() }).await;
}
