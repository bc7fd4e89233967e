//! The suite against the vCenter simulator, through the plugin as a process. Run by `make backends BACKENDS=vmware`.

mod ordinary_vcenter;
mod shared_vcenter;

use crate::common;
use adapter_contract::contract::{Adapter as _, RunKey};
use adapter_contract::vault::{Secret, Vault};
use adapter_host::conformance::{Behaviour, Disturbances, Options};
use adapter_host::{HostConfig, Limits, PluginAdapter, PluginHost, PluginSpec, ProgramSpec, Timing, conformance};
use adapter_runner::{GatewayConfig, RunnerGateway};
use cpi::ids::ContentDigest;
use cpi::resource::{ChipKind, ChipModel, PoolSpec};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const PLUGIN: &str = env!("CARGO_BIN_EXE_causeway-adapter-vmware");

/// Serialises the tests, because they count free capacity on one shared simulator.
static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

fn given(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set: run scripts/backends/vmware.sh test"))
}

/// One class per cluster of the simulator: one without accelerators, and one for each kind.
fn pool() -> PoolSpec {
    let mut pool = common::pool("vmware");
    for (kind, model) in [(ChipKind::Gpu, "NVA100S80"), (ChipKind::Npu, "HWASC910B"), (ChipKind::Fpg, "XLALVU280")] {
        let mut class = pool.classes[0].clone();
        class.name = kind.code().to_lowercase();
        class.per_server.chip_milli = 8000;
        class.chip = Some(ChipModel { model: model.to_owned(), kind });
        pool.classes.push(class);
    }
    pool
}

async fn plugin(dir: &Path, password: &[u8]) -> (PluginHost, PluginAdapter, Result<(), String>) {
    let class = |(number, name): (usize, &str)| {
        let mut class = class("pool", name, number);
        class["vgpu"] = "grid_a100-8c".into();
        class
    };
    let classes: Vec<_> = ["node", "gpu", "npu", "fpg"].into_iter().enumerate().map(class).collect();
    plugin_with(dir, password, &serde_json::json!({ "classes": classes }), vec![pool()]).await
}

fn class(pool: &str, name: &str, cluster: usize) -> serde_json::Value {
    serde_json::json!({ "pool": pool, "class": name, "cluster": format!("DC0_C{cluster}"),
        "template": format!("DC0_C{cluster}_RP0_VM0") })
}

/// Starts the plugin with the default configuration and the keys of `changes`.
async fn plugin_with(
    dir: &Path,
    password: &[u8],
    changes: &serde_json::Value,
    pools: Vec<PoolSpec>,
) -> (PluginHost, PluginAdapter, Result<(), String>) {
    std::fs::create_dir_all(dir.join("rules")).unwrap();
    let vault = Vault::open(&dir.join("vault"), &dir.join("vault.key")).unwrap();
    vault.put("vcenter", Secret::new(password.to_vec())).unwrap();
    let timing = Timing { call_ms: 30_000, start_ms: 5_000, wait_ms: 20_000, ..Timing::default() };
    let config = HostConfig {
        plugins_dir: None,
        data_dir: dir.join("host"),
        timing,
        node_version: "test".to_owned(),
        vault: Some(Arc::new(vault)),
        knows_chip: Arc::new(|_| true),
    };
    let gateway = RunnerGateway::open(GatewayConfig::new(&dir.join("desk"))).await.unwrap();
    let runner = dir.join(format!("causeway-runner-{}", std::env::consts::ARCH));
    std::os::unix::fs::symlink(common::runner(), runner).unwrap();
    gateway.serve_runners_from(dir);
    let host = PluginHost::new(config).unwrap().with_desk(Arc::new(gateway));
    let state = PathBuf::from(given("CAUSEWAY_VMWARE_STATE"));
    let mut config = serde_json::json!({
        "url": given("CAUSEWAY_VMWARE_URL"), "ca_file": state.join("ca.pem"), "user": "causeway",
        "credential": "vcenter", "runner": common::runner(), "run_dir": state.join("runs"),
        "poll_ms": 500, "verb_ms": 25_000, "request_ms": 20_000, "rules_dir": dir.join("rules"),
    });
    config.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    let spec = PluginSpec {
        name: "vcenter".to_owned(),
        launch: ProgramSpec {
            path: PathBuf::from(PLUGIN),
            args: Vec::new(),
            sha256: ContentDigest::of(&std::fs::read(PLUGIN).unwrap()),
        }
        .into(),
        config,
        credentials: vec!["vcenter".to_owned()],
        replicas: 1,
        limits: Limits::default(),
    };
    let adapter = host.add(spec, pools).unwrap();
    let started = host.start("vcenter").await;
    (host, adapter, started)
}

fn password() -> Vec<u8> {
    std::fs::read(PathBuf::from(given("CAUSEWAY_VMWARE_STATE")).join("password")).unwrap()
}

fn machine_of(key: RunKey) -> String {
    format!("causeway-{}-{}", key.task, key.fence)
}

/// Changes a machine directly, bypassing the plugin, as user `alice`. See `scripts/backends/vmware/staging.go`.
async fn stage(what: &str, machine: String) -> String {
    adapter_dial::tls::install_provider();
    let authority = std::fs::read(PathBuf::from(given("CAUSEWAY_VMWARE_STATE")).join("ca.pem")).unwrap();
    let trusted = reqwest::Certificate::from_pem_bundle(&authority).unwrap();
    let client = reqwest::Client::builder().no_proxy().tls_certs_only(trusted).build().unwrap();
    let url = given("CAUSEWAY_VMWARE_URL").replace("/sdk", &format!("/stage?what={what}&machine={machine}"));
    let request = client.post(url).basic_auth("alice", String::from_utf8(password()).ok());
    request.send().await.unwrap().error_for_status().unwrap().text().await.unwrap()
}

fn options() -> Options {
    let shell = |script: String| (vec!["sh".to_owned(), "-c".to_owned(), script], BTreeMap::new());
    Options {
        pool: "pool".to_owned(),
        class: "node".to_owned(),
        chips: vec![ChipKind::Gpu, ChipKind::Npu, ChipKind::Fpg],
        program: Box::new(move |behaviour| match behaviour {
            Behaviour::Exit(code) => shell(format!("exit {code}")),
            Behaviour::Print(text) if text.len() > 100_000 => {
                let lines = text.lines().count();
                shell(format!("i=0; while [ $i -lt {lines} ]; do echo \"line $i 数据\"; i=$((i+1)); done"))
            }
            Behaviour::Print(text) => (vec!["printf".to_owned(), "%s".to_owned(), text.clone()], BTreeMap::new()),
            Behaviour::Sleep(ms) => shell(format!("sleep {}.{:03}", ms / 1000, ms % 1000)),
            Behaviour::Write { path, content } => {
                shell(format!("mkdir -p \"$(dirname '{path}')\"; printf %s '{content}' > '{path}'"))
            }
        }),
        patience: Duration::from_secs(60),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the vCenter simulator: make backends BACKENDS=vmware"]
async fn vmware_conforms() {
    let _turn = TURN.lock().await;
    let dir = tempfile::tempdir().unwrap();
    let (host, adapter, started) = plugin(dir.path(), &password()).await;
    started.unwrap();
    let host = Arc::new(host);
    let mut disturbances = Disturbances::of_process(&host, "vcenter");
    disturbances.lose = Some(Box::new(|key| Box::pin(async move { drop(stage("delete", machine_of(key)).await) })));
    disturbances.asked_guest = Some(Box::new(|machine| {
        Box::pin(async move { stage("first-stop", format!("causeway-{}", machine.tag)).await == "ShutdownGuest" })
    }));
    let results = conformance::run_disturbed(&adapter, &options(), &disturbances).await;
    for result in results.iter().filter(|result| result.failure.is_some()) {
        eprintln!("{result:?}");
    }
    let platform = "the vCenter simulator of govmomi 0.24 (SOAP, 6.5): nothing is virtualised; guests are simulated by the \
                    test kit, which runs user data as processes";
    common::keep_results("vmware", platform, &results);
    assert_eq!(host.show("vcenter").unwrap().starts, 2, "one kill, one new process");
    common::held_or_excused("vmware", &results);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the vCenter simulator: make backends BACKENDS=vmware"]
async fn a_wrong_password_is_sent_once_and_reported_but_not_shown() {
    let (_turn, dir) = (TURN.lock().await, tempfile::tempdir().unwrap());
    let logins = async || stage("count-logins", String::new()).await.parse::<u32>().unwrap();
    let before = logins().await;
    let (host, adapter, started) = plugin(dir.path(), b"wrong-canary").await;
    for _ in 0..3 {
        let error = adapter.inventory().await.unwrap_err();
        assert!(error.retryable, "{error}");
    }
    let health = adapter.health().await;
    let shown = format!("{:?} {health:?} {started:?}", host.show("vcenter"));
    assert!(!health.ready && shown.contains("InvalidLogin") && !shown.contains("canary"), "{shown}");
    assert_eq!(logins().await - before, 1, "{shown}");
}
