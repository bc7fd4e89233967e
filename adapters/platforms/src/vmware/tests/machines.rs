//! The size and the power of a rented machine.

use super::*;
use crate::vmware::power::SHUTDOWN_TIMEOUT;
use adapter_contract::resources::{PowerAction, ProvisionRequest, ResourceState, ResourceTag};
use cpi::resource::GIB;

const MACHINE: ResourceTag = ResourceTag(TaskId([1; 16]));

/// A running machine, whose template has a disk of 1 GiB.
async fn rented(storage_bytes: u64) -> (Arc<Mutex<VCenter>>, Arc<VmwareAdapter>) {
    let (vcenter, port) = vcenter().await;
    let adapter = plugin(port);
    let request = ProvisionRequest {
        tag: MACHINE,
        pool: "pool".to_owned(),
        class: "node".to_owned(),
        need: Quantity { storage_bytes, ..small().need },
        image: None,
        user_data: String::new(),
        volumes: Vec::new(),
        is_worker: false,
    };
    adapter.provision(request).await.unwrap();

    vcenter.lock().unwrap().cloned = true;
    assert_eq!(adapter.resource(MACHINE).await.unwrap().unwrap().state, ResourceState::Ready);
    (vcenter, adapter)
}

#[tokio::test]
async fn the_disk_grows_to_the_order_and_its_size_is_the_platforms() {
    for (ordered, expected) in [(GIB / 2, GIB), (40 * GIB, 40 * GIB)] {
        let (vcenter, adapter) = rented(ordered).await;
        assert_eq!(adapter.resource(MACHINE).await.unwrap().unwrap().has.storage_bytes, expected);

        vcenter.lock().unwrap().on = false;
        let larger = Quantity { storage_bytes: 60 * GIB, ..small().need };
        assert_eq!(adapter.modify(MACHINE, larger).await.unwrap().has.storage_bytes, 60 * GIB);
    }
}

#[tokio::test]
async fn the_guest_is_asked_before_its_power_is_cut() {
    let (vcenter, adapter) = rented(0).await;
    let methods_of = async |action| {
        vcenter.lock().unwrap().requests.clear();
        adapter.power(MACHINE, action).await.unwrap();

        let names: Vec<String> = vcenter.lock().unwrap().requests.iter().map(|request| request.name.clone()).collect();
        names.into_iter().filter(|name| name.ends_with("Guest") || name.ends_with("_Task")).collect::<Vec<_>>()
    };

    assert_eq!(methods_of(PowerAction::Restart).await, ["ResetVM_Task"]);
    vcenter.lock().unwrap().has_tools = true;
    assert_eq!(methods_of(PowerAction::Restart).await, ["RebootGuest"]);

    // This guest ignores the request.
    for _ in 0..2 {
        assert_eq!(methods_of(PowerAction::Stop).await, ["ShutdownGuest"]);
    }
    adapter.shutdowns.lock().unwrap().values_mut().for_each(|asked| *asked -= SHUTDOWN_TIMEOUT);
    assert_eq!(methods_of(PowerAction::Stop).await, ["PowerOffVM_Task"]);

    adapter.power(MACHINE, PowerAction::Start).await.unwrap();
    assert_eq!(methods_of(PowerAction::Stop).await, ["ShutdownGuest"]);
}
