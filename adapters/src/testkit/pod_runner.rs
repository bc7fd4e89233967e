//! A kubelet stand-in. Registers nodes with the capacity from a config file and runs their pods as local processes. The
//! only available image, `causeway.test/host`, is this machine's own file system.

use super::container::{Container, ContainerSpec, Ended, expand, program_exists};
use super::log_server::{Certificates, Logs, serve};
use adapter_builtin::local::group::Controllers;
use anyhow::Context as _;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, ResourceExt as _};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// The only available image.
pub const HOST_IMAGE: &str = "causeway.test/host";

/// The pod runner's configuration, read from a JSON file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PodRunnerConfig {
    /// Kubeconfig for the API server, with a token that has full access.
    pub kubeconfig: PathBuf,
    /// Parent of the pods' directories.
    pub dir: PathBuf,
    /// The log server's loopback port.
    pub port: u16,
    /// The log server's certificate, in PEM format.
    pub certificate: PathBuf,
    /// The log server's private key, in PEM format.
    pub key: PathBuf,
    /// The CA that signs the certificates of clients allowed to read logs.
    pub clients: PathBuf,
    /// The nodes to register.
    pub nodes: Vec<NodeSpec>,
}

/// A simulated node.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSpec {
    /// The node's name, also used as its hostname label.
    pub name: String,
    /// Labels in addition to the hostname.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Capacity by resource name, as Kubernetes quantities.
    pub capacity: BTreeMap<String, String>,
}

struct Runner {
    client: Client,
    dir: PathBuf,
    controllers: Controllers,
    logs: Logs,
    nodes: BTreeSet<String>,
    /// Running pods by UID. The channel carries the grace period in seconds once termination is requested.
    running: Mutex<BTreeMap<String, watch::Sender<Option<u64>>>>,
    /// Pods that this process has finished running, until they are deleted. The watch may still deliver their older
    /// states.
    finished: Mutex<BTreeSet<String>>,
}

fn now() -> String {
    Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// Registers the nodes and runs their pods until the future is dropped or the pod watch ends.
///
/// # Errors
/// If startup fails or the log server stops.
pub fn run(config: PodRunnerConfig) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        adapter_runner::choose_crypto();
        let read = kube::config::Kubeconfig::read_from(&config.kubeconfig).context("kubeconfig")?;
        let kube_config =
            kube::Config::from_custom_kubeconfig(read, &kube::config::KubeConfigOptions::default()).await?;
        let client = Client::try_from(kube_config).context("client")?;
        std::fs::create_dir_all(&config.dir).context("dir")?;
        let listener = TcpListener::bind(("127.0.0.1", config.port)).await.context("port")?;
        let files = Certificates {
            certificate: config.certificate.clone(),
            key: config.key.clone(),
            clients: config.clients.clone(),
        };
        let logs = Logs::default();
        for node in &config.nodes {
            register(&client, node, config.port).await.with_context(|| format!("node {}", node.name))?;
        }
        let runner = Arc::new(Runner {
            client: client.clone(),
            dir: config.dir.clone(),
            controllers: Controllers::detect("causeway-pods"),
            logs: Arc::clone(&logs),
            nodes: config.nodes.iter().map(|node| node.name.clone()).collect(),
            running: Mutex::default(),
            finished: Mutex::default(),
        });
        tracing::info!(nodes = config.nodes.len(), limits = runner.controllers.describe(), "the pod runner is up");
        let pods = watcher::watcher(Api::<Pod>::all(client), watcher::Config::default().fields("spec.nodeName!="));
        let sync = async {
            let mut events = std::pin::pin!(pods.default_backoff());
            while let Some(event) = events.next().await {
                match event {
                    Ok(Event::Apply(pod) | Event::InitApply(pod)) => runner.reconcile(pod).await,
                    Ok(Event::Delete(pod)) => runner.gone(&pod),
                    Ok(Event::Init | Event::InitDone) => {}
                    Err(error) => tracing::warn!(%error, "pod watch failed; restarting"),
                }
            }
        };
        tokio::select! {
            served = serve(listener, files, logs) => served.context("logs"),
            () = sync => Ok(()),
        }
    })
}

async fn register(client: &Client, spec: &NodeSpec, port: u16) -> anyhow::Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    let mut labels = spec.labels.clone();
    labels.insert("kubernetes.io/hostname".to_owned(), spec.name.clone());
    let node: Node = serde_json::from_value(json!({ "metadata": { "name": spec.name, "labels": labels } }))?;
    match nodes.create(&PostParams::default(), &node).await {
        Ok(_) => {}
        Err(kube::Error::Api(refusal)) if refusal.code == 409 => {}
        Err(error) => return Err(error.into()),
    }
    let ready = json!([{ "type": "Ready", "status": "True", "reason": "StandIn",
        "message": "a stand-in of the test kit runs the pods", "lastHeartbeatTime": now(), "lastTransitionTime": now() }]);
    let status = json!({ "status": {
        "capacity": spec.capacity, "allocatable": spec.capacity, "conditions": ready,
        "addresses": [{ "type": "InternalIP", "address": "127.0.0.1" }],
        "daemonEndpoints": { "kubeletEndpoint": { "Port": port } },
        "nodeInfo": { "machineID": "", "systemUUID": "", "bootID": "", "kernelVersion": "", "osImage": "",
            "containerRuntimeVersion": "causeway-pod-runner://1", "kubeletVersion": "stand-in", "kubeProxyVersion": "",
            "operatingSystem": "linux", "architecture": "amd64" },
    } });
    nodes.patch_status(&spec.name, &PatchParams::default(), &Patch::Merge(status)).await?;
    // The API server taints new nodes until the node controller, which does not run here, finds them ready.
    let untaint = json!({ "spec": { "taints": null } });
    nodes.patch(&spec.name, &PatchParams::default(), &Patch::Merge(untaint)).await?;
    Ok(())
}

impl Runner {
    fn running(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, watch::Sender<Option<u64>>>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn finished(&self) -> std::sync::MutexGuard<'_, BTreeSet<String>> {
        self.finished.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn api(&self, pod: &Pod) -> Api<Pod> {
        Api::namespaced(self.client.clone(), &pod.namespace().unwrap_or_default())
    }

    fn folder(&self, pod: &Pod) -> PathBuf {
        self.dir.join(pod.uid().unwrap_or_default())
    }

    async fn reconcile(self: &Arc<Self>, pod: Pod) {
        let mine =
            pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()).is_some_and(|node| self.nodes.contains(node));
        let Some(uid) = pod.uid().filter(|_| mine) else { return };
        let deleting = pod.metadata.deletion_timestamp.is_some();
        let grace =
            pod.metadata.deletion_grace_period_seconds.and_then(|grace| u64::try_from(grace).ok()).unwrap_or(30);
        if let Some(stop_tx) = self.running().get(&uid) {
            if deleting {
                let sooner = |left: &mut Option<u64>| {
                    let changes = left.is_none_or(|left| grace < left);
                    if changes {
                        *left = Some(grace);
                    }
                    changes
                };
                stop_tx.send_if_modified(sooner);
            }
            return;
        }
        let phase = pod.status.as_ref().and_then(|status| status.phase.clone()).unwrap_or_default();
        match phase.as_str() {
            _ if deleting => self.delete(&pod).await,
            _ if self.finished().contains(&uid) => {}
            "Pending" | "" => {
                let (stop_tx, stop_rx) = watch::channel(None);
                self.running().insert(uid.clone(), stop_tx);
                let runner = Arc::clone(self);
                tokio::spawn(async move {
                    if let Err(error) = runner.run(&pod, stop_rx).await {
                        tracing::warn!(pod = pod.name_any(), %error, "failed to run a pod");
                    }
                    runner.finished().insert(uid.clone());
                    runner.running().remove(&uid);
                    // Handle a deletion requested while the pod ran.
                    if let Ok(Some(now)) = runner.api(&pod).get_opt(&pod.name_any()).await
                        && now.uid() == pod.uid()
                        && now.metadata.deletion_timestamp.is_some()
                    {
                        runner.delete(&now).await;
                    }
                });
            }
            "Running" => {
                // A previous pod runner process started this pod.
                let ended = Ended { exit_code: 137, oom: false };
                let status = final_status(
                    &pod,
                    &now(),
                    ended,
                    Some(("ContainerStatusUnknown", "the pod runner was started again")),
                );
                let _ = self.patch(&pod, status).await;
            }
            _ => {}
        }
    }

    fn gone(&self, pod: &Pod) {
        if let Some(uid) = pod.uid() {
            self.finished().remove(&uid);
        }
        if let Some(stop_tx) = pod.uid().and_then(|uid| self.running().get(&uid).cloned()) {
            stop_tx.send_replace(Some(0));
        }
        let name = (pod.namespace().unwrap_or_default(), pod.name_any());
        let folder = self.folder(pod);
        let mut logs = self.logs.lock().unwrap_or_else(PoisonError::into_inner);
        if logs.get(&name).is_some_and(|log| log.starts_with(&folder)) {
            logs.remove(&name);
        }
        drop(logs);
        let _ = std::fs::remove_dir_all(folder);
    }

    /// Completes a pod's deletion. The Job controller's finalizer keeps a scheduled pod until it has ended.
    async fn delete(&self, pod: &Pod) {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        if !matches!(phase, Some("Succeeded" | "Failed")) {
            let ended = Ended { exit_code: 137, oom: false };
            let why = ("ContainerStatusUnknown", "the pod was deleted before it ran");
            // If the pod has changed since, the watch delivers it again and this is retried.
            let known = json!({ "uid": pod.uid(), "resourceVersion": pod.resource_version() });
            let patch = json!({ "metadata": known, "status": final_status(pod, &now(), ended, Some(why)) });
            if let Err(error) = self.send(pod, &patch).await {
                tracing::warn!(pod = pod.name_any(), %error, "failed to mark a deleted pod as ended");
            }
        }
        let mut how = DeleteParams::default().grace_period(0);
        how.preconditions = Some(Preconditions { resource_version: None, uid: pod.uid() });
        if let Err(error) = self.api(pod).delete(&pod.name_any(), &how).await {
            tracing::debug!(pod = pod.name_any(), %error, "failed to delete a pod");
        }
    }

    /// Patches the pod's status, if its UID still matches.
    async fn patch(&self, pod: &Pod, status: Value) -> anyhow::Result<()> {
        self.send(pod, &json!({ "metadata": { "uid": pod.uid() }, "status": status })).await
    }

    async fn send(&self, pod: &Pod, patch: &Value) -> anyhow::Result<()> {
        let mut wait = Duration::from_millis(50);
        loop {
            let patched =
                self.api(pod).patch_status(&pod.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await;
            match patched {
                Ok(_) => return Ok(()),
                // The pod was force-deleted or replaced.
                Err(kube::Error::Api(refusal)) if matches!(refusal.code, 404 | 409) => return Ok(()),
                Err(error) if wait > Duration::from_secs(5) => return Err(error.into()),
                Err(_) => {
                    tokio::time::sleep(wait).await;
                    wait *= 2;
                }
            }
        }
    }

    async fn run(&self, pod: &Pod, mut stop_rx: watch::Receiver<Option<u64>>) -> anyhow::Result<()> {
        let spec = pod.spec.as_ref().context("spec")?;
        let container = spec.containers.first().context("containers")?;
        let image = container.image.clone().unwrap_or_default();
        if image.split([':', '@']).next() != Some(HOST_IMAGE) {
            for (reason, message) in [
                (
                    "ErrImagePull",
                    format!("only {HOST_IMAGE} is available: failed to resolve reference {image}: not found"),
                ),
                ("ImagePullBackOff", format!("Back-off pulling image \"{image}\"")),
            ] {
                let waiting = json!({ "waiting": { "reason": reason, "message": message } });
                self.patch(
                    pod,
                    json!({ "phase": "Pending", "startTime": now(), "containerStatuses": [container_status(pod, &waiting)] }),
                )
                .await?;
            }
            let _ = stop_rx.wait_for(Option::is_some).await;
            return Ok(());
        }
        let folder = self.folder(pod);
        std::fs::create_dir_all(&folder)?;
        for init in spec.init_containers.iter().flatten() {
            let began = now();
            let process = process_of(pod, init, &folder)?;
            let mut running = Container::start(&process, &self.controllers, &pod.uid().unwrap_or_default())?;
            let exited = tokio::select! {
                status = running.wait() => Some(status),
                _ = stop_rx.wait_for(Option::is_some) => None,
            };
            let status = match exited {
                Some(status) => status?,
                None => running.kill().await?,
            };
            let ended = running.end(status).await;
            let log = std::fs::read_to_string(folder.join("log")).unwrap_or_default();
            std::fs::remove_file(folder.join("log"))?;
            if ended.exit_code != 0 {
                let mut status = final_status(pod, &began, ended, Some(("Error", &log)));
                let mut failed = status["containerStatuses"][0].take();
                failed["name"] = json!(init.name);
                status["initContainerStatuses"] = json!([failed]);
                status["containerStatuses"][0] =
                    container_status(pod, &json!({ "waiting": { "reason": "PodInitializing" } }));
                return self.patch(pod, status).await;
            }
        }
        let process = process_of(pod, container, &folder)?;
        let name = (pod.namespace().unwrap_or_default(), pod.name_any());
        self.logs.lock().unwrap_or_else(PoisonError::into_inner).insert(name, folder.join("log"));
        let began = now();
        let program = process.command.first().cloned().unwrap_or_default();
        if !program_exists(&program, Path::new("/")) {
            let why = format!("exec: \"{program}\": executable file not found in $PATH");
            let ended = Ended { exit_code: 128, oom: false };
            return self.patch(pod, final_status(pod, &began, ended, Some(("StartError", &why)))).await;
        }
        let mut running = Container::start(&process, &self.controllers, &pod.uid().unwrap_or_default())?;
        let deadline = spec.active_deadline_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let deadline = tokio::time::Instant::now() + Duration::from_secs(deadline.unwrap_or(u64::from(u32::MAX)));
        let state = json!({ "running": { "startedAt": began } });
        let status = json!({
            "phase": "Running", "startTime": began, "hostIP": "127.0.0.1", "podIP": "127.0.0.1",
            "conditions": conditions("True"), "containerStatuses": [container_status(pod, &state)],
        });
        // Send the start concurrently with supervising the process, but before sending the end.
        let begun = self.patch(pod, status);
        let mut late = false;
        let execution = async {
            let asked = tokio::select! {
                status = running.wait() => return status,
                asked = stop_rx.wait_for(Option::is_some) => asked.ok().and_then(|asked| *asked).unwrap_or(0),
                () = tokio::time::sleep_until(deadline) => {
                    late = true;
                    u64::try_from(spec.termination_grace_period_seconds.unwrap_or(30)).unwrap_or(0)
                }
            };
            let mut grace = asked;
            let since = tokio::time::Instant::now();
            if grace > 0 {
                running.terminate();
            }
            loop {
                tokio::select! {
                    status = running.wait() => return status,
                    () = tokio::time::sleep_until(since + Duration::from_secs(grace)) => return running.kill().await,
                    sooner = stop_rx.changed() => match sooner {
                        Ok(()) => grace = stop_rx.borrow_and_update().unwrap_or(grace).min(grace),
                        Err(_) => grace = 0,
                    },
                }
            }
        };
        let (begun, status) = tokio::join!(begun, execution);
        begun?;
        let ended = running.end(status?).await;
        let mut end = final_status(pod, &began, ended, None);
        if late {
            end["phase"] = json!("Failed");
            end["reason"] = json!("DeadlineExceeded");
            end["message"] = json!("Pod was active on the node longer than the specified deadline");
        }
        self.patch(pod, end).await
    }
}

/// The process of a container. Nothing is mounted: an argument that names a file in an `emptyDir` on disk is
/// redirected to a folder of the pod.
fn process_of(
    pod: &Pod,
    container: &k8s_openapi::api::core::v1::Container,
    folder: &Path,
) -> anyhow::Result<ContainerSpec> {
    let mut env = BTreeMap::new();
    for variable in container.env.iter().flatten() {
        let from = variable.value_from.as_ref().and_then(|from| from.field_ref.as_ref());
        let value = match from {
            Some(from) => field(pod, &from.field_path).with_context(|| format!("{}: no field", from.field_path))?,
            None => expand(variable.value.as_deref().unwrap_or_default(), &env),
        };
        env.insert(variable.name.clone(), value);
    }
    let words = container.command.iter().chain(&container.args).flatten();
    let mut command: Vec<String> = words.map(|word| expand(word, &env)).collect();
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    for volume in volumes.filter(|volume| volume.empty_dir.as_ref().is_some_and(|dir| dir.medium.is_none())) {
        let place = folder.join("volumes").join(&volume.name);
        std::fs::create_dir_all(&place)?;
        for mount in container.volume_mounts.iter().flatten().filter(|mount| mount.name == volume.name) {
            for word in &mut command {
                if let Ok(file) = Path::new(word.as_str()).strip_prefix(&mount.mount_path) {
                    *word = place.join(file).display().to_string();
                }
            }
        }
    }
    let limit = |name: &str| {
        let limits = container.resources.as_ref().and_then(|all| all.limits.as_ref());
        limits.and_then(|limits| limits.get(name)).and_then(|text| adapter_kubernetes::milli(&text.0))
    };
    let memory_bytes = limit("memory").map(|milli| milli / 1000);
    Ok(ContainerSpec { command, env, folder: folder.to_owned(), memory_bytes, cpu_milli: limit("cpu") })
}

/// Resolves a downward API field reference. Indexed Jobs use one to give each pod its index.
fn field(pod: &Pod, path: &str) -> Option<String> {
    let meta = &pod.metadata;
    match path.strip_suffix("']").and_then(|path| path.split_once("['")) {
        Some(("metadata.labels", key)) => meta.labels.as_ref()?.get(key).cloned(),
        Some(("metadata.annotations", key)) => meta.annotations.as_ref()?.get(key).cloned(),
        Some(_) => None,
        None => match path {
            "metadata.name" => meta.name.clone(),
            "metadata.namespace" => meta.namespace.clone(),
            "metadata.uid" => meta.uid.clone(),
            "spec.nodeName" => pod.spec.as_ref()?.node_name.clone(),
            _ => None,
        },
    }
}

fn conditions(ready: &str) -> Value {
    let at = now();
    let one = |kind: &str, status: &str| json!({ "type": kind, "status": status, "lastTransitionTime": at });
    json!([one("Initialized", "True"), one("Ready", ready), one("ContainersReady", ready), one("PodScheduled", "True")])
}

/// The status of the pod's container.
fn container_status(pod: &Pod, state: &Value) -> Value {
    let container = pod.spec.as_ref().and_then(|spec| spec.containers.first());
    let (name, image) =
        container.map_or_else(Default::default, |one| (one.name.clone(), one.image.clone().unwrap_or_default()));
    let running = state.get("running").is_some();
    json!({ "name": name, "image": image, "imageID": "", "restartCount": 0, "ready": running, "started": running, "state": state })
}

/// The final status of a pod.
fn final_status(pod: &Pod, began: &str, ended: Ended, why: Option<(&str, &str)>) -> Value {
    let succeeded = ended.exit_code == 0;
    let plain = if ended.oom {
        "OOMKilled"
    } else if succeeded {
        "Completed"
    } else {
        "Error"
    };
    let (reason, message) = why.unwrap_or((plain, ""));
    let state = json!({ "terminated": {
        "exitCode": ended.exit_code, "reason": reason, "message": message, "startedAt": began, "finishedAt": now(),
    } });
    json!({
        "phase": if succeeded { "Succeeded" } else { "Failed" }, "startTime": began, "conditions": conditions("False"),
        "containerStatuses": [container_status(pod, &state)],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downward_api_fields_resolve() {
        let pod = json!({ "metadata": { "name": "p", "labels": { "batch.kubernetes.io/job-completion-index": "2" } } });
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let value_of = |path: &str| field(&pod, path);
        assert_eq!(value_of("metadata.labels['batch.kubernetes.io/job-completion-index']").as_deref(), Some("2"));
        assert_eq!(value_of("metadata.name").as_deref(), Some("p"));
        assert_eq!((value_of("metadata.labels['other']"), value_of("status.podIP")), (None, None));
    }
}
