//! The suite against a real OpenStack, through the plugin as a process. Run by `make backends BACKENDS=openstack`.

mod ordinary_cloud;
mod tenants;

use crate::common;
use adapter_contract::contract::{Adapter as _, RunKey};
use adapter_contract::resources::{InventoryEvent, ProvisionRequest, Resource, ResourceState, ResourceTag, VolumeNeed};
use adapter_contract::vault::{Secret, Vault};
use adapter_host::conformance::results::{BackendResults, Exceptions};
use adapter_host::conformance::{Behaviour, Disturbances, Options, Pace};
use adapter_host::{HostConfig, Limits, PluginAdapter, PluginHost, PluginSpec, ProgramSpec, Timing, conformance};
use adapter_runner::{GatewayConfig, RunnerGateway};
use cpi::ids::{ContentDigest, TaskId};
use cpi::resource::{ChipKind, PoolSpec, Quantity};
use futures::FutureExt as _;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const PLUGIN: &str = env!("CARGO_BIN_EXE_causeway-adapter-openstack");
/// The class of the host whose FPGAs Cyborg drives, as discovered.
const CLASS: &str = "c256-m63-d4096-16xXLU280";

fn given(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set: run scripts/backends/openstack.sh test"))
}

fn pool() -> PoolSpec {
    let mut pool = common::pool("openstack");
    pool.classes.clear();
    pool
}

async fn plugin(dir: &Path, credential_file: &str, config: Value) -> (PluginHost, PluginAdapter) {
    plugin_with_secret(dir, std::fs::read(given(credential_file)).unwrap(), config).await
}

/// `more` must name a `site` of its own. A plugin would otherwise delete another one's runs as orphans.
async fn plugin_with_secret(dir: &Path, secret: Vec<u8>, more: Value) -> (PluginHost, PluginAdapter) {
    let vault = Vault::open(&dir.join("vault"), &dir.join("vault.key")).unwrap();
    vault.put("cloud", Secret::new(secret)).unwrap();
    // Servers without ports put less load on the platform. Cyborg's fake card stands in for a real model.
    let mut settings = json!({
        "url": given("CAUSEWAY_OPENSTACK_URL"), "credential": "cloud", "insecure": true, "image": "causeway",
        "network": "none", "request_ms": 60_000, "runner": common::runner(), "run_dir": dir.join("runs"),
        "pci_hosts": { "pci-0": "a100:8" },
        "chip_names": { "pool": { "a100": "NVA100S80", "CUSTOM_FAKE_DEVICE": "XLU280" } },
    });
    settings.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    settings.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    settings["site"] = format!("{}-{}", more["site"].as_str().unwrap(), std::process::id()).into();
    // With many servers being created, the platform takes seconds to respond.
    let timing = Timing { call_ms: 120_000, start_ms: 60_000, wait_ms: 60_000, ..Timing::default() };
    let config = HostConfig {
        plugins_dir: None,
        data_dir: dir.join("host"),
        timing,
        node_version: "test".to_owned(),
        vault: Some(Arc::new(vault)),
        knows_chip: Arc::new(|_| true),
    };
    let mut gateway = GatewayConfig::new(&dir.join("desk"));
    gateway.lost_ms = 20_000;
    let gateway = RunnerGateway::open(gateway).await.unwrap();
    let runner = dir.join(format!("causeway-runner-{}", std::env::consts::ARCH));
    std::os::unix::fs::symlink(common::runner(), runner).unwrap();
    gateway.serve_runners_from(dir);
    let host = PluginHost::new(config).unwrap().with_desk(Arc::new(gateway));
    let spec = PluginSpec {
        name: "cloud".to_owned(),
        launch: ProgramSpec {
            path: PathBuf::from(PLUGIN),
            args: Vec::new(),
            sha256: ContentDigest::of(&std::fs::read(PLUGIN).unwrap()),
        }
        .into(),
        config: settings,
        credentials: vec!["cloud".to_owned()],
        replicas: 1,
        limits: Limits::default(),
    };
    let adapter = host.add(spec, vec![pool()]).unwrap();
    host.start("cloud").await.unwrap();
    (host, adapter)
}

fn options() -> Options {
    let shell = |script: String| (vec!["sh".to_owned(), "-c".to_owned(), script], BTreeMap::new());
    Options {
        pool: "pool".to_owned(),
        class: CLASS.to_owned(),
        chips: vec![ChipKind::Gpu, ChipKind::Npu, ChipKind::Fpg],
        program: Box::new(move |behaviour| match behaviour {
            Behaviour::Exit(code) => shell(format!("exit {code}")),
            // User data is limited to 48 KiB.
            Behaviour::Print(text) if text.len() > 10_000 => {
                let lines = text.lines().count();
                shell(format!("i=0; while [ $i -lt {lines} ]; do echo \"line $i 数据\"; i=$((i+1)); done"))
            }
            Behaviour::Print(text) => (vec!["printf".to_owned(), "%s".to_owned(), text.clone()], BTreeMap::new()),
            Behaviour::Sleep(ms) => shell(format!("sleep {}.{:03}", ms / 1000, ms % 1000)),
            Behaviour::Write { path, content } => {
                shell(format!("mkdir -p \"$(dirname '{path}')\"; printf %s '{content}' > '{path}'"))
            }
        }),
        patience: Duration::from_secs(120),
    }
}

fn number(name: &str) -> u64 {
    given(name).parse().unwrap_or_else(|_| panic!("{name}: expected a number"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an OpenStack: make backends BACKENDS=openstack"]
async fn openstack_conforms() {
    let dir = tempfile::tempdir().unwrap();
    let (host, adapter) = plugin(dir.path(), "CAUSEWAY_OPENSTACK_CREDENTIAL", json!({ "site": "suite" })).await;
    let exceptions = Exceptions::parse(include_str!("../../conformance-exceptions.toml")).unwrap();
    let pace = Pace {
        at_once: usize::try_from(number("CAUSEWAY_CASES_AT_ONCE")).unwrap(),
        limit: Some(Duration::from_secs(number("CAUSEWAY_CASES_SECONDS"))),
        untried: exceptions.untried("openstack"),
        told: Box::new(|line| eprintln!("openstack: {line}")),
    };
    let host = Arc::new(host);
    let disturbances = Disturbances {
        quota: Some(Box::new(|full| quota(full).boxed())),
        lose: Some(Box::new(|key| lose(key).boxed())),
        ..Disturbances::of_process(&host, "cloud")
    };
    let results = conformance::run_paced(&adapter, &options(), &disturbances, &pace).await;
    let platform = "OpenStack 2026.2 (Nova 34, Placement 16, Cyborg 17) on one machine; Nova's fake driver, whose servers \
                    run their user data as processes by an addition of the test kit; Cyborg's fake FPGA; fake GPUs by PCI alias";
    let taken = jiff::Timestamp::now().strftime("%Y-%m-%d").to_string();
    let report = BackendResults::new("openstack", platform, &taken, &results);
    // Write the results before asserting, so that the matrix also shows failures.
    report.write(&PathBuf::from(given("CAUSEWAY_RESULTS_DIR"))).unwrap();
    assert_eq!(host.show("cloud").unwrap().starts, 2, "one kill, one new process");
    common::nothing_to_complain(&report);
}

/// Direct access to the cloud, bypassing the plugin.
struct Cloud {
    client: reqwest::Client,
    token: reqwest::header::HeaderValue,
    session: Value,
}

impl Cloud {
    async fn sign_in() -> Self {
        // Two rustls crypto providers may be linked.
        adapter_dial::tls::install_provider();
        let credential: Value =
            serde_json::from_slice(&std::fs::read(given("CAUSEWAY_OPENSTACK_CREDENTIAL")).unwrap()).unwrap();
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let sign_in = json!({ "auth": { "identity": { "methods": ["application_credential"], "application_credential": {
            "id": credential["application_credential_id"], "secret": credential["application_credential_secret"] } } } });
        let url = format!("{}/auth/tokens", given("CAUSEWAY_OPENSTACK_URL"));
        let response = client.post(url).json(&sign_in).send().await.unwrap();
        let token = response.headers()["x-subject-token"].clone();
        Self { client, token, session: response.json().await.unwrap() }
    }

    /// Sends a request to a service. Returns `null` for an empty response.
    async fn ask(&self, method: Method, service: &str, path: &str, body: Option<Value>) -> Value {
        let catalogue = self.session["token"]["catalog"].as_array().unwrap();
        let found = catalogue.iter().find(|known| known["type"] == service).unwrap();
        let url = format!("{}{path}", found["endpoints"][0]["url"].as_str().unwrap());
        let mut request = self.client.request(method, url).header("x-auth-token", self.token.clone());
        if service == "compute" {
            request = request.header("OpenStack-API-Version", "compute 2.61");
        }
        if let Some(body) = body {
            request = request.json(&body);
        }
        let response = request.send().await.unwrap().error_for_status().unwrap().bytes().await.unwrap();
        serde_json::from_slice(&response).unwrap_or_default()
    }

    async fn server_of(&self, key: RunKey) -> Value {
        self.ask(Method::GET, "compute", &format!("/servers/detail?name={}", key.task), None).await["servers"][0].take()
    }

    async fn act(&self, key: RunKey, action: Value) {
        let path = format!("/servers/{}/action", self.server_of(key).await["id"].as_str().unwrap());
        self.ask(Method::POST, "compute", &path, Some(action)).await;
    }
}

/// Exhausts or restores the project's quota.
async fn quota(full: bool) {
    let cloud = Cloud::sign_in().await;
    let path = format!("/os-quota-sets/{}", cloud.session["token"]["project"]["id"].as_str().unwrap());
    // Servers that are still being deleted may count against the quota.
    let none = json!({ "quota_set": { "instances": 0, "force": true } });
    let (method, body) = if full { (Method::PUT, Some(none)) } else { (Method::DELETE, None) };
    cloud.ask(method, "compute", &path, body).await;
}

/// Deletes the server of a run.
async fn lose(key: RunKey) {
    Cloud::sign_in().await.act(key, json!({ "forceDelete": null })).await;
}

/// Each volume's state and number of attachments, according to Cinder.
async fn volumes() -> Vec<(String, usize)> {
    let response = Cloud::sign_in().await.ask(Method::GET, "volumev3", "/volumes/detail", None).await;
    let one = |volume: &Value| {
        (volume["status"].as_str().unwrap().to_owned(), volume["attachments"].as_array().unwrap().len())
    };
    response["volumes"].as_array().unwrap().iter().map(one).collect()
}

async fn until(adapter: &PluginAdapter, tag: ResourceTag, wanted: ResourceState) -> Resource {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(90);
    loop {
        let machine = adapter.resource(tag).await.unwrap();
        if let Some(machine) = machine.clone().filter(|machine| machine.state == wanted) {
            return machine;
        }
        assert!(tokio::time::Instant::now() < deadline, "{wanted:?}: {machine:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// A machine gets a network address and its own volume, which is deleted with it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an OpenStack: make backends BACKENDS=openstack"]
async fn a_machine_has_an_address_and_a_volume() {
    let dir = tempfile::tempdir().unwrap();
    let config = json!({ "site": "machine", "network": "causeway" });
    let (_host, adapter) = plugin(dir.path(), "CAUSEWAY_OPENSTACK_PASSWORD", config).await;
    // Cinder's scheduler can take a minute to learn of a new pool.
    let deadline = tokio::time::Instant::now() + Duration::from_secs(90);
    loop {
        let mut events = adapter.servers(false).await.unwrap();
        let mut pools = Vec::new();
        while let Some(event) = events.recv().await {
            if let InventoryEvent::Volume(volume) = event {
                pools.push(volume);
            }
        }
        // The fake driver has unlimited capacity, so no size is reported.
        if pools.iter().any(|pool| pool.class == "fake") {
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "Cinder's pool is not reported: {pools:?}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let tag = ResourceTag(TaskId(rand::random()));
    let machine = ProvisionRequest {
        tag,
        pool: "pool".to_owned(),
        class: CLASS.to_owned(),
        need: Quantity { cpu_milli: 1000, memory_bytes: 64 << 20, storage_bytes: 0, chip_milli: 0 },
        image: None,
        user_data: String::new(),
        volumes: vec![VolumeNeed { name: "data".to_owned(), class: String::new(), size_bytes: 1 << 30 }],
        is_worker: false,
    };
    adapter.provision(machine).await.unwrap();
    let machine = until(&adapter, tag, ResourceState::Ready).await;
    assert!(machine.addresses.iter().any(|address| address.starts_with("10.77.")), "{machine:?}");
    assert_eq!(volumes().await, [("in-use".to_owned(), 1)]);
    adapter.release(tag).await.unwrap();
    until(&adapter, tag, ResourceState::Released).await;
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    while !volumes().await.is_empty() {
        assert!(tokio::time::Instant::now() < deadline, "the volume is left behind");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
