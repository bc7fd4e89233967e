//! `causeway adapter add` on a running node without a plugin folder or a runner gateway, against a simulated OpenStack.

use adapters::testkit::cloud::{SimulatedCloud, SimulatedHost};
use e2e::ports::Port;
use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, binary, causeway, command, ended, files_below, holds, items, shell_task, submit,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::net::TcpStream;
use std::process::Stdio;
use tokio::process::{Child, Command};

const SECRET: &str = "canary-of-clouds-yaml";

struct Site {
    ring: Ring,
    cloud: SimulatedCloud,
    port: Port,
}

impl Site {
    async fn start() -> Self {
        let cloud = SimulatedCloud::start(None).await;
        cloud
            .lock()
            .hosts
            .insert("host-0".to_owned(), SimulatedHost { vcpus: (8, 0), memory_mb: (32_000, 0), gpus: (2, 0) });
        // The trial and the registered adapter each log in.
        cloud.lock().keeps_tokens = true;
        let options = RingOptions { nodes: 1, first_without_chips: true, ..RingOptions::default() };
        Self { ring: Ring::start(options).await.unwrap(), cloud, port: Port::take().unwrap() }
    }

    fn add(&self, secret: &str, flags: &[&str]) -> Child {
        let file = self.ring.folder().join("clouds.yaml");
        let auth = json!({ "auth_url": self.cloud.url, "application_credential_id": "id", "application_credential_secret": secret });
        std::fs::write(&file, format!("\u{feff}clouds:\r\n  campus:\r\n    auth: {auth}\r\n")).unwrap();
        let listen = format!("127.0.0.1:{}", self.port.number);
        let words = ["adapter", "add", "openstack", "--cloud=campus", "--image=debian", "--listen", &listen, "-o=json"];
        let mut add = Command::from(command(&self.ring.nodes[0].data_dir, &words).unwrap());
        add.args(flags).env("OS_CLIENT_CONFIG_FILE", file).env_remove("OS_REGION_NAME");
        add.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
    }

    /// Waits for a new server, and returns its user data.
    async fn next_server(&self) -> String {
        self.ring.wait_until("a server is created", || async { !self.cloud.lock().asked.is_empty() }).await;
        let server = self.cloud.lock().asked.remove(0);
        String::from_utf8(data_encoding::BASE64.decode(server["user_data"].as_str().unwrap().as_bytes()).unwrap())
            .unwrap()
    }

    /// Acts as the next server: starts the runner with the ticket in its user data.
    async fn run_next_server(&self) {
        let (script, folder) = (self.next_server().await, tempfile::tempdir().unwrap());
        let mut runner = Command::new(binary("causeway-runner").unwrap());
        for name in ["CAUSEWAY_DESK_URL", "CAUSEWAY_DESK_TOKEN", "CAUSEWAY_DESK_CA", "CAUSEWAY_RUN"] {
            runner
                .env(name, script.split(&format!("{name}='")).nth(1).and_then(|rest| rest.split('\'').next()).unwrap());
        }
        let output = runner.env("CAUSEWAY_RUN_DIR", folder.path()).kill_on_drop(true).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn secrets(&self) -> String {
        String::from_utf8(causeway(&self.ring.nodes[0].data_dir, &["vault", "list", "-o=name"]).unwrap().stdout)
            .unwrap()
    }

    async fn assert_untouched(&self) {
        assert!(self.ring.client(0).unwrap().get("/v1/adapters/openstack", vec![]).await.is_err());
        assert_eq!((self.secrets().as_str(), self.cloud.lock().servers.len()), ("", 0));
        let is_closed = || async { TcpStream::connect(("127.0.0.1", self.port.number)).is_err() };
        self.ring.wait_until("the gateway closes", is_closed).await;
    }
}

/// The exit code and the JSON output.
async fn result(add: Child) -> (Option<i32>, Value) {
    let output = add.wait_with_output().await.unwrap();
    assert!(!holds(&output.stdout, SECRET) && !holds(&output.stderr, SECRET));
    let document = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    (output.status.code(), document)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_shares_a_cloud_and_the_result_survives_a_restart() {
    let mut site = Site::start().await;
    let add = site.add(SECRET, &["--currency=CNY", "--core-price=0.1"]);
    site.run_next_server().await;
    let (code, added) = result(add).await;
    assert_eq!((code, &added["opens_gateway"]), (Some(0), &json!(true)), "{added}");
    assert_eq!(added["classes"][0]["chip_model"], "NVA100S80");
    assert!(site.cloud.lock().servers.is_empty(), "the test job's server is deleted");

    // Repeating it replaces the credential and keeps the prices.
    let (code, repeated) = result(site.add("another", &["--skip-job"])).await;
    assert_eq!((code, &repeated["registration"]), (Some(0), &added["registration"]), "{repeated}");
    assert_eq!(site.secrets(), "adapters/openstack\n");

    site.ring.kill_and_restart(0).await.unwrap();
    let client = site.ring.client(0).unwrap();
    let mut document = shell_task("in the cloud", "touch out", &[]);
    document["resources"]["chips"] = json!({ "model": "NVA100S80", "count": 1 });
    let is_feasible =
        || async { client.post("/v1/plans", document.clone()).await.is_ok_and(|it| it["feasible"] == true) };
    site.ring.wait_until("the pool is offered", is_feasible).await;
    let task = submit(&client, &document, "task").await.unwrap();
    site.run_next_server().await;
    let task = ended(&client, task["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap();
    assert_eq!((&task["state"], &task["place"]["pool"]), (&json!("succeeded"), &added["classes"][0]["pool"]));
    let small = |file: &std::path::PathBuf| file.metadata().is_ok_and(|it| it.len() < 8 << 20);
    for file in files_below(&site.ring.nodes[0].data_dir).into_iter().filter(small) {
        assert!(!holds(&std::fs::read(&file).unwrap_or_default(), SECRET), "{}", file.display());
    }

    let is_removed = || async {
        site.cloud.lock().servers.is_empty()
            && causeway(&site.ring.nodes[0].data_dir, &["adapter", "remove", "openstack", "-y"])
                .unwrap()
                .status
                .success()
    };
    site.ring.wait_until("it can be removed", is_removed).await;
    site.assert_untouched().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_a_failure_and_an_interruption_leave_nothing() {
    let site = Site::start().await;
    let client = site.ring.client(0).unwrap();
    let (code, planned) = result(site.add(SECRET, &["--dry-run"])).await;
    assert_eq!(
        (code, &planned["registration"]["plugin"]["config"]["runner"]),
        (Some(0), &json!("download")),
        "{planned}"
    );

    let (code, silent) = result(site.add(SECRET, &["--timeout=2s"])).await;
    assert_eq!((code, &silent["cause"]), (Some(7), &json!("gateway_unreachable")), "{silent}");
    site.assert_untouched().await;

    site.cloud.lock().asked.clear();
    let add = site.add(SECRET, &[]);
    site.next_server().await;
    let pools = items(&client.get("/v1/pools", vec![]).await.unwrap());
    assert_eq!(pools.len(), 1, "the cloud is not offered before its job has passed");
    kill(Pid::from_raw(add.id().unwrap().cast_signed()), Signal::SIGINT).unwrap();
    assert_eq!(result(add).await.1["state"], "cancelled");

    site.cloud.lock().refuses_login = true;
    let (code, refused) = result(site.add(SECRET, &[])).await;
    assert_eq!((code, &refused["cause"]), (Some(4), &json!("credential")), "{refused}");

    // The API key alone does not add an adapter.
    let config = json!({ "url": site.cloud.url, "token_command": ["/bin/true"] });
    let gateway = json!({ "listen": format!("127.0.0.1:{}", site.port.number), "url": "https://127.0.0.1:1" });
    let addition = json!({ "kind": "slurm", "config": config, "gateway": gateway, "job_timeout_s": 1 });
    let error = client.post("/v1/adapters/slurm/addition", addition).await.unwrap_err();
    assert!(error.to_string().contains("not approved"), "{error}");
    site.assert_untouched().await;
}
