//! The inventory that the plugin reports: accelerator partitions and PersistentVolumeClaims.

use super::cluster::{TIMEOUT, administrator, end, open, open_with, request, until};
use adapter_contract::contract::{Adapter as _, RunState};
use adapter_contract::resources::InventoryEvent;
use adapter_host::PluginAdapter;
use cpi::reason::ReasonCode;
use std::time::Duration;

/// Free and total partitions of one profile on a server.
async fn parts_of(adapter: &PluginAdapter, id: &str, profile: &str) -> Option<(u32, u32)> {
    let mut events = adapter.servers(false).await.expect("servers");
    let mut found = None;
    while let Some(event) = events.recv().await {
        if let InventoryEvent::Server(server) = event
            && server.id == id
        {
            found = server.partitions.iter().find(|part| part.profile == profile).map(|part| (part.free, part.total));
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn accelerator_partitions_are_counted() {
    let cluster = open(true).await;
    let adapter = &cluster.adapter;
    let mut part = request(&["sleep", "2"]);
    part.class = "nva100s80-mig".to_owned();
    part.need.chip_milli = 143;
    let key = part.key;
    adapter.submit(part).await.expect("submitted");
    until(adapter, key, "its start", |state| (*state != RunState::Starting).then_some(())).await;
    // The runner may report before the watch has seen its pod.
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while parts_of(adapter, "mig-0", "1g.10gb").await != Some((13, 14)) {
        assert!(tokio::time::Instant::now() < deadline, "one part is not counted");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(end(adapter, key).await.exit_code, Some(0));
    adapter.remove(key).await.expect("removed");
    let mut odd = request(&["true"]);
    odd.class = "nva100s80-mig".to_owned();
    odd.need.chip_milli = 100;
    let refused = adapter.submit(odd).await.expect_err("no part is so small");
    assert_eq!(refused.reason.code, ReasonCode::BackendUnsupported, "{refused}");
}

/// Free and total bytes of a PersistentVolumeClaim.
async fn claim(adapter: &PluginAdapter, id: &str) -> Option<(u64, u64)> {
    let mut events = adapter.servers(false).await.expect("an inventory");
    let mut found = None;
    while let Some(event) = events.recv().await {
        if let InventoryEvent::Volume(volume) = event
            && volume.id == id
        {
            found = Some((volume.free_bytes, volume.size_bytes));
        }
    }
    found
}

/// A claim for runs is reported as a volume, and as full while a pod mounts it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a control plane: make backends BACKENDS=kubernetes"]
async fn a_volume_claim_is_reported_and_mounted() {
    use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
    let cluster = open_with(serde_json::json!({ "work": {
        "volumes": [{ "name": "models", "persistentVolumeClaim": { "claimName": "models" } }],
        "mounts": [{ "name": "models", "mountPath": "/models" }],
    } }))
    .await;
    let adapter = &cluster.adapter;
    let client = administrator(&cluster.folder).await;
    let volume: PersistentVolume = serde_json::from_value(serde_json::json!({
        "metadata": { "name": "models" },
        "spec": { "capacity": { "storage": "1Gi" }, "accessModes": ["ReadWriteMany"], "storageClassName": "kit",
            "hostPath": { "path": "/tmp" } },
    }))
    .expect("a volume");
    let wanted: PersistentVolumeClaim = serde_json::from_value(serde_json::json!({
        "metadata": { "name": "models" },
        "spec": { "accessModes": ["ReadWriteMany"], "storageClassName": "kit",
            "resources": { "requests": { "storage": "1Gi" } } },
    }))
    .expect("a claim");
    let create = kube::api::PostParams::default();
    kube::Api::all(client.clone()).create(&create, &volume).await.expect("made");
    let claims = kube::Api::<PersistentVolumeClaim>::namespaced(client.clone(), "tasks");
    claims.create(&create, &wanted).await.expect("made");
    let wait_for = async |expected: (u64, u64)| {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        while claim(adapter, "models").await != Some(expected) {
            assert!(tokio::time::Instant::now() < deadline, "{expected:?} is not reported");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    wait_for((1 << 30, 1 << 30)).await;
    let asked = request(&["sleep", "3"]);
    adapter.submit(asked.clone()).await.expect("submitted");
    wait_for((0, 1 << 30)).await;
    assert_eq!(end(adapter, asked.key).await.exit_code, Some(0));
    wait_for((1 << 30, 1 << 30)).await;
    adapter.remove(asked.key).await.expect("removed");
    claims.delete("models", &kube::api::DeleteParams::default()).await.expect("deleted");
    kube::Api::<PersistentVolume>::all(client)
        .delete("models", &kube::api::DeleteParams::default())
        .await
        .expect("deleted");
}
