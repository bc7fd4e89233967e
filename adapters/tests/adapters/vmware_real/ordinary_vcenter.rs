//! What an ordinary vCenter demands: EFI and a stop before a resize, sessions that end, and hosts that disconnect.

use super::shared_vcenter::machine;
use super::{TURN, class, common, password, plugin, plugin_with, stage};
use adapter_contract::contract::{Adapter as _, RunState};
use adapter_contract::resources::{PowerAction, ProvisionRequest, ResourceState};
use cpi::reason::ReasonCode;
use cpi::resource::Quantity;
use serde_json::json;
use std::time::Duration;

#[tokio::test]
#[ignore = "needs the vCenter simulator: make backends BACKENDS=vmware"]
async fn a_resize_that_needs_a_stop_is_refused_at_once() {
    let (_turn, dir) = (TURN.lock().await, tempfile::tempdir().unwrap());
    let (_host, adapter, started) = plugin(dir.path(), &password()).await;
    started.unwrap();
    // Only the template of `node` enables hot add.
    for (class, cpu_milli) in [("gpu", 2500), ("node", 500)] {
        let request = machine("pool", class, 0);
        let request = ProvisionRequest { need: Quantity { cpu_milli: 2000, ..request.need }, ..request };
        let made = adapter.provision(request).await.unwrap();
        let wanted = Quantity { cpu_milli, ..made.has };
        let refused = adapter.modify(made.tag, wanted).await.unwrap_err();
        assert!(!refused.retryable && refused.reason.detail.starts_with("stop the machine first"), "{refused}");
        assert_eq!(adapter.modify(made.tag, made.has).await.unwrap().has, made.has);
        adapter.power(made.tag, PowerAction::Stop).await.unwrap();
        assert_eq!(adapter.modify(made.tag, wanted).await.unwrap().has.cpu_milli, cpu_milli + 500);
        assert_eq!(adapter.power(made.tag, PowerAction::Start).await.unwrap().state, ResourceState::Ready);
        adapter.release(made.tag).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs the vCenter simulator: make backends BACKENDS=vmware"]
async fn clusters_and_chips_are_discovered_without_declared_pools() {
    let (_turn, dir) = (TURN.lock().await, tempfile::tempdir().unwrap());
    let (_host, adapter, started) = plugin_with(dir.path(), &password(), &json!({}), Vec::new()).await;
    started.unwrap();
    let pools = adapter.inventory().await.unwrap();
    assert_eq!(
        pools.iter().map(|pool| pool.name.as_str()).collect::<Vec<_>>(),
        ["dc0-c0", "dc0-c1", "dc0-c2", "dc0-c3"]
    );
    let class = &pools[1].classes[0];
    assert_eq!((class.chip.as_ref().unwrap().model.as_str(), class.per_server.chip_milli), ("NVA100S80", 8000));
    assert_eq!(pools[0].classes[0].chip, None);
}

#[tokio::test]
#[ignore = "needs the vCenter simulator: make backends BACKENDS=vmware"]
async fn a_run_downloads_its_runner_and_a_large_gpu_needs_an_efi_template() {
    let (_turn, dir) = (TURN.lock().await, tempfile::tempdir().unwrap());
    let config = json!({ "runner": "download", "classes": [class("pool", "node", 1)] });
    let mut pool = common::pool("vmware");
    pool.classes.clear();
    let (_host, adapter, started) = plugin_with(dir.path(), &password(), &config, vec![pool]).await;
    started.unwrap();
    let key = adapter.submit(common::request(&["sh", "-c", "exit 7"])).await.unwrap().key;
    let ended = async {
        loop {
            if let RunState::Ended(end) = adapter.status(key).await.unwrap().unwrap().state {
                return end;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let end = tokio::time::timeout(common::TIMEOUT, ended).await.unwrap();
    assert_eq!(end.exit_code, Some(7), "{end:?}");
    adapter.remove(key).await.unwrap();

    let request = ProvisionRequest { image: Some("DC0_C1_RP0_VM1".to_owned()), ..machine("pool", "node", 1000) };
    let refused = adapter.provision(request.clone()).await.unwrap_err();
    assert!(!refused.retryable && refused.reason.detail.contains("EFI"), "{refused}");
    assert_eq!(adapter.resource(request.tag).await.unwrap(), None);
}

#[tokio::test]
#[ignore = "needs the vCenter simulator: make backends BACKENDS=vmware"]
async fn a_machine_is_not_gone_when_the_session_ends_or_its_datastore_is_down() {
    let (_turn, dir) = (TURN.lock().await, tempfile::tempdir().unwrap());
    let (_host, adapter, started) = plugin(dir.path(), &password()).await;
    started.unwrap();
    let tag = adapter.provision(machine("pool", "node", 0)).await.unwrap().tag;
    let name = || format!("causeway-{tag}");
    stage("end-session-at-next-read", name()).await;
    assert_eq!(adapter.resource(tag).await.unwrap().unwrap().state, ResourceState::Ready);
    stage("lose-datastore", name()).await;
    for error in [adapter.resource(tag).await.unwrap_err(), adapter.release(tag).await.unwrap_err()] {
        assert_eq!((error.reason.code, error.retryable), (ReasonCode::AdapterDown, true), "{error}");
    }
    stage("restore-datastore", name()).await;
    assert_eq!(adapter.release(tag).await.unwrap().state, ResourceState::Released);
}
