//! The `kubernetes` plugin process against a simulated API server. Checks the objects that it creates for a run, on
//! servers with and without generic ephemeral volumes. Nothing is executed.

mod outages;

use crate::common;
use adapter_contract::contract::{Adapter as _, RunRequest, RunVolume};
use adapter_contract::vault::{Secret, Vault};
use adapter_contract::volume::{VOLUME_IDS_VARIABLE, VolumeAction, VolumeRequest};
use adapter_host::{HostConfig, Limits, PluginAdapter, PluginHost, PluginSpec, ProgramSpec, Timing};
use adapter_runner::{GatewayConfig, RunnerGateway};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use cpi::resource::VolumePlace;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PodSpec};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

const PLUGIN: &str = env!("CARGO_BIN_EXE_causeway-adapter-kubernetes");

/// A simulated API server with no nodes or pods. It accepts and records every creation.
#[derive(Clone)]
struct SimulatedApiServer {
    minor: &'static str,
    /// Creations and deletions: verb, object kind, body.
    done: Arc<Mutex<Vec<(String, String, Value)>>>,
    /// Whether to reject PersistentVolumeClaims.
    full: bool,
    /// A fault in the watch of Causeway's own pods, or in the list of all pods.
    fault: tokio::sync::watch::Sender<Fault>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// The watch of Causeway's pods ends with 410, and each new list is refused.
    Expired,
    /// Lists of all unfinished pods get no response.
    Slow,
}

impl SimulatedApiServer {
    async fn start(minor: &'static str, full: bool) -> (Self, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = Self { minor, done: Arc::default(), full, fault: tokio::sync::watch::channel(Fault::None).0 };
        let own = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(own.clone().serve(stream));
            }
        });
        (server, url)
    }

    async fn serve(self, stream: TcpStream) {
        let mut stream = BufReader::new(stream);
        loop {
            let (mut first, mut length) = (String::new(), 0);
            if stream.read_line(&mut first).await.unwrap_or(0) == 0 {
                return;
            }
            loop {
                let mut line = String::new();
                if stream.read_line(&mut line).await.unwrap_or(0) <= 2 {
                    break;
                }
                let (name, value) = line.split_once(':').unwrap_or_default();
                if name.eq_ignore_ascii_case("content-length") {
                    length = value.trim().parse().unwrap_or(0);
                }
            }
            let mut body = vec![0; length];
            if stream.read_exact(&mut body).await.is_err() {
                return;
            }
            let mut words = first.split(' ');
            let (verb, place) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
            let (path, query) = place.split_once('?').unwrap_or((place, ""));
            let head = "Content-Type: application/json\r\n";
            let mut fault = self.fault.subscribe();
            let of_own_pods = path.ends_with("/pods") && query.contains("labelSelector");
            if query.contains("watch=true") {
                let head = format!("HTTP/1.1 200 OK\r\n{head}Transfer-Encoding: chunked\r\n\r\n");
                let _ = stream.write_all(head.as_bytes()).await;
                // The only event that a watch ever delivers is its expiry.
                let _ = fault.wait_for(|fault| of_own_pods && *fault == Fault::Expired).await;
                let gone = json!({ "kind": "Status", "status": "Failure", "reason": "Expired", "message": "too old", "code": 410 });
                let event = format!("{}\n", json!({ "type": "ERROR", "object": gone }));
                let _ = stream.write_all(format!("{:x}\r\n{event}\r\n0\r\n\r\n", event.len()).as_bytes()).await;
                return;
            }
            if query.contains("status.phase") {
                let _ = fault.wait_for(|fault| *fault != Fault::Slow).await;
            }
            let (status, response) = if of_own_pods && *fault.borrow() == Fault::Expired {
                (403, json!({ "kind": "Status", "status": "Failure", "message": "pods is forbidden", "code": 403 }))
            } else if query.contains("dryRun") {
                (201, json!({}))
            } else {
                self.respond(verb, path, serde_json::from_slice(&body).unwrap_or(Value::Null))
            };
            let text = response.to_string();
            let response = format!("HTTP/1.1 {status} Simulated\r\n{head}Content-Length: {}\r\n\r\n{text}", text.len());
            if stream.write_all(response.as_bytes()).await.is_err() || stream.flush().await.is_err() {
                return;
            }
        }
    }

    fn respond(&self, verb: &str, path: &str, mut body: Value) -> (u16, Value) {
        let failure = |code: u16, status: &str, message: &str| {
            let mut response = json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "reason": "Simulated" });
            (response["status"], response["message"], response["code"]) = (json!(status), json!(message), json!(code));
            (code, response)
        };
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let kinds = ["jobs", "pods", "nodes", "persistentvolumeclaims", "resourcequotas", "events"];
        let kind = parts.iter().copied().find(|part| kinds.contains(part)).unwrap_or_default();
        match verb {
            "GET" if path == "/version" => {
                let mut version =
                    json!({ "major": "1", "minor": self.minor, "gitVersion": format!("v1.{}.0", self.minor) });
                for more in ["gitCommit", "gitTreeState", "buildDate", "goVersion", "compiler", "platform"] {
                    version[more] = json!("");
                }
                (200, version)
            }
            "GET" if parts.last() == Some(&kind) => (
                200,
                json!({ "kind": "List", "apiVersion": "v1", "metadata": { "resourceVersion": "1" }, "items": [] }),
            ),
            "GET" | "PATCH" if kind == "persistentvolumeclaims" => {
                let mut done = self.done.lock().unwrap();
                if verb == "PATCH" {
                    done.push((verb.to_owned(), kind.to_owned(), body));
                }
                match done.iter().rfind(|(verb, of, _)| of == kind && verb != "PATCH") {
                    Some((verb, _, claim)) if verb == "POST" => (200, claim.clone()),
                    _ => (404, json!({ "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404 })),
                }
            }
            "POST" if kind == "persistentvolumeclaims" && self.full => {
                failure(403, "Failure", "persistentvolumeclaims \"x\" is forbidden: exceeded quota: disks")
            }
            "POST" => {
                self.done.lock().unwrap().push((verb.to_owned(), kind.to_owned(), body.clone()));
                body["metadata"]["uid"] = json!("uid-1");
                (201, body)
            }
            "DELETE" => {
                self.done.lock().unwrap().push((verb.to_owned(), kind.to_owned(), Value::Null));
                failure(200, "Success", "")
            }
            _ => failure(404, "Failure", "not simulated"),
        }
    }

    fn done(&self) -> Vec<(String, String, Value)> {
        self.done.lock().unwrap().clone()
    }
}

struct Setting {
    adapter: PluginAdapter,
    _host: PluginHost,
    _dir: tempfile::TempDir,
}

async fn plugin(url: &str, more: Value) -> Setting {
    let dir = tempfile::tempdir().unwrap();
    let vault = Vault::open(&dir.path().join("vault"), &dir.path().join("vault.key")).unwrap();
    vault.put("token", Secret::new(b"t".to_vec())).unwrap();
    let host = PluginHost::new(HostConfig {
        plugins_dir: None,
        data_dir: dir.path().join("host"),
        timing: Timing { wait_ms: 20_000, ..Timing::default() },
        node_version: "test".to_owned(),
        vault: Some(Arc::new(vault)),
        knows_chip: Arc::new(|_| true),
    })
    .unwrap();
    let gateway = RunnerGateway::open(GatewayConfig::new(&dir.path().join("desk"))).await.unwrap();
    let host = host.with_desk(Arc::new(gateway));
    let mut config = json!({
        "server": url, "insecure": true, "credential": "token", "namespace": "tasks", "image": "base", "runner": "/run/er",
    });
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let spec = PluginSpec {
        name: "cluster".to_owned(),
        launch: ProgramSpec {
            path: PathBuf::from(PLUGIN),
            args: Vec::new(),
            sha256: adapter_machine::hash(PLUGIN.as_ref()).unwrap(),
        }
        .into(),
        config,
        credentials: vec!["token".to_owned()],
        replicas: 1,
        limits: Limits::default(),
    };
    let adapter = host.add(spec, vec![common::pool("cluster")]).unwrap();
    host.start("cluster").await.unwrap();
    Setting { adapter, _host: host, _dir: dir }
}

fn run() -> RunRequest {
    let mut request = common::request(&["true"]);
    request.need.chip_milli = 0;
    request.volumes = vec![RunVolume { name: "spill".to_owned(), path: "tmp/spill".to_owned(), size_bytes: 5 << 30 }];
    request
}

/// The pod spec of a created Job, parsed with the `k8s_openapi` types.
fn pod(job: &Value) -> PodSpec {
    let job: Job = serde_json::from_value(job.clone()).unwrap();
    job.spec.unwrap().template.spec.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_server_gets_ephemeral_volumes() {
    let (server, url) = SimulatedApiServer::start("27+", false).await;
    let setting = plugin(&url, json!({ "volumes": { "storage_class": "fast" } })).await;
    assert_eq!(setting.adapter.capabilities().volumes, VolumePlace::Platform);
    setting.adapter.submit(run()).await.unwrap();
    let done = server.done();
    assert_eq!(done.len(), 1, "{done:#?}");
    let pod = pod(&done[0].2);
    let volume = &pod.volumes.as_ref().unwrap()[0];
    let claim = volume.ephemeral.as_ref().unwrap().volume_claim_template.as_ref().unwrap();
    assert_eq!(claim.spec.storage_class_name.as_deref(), Some("fast"));
    let asked = claim.spec.resources.as_ref().unwrap().requests.as_ref().unwrap();
    assert_eq!(asked["storage"].0, (5_u64 << 30).to_string());
    let container = &pod.containers[0];
    let mount = &container.volume_mounts.as_ref().unwrap()[0];
    assert_eq!((&mount.name, mount.mount_path.as_str()), (&volume.name, "/causeway/volumes/spill"));
    let folder = container.env.as_ref().unwrap().iter().find(|one| one.name == "CAUSEWAY_VOLUMES").unwrap();
    assert_eq!(folder.value.as_deref(), Some("/causeway/volumes"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn for_an_older_server_the_claims_belong_to_the_job() {
    let (server, url) = SimulatedApiServer::start("20", false).await;
    let setting = plugin(&url, json!({ "volumes": {} })).await;
    let request = run();
    setting.adapter.submit(request.clone()).await.unwrap();
    let done = server.done();
    let kinds: Vec<&str> = done.iter().map(|(_, kind, _)| kind.as_str()).collect();
    assert_eq!(kinds, ["jobs", "persistentvolumeclaims"], "{done:#?}");
    let claim: PersistentVolumeClaim = serde_json::from_value(done[1].2.clone()).unwrap();
    let owner = &claim.metadata.owner_references.as_ref().unwrap()[0];
    assert_eq!((owner.kind.as_str(), owner.uid.as_str()), ("Job", "uid-1"));
    let volume = &pod(&done[0].2).volumes.unwrap()[0];
    assert_eq!(volume.persistent_volume_claim.as_ref().map(|of| &of.claim_name), claim.metadata.name.as_ref());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_whose_claims_are_refused_leaves_no_job_behind() {
    let (server, url) = SimulatedApiServer::start("20", true).await;
    let setting = plugin(&url, json!({ "volumes": {} })).await;
    let refused = setting.adapter.submit(run()).await.unwrap_err();
    assert_eq!(refused.reason.code, ReasonCode::QuotaExceeded, "{refused}");
    let verbs: Vec<String> = server.done().into_iter().map(|(verb, kind, _)| format!("{verb} {kind}")).collect();
    assert_eq!(verbs, ["POST jobs", "DELETE jobs"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lasting_volume_is_a_claim_that_no_job_owns() {
    let (server, url) = SimulatedApiServer::start("27", false).await;
    let setting = plugin(&url, json!({ "lasting_volumes": { "storage_class": "nfs", "shared": true } })).await;
    let id = TaskId([7; 16]);
    let manage = async |action, gib: u64| {
        setting.adapter.manage_volume(VolumeRequest::new(id, action, gib << 30, "main".to_owned())).await.unwrap()
    };
    assert!(!manage(VolumeAction::Check, 1).await.exists);
    let created = manage(VolumeAction::Create, 1).await;
    assert!(created.exists && created.is_shared && manage(VolumeAction::Create, 1).await == created);
    let mut request = run();
    request.env.insert(VOLUME_IDS_VARIABLE.to_owned(), id.to_string());
    setting.adapter.submit(request).await.unwrap();
    assert!(manage(VolumeAction::Grow, 2).await.exists);
    assert!(!manage(VolumeAction::Delete, 2).await.exists && !manage(VolumeAction::Inspect, 2).await.exists);

    let done = server.done();
    assert_eq!(done.iter().map(|(verb, ..)| verb.as_str()).collect::<Vec<_>>(), ["POST", "POST", "PATCH", "DELETE"]);
    let claim: PersistentVolumeClaim = serde_json::from_value(done[0].2.clone()).unwrap();
    assert!(claim.metadata.owner_references.is_none());
    assert_eq!(claim.spec.unwrap().storage_class_name.as_deref(), Some("nfs"));
    assert_eq!(done[2].2["spec"]["resources"]["requests"]["storage"], (2_u64 << 30).to_string());
    let pod = pod(&done[1].2);
    let volume = pod.volumes.iter().flatten().find(|volume| volume.persistent_volume_claim.is_some()).unwrap();
    assert_eq!(volume.persistent_volume_claim.as_ref().map(|of| &of.claim_name), claim.metadata.name.as_ref());
    let mount = pod.containers[0].volume_mounts.iter().flatten().find(|mount| mount.name == volume.name).unwrap();
    assert_eq!(PathBuf::from(&mount.mount_path), created.source);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_use_the_pods_own_storage_by_default() {
    let (server, url) = SimulatedApiServer::start("27", false).await;
    let setting = plugin(&url, json!({})).await;
    assert_eq!(setting.adapter.capabilities().volumes, VolumePlace::Server);
    let health = setting.adapter.health().await;
    assert!(health.notes.iter().any(|note| note.contains("insecure = true")), "{health:?}");
    setting.adapter.submit(run()).await.unwrap();
    let done = server.done();
    assert_eq!(done.len(), 1, "a Job and no claims: {done:#?}");
    let pod = pod(&done[0].2);
    let volumes: Vec<&str> = pod.volumes.iter().flatten().map(|volume| volume.name.as_str()).collect();
    assert_eq!(volumes, ["causeway-shm", "causeway-passwd"]);
    let variables = pod.containers[0].env.clone().unwrap_or_default();
    assert!(variables.iter().all(|variable| variable.name != "CAUSEWAY_VOLUMES"), "its runner makes them");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ranks_are_the_pods_of_one_indexed_job() {
    let mut request = common::request(&["true"]);
    (request.need.chip_milli, request.ranks) = (0, 3);
    let (server, url) = SimulatedApiServer::start("27+", false).await;
    let setting = plugin(&url, json!({})).await;
    assert!(setting.adapter.capabilities().gangs);
    setting.adapter.submit(request.clone()).await.unwrap();
    let made = server.done()[0].2.clone();
    let spec = serde_json::from_value::<Job>(made.clone()).unwrap().spec.unwrap();
    assert_eq!(
        (spec.parallelism, spec.completions, spec.completion_mode.as_deref()),
        (Some(3), Some(3), Some("Indexed"))
    );
    let pod = pod(&made);
    assert!(pod.affinity.unwrap().pod_anti_affinity.is_some(), "each has a node of its own");
    let variables = pod.containers[0].env.clone().unwrap();
    let number = variables.iter().find(|one| one.name == "CAUSEWAY_RANK_VARIABLE").unwrap();
    assert_eq!(number.value.as_deref(), Some("JOB_COMPLETION_INDEX"));
    // A server without Indexed Jobs.
    let (server, url) = SimulatedApiServer::start("20", false).await;
    let setting = plugin(&url, json!({})).await;
    let refused = setting.adapter.submit(request).await.unwrap_err();
    assert_eq!(refused.reason.code, ReasonCode::BackendUnsupported, "{refused}");
    assert!(server.done().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_are_selected_by_server_version_and_pool() {
    let dir = tempfile::tempdir().unwrap();
    let rules = include_str!("../../../configs/rules/kubernetes.toml");
    let write = |file: &str, more: &str, pulls: &str| {
        let backend = "backend = \"kubernetes\"\n";
        let text = rules.replacen(backend, &format!("{backend}{more}\n"), 1).replace("IfNotPresent", pulls);
        std::fs::write(dir.path().join(file), text).unwrap();
    };
    let pulls = async || {
        let (server, url) = SimulatedApiServer::start("34", false).await;
        let setting = plugin(&url, json!({ "rules_dir": dir.path() })).await;
        setting.adapter.submit(run()).await.unwrap();
        pod(&server.done()[0].2).containers[0].image_pull_policy.clone().unwrap()
    };
    // This is the only rules file, and the plugin would not start if it were for another version.
    write("newer.toml", "platform = \"1.34\"", "Always");
    assert_eq!(pulls().await, "Always");
    write("pool.toml", &format!("platform = \"1.3\"\npools = [\"{}\"]", run().pool), "Never");
    assert_eq!(pulls().await, "Never");
}
