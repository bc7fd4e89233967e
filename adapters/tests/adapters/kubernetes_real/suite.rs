//! The conformance suite, with pods executed by the kubelet stand-in and by a real kubelet.

use super::cluster::{Cluster, TIMEOUT, administrator, open, open_with, pod_timeout, request, run};
use crate::common;
use adapter_contract::contract::{Adapter as _, RunKey};
use adapter_host::conformance;
use adapter_host::conformance::results::BackendResults;
use adapter_host::conformance::{Behaviour, Options};
use cpi::resource::ChipKind;
use futures::FutureExt as _;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Exhausts the namespace's quota, or removes the quota.
async fn quota(client: kube::Client, namespace: &str, full: bool) {
    let quotas = kube::Api::<k8s_openapi::api::core::v1::ResourceQuota>::namespaced(client, namespace);
    if !full {
        quotas.delete("full", &kube::api::DeleteParams::default()).await.expect("deleted");
        return;
    }
    let none = serde_json::json!({ "metadata": { "name": "full" }, "spec": { "hard": { "count/jobs.batch": "0" } } });
    let none = serde_json::from_value(none).expect("a quota");
    quotas.create(&kube::api::PostParams::default(), &none).await.expect("made");
    // Until the quota's status is computed, the cluster rejects with a different error.
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while quotas.get("full").await.expect("there").status.is_none_or(|status| status.hard.is_none()) {
        assert!(tokio::time::Instant::now() < deadline, "the quota is not counted");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Deletes the Job of a run.
async fn lose(client: kube::Client, namespace: &str, key: RunKey) {
    let jobs = kube::Api::<k8s_openapi::api::batch::v1::Job>::namespaced(client, namespace);
    let task = key.task.to_string().to_lowercase();
    let all = jobs.list(&kube::api::ListParams::default()).await.expect("jobs");
    let name = all.items.into_iter().filter_map(|job| job.metadata.name).find(|name| name.contains(&task));
    jobs.delete(&name.expect("its Job"), &kube::api::DeleteParams::background()).await.expect("deleted");
}

/// Runs all cases on servers of `class`. `by` describes what executes the pods.
async fn suite(
    cluster: &Cluster,
    namespace: &'static str,
    class: &str,
    chips: Vec<ChipKind>,
    by: &str,
) -> BackendResults {
    let shell = |script: String| (vec!["sh".to_owned(), "-c".to_owned(), script], BTreeMap::new());
    let options = Options {
        pool: "pool".to_owned(),
        class: class.to_owned(),
        chips,
        program: Box::new(move |behaviour| match behaviour {
            Behaviour::Exit(code) => shell(format!("exit {code}")),
            // A single argument is limited to 128 KiB.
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
        patience: pod_timeout(),
    };
    let client = administrator(&cluster.folder).await;
    let same = client.clone();
    let disturbances = conformance::Disturbances {
        quota: Some(Box::new(move |full| quota(client.clone(), namespace, full).boxed())),
        lose: Some(Box::new(move |key| lose(same.clone(), namespace, key).boxed())),
        ..conformance::Disturbances::of_process(&cluster.host, "cluster")
    };
    let results = conformance::run_disturbed(&cluster.adapter, &options, &disturbances).await;
    let health = cluster.adapter.health().await;
    let version = health.notes.into_iter().find(|note| note.starts_with("Kubernetes")).unwrap_or_default();
    let platform = format!("{version}; its pods executed by {by}");
    let taken = k8s_openapi::jiff::Timestamp::now().strftime("%Y-%m-%d").to_string();
    println!("{} cases, {} held", results.len(), results.iter().filter(|result| result.failure.is_none()).count());
    println!("{:#?}", cluster.host.logs("cluster", 20));
    BackendResults::new("kubernetes", &platform, &taken, &results)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn the_suite() {
    let cluster = open(true).await;
    let chips = vec![ChipKind::Gpu, ChipKind::Npu, ChipKind::Fpg];
    let by = "causeway-pod-runner, the test kit's stand-in for kubelets";
    let results = suite(&cluster, "tasks", "cpu-64c-256g", chips, by).await;
    if let Some(folder) = std::env::var_os("CAUSEWAY_RESULTS_DIR") {
        results.write(&PathBuf::from(folder)).expect("the results are written");
    }
    common::nothing_to_complain(&results);
    assert_eq!(cluster.host.show("cluster").expect("it is there").starts, 2, "one kill, one new process");
}

/// The class of the guest's nodes.
const KUBELETS: &str = "nvh800s80-8-1c-3g";

/// A cluster whose pods run on the real kubelets and get the runner from an init container.
async fn on_kubelets() -> Cluster {
    open_with(serde_json::json!({ "image": "base", "runner": "download", "start_patience_ms": null })).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real kubelets: make backends BACKENDS=kubelet"]
async fn a_kubelet_runs_an_unprivileged_task_with_shared_memory_and_a_downloaded_runner() {
    let cluster = on_kubelets().await;
    let script = "[ $(id -u) = 65534 ] || exit 11; grep -q 'CapBnd:.0*$' /proc/self/status || exit 12; \
        dd if=/dev/zero of=/dev/shm/x bs=1M count=100 || exit 13; [ $NVIDIA_VISIBLE_DEVICES = void ] || exit 14";
    let mut task = request(&["sh", "-c", script]);
    task.class = KUBELETS.to_owned();
    task.need.memory_bytes = 256 << 20;
    let ended = run(&cluster.adapter, task).await;
    assert_eq!(ended.exit_code, Some(0), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real kubelets: make backends BACKENDS=kubelet"]
async fn a_kubelet_explains_a_volume_that_cannot_be_mounted() {
    let template = serde_json::json!({ "spec": {
        "volumes": [{ "name": "keys", "secret": { "secretName": "absent" } }],
        "containers": [{ "name": "run", "volumeMounts": [{ "name": "keys", "mountPath": "/keys" }] }],
    } });
    let cluster = open_with(serde_json::json!({ "image": "base", "runner": null, "pod_template": template })).await;
    let mut task = request(&["true"]);
    task.class = KUBELETS.to_owned();
    let key = cluster.adapter.submit(task).await.expect("submitted").key;
    assert_eq!(cluster.waits_for(key, "secret \"absent\" not found").await, cpi::reason::ReasonCode::NoCapacityNow);
    cluster.discard(key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real kubelets: make backends BACKENDS=kubelet"]
async fn a_kubelet_passes_the_suite() {
    let cluster = on_kubelets().await;
    let results = suite(&cluster, "tasks", KUBELETS, Vec::new(), "a kubelet with containerd").await;
    common::nothing_to_complain(&results);
    assert_eq!(cluster.host.show("cluster").expect("it is there").starts, 2, "one kill, one new process");
}
