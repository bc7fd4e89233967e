//! Tests that need no cluster, and the objects that they share.

mod disruptions;
mod inventory;
mod pods;
mod runs;

use crate::cache::{Change, ClusterCache};
use crate::config::Config;
use crate::facts::{JobFacts, NodeFacts, PodFacts};
use crate::inventory::{Inventory, Layout};
use crate::overlay::merge;
use crate::tag;
use adapter_contract::contract::RunKey;
use adapter_rules::Rules;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::resource::{ComputeClass, Firmness, PoolSpec, PriceList};
use serde_json::{Value, json};
use std::sync::Arc;

fn key() -> RunKey {
    RunKey { task: TaskId([7; 16]), fence: Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 } }
}

fn cache() -> ClusterCache {
    ClusterCache::new(Arc::new(Rules::parse(include_str!("../../../../configs/rules/kubernetes.toml")).unwrap()))
}

fn job(uid: &str, more: Value) -> JobFacts {
    let key = key();
    let mut job = json!({ "metadata": { "name": tag::tag(&key), "uid": uid, "annotations": {
        tag::TASK: key.task.to_string(), tag::FENCE: key.fence.to_string() } } });
    merge(&mut job, &more);
    JobFacts::of(&serde_json::from_value(job).unwrap()).unwrap()
}

fn pod(name: &str, job: &str, more: Value) -> PodFacts {
    let mut pod = json!({
        "metadata": { "name": name, "uid": name, "labels": { tag::MANAGED_BY: tag::CAUSEWAY },
            "ownerReferences": [{ "apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": job }] },
        "spec": { "nodeName": "n", "containers": [{ "name": "run", "resources": {
            "requests": { "cpu": "1500m", "memory": "1Gi" }, "limits": { "cpu": "2", "nvidia.com/gpu": "2" } } }] },
        "status": { "phase": "Running" },
    });
    merge(&mut pod, &more);
    PodFacts::of(&serde_json::from_value(pod).unwrap()).unwrap()
}

/// Adds a ready node with 64 cores, 256 GiB and the resources in `more`.
fn add_node(cache: &mut ClusterCache, name: &str, labels: Value, more: Value) {
    let mut allocatable = json!({ "cpu": "64", "memory": "256Gi", "ephemeral-storage": "1Ti", "pods": "110" });
    merge(&mut allocatable, &more);
    let node = json!({ "metadata": { "name": name, "labels": labels },
        "status": { "allocatable": allocatable, "conditions": [{ "type": "Ready", "status": "True" }] } });
    cache.node(Change::Is(name.to_owned(), Some(NodeFacts::of(&serde_json::from_value(node).unwrap()))));
}

fn pool(name: &str) -> PoolSpec {
    PoolSpec {
        name: name.to_owned(),
        backend: "k".to_owned(),
        class: ComputeClass::General,
        identifiers: Vec::new(),
        classes: Vec::new(),
        firmness: Firmness::Held,
        price: PriceList::default(),
        carbon_g_per_kwh: None,
        cordoned: false,
    }
}

fn inventory_of(cache: &ClusterCache, config: Value, pools: Vec<PoolSpec>) -> Inventory {
    let config = Config::parse(config, &pools).unwrap();
    Layout::new(&config, pools).unwrap().inventory(cache, &config)
}
