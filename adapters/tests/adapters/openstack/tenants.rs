//! The conformance cases on guests and firewalls, against a simulated cloud.

use super::{CLASS, Setting, prepared};
use crate::common;
use adapter_contract::resources::Resource;
use adapter_host::conformance::{self, CaseResult, Connection, Disturbances, Options, programs};
use adapters::testkit::cloud::State;
use futures::FutureExt as _;
use serde_json::{Value, json};
use std::sync::Arc;

const NODE: &str = "192.0.2.7";

/// The security groups that a server was created with. Servers are numbered from `s1`.
fn groups_of(state: &State, machine: &Resource) -> Vec<Value> {
    let number: usize = machine.handle.trim_start_matches('s').parse().unwrap();
    let named = state.asked[number - 1]["security_groups"].as_array().unwrap();
    let is_named = |group: &&Value| named.iter().any(|named| named["name"] == group["id"]);
    state.security_groups.iter().filter(is_named).cloned().collect()
}

fn admits(state: &State, connection: &Connection) -> bool {
    let matches = |rule: &Value| match &connection.from {
        None => rule["remote_ip_prefix"] == format!("{NODE}/32"),
        Some(from) => groups_of(state, from).iter().any(|group| group["id"] == rule["remote_group_id"]),
    };
    let groups = groups_of(state, &connection.to);
    groups.iter().flat_map(|group| group["security_group_rules"].as_array().unwrap()).any(matches)
}

async fn run(setting: &Setting) -> [CaseResult; 2] {
    let options = Options {
        pool: "pool".to_owned(),
        class: CLASS.to_owned(),
        chips: Vec::new(),
        program: Box::new(programs::shell),
        patience: common::TIMEOUT,
    };
    let servers = Arc::clone(&setting.cloud.state);
    let firewall = Arc::clone(&setting.cloud.state);
    let disturbances = Disturbances {
        // Only `os-stop` leads to this status, and with that Nova asks the guest.
        asked_guest: Some(Box::new(move |machine| {
            std::future::ready(servers.lock().unwrap().servers[&machine.handle]["status"] == "SHUTOFF").boxed()
        })),
        admits: Some(Box::new(move |connection| {
            std::future::ready(admits(&firewall.lock().unwrap(), &connection)).boxed()
        })),
        ..Disturbances::default()
    };

    conformance::run_tenant_part(&setting.adapter, &options, &disturbances).await.try_into().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machines_stop_in_order_and_are_isolated_by_default() {
    let setting = prepared(|_| {}, json!({ "node_addresses": [NODE] })).await;
    for result in run(&setting).await {
        assert_eq!((result.state(), result.instead), ("held", None), "{result:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_projects_default_group_is_declared_as_unisolated() {
    let setting = prepared(|_| {}, json!({ "security_groups": [] })).await;
    let [_, firewall] = run(&setting).await;

    assert!(firewall.instead.is_some_and(|what| what.contains("cannot isolate")), "{firewall:?}");
    setting.until_note("accept_unisolated").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_suite_finds_a_group_that_admits_its_members() {
    let rules = json!([{ "remote_ip_prefix": format!("{NODE}/32") }, { "remote_group_id": "open" }]);
    let group = json!({ "id": "open", "security_group_rules": rules });
    let setting = prepared(|state| state.security_groups.push(group), json!({ "security_groups": ["open"] })).await;
    let [_, firewall] = run(&setting).await;

    assert!(firewall.failure.as_ref().is_some_and(|why| why.contains("another tenant's")), "{firewall:?}");
}
