//! Throughput of short Jobs through the plugin, compared with `kubectl`.

use super::cluster::{administrator, open, request};
use adapter_contract::contract::{Adapter as _, RunKey, RunRequest, RunState};
use adapter_host::PluginAdapter;
use std::path::PathBuf;
use std::time::Duration;

/// Alternates between the plugin and `kubectl create`. `CAUSEWAY_JOBS` sets the total number of Jobs. With
/// `CAUSEWAY_BY_RUNNER=1` the plugin's Jobs execute the runner; `kubectl`'s always execute the plain command.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: make bench-platforms"]
async fn measure_short_jobs() {
    const ROUNDS: usize = 4;
    let by_runner = std::env::var_os("CAUSEWAY_BY_RUNNER").is_some();
    let cluster = open(by_runner).await;
    let count: usize = std::env::var("CAUSEWAY_JOBS").ok().and_then(|text| text.parse().ok()).unwrap_or(1000);
    let kubeconfig = cluster.folder.join("admin.kubeconfig");
    let client = administrator(&cluster.folder).await;
    let (mut theirs, mut ours) = (Duration::ZERO, Duration::ZERO);
    for round in 0..ROUNDS {
        theirs += by_kubectl(&client, &kubeconfig, count / ROUNDS, round).await;
        ours += through_the_plugin(&cluster.adapter, count / ROUNDS).await;
        println!("round {round}: kubectl {theirs:.1?}, through the plugin {ours:.1?} so far");
    }
    let rate = |taken: Duration| count as f64 / taken.as_secs_f64();
    println!(
        "{count} Jobs each in {ROUNDS} rounds: kubectl {:.1}/s, through the plugin {:.1}/s, {:.2} of it",
        rate(theirs),
        rate(ours),
        theirs.as_secs_f64() / ours.as_secs_f64()
    );
}

/// Concurrent calls, for both methods.
const AT_ONCE: usize = 16;

async fn through_the_plugin(adapter: &PluginAdapter, count: usize) -> Duration {
    use futures::StreamExt as _;
    let requests: Vec<RunRequest> = (0..count).map(|_| request(&["true"])).collect();
    let mut waiting: std::collections::BTreeSet<RunKey> = requests.iter().map(|request| request.key).collect();
    let keys = waiting.clone();
    let mut events = adapter.watch();
    let begun = std::time::Instant::now();
    let submits = futures::stream::iter(requests).map(|request| adapter.submit(request)).buffer_unordered(AT_ONCE);
    let submitted = submits.for_each(|result| async move { drop(result.expect("submitted")) });
    let ended = async {
        while !waiting.is_empty() {
            let event = events.recv().await.expect("no change is missed");
            if let RunState::Ended(end) = &event.state
                && waiting.remove(&event.key)
            {
                assert_eq!(end.exit_code, Some(0), "{end:?}");
            }
        }
    };
    tokio::join!(submitted, ended);
    let taken = begun.elapsed();
    let removes = futures::stream::iter(keys).map(|key| adapter.remove(key)).buffer_unordered(AT_ONCE);
    removes.for_each(|result| async move { result.expect("removed") }).await;
    taken
}

/// Runs sixteen `kubectl` processes concurrently, each with a list of Jobs, and watches until all Jobs have ended.
async fn by_kubectl(client: &kube::Client, kubeconfig: &std::path::Path, count: usize, round: usize) -> Duration {
    use futures::StreamExt as _;
    use k8s_openapi::api::batch::v1::Job;
    use kube::runtime::watcher::{self, Event};
    let jobs: kube::Api<Job> = kube::Api::namespaced(client.clone(), "tasks");
    let direct = format!("{}-{round}", std::process::id());
    let job = |number: usize| {
        serde_json::json!({
            "apiVersion": "batch/v1", "kind": "Job",
            "metadata": { "name": format!("direct-{direct}-{number}"), "namespace": "tasks", "labels": { "direct": direct } },
            "spec": { "backoffLimit": 0, "template": { "metadata": { "labels": { "direct": direct } }, "spec": {
                "restartPolicy": "Never", "activeDeadlineSeconds": 60, "terminationGracePeriodSeconds": 5,
                "automountServiceAccountToken": false, "enableServiceLinks": false,
                "securityContext": { "runAsNonRoot": true, "runAsUser": 65534, "seccompProfile": { "type": "RuntimeDefault" } },
                "containers": [{ "name": "run", "image": "causeway.test/host", "command": ["true"],
                    "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } }, "resources": {
                    "requests": { "cpu": "1", "memory": "64Mi", "ephemeral-storage": "1Mi" },
                    "limits": { "cpu": "1", "memory": "64Mi" } } }] } } }
        })
    };
    let folder = tempfile::tempdir().expect("a folder");
    let all: Vec<usize> = (0..count).collect();
    let files: Vec<PathBuf> = all
        .chunks(count.div_ceil(AT_ONCE))
        .enumerate()
        .map(|(at, numbers)| {
            let items: Vec<serde_json::Value> = numbers.iter().map(|number| job(*number)).collect();
            let file = folder.path().join(format!("{at}.json"));
            let list = serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": items });
            std::fs::write(&file, list.to_string()).expect("written");
            file
        })
        .collect();
    let label = format!("direct={direct}");
    let mut events = std::pin::pin!(watcher::watcher(jobs.clone(), watcher::Config::default().labels(&label)));
    let begun = std::time::Instant::now();
    let created = futures::stream::iter(&files).for_each_concurrent(AT_ONCE, |file| async move {
        let mut command = tokio::process::Command::new("kubectl");
        command.arg("--kubeconfig").arg(kubeconfig).args(["create", "--validate=false", "-f"]).arg(file);
        let output = command.output().await.expect("kubectl is installed");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    });
    let complete = async {
        let mut complete = std::collections::BTreeSet::new();
        while complete.len() < count {
            if let Event::Apply(job) | Event::InitApply(job) = events.next().await.expect("a watch").expect("an event")
                && job.status.as_ref().is_some_and(|status| status.succeeded == Some(1))
            {
                complete.extend(job.metadata.name);
            }
        }
    };
    tokio::join!(created, complete);
    let taken = begun.elapsed();
    let all = kube::api::ListParams::default().labels(&label);
    jobs.delete_collection(&kube::api::DeleteParams::background(), &all).await.expect("deleted");
    taken
}
