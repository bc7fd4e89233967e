//! Where the real scheduler puts runs, why they wait, and how they get their runner.

use super::cluster::{Cluster, code, end, eventually, open, open_with, request, run, runner, tag, until};
use adapter_contract::contract::{Adapter as _, RunKey, RunState};
use adapter_contract::resources::InventoryEvent;
use cpi::reason::ReasonCode;
use serde_json::{Value, json};

/// Submits a run that sleeps.
async fn sleeper(cluster: &Cluster, class: &str, chip_milli: u64) -> RunKey {
    let mut task = request(&["sleep", "60"]);
    (task.class, task.need.chip_milli) = (class.to_owned(), chip_milli);
    cluster.adapter.submit(task).await.expect("submitted").key
}

async fn running(cluster: &Cluster, key: RunKey) -> Value {
    until(&cluster.adapter, key, "its start", |state| (*state == RunState::Running).then_some(())).await;
    cluster.pod(key).await
}

async fn free_chips(cluster: &Cluster, id: &str) -> Option<u64> {
    let mut events = cluster.adapter.servers(false).await.expect("servers");
    while let Some(event) = events.recv().await {
        if let InventoryEvent::Server(server) = event
            && server.id == id
        {
            return Some(server.free.chip_milli);
        }
    }
    None
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn each_class_gets_its_own_node_and_then_waits_with_the_schedulers_reason() {
    let cluster = open(true).await;
    cluster.health_shows(true, "is offered as GENGPU").await;
    for (class, node, chips, reason) in [
        ("nvh200s141-8-64c-256g", "h200-0", 8000, "Insufficient nvidia.com/gpu"),
        ("gengpu-4-64c-256g", "plain-0", 4000, "Insufficient nvidia.com/gpu"),
        ("hwa910c-8-64c-256g", "npu-0", 8000, "Insufficient huawei.com/Ascend910"),
        ("nvl40s-4-64c-256g-dra", "dra-0", 4000, "cannot allocate all claims"),
    ] {
        let first = sleeper(&cluster, class, chips).await;
        assert_eq!(running(&cluster, first).await["spec"]["nodeName"], node);
        eventually("no free chips", async || (free_chips(&cluster, node).await == Some(0)).then_some(())).await;
        // Other nodes have free devices of the same resource.
        let second = sleeper(&cluster, class, 1000).await;
        assert_eq!(cluster.waits_for(second, reason).await, ReasonCode::NoCapacityNow);
        cluster.discard(second).await;
        cluster.discard(first).await;
        eventually("free chips", async || (free_chips(&cluster, node).await == Some(chips)).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn runs_stay_in_their_pool() {
    let admin = open(false).await;
    let label = async |value: Value| {
        admin
            .api(
                "PATCH",
                "/api/v1/nodes/cpu-0",
                json!({ "metadata": { "labels": { "causeway.network/pool": value } } }),
            )
            .await
    };
    label(json!("private")).await;
    let cluster = open(false).await;
    let mut keys = Vec::new();
    for _ in 0..2 {
        let mut task = request(&["sleep", "60"]);
        task.need.cpu_milli = 40_000;
        keys.push(cluster.adapter.submit(task).await.expect("submitted").key);
        if let [first] = keys[..] {
            assert_eq!(running(&cluster, first).await["spec"]["nodeName"], "cpu-1");
        }
    }
    cluster.waits_for(keys[1], "Insufficient cpu").await;
    for key in keys.into_iter().rev() {
        cluster.discard(key).await;
    }
    label(Value::Null).await;
}

/// The test takes the part of Kueue's controller.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn a_queued_run_waits_is_admitted_and_is_evicted() {
    let cluster = open_with(json!({ "queue": "team", "schedule_patience_ms": 1, "start_patience_ms": 1 })).await;
    let (key, other) = (sleeper(&cluster, "cpu-64c-256g", 0).await, sleeper(&cluster, "cpu-64c-256g", 0).await);
    let path = format!("/apis/batch/v1/namespaces/tasks/jobs/{}", tag(key));
    let job = cluster.api("GET", &path, Value::Null).await;
    assert_eq!(job["metadata"]["labels"]["kueue.x-k8s.io/queue-name"], "team");
    let status = |kind: &str, status: &str, message: &str| json!({ "conditions": [{ "type": kind, "status": status, "message": message }] });
    let workloads = "/apis/kueue.x-k8s.io/v1beta1/namespaces/tasks/workloads";
    let workload = json!({
        "apiVersion": "kueue.x-k8s.io/v1beta1", "kind": "Workload",
        "metadata": { "name": tag(key), "labels": { "kueue.x-k8s.io/job-uid": job["metadata"]["uid"] } },
        "status": status("QuotaReserved", "False", "insufficient unused quota for cpu in flavor default"),
    });
    cluster.api("POST", workloads, workload).await;
    cluster.waits_for(key, "in Kueue queue team: insufficient unused quota").await;
    // Long enough for both timeouts, if they applied.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    cluster.adapter.cancel(other, 0).await.expect("cancelled");
    assert_eq!(code(&end(&cluster.adapter, other).await), Some(ReasonCode::Cancelled));
    cluster.api("PATCH", &path, json!({ "spec": { "suspend": false } })).await;
    running(&cluster, key).await;
    let evicted = json!({ "status": status("Evicted", "True", "Preempted to accommodate a workload") });
    cluster.api("PATCH", &format!("{workloads}/{}", tag(key)), evicted).await;
    cluster.api("PATCH", &path, json!({ "spec": { "suspend": true } })).await;
    assert_eq!(code(&end(&cluster.adapter, key).await), Some(ReasonCode::RunLost));
    // Kueue would admit the Job again; it must not start a second pod.
    let stopped =
        async || Some(cluster.api("GET", &path, Value::Null).await).filter(|job| job["spec"]["parallelism"] == 0);
    let detail =
        eventually("the stop", stopped).await["metadata"]["annotations"]["causeway.network/stop-detail"].clone();
    assert_eq!(detail, "the Job was evicted: Preempted to accommodate a workload");
    for key in [key, other] {
        cluster.adapter.remove(key).await.expect("removed");
    }
}

/// The pod is refused at first, and then waits for a node for longer than the start timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn a_passing_refusal_does_not_end_the_run() {
    let gated = json!({ "spec": { "schedulingGates": [{ "name": "test" }] } });
    let cluster = open_with(json!({ "pod_template": gated, "start_patience_ms": 0 })).await;
    // The plugin does not check a scoped quota in advance.
    let quotas = "/api/v1/namespaces/tasks/resourcequotas";
    let quota =
        json!({ "metadata": { "name": "none" }, "spec": { "hard": { "pods": "0" }, "scopes": ["Terminating"] } });
    cluster.api("POST", quotas, quota).await;
    let path = format!("{quotas}/none");
    eventually("the quota", async || cluster.api("GET", &path, Value::Null).await["status"].get("used").cloned()).await;
    let key = sleeper(&cluster, "cpu-64c-256g", 0).await;
    let refused = cluster.waits_for(key, "exceeded quota").await;
    cluster.api("DELETE", &path, Value::Null).await;
    assert_eq!(refused, ReasonCode::QuotaExceeded);
    assert_eq!(cluster.waits_for(key, "scheduling gates").await, ReasonCode::NoCapacityNow);
    cluster.discard(key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn an_init_container_brings_the_runner() {
    for source in ["download".to_owned(), runner()] {
        let cluster = open_with(json!({ "runner": source, "runner_image": "causeway.test/host" })).await;
        let ended = run(&cluster.adapter, request(&["sh", "-c", "exit 5"])).await;
        assert_eq!(ended.exit_code, Some(5), "{source}: {ended:?}");
    }
    let cluster = open_with(json!({ "runner": "/no/such/runner", "runner_image": "causeway.test/host" })).await;
    let ended = run(&cluster.adapter, request(&["true"])).await;
    assert_eq!(code(&ended), Some(ReasonCode::BackendUnsupported), "{ended:?}");
    assert!(ended.reason.as_ref().is_some_and(|reason| reason.detail.contains("/no/such/runner")), "{ended:?}");
}
