//! The conformance cases on guests and firewalls, judged by what Nova and Neutron have recorded. No packet is sent.

use super::*;
use adapter_host::conformance::Connection;

const NODE: &str = "192.0.2.7";

/// The security groups of a server's port.
async fn groups_of(cloud: &Cloud, machine: &Resource) -> Vec<Value> {
    let ports = cloud.ask(Method::GET, "network", &format!("/v2.0/ports?device_id={}", machine.handle), None).await;
    let [port] = ports["ports"].as_array().unwrap().as_slice() else { panic!("expected one port: {ports}") };
    port["security_groups"].as_array().unwrap().clone()
}

async fn admits(connection: Connection) -> bool {
    let cloud = Cloud::sign_in().await;
    let (address, groups) = match &connection.from {
        Some(from) => (from.addresses[0].as_str(), groups_of(&cloud, from).await),
        None => (NODE, Vec::new()),
    };
    let matches = |rule: &Value| match (rule["remote_ip_prefix"].as_str(), &rule["remote_group_id"]) {
        (Some(prefix), _) => !prefix.ends_with("/32") || prefix == format!("{address}/32"),
        (None, group) => group.is_null() || groups.contains(group),
    };

    for group in groups_of(&cloud, &connection.to).await {
        let path =
            format!("/v2.0/security-group-rules?direction=ingress&security_group_id={}", group.as_str().unwrap());
        let rules = cloud.ask(Method::GET, "network", &path, None).await;
        if rules["security_group_rules"].as_array().unwrap().iter().any(matches) {
            return true;
        }
    }
    false
}

/// Nova's action `stop` asks the guest first.
async fn asked_guest(machine: Resource) -> bool {
    let path = format!("/servers/{}/os-instance-actions", machine.handle);
    let actions = Cloud::sign_in().await.ask(Method::GET, "compute", &path, None).await;
    actions["instanceActions"][0]["action"] == "stop"
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an OpenStack: make backends BACKENDS=openstack"]
async fn machines_stop_in_order_and_are_isolated_by_default() {
    let dir = tempfile::tempdir().unwrap();
    let config = json!({ "site": "tenants", "network": "causeway", "node_addresses": [NODE] });
    let (_host, adapter) = plugin(dir.path(), "CAUSEWAY_OPENSTACK_CREDENTIAL", config).await;
    let disturbances = Disturbances {
        asked_guest: Some(Box::new(|machine| asked_guest(machine).boxed())),
        admits: Some(Box::new(|connection| admits(connection).boxed())),
        ..Disturbances::default()
    };

    let results = conformance::run_tenant_part(&adapter, &options(), &disturbances).await;
    assert_eq!(results.len(), 2);
    for result in results {
        assert_eq!((result.state(), result.instead), ("held", None), "{result:?}");
    }
}
