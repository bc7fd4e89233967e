//! Two pools on one cluster of a vCenter that has other users: chips, disks, customisation and events.

use super::{TURN, class, common, machine_of, password, plugin_with, pool, stage};
use adapter_contract::contract::{Adapter as _, RunKey, RunState};
use adapter_contract::resources::{
    InventoryEvent, PowerAction, ProvisionRequest, ResourceTag, Server, Volume, VolumeNeed,
};
use adapter_host::{PluginAdapter, PluginHost};
use cpi::reason::ReasonCode;
use cpi::resource::{PoolSpec, Quantity};
use std::collections::BTreeMap;
use std::time::Duration;

const GIB: u64 = 1 << 30;

struct Site {
    adapter: PluginAdapter,
    _kept: (PluginHost, tempfile::TempDir, tokio::sync::MutexGuard<'static, ()>),
}

impl Site {
    /// `pool` takes chips as PCI devices; `second` takes them as vGPUs, and its rules give two CPUs for each core.
    async fn open() -> Self {
        let turn = TURN.lock().await;
        let dir = tempfile::tempdir().unwrap();
        let rules = include_str!("../../../../configs/rules/vmware.toml")
            .replace("backend = \"vmware\"", "backend = \"vmware\"\npools = [\"second\"]")
            .replace("1 : (it + 999) / 1000", "1 : (it + 999) / 1000 * 2")
            .replace("{ cpus = 2,", "{ cpus = 4,");
        std::fs::create_dir(dir.path().join("rules")).unwrap();
        std::fs::write(dir.path().join("rules/second.toml"), rules).unwrap();
        let mut classes =
            [class("pool", "gpu", 1), class("second", "gpu", 1), class("pool", "node", 0), class("second", "node", 0)];
        classes[1]["vgpu"] = "grid_a100dx-80c".into();
        classes[2]["customization"] = "lab".into();
        classes[3]["customization"] = "misspelt".into();
        let pools = vec![pool(), PoolSpec { name: "second".to_owned(), ..pool() }];
        let config = serde_json::json!({ "classes": classes });
        let (host, adapter, started) = plugin_with(dir.path(), &password(), &config, pools).await;
        started.unwrap();
        Self { adapter, _kept: (host, dir, turn) }
    }

    /// The inventory as a node stores it: one entry per ID.
    async fn stored_inventory(&self) -> (Vec<Server>, Vec<Volume>) {
        let (mut servers, mut volumes) = (BTreeMap::new(), BTreeMap::new());
        let mut events = self.adapter.servers(false).await.unwrap();
        while let Some(event) = events.recv().await {
            match event {
                InventoryEvent::Server(server) => drop(servers.insert(server.id.clone(), server)),
                InventoryEvent::Volume(volume) => drop(volumes.insert(volume.id.clone(), volume)),
                InventoryEvent::Gone(_) | InventoryEvent::Synced => {}
            }
        }
        (servers.into_values().collect(), volumes.into_values().collect())
    }

    async fn free_chips(&self) -> Vec<u64> {
        self.stored_inventory()
            .await
            .0
            .iter()
            .filter(|server| server.class == "gpu")
            .map(|server| server.free.chip_milli)
            .collect()
    }

    async fn until(&self, key: RunKey, wanted: fn(&RunState) -> bool) -> RunState {
        let deadline = tokio::time::Instant::now() + common::TIMEOUT;
        loop {
            let state = self.adapter.status(key).await.unwrap().unwrap().state;
            if wanted(&state) {
                return state;
            }
            assert!(tokio::time::Instant::now() < deadline, "still {state:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

pub(super) fn machine(pool: &str, class: &str, chip_milli: u64) -> ProvisionRequest {
    ProvisionRequest {
        tag: ResourceTag(common::request(&[]).key.task),
        pool: pool.to_owned(),
        class: class.to_owned(),
        need: Quantity { cpu_milli: 1000, memory_bytes: GIB, storage_bytes: 0, chip_milli },
        image: None,
        user_data: String::new(),
        volumes: Vec::new(),
        is_worker: false,
    }
}

#[tokio::test]
#[ignore = "needs the vCenter simulator: make backends BACKENDS=vmware"]
async fn chips_of_powered_on_machines_count_against_all_classes_of_their_host() {
    let site = Site::open().await;
    let pools = site.adapter.inventory().await.unwrap();
    assert_eq!(pools.iter().map(|pool| pool.classes.len()).collect::<Vec<_>>(), [2, 2]);
    assert_eq!(site.free_chips().await, [8000; 2]);
    let foreign = || "DC0_C1_RP0_VM1".to_owned();
    stage("occupy", foreign()).await;
    assert_eq!(site.free_chips().await, [7000; 2], "its network card is no chip");
    let by_pci = site.adapter.provision(machine("pool", "gpu", 2000)).await.unwrap().tag;
    let by_vgpu = site.adapter.provision(machine("second", "gpu", 4000)).await.unwrap().tag;
    assert_eq!(site.free_chips().await, [1000; 2]);
    stage("off", foreign()).await;
    site.adapter.power(by_pci, PowerAction::Stop).await.unwrap();
    site.adapter.release(by_vgpu).await.unwrap();
    assert_eq!(site.free_chips().await, [8000; 2]);
    site.adapter.release(by_pci).await.unwrap();
}

#[tokio::test]
#[ignore = "needs the vCenter simulator: make backends BACKENDS=vmware"]
async fn a_machine_is_resized_by_the_rules_of_its_own_pool() {
    let site = Site::open().await;
    for (pool, cpu_milli) in [("pool", 3000), ("second", 6000)] {
        let made = site.adapter.provision(machine(pool, "gpu", 0)).await.unwrap();
        site.adapter.power(made.tag, PowerAction::Stop).await.unwrap();
        let changed = site.adapter.modify(made.tag, Quantity { cpu_milli: 3000, ..made.has }).await.unwrap();
        assert_eq!(changed.has.cpu_milli, cpu_milli);
        site.adapter.release(made.tag).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs the vCenter simulator: make backends BACKENDS=vmware"]
async fn volumes_count_once_on_a_datastore_and_are_deleted_with_their_machine() {
    let site = Site::open().await;
    let before = site.stored_inventory().await.1;
    assert_eq!(before.iter().map(|store| store.pool.as_str()).collect::<Vec<_>>(), ["pool", "second"]);
    let store = &before[0];
    let with = |count: usize, class: &str, size_bytes: u64| {
        let volume = |at| VolumeNeed { name: format!("v{at}"), class: class.to_owned(), size_bytes };
        ProvisionRequest { volumes: (0..count).map(volume).collect(), ..machine("pool", "gpu", 1000) }
    };
    for class in ["", "LocalDS_0", &store.class] {
        let request = with(8, class, (10 << 20) - 1);
        for _ in 0..2 {
            site.adapter.provision(request.clone()).await.unwrap();
        }
        // The template's own disk is 1 MiB.
        assert_eq!(store.free_bytes - site.stored_inventory().await.1[0].free_bytes, 81 << 20);
        site.adapter.release(request.tag).await.unwrap();
        assert_eq!(site.stored_inventory().await.1, before);
    }
    for (request, code) in [
        (with(1, "tape", 1), ReasonCode::BackendUnsupported),
        (with(15, "", 1), ReasonCode::BackendUnsupported),
        (with(1, "", u64::MAX), ReasonCode::InvalidTask),
        (with(1, "", store.size_bytes + 1), ReasonCode::ShapeTooLarge),
        (with(2, "", store.free_bytes / 3 * 2), ReasonCode::NoCapacityNow),
    ] {
        let refused = site.adapter.provision(request.clone()).await.unwrap_err();
        assert_eq!(refused.reason.code, code, "{refused}");
        assert_eq!(site.adapter.resource(request.tag).await.unwrap(), None);
    }
}

#[tokio::test]
#[ignore = "needs the vCenter simulator: make backends BACKENDS=vmware"]
async fn a_clone_gets_the_customisation_of_its_class() {
    let site = Site::open().await;
    let made = site.adapter.provision(machine("pool", "node", 0)).await.unwrap();
    assert_eq!(made.addresses, ["192.0.2.7"]);
    site.adapter.release(made.tag).await.unwrap();
    let request = machine("second", "node", 0);
    let refused = site.adapter.provision(request.clone()).await.unwrap_err();
    assert!(!refused.retryable && refused.reason.detail.contains("misspelt"), "{refused}");
    assert_eq!(site.adapter.resource(request.tag).await.unwrap(), None);
}

#[tokio::test]
#[ignore = "needs the vCenter simulator: make backends BACKENDS=vmware"]
async fn a_lost_run_reports_what_happened_to_its_machine() {
    let site = Site::open().await;
    for (what, expected) in [
        ("off", "switched off by alice at 2"),
        ("delete", "deleted by alice at 2"),
        ("fail-customisation", "setting up network properties"),
    ] {
        let mut request = common::request(&["sleep", "50"]);
        request.need.chip_milli = 0;
        let key = site.adapter.submit(request).await.unwrap().key;
        site.until(key, |state| *state == RunState::Running).await;
        stage(what, machine_of(key)).await;
        let state = site.until(key, |state| *state != RunState::Running).await;
        let RunState::Ended(end) = state else { panic!("{state:?}") };
        let reason = end.reason.unwrap();
        assert!(reason.code == ReasonCode::RunLost && reason.detail.contains(expected), "{what}: {reason}");
        site.adapter.remove(key).await.unwrap();
        assert_eq!(site.adapter.status(key).await.unwrap(), None);
    }
}
