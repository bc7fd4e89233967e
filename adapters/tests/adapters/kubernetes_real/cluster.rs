//! Helpers that connect the plugin to the cluster and submit runs.

use adapters::contract::{Adapter, RunEnd, RunKey, RunRequest, RunState};
use adapters::host::{HostConfig, Limits, PluginAdapter, PluginHost, PluginSpec, ProgramSpec, Timing};
use adapters::runner::{GatewayConfig, RunnerGateway};
use adapters::vault::{Secret, Vault};
use cpi::ids::{ContentDigest, Epoch, Fence, MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::resource::{ComputeClass, Firmness, PoolSpec, PriceList, Quantity};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Cluster {
    pub folder: PathBuf,
    _dir: tempfile::TempDir,
    pub host: Arc<PluginHost>,
    pub adapter: PluginAdapter,
}

fn pool() -> PoolSpec {
    PoolSpec {
        name: "pool".to_owned(),
        backend: "cluster".to_owned(),
        class: ComputeClass::Intelligent,
        identifiers: Vec::new(),
        classes: Vec::new(),
        firmness: Firmness::Estimate,
        price: PriceList::default(),
        carbon_g_per_kwh: None,
        cordoned: false,
    }
}

/// A client with cluster-admin rights.
pub async fn administrator(folder: &std::path::Path) -> kube::Client {
    let read = kube::config::Kubeconfig::read_from(folder.join("admin.kubeconfig")).expect("the kubeconfig");
    let config = kube::Config::from_custom_kubeconfig(read, &kube::config::KubeConfigOptions::default()).await;
    // Two rustls crypto providers may be linked.
    let _ = rustls::crypto::ring::default_provider().install_default();
    kube::Client::try_from(config.expect("a configuration")).expect("a client")
}

/// With `by_runner`, pods execute `causeway-runner`. Otherwise they execute the command directly and logs come from the
/// pod.
pub async fn open(by_runner: bool) -> Cluster {
    open_with(by_runner, serde_json::json!({}), serde_json::json!([])).await
}

/// Like `open`, with `work` settings and tolerations for every pod.
pub async fn open_with(by_runner: bool, work: serde_json::Value, tolerations: serde_json::Value) -> Cluster {
    // Prefer the static binary from `make runner` if the script provides it.
    let built = || env!("CARGO_BIN_EXE_causeway-runner").to_owned();
    let runner = by_runner.then(|| std::env::var("CAUSEWAY_RUNNER").unwrap_or_else(|_| built()));
    let folder = std::env::var_os("CAUSEWAY_KUBERNETES").map(PathBuf::from).expect("CAUSEWAY_KUBERNETES is not set");
    let dir = tempfile::tempdir().expect("a folder");
    let vault = Vault::open(&dir.path().join("vault"), &dir.path().join("key")).expect("a vault");
    let token = std::fs::read(folder.join("plugin.token")).expect("the token");
    vault.put("cluster-token", Secret::new(token)).expect("put");
    let host = PluginHost::new(HostConfig {
        plugins_dir: None,
        data_dir: dir.path().join("host"),
        timing: Timing { wait_ms: 20_000, ..Timing::default() },
        node_version: "test".to_owned(),
        vault: Some(Arc::new(vault)),
        knows_chip: Arc::new(|_| true),
    })
    .expect("a host");
    let mut gateway = GatewayConfig::new(&dir.path().join("desk"));
    gateway.lost_ms = 20_000;
    let gateway = RunnerGateway::open(gateway).await.expect("the gateway opens");
    let host = Arc::new(host.with_desk(Arc::new(gateway)));
    let program = PathBuf::from(env!("CARGO_BIN_EXE_causeway-adapter-kubernetes"));
    let kubeconfig = std::fs::read_to_string(folder.join("admin.kubeconfig")).expect("the kubeconfig");
    let server = kubeconfig.split('"').find(|part| part.starts_with("https://")).expect("its server").to_owned();
    let spec = PluginSpec {
        name: "cluster".to_owned(),
        launch: ProgramSpec {
            sha256: ContentDigest::of(&std::fs::read(&program).expect("the program")),
            path: program,
            args: Vec::new(),
        }
        .into(),
        config: serde_json::json!({
            "server": server, "ca_file": folder.join("certs/ca.crt"), "credential": "cluster-token",
            "namespace": "tasks", "image": "causeway.test/host", "start_patience_ms": 3000,
            "runner": runner, "work": work, "tolerations": tolerations,
        }),
        credentials: vec!["cluster-token".to_owned()],
        replicas: 1,
        limits: Limits { files: 0, ..Limits::default() },
    };
    let adapter = host.add(spec, vec![pool()]).expect("added");
    host.start("cluster").await.expect("it comes up");
    Cluster { folder, _dir: dir, host, adapter }
}

pub fn request(command: &[&str]) -> RunRequest {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let mut id = [0; 16];
    id[..8].copy_from_slice(&(rand::random::<u64>() >> 1).to_be_bytes());
    id[12..].copy_from_slice(&NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes());
    RunRequest {
        key: RunKey { task: TaskId(id), fence: Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 } },
        pool: "pool".to_owned(),
        class: "cpu-64c-256g".to_owned(),
        need: Quantity { cpu_milli: 1000, memory_bytes: 64 << 20, storage_bytes: 1 << 20, chip_milli: 0 },
        ranks: 1,
        command: command.iter().map(|part| (*part).to_owned()).collect(),
        image: None,
        env: BTreeMap::new(),
        inputs: Vec::new(),
        outputs: Vec::new(),
        volumes: Vec::new(),
        max_runtime_ms: 60_000,
        lease_ttl_ms: 60_000,
        freeze_on_lapse: true,
    }
}

pub async fn until<T>(adapter: &dyn Adapter, key: RunKey, what: &str, wanted: impl Fn(&RunState) -> Option<T>) -> T {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let state = adapter.status(key).await.expect("a status").expect("the run is known").state;
        if let Some(found) = wanted(&state) {
            return found;
        }
        assert!(tokio::time::Instant::now() < deadline, "waited for {what}, still {state:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub async fn end(adapter: &dyn Adapter, key: RunKey) -> RunEnd {
    let ended = |state: &RunState| match state {
        RunState::Ended(end) => Some(end.clone()),
        _ => None,
    };
    until(adapter, key, "the end", ended).await
}

/// Submits a run, waits for its end and removes it.
pub async fn run(adapter: &dyn Adapter, request: RunRequest) -> RunEnd {
    let key = request.key;
    adapter.submit(request).await.expect("submitted");
    let end = end(adapter, key).await;
    adapter.remove(key).await.expect("removed");
    end
}

pub fn code(end: &RunEnd) -> Option<ReasonCode> {
    end.reason.as_ref().map(|reason| reason.code)
}
