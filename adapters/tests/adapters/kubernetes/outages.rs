//! The plugin against an API server whose lists are slow or fail.

use super::{Fault, Setting, SimulatedApiServer, plugin};
use adapter_contract::contract::Adapter as _;
use cpi::reason::ReasonCode;
use serde_json::json;

async fn health_shows(setting: &Setting, ready: bool, text: &str) {
    let is_shown = async || {
        let health = setting.adapter.health().await;
        health.ready == ready && health.notes.iter().any(|note| note.contains(text))
    };
    timing::until!(is_shown().await, "{text:?} in {:?}", setting.adapter.health().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_plugin_opens_before_a_slow_list_completes() {
    let (server, url) = SimulatedApiServer::start("34", false).await;
    server.fault.send_replace(Fault::Slow);
    let setting = plugin(&url, json!({ "open_wait_ms": 100 })).await;
    health_shows(&setting, false, "pods are being listed").await;
    let error = setting.adapter.inventory().await.unwrap_err();
    assert!(error.retryable && error.reason.code == ReasonCode::AdapterDown, "{error}");
    server.fault.send_replace(Fault::None);
    health_shows(&setting, true, "DRA devices are not offered").await;
    assert!(setting.adapter.limits().await.unwrap()["pool"].needs_command);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_that_keep_failing_after_a_watch_expired_are_noticed() {
    let (server, url) = SimulatedApiServer::start("34", false).await;
    let setting = plugin(&url, json!({})).await;
    health_shows(&setting, true, "Kubernetes v1.34").await;
    server.fault.send_replace(Fault::Expired);
    health_shows(&setting, false, "pods cannot be watched: 403").await;
    assert_eq!(setting.adapter.list().await.unwrap_err().reason.code, ReasonCode::AdapterDown);
    server.fault.send_replace(Fault::None);
    health_shows(&setting, true, "Kubernetes v1.34").await;
}
