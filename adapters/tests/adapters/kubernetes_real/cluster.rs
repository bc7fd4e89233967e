//! Helpers that connect the plugin to the cluster and submit runs.

use adapter_contract::contract::{Adapter, RunEnd, RunKey, RunRequest, RunState};
use adapter_contract::role::RunRole;
use adapter_contract::vault::{Secret, Vault};
use adapter_host::{HostConfig, Limits, PluginAdapter, PluginHost, PluginSpec, ProgramSpec, Timing};
use adapter_runner::{GatewayConfig, RunnerGateway};
use cpi::ids::{ContentDigest, Epoch, Fence, MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::resource::{ComputeClass, Firmness, PoolSpec, PriceList, Quantity};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Where pods reach the gateway, if they run on the real kubelets in the guest.
fn guest_gateway() -> Option<std::net::SocketAddr> {
    std::env::var("CAUSEWAY_GUEST_GATEWAY").ok().map(|address| address.parse().expect("IP:PORT"))
}

/// The timeout for anything that needs a pod. An emulated kubelet takes up to 100 s to start one.
pub fn pod_timeout() -> Duration {
    if guest_gateway().is_some() { 10 * TIMEOUT } else { TIMEOUT }
}

/// Waits between two polls. Frequent ones would take processor time from the guest.
async fn pause(usual_ms: u64) {
    let pause_ms = if guest_gateway().is_some() { 1000 } else { usual_ms };
    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
}

pub struct Cluster {
    pub folder: PathBuf,
    _dir: tempfile::TempDir,
    pub vault: Arc<Vault>,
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
    adapter_dial::tls::install_provider();
    kube::Client::try_from(config.expect("a configuration")).expect("a client")
}

/// The control plane's folder.
pub fn folder() -> PathBuf {
    std::env::var_os("CAUSEWAY_KUBERNETES").map(PathBuf::from).expect("CAUSEWAY_KUBERNETES is not set")
}

/// The runner's path. Prefers the static binary from `make runner` if the script provides it.
pub fn runner() -> String {
    std::env::var("CAUSEWAY_RUNNER").unwrap_or_else(|_| env!("CARGO_BIN_EXE_causeway-runner").to_owned())
}

/// With `by_runner`, pods execute `causeway-runner`. Otherwise they execute the command directly and logs come from the
/// pod.
pub async fn open(by_runner: bool) -> Cluster {
    open_with(if by_runner { json!({}) } else { json!({ "runner": null }) }).await
}

/// Opens the plugin with the keys of `more` on top of the usual configuration. `null` removes a key.
pub async fn open_with(more: Value) -> Cluster {
    let folder = folder();
    let dir = tempfile::tempdir().expect("a folder");
    let vault = Vault::open(&dir.path().join("vault"), &dir.path().join("key")).expect("a vault");
    let token = std::fs::read(folder.join("plugin.token")).expect("the token");
    vault.put("cluster-token", Secret::new(token)).expect("put");
    let vault = Arc::new(vault);
    let host = PluginHost::new(HostConfig {
        plugins_dir: None,
        data_dir: dir.path().join("host"),
        timing: Timing { wait_ms: 20_000, ..Timing::default() },
        node_version: "test".to_owned(),
        vault: Some(Arc::clone(&vault)),
        knows_chip: Arc::new(|_| true),
    })
    .expect("a host");
    let mut gateway = GatewayConfig::new(&dir.path().join("desk"));
    gateway.lost_ms = 20_000;
    if let Some(address) = guest_gateway() {
        gateway.lost_ms = 120_000;
        gateway.listen.set_port(address.port());
        gateway.advertise = Some(format!("http://{address}"));
    }
    let gateway = RunnerGateway::open(gateway).await.expect("the gateway opens");
    let download = dir.path().join(format!("causeway-runner-{}", std::env::consts::ARCH));
    std::os::unix::fs::symlink(runner(), download).expect("a link");
    gateway.serve_runners_from(dir.path());
    let host = Arc::new(host.with_desk(Arc::new(gateway)));
    let program = PathBuf::from(env!("CARGO_BIN_EXE_causeway-adapter-kubernetes"));
    let kubeconfig = std::fs::read_to_string(folder.join("admin.kubeconfig")).expect("the kubeconfig");
    let server = kubeconfig.split('"').find(|part| part.starts_with("https://")).expect("its server").to_owned();
    let mut config = json!({
        "server": server, "ca_file": folder.join("certs/ca.crt"), "credential": "cluster-token",
        "namespace": "tasks", "image": "causeway.test/host", "start_patience_ms": 3000, "runner": runner(),
    });
    let keys = config.as_object_mut().expect("an object");
    keys.extend(more.as_object().expect("an object").clone());
    keys.retain(|_, value| !value.is_null());
    let spec = PluginSpec {
        name: "cluster".to_owned(),
        launch: ProgramSpec {
            sha256: ContentDigest::of(&std::fs::read(&program).expect("the program")),
            path: program,
            args: Vec::new(),
        }
        .into(),
        config,
        credentials: vec!["cluster-token".to_owned()],
        replicas: 1,
        limits: Limits { files: 0, ..Limits::default() },
    };
    let adapter = host.add(spec, vec![pool()]).expect("added");
    host.start("cluster").await.expect("it starts");
    Cluster { folder, _dir: dir, vault, host, adapter }
}

pub fn request(command: &[&str]) -> RunRequest {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let mut id = [0; 16];
    id[..8].copy_from_slice(&(rand::random::<u64>() >> 1).to_be_bytes());
    id[12..].copy_from_slice(&NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes());

    // The lease is not renewed, and without a runner the time limit includes the pod's start.
    let limit_ms = pod_timeout().as_secs() * 1000;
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
        max_runtime_ms: limit_ms,
        lease_ttl_ms: limit_ms,
        freeze_on_lapse: true,
        role: RunRole::Batch,
        first_task: None,
    }
}

pub async fn until<T>(adapter: &dyn Adapter, key: RunKey, what: &str, wanted: impl Fn(&RunState) -> Option<T>) -> T {
    let deadline = tokio::time::Instant::now() + pod_timeout();
    loop {
        let state = adapter.status(key).await.expect("a status").expect("the run is known").state;
        if let Some(found) = wanted(&state) {
            return found;
        }
        assert!(tokio::time::Instant::now() < deadline, "waited for {what}, still {state:?}");
        pause(10).await;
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

/// Polls until `check` returns a value.
pub async fn eventually<T>(what: &str, check: impl AsyncFn() -> Option<T>) -> T {
    let deadline = tokio::time::Instant::now() + pod_timeout();
    loop {
        if let Some(found) = check().await {
            return found;
        }
        assert!(tokio::time::Instant::now() < deadline, "waited for {what}");
        pause(50).await;
    }
}

impl Cluster {
    /// Sends a request as the administrator. A PATCH is a merge patch.
    pub async fn api(&self, method: &str, path: &str, body: Value) -> Value {
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let request = tonic::codegen::http::Request::builder().method(method).uri(path).header("content-type", kind);
        let response = administrator(&self.folder).await.request(request.body(body).expect("a request")).await;
        response.unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Waits for a pod of the run.
    pub async fn pod(&self, key: RunKey) -> Value {
        let path = format!("/api/v1/namespaces/tasks/pods?labelSelector=causeway.network/tag%3D{}", tag(key));
        eventually("its pod", async || self.api("GET", &path, Value::Null).await["items"].get(0).cloned()).await
    }

    /// Waits until the readiness is `ready` and a health note contains `text`.
    pub async fn health_shows(&self, ready: bool, text: &str) {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let health = self.adapter.health().await;
            if health.ready == ready && health.notes.iter().any(|note| note.contains(text)) {
                return;
            }
            assert!(tokio::time::Instant::now() < deadline, "waited for {text:?}: {health:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until the run's reason for waiting contains `text`.
    pub async fn waits_for(&self, key: RunKey, text: &str) -> ReasonCode {
        let reason =
            async || self.adapter.waiting(key).await.expect("a reason").filter(|one| one.detail.contains(text));
        eventually(text, reason).await.code
    }

    /// Cancels a run and removes it.
    pub async fn discard(&self, key: RunKey) {
        self.adapter.cancel(key, 0).await.expect("cancelled");
        end(&self.adapter, key).await;
        self.adapter.remove(key).await.expect("removed");
    }
}

/// The name of a run's Job.
pub fn tag(key: RunKey) -> String {
    format!("cw-{}-{}", key.task.to_string().to_lowercase(), key.fence.to_string().replace('.', "-"))
}
