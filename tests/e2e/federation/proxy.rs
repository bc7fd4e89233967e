//! A site whose only way out is Squid, which requires a login and allows CONNECT only to port 443.

use crate::jobs::machines::Machine;
use e2e::ring::{Network, RingOptions, WAIT_TIMEOUT, enterprise, items, shell_task, until};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

// The namespaces. The hub and the site each have a link to the proxy's, which forwards no packets.
const HUB: usize = 0;
const SITE: usize = 1;
const GATE: usize = 2;
/// The hub's second address, so that the mesh and the workers' listener can both have port 443.
const WORKERS_HOST: &str = "10.74.81.100";
/// `p@ss word`, percent-encoded and as `htpasswd` stores it.
const PASSWORD: &str = "p%40ss%20word";
const PASSWORD_HASH: &str = "$apr1$causeway$0qQPZz2LuV42vPTkBRqTD0";
const MIB: u64 = 1 << 20;

/// Starts Squid. It ends with the network, like every process whose arguments name the network's folder.
async fn start_squid(network: &Network) {
    let fetched = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/squid.sh")).output().unwrap();
    assert!(fetched.status.success(), "{}", String::from_utf8_lossy(&fetched.stderr));
    let programs = String::from_utf8(fetched.stdout).unwrap().trim().to_owned();

    // Squid changes to a user of its own, who must write the logs and run the login helper.
    let folder = network.folder().join("squid");
    std::fs::create_dir(&folder).unwrap();
    std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(0o777)).unwrap();
    std::fs::write(folder.join("users"), format!("site:{PASSWORD_HASH}\n")).unwrap();
    let dir = folder.display();
    let address = Network::address(GATE);
    let config = format!(
        "http_port {address}:3128
        auth_param basic program {dir}/basic_ncsa_auth {dir}/users
        acl SSL_ports port 443
        acl users proxy_auth REQUIRED
        http_access deny CONNECT !SSL_ports
        http_access allow users
        http_access deny all
        visible_hostname gate
        dns_nameservers 127.0.0.1
        cache deny all
        access_log stdio:{dir}/access.log
        cache_log {dir}/cache.log
        pid_filename none
        netdb_filename none
        pinger_enable off
        mime_table /dev/null
        icon_directory {dir}
        error_directory {dir}
        unlinkd_program /bin/true
        logfile_daemon /bin/true\n"
    );
    std::fs::write(folder.join("squid.conf"), config).unwrap();

    // Its shared memory has fixed names, and outlives a SIGKILL.
    let squid = format!("mount -t tmpfs tmpfs /dev/shm && exec {programs}/squid -N -f {dir}/squid.conf");
    network.run(GATE, &format!("cp {programs}/basic_ncsa_auth {dir}")).unwrap();
    network.run(GATE, &format!("unshare --mount sh -c '{squid}' >{dir}/stderr 2>&1 &")).unwrap();

    let log = |name: &str| std::fs::read_to_string(folder.join(name)).unwrap_or_default();
    let started = until(WAIT_TIMEOUT, || async { log("cache.log").contains("Accepting HTTP") }).await;
    assert!(started.is_ok(), "{}{}", log("stderr"), log("cache.log"));
}

/// Starts the hub, with its mesh and its workers' listener on port 443, and Squid.
async fn hub_and_proxy() -> Network {
    let each = vec![format!("[adapters.remote]\nlisten = \"{WORKERS_HOST}:443\"")];
    let mut network = Network::new(&RingOptions { each, ..RingOptions::default() }).await.unwrap();
    network.link(HUB, GATE).unwrap();
    network.link(SITE, GATE).unwrap();
    network.run(HUB, &format!("ip address add {WORKERS_HOST}/32 dev lo")).unwrap();
    network.run(GATE, &format!("ip route add {WORKERS_HOST} dev to{HUB}")).unwrap();

    let path = &network.nodes[HUB].config;
    let config = std::fs::read_to_string(path).unwrap();
    let on_443 = |config: String, protocol| {
        config.replace(&format!("/{protocol}/{}", Network::MESH_PORT), &format!("/{protocol}/443"))
    };
    std::fs::write(path, ["udp", "tcp"].into_iter().fold(config, on_443)).unwrap();

    start_squid(&network).await;
    network.found().await.unwrap();
    network
}

/// A command at the site, whose environment names the proxy with `password`.
fn at_site(network: &Network, password: &str, line: &str) -> Command {
    let mut command = Command::new(network.launcher(SITE));
    command.args(line.split(' ')).current_dir(network.folder()).stdin(Stdio::null());
    for name in ["CAUSEWAY_PROXY", "https_proxy", "NO_PROXY", "no_proxy"] {
        command.env_remove(name);
    }
    command.env("HTTPS_PROXY", format!("http://site:{password}@{}:3128", Network::address(GATE)));
    command
}

/// Runs `command`, checks its exit code, and returns its standard error.
#[track_caller]
fn expect(code: i32, mut command: Command) -> String {
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{printed}");
    printed
}

#[track_caller]
fn assert_wrong_password_is_explained(network: &Network, line: &str) {
    let printed = expect(6, at_site(network, "hunter2", line));
    assert!(printed.contains("HTTP 407: check the user and password in HTTPS_PROXY"), "{printed}");
    assert!(!printed.contains("hunter2"), "{printed}");
}

/// Submits `task` at `origin` once that knows the pools of `provider`.
async fn submit(network: &Network, origin: usize, provider: &str, task: &Value) {
    let offered = |pools: &Value| items(pools).iter().any(|pool| pool["region"] == provider && pool["stale"] != true);
    network.wait_for(origin, &["pool", "list"], offered).await.unwrap();

    let file = network.folder().join("task.json");
    std::fs::write(&file, task.to_string()).unwrap();
    network.cli(origin).json(&["task", "run", file.to_str().unwrap()]).await.unwrap();
}

/// Runs a task from `origin` in `provider` with an input and an output, and returns its status.
async fn copy_by_task(network: &Network, origin: usize, provider: &str) -> Value {
    let path = |name: &str| network.folder().join(format!("{origin}-{provider}.{name}")).display().to_string();
    let content: Vec<u8> = (0..100_000).map(|_| rand::random()).collect();
    std::fs::write(path("in"), &content).unwrap();

    // The output differs from the input, so that it has to travel too.
    let mut task = shell_task("copy", "cat in in > out", &[provider]);
    task["inputs"] = json!([{ "path": "in", "from": path("in") }]);
    submit(network, origin, provider, &task).await;
    network.wait_for(origin, &["task", "status", "copy"], |task| task["state"] == "succeeded").await.unwrap();

    let cli = network.cli(origin);
    let fetched = cli.output(&["task", "artifacts", "copy", "--output", &path("result")]).await.unwrap();
    assert!(fetched.status.success(), "{}", String::from_utf8_lossy(&fetched.stderr));
    assert!(std::fs::read(path("result/out")).unwrap() == content.repeat(2), "the output differs");
    cli.json(&["task", "status", "copy"]).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_behind_squid_joins_buys_sells_and_returns_a_checkpoint() {
    let network = hub_and_proxy().await;
    let hub = network.cli(HUB);
    let invitation = hub.json(&["member", "invite", "--for", "r1", "--enterprise", &enterprise(SITE)]).await.unwrap();
    std::fs::write(network.folder().join("r1.token"), invitation["token"].as_str().unwrap()).unwrap();

    let setup = "setup --join r1.token --config r1.toml --start";
    assert_wrong_password_is_explained(&network, &format!("{setup} --wait 5s"));
    let printed = expect(0, at_site(&network, PASSWORD, setup));
    assert!(printed.contains("other regions cannot dial this machine"), "{printed}");

    copy_by_task(&network, SITE, "r0").await;
    copy_by_task(&network, HUB, "r1").await;

    // From 8 MiB, a file travels on connections of its own.
    let script = "mkdir -p state; head -c 9437184 /dev/urandom > next; mv next state/weights; sleep 600";
    let mut task = shell_task("training", script, &["r1"]);
    task["checkpoint"] = json!({ "path": "state", "every": "1s" });
    task["resources"]["storage"] = json!("100 MiB");
    task["outputs"] = json!([]);
    task["max_runtime"] = json!("10m");
    submit(&network, HUB, "r1", &task).await;
    let is_saved = |task: &Value| task["checkpoint"]["size_bytes"].as_u64() >= Some(9 * MIB);
    network.wait_for(HUB, &["task", "status", "training"], is_saved).await.unwrap();

    let saved = network.folder().join("saved");
    let fetched = hub.output(&["task", "checkpoint", "training", "--output", saved.to_str().unwrap()]).await.unwrap();
    assert!(fetched.status.success(), "{}", String::from_utf8_lossy(&fetched.stderr));
    assert_eq!(saved.join("weights").metadata().unwrap().len(), 9 * MIB);

    let log = std::fs::read_to_string(network.nodes[SITE].data_dir.join("node.log")).unwrap();
    assert!(!log.contains(PASSWORD) && !log.contains("p@ss"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_behind_squid_joins_and_runs_a_task() {
    let network = hub_and_proxy().await;
    let hub = network.cli(HUB);
    let join_line = async |port: u16| {
        let invitation = hub.json(&["worker", "invite", "--address", &format!("{WORKERS_HOST}:{port}")]).await.unwrap();
        let token = invitation["token"].as_str().unwrap();
        format!("worker join {token} --name w --dir w --foreground --cores 1 --memory 1G --storage 1G")
    };

    let printed = expect(6, at_site(&network, PASSWORD, &join_line(7491).await));
    assert!(printed.contains(&format!("HTTP 403: it must allow CONNECT to {WORKERS_HOST}:7491")), "{printed}");

    let join = join_line(443).await;
    assert_wrong_password_is_explained(&network, &join);
    let mut without_proxy = at_site(&network, PASSWORD, &join);
    without_proxy.env_remove("HTTPS_PROXY");
    assert!(expect(6, without_proxy).contains("if this site needs a proxy, set HTTPS_PROXY"));

    let log = network.folder().join("w.log");
    let process = at_site(&network, PASSWORD, &join).stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap();
    let _worker = Machine::of(process, network.folder().join("w"));
    network.wait_for(HUB, &["worker", "show", "w"], |worker| worker["state"] == "ready").await.unwrap();

    hub.json(&["pool", "cordon", "main"]).await.unwrap();
    assert_eq!(copy_by_task(&network, HUB, "r0").await["place"]["pool"], "workers");

    let log = std::fs::read_to_string(log).unwrap();
    assert!(log.contains(":443 through proxy") && !log.contains(PASSWORD), "{log}");
}
