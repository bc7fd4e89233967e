//! Credentials, admission, and an API server that stops responding.

use super::cluster::{code, end, folder, open, open_with, request, run, until};
use adapter_contract::contract::{Adapter as _, RunState};
use adapter_contract::vault::Secret;
use cpi::reason::ReasonCode;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

fn read(file: &str) -> String {
    std::fs::read_to_string(folder().join(file)).expect(file)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn the_vault_secret_can_be_refused_expiring_or_a_client_certificate() {
    let cluster = open_with(json!({ "ca_file": null, "ca_pem": read("certs/ca.crt") })).await;
    let put = |secret: &str| cluster.vault.put("cluster-token", Secret::new(secret.into())).expect("stored");
    put("wrong");
    cluster.health_shows(false, "refuses the credential").await;
    let path = "/api/v1/namespaces/default/serviceaccounts/plugin/token";
    let issued = cluster.api("POST", path, json!({ "spec": { "expirationSeconds": 3600 } })).await;
    put(issued["status"]["token"].as_str().expect("a token"));
    cluster.health_shows(true, "warning: the token expires soon").await;
    put("wrong");
    cluster.health_shows(false, "refuses the credential").await;
    put(&(read("certs/plugin.crt") + &read("certs/plugin.key")));
    cluster.health_shows(true, "the client certificate expires at").await;
    assert_eq!(run(&cluster.adapter, request(&["true"])).await.exit_code, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn a_token_file_and_a_token_command_are_read_again() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("token");
    let printed = |token: &str| json!({ "kind": "ExecCredential", "status": { "token": token } }).to_string();
    for (config, wrong, right) in [
        (json!({ "credential": null, "token_file": file }), "wrong".to_owned(), read("plugin.token") + "\r\n"),
        (
            json!({ "credential": null, "token_command": ["cat", file] }),
            printed("wrong"),
            printed(&read("plugin.token")),
        ),
    ] {
        std::fs::write(&file, wrong).expect("written");
        let cluster = open_with(config).await;
        cluster.health_shows(false, "refuses the credential").await;
        let error = cluster.adapter.inventory().await.expect_err("nothing is known");
        assert!(error.retryable && error.reason.code == ReasonCode::AdapterDown, "{error}");
        std::fs::write(&file, right).expect("written");
        cluster.health_shows(true, "Kubernetes v1.").await;
        assert_eq!(run(&cluster.adapter, request(&["true"])).await.exit_code, Some(0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn pods_that_would_be_refused_show_in_the_health() {
    for (config, cause) in [
        (json!({ "run_as": "image" }), "violates PodSecurity"),
        (json!({ "pod_template": { "spec": { "runtimeClass": "nvidia" } } }), "unknown field \"spec.runtimeClass\""),
        (json!({ "pod_template": { "spec": { "runtimeClassName": "none" } } }), "RuntimeClass \"none\" not found"),
        (json!({ "pod_template": { "spec": { "priorityClassName": "none" } } }), "no PriorityClass"),
        (
            json!({ "pools": { "pool": { "pod_template": { "spec": { "serviceAccountName": "none" } } } } }),
            "service account",
        ),
    ] {
        open_with(config).await.health_shows(false, cause).await;
    }
}

/// The namespace becomes stricter after the plugin's dry run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn a_pod_security_refusal_ends_the_run_without_a_timeout() {
    let admin = open(false).await;
    let enforce = async |level: &str| {
        let labels = json!({ "metadata": { "labels": { "pod-security.kubernetes.io/enforce": level } } });
        admin.api("PATCH", "/api/v1/namespaces/tasks", labels).await
    };
    enforce("baseline").await;
    let cluster = open_with(json!({ "runner": null, "run_as": "image", "start_patience_ms": 0 })).await;
    let admitted = run(&cluster.adapter, request(&["true"])).await;
    enforce("restricted").await;
    assert_eq!(admitted.exit_code, Some(0), "{admitted:?}");
    let refused = run(&cluster.adapter, request(&["true"])).await;
    assert_eq!(code(&refused), Some(ReasonCode::BackendUnsupported), "{refused:?}");
    assert!(refused.reason.is_some_and(|reason| reason.detail.contains("violates PodSecurity")));
}

/// Suspends the API server until dropped.
struct Suspended(Pid);

impl Drop for Suspended {
    fn drop(&mut self) {
        let _ = kill(self.0, Signal::SIGCONT);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn a_silent_server_costs_neither_the_plugin_nor_a_run() {
    let cluster = open(false).await;
    let dir = tempfile::tempdir().expect("a folder");
    let gate = dir.path().join("gate");
    let task = request(&["sh", "-c", &format!("until [ -e {} ]; do sleep 0.1; done; exit 4", gate.display())]);
    let key = task.key;
    cluster.adapter.submit(task).await.expect("submitted");
    until(&cluster.adapter, key, "its start", |state| (*state == RunState::Running).then_some(())).await;
    let server = Suspended(Pid::from_raw(read("pids/apiserver").trim().parse().expect("a pid")));
    kill(server.0, Signal::SIGSTOP).expect("suspended");
    cluster.health_shows(false, "no response").await;
    for error in [cluster.adapter.status(key).await.err(), cluster.adapter.list().await.err()] {
        assert!(error.as_ref().is_some_and(|error| error.retryable), "{error:?}");
    }
    std::fs::write(gate, "").expect("written");
    drop(server);
    cluster.health_shows(true, "Kubernetes v1.").await;
    assert_eq!(end(&cluster.adapter, key).await.exit_code, Some(4));
    assert_eq!(cluster.host.show("cluster").expect("it is there").starts, 1);
    cluster.adapter.remove(key).await.expect("removed");
}
