//! Run behaviour beyond the conformance suite: node selection, failure reasons and recovery.

use super::cluster::{administrator, code, end, open, request, run, until};
use adapter_contract::contract::{Adapter as _, LogStream, RunRequest, RunState};
use cpi::reason::ReasonCode;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn failed_runs_report_their_reason() {
    // Without a runner, the reasons come from Kubernetes alone.
    let cluster = open(false).await;
    let adapter = &cluster.adapter;
    // More memory than requested.
    let mut greedy = request(&["sh", "-c", "head -c 200000000 /dev/zero | tail -c 199999999 > /dev/null"]);
    greedy.need.memory_bytes = 32 << 20;
    let ended = run(adapter, greedy).await;
    assert_eq!(code(&ended), Some(ReasonCode::Oom), "{ended:?}");
    // A missing program.
    let ended = run(adapter, request(&["there-is-no-such-program"])).await;
    assert_eq!(code(&ended), Some(ReasonCode::StartFailed), "{ended:?}");
    // A signal.
    let ended = run(adapter, request(&["sh", "-c", "kill -TERM $$"])).await;
    assert_eq!(
        (ended.exit_code, ended.signal, code(&ended)),
        (None, Some(15), Some(ReasonCode::KilledBySignal)),
        "{ended:?}"
    );
    // An image that cannot be pulled fails the run instead of retrying forever.
    let mut nowhere = request(&["true"]);
    nowhere.image = Some("registry.invalid/none:1".to_owned());
    let ended = run(adapter, nowhere).await;
    assert_eq!(code(&ended), Some(ReasonCode::StartFailed), "{ended:?}");
    assert!(ended.reason.as_ref().is_some_and(|reason| reason.detail.contains("ImagePullBackOff")), "{ended:?}");
    // Kubernetes must not expand `$(VAR)` in the arguments.
    let odd = request(&["printf", "%s|%s", "$(HOME) $$ $", "$(CAUSEWAY_TASK)"]);
    let key = odd.key;
    adapter.submit(odd).await.expect("submitted");
    end(adapter, key).await;
    let log = adapter.logs(key, LogStream::Stdout, 0, 1000).await.expect("its log");
    assert_eq!(String::from_utf8_lossy(&log.bytes), "$(HOME) $$ $|$(CAUSEWAY_TASK)");
    adapter.remove(key).await.expect("removed");
}

/// The plugin reserves accelerator nodes for runs that request chips, even if no label does so.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn runs_without_chips_leave_nodes_with_chips_alone() {
    let cluster = open(false).await;
    let client = administrator(&cluster.folder).await;
    // More runs than the two CPU-only nodes can hold at once.
    let asked: Vec<RunRequest> = (0..10)
        .map(|_| {
            let mut one = request(&["sleep", "1"]);
            one.need.cpu_milli = 16_000;
            one
        })
        .collect();
    for one in &asked {
        cluster.adapter.submit(one.clone()).await.expect("submitted");
    }
    for one in &asked {
        assert_eq!(end(&cluster.adapter, one.key).await.exit_code, Some(0));
    }
    let pods = kube::Api::<k8s_openapi::api::core::v1::Pod>::namespaced(client, "tasks");
    let ours = kube::api::ListParams::default().labels("app.kubernetes.io/managed-by=causeway");
    let tasks: Vec<String> = asked.iter().map(|one| one.key.task.to_string().to_lowercase()).collect();
    let is_ours = |pod: &k8s_openapi::api::core::v1::Pod| {
        pod.metadata.name.as_ref().is_some_and(|name| tasks.iter().any(|task| name.contains(task)))
    };
    let pods = pods.list(&ours).await.expect("pods").into_iter().filter(is_ours);
    let nodes: std::collections::BTreeSet<String> = pods.filter_map(|pod| pod.spec?.node_name).collect();
    assert_eq!(nodes.into_iter().collect::<Vec<_>>(), ["cpu-0", "cpu-1"]);
    for one in &asked {
        cluster.adapter.remove(one.key).await.expect("removed");
    }
}

/// The kernel kills a child of the command, and the shell reports only an exit code.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn an_oom_killed_child_is_reported_as_oom() {
    let cluster = open(true).await;
    let greedy = request(&["sh", "-c", "head -c 400000000 /dev/zero | tail -c 399999999 > /dev/null; exit $?"]);
    let ended = run(&cluster.adapter, greedy).await;
    assert_eq!(code(&ended), Some(ReasonCode::Oom), "{ended:?}");
}

/// A released key can be reused at once, even if events of the previous run are still arriving.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn a_key_may_be_used_again_at_once() {
    let cluster = open(true).await;
    let again = request(&["true"]);
    for round in 0..30 {
        let ended = run(&cluster.adapter, again.clone()).await;
        assert_eq!((ended.exit_code, code(&ended)), (Some(0), None), "round {round}: {ended:?}");
    }
}

/// A killed plugin re-attaches to its runs and creates no duplicates.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn a_killed_plugin_finds_its_runs() {
    let cluster = open(true).await;
    let adapter = &cluster.adapter;
    let asked = request(&["sh", "-c", "sleep 3; exit 4"]);
    adapter.submit(asked.clone()).await.expect("submitted");
    until(adapter, asked.key, "its start", |state| (*state == RunState::Running).then_some(())).await;
    let pid = cluster
        .host
        .show("cluster")
        .ok()
        .and_then(|shown| shown.instances.first().map(|one| one.pid))
        .expect("its process");
    nix::sys::signal::kill(
        nix::unistd::Pid::from_raw(i32::try_from(pid).expect("a pid")),
        nix::sys::signal::Signal::SIGKILL,
    )
    .expect("killed");
    let again = adapter.submit(asked.clone()).await.expect("the next process finds it");
    assert_eq!(again.state, RunState::Running);
    let ended = end(adapter, asked.key).await;
    assert_eq!(ended.exit_code, Some(4), "{ended:?}");
    let count = adapter.list().await.expect("a list").iter().filter(|run| run.key == asked.key).count();
    assert_eq!(count, 1);
    assert_eq!(cluster.host.show("cluster").expect("it is there").starts, 2);
    adapter.remove(asked.key).await.expect("removed");
    assert!(cluster.folder.is_dir());
}
