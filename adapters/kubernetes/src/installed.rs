//! How many accelerators a node has when all of them work. A node with a faulty one thus stays in its class.
//!
//! A device plugin takes an unhealthy device out of `allocatable`. One that has fallen off the bus is missing from
//! `capacity` too, as are all devices after a boot, so nodes of the same make are compared with each other.

use crate::devices::{kind_of, model_labels};
use crate::facts::{Amounts, NodeFacts};
use crate::placement::{ARCH_LABEL, CLASS_LABEL, POOL_LABEL};
use std::collections::BTreeMap;

/// What nodes of the same make have in common, apart from their number of accelerators.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Make {
    labels: Vec<Option<String>>,
    cores: u64,
    memory_gib: u64,
}

impl Make {
    fn of(node: &NodeFacts) -> Self {
        let labels = model_labels().chain([POOL_LABEL, CLASS_LABEL, ARCH_LABEL]);
        let amount = |resource: &str| node.allocatable.get(resource).copied().unwrap_or(0);
        Self {
            labels: labels.map(|label| node.labels.get(label).cloned()).collect(),
            cores: amount("cpu") / 1000,
            memory_gib: amount("memory") >> 30,
        }
    }
}

/// The accelerators of the fullest node of each make.
pub(super) struct Installed(BTreeMap<Make, Amounts>);

impl Installed {
    pub fn among<'a>(nodes: impl Iterator<Item = &'a NodeFacts>) -> Self {
        let mut fullest: BTreeMap<Make, Amounts> = BTreeMap::new();
        for node in nodes {
            let own = accelerators(&node.capacity);
            let known = fullest.entry(Make::of(node)).or_default();
            if own.values().max() > known.values().max() {
                *known = own;
            }
        }
        Self(fullest)
    }

    /// The node's extended resources, with its faulty accelerators counted in.
    pub fn on(&self, node: &NodeFacts) -> Amounts {
        let mut installed = node.allocatable.clone();
        installed.retain(|resource, count| resource.contains('/') && *count > 0);
        let Some(fullest) = self.0.get(&Make::of(node)) else { return installed };

        let mut own = accelerators(&node.capacity);
        if !accelerators(&installed).is_empty() {
            // A resource that a new MIG layout has replaced keeps its capacity for a while.
            own.retain(|resource, _| installed.contains_key(resource));
        } else if own.is_empty() && model_labels().any(|label| node.labels.contains_key(label)) {
            own.clone_from(fullest);
        }

        for (resource, count) in own {
            // Seven of eight are a fault, but four of eight are another model of server.
            let full = fullest.get(&resource).filter(|full| full.is_power_of_two() && count > **full / 2);
            let total = installed.entry(resource).or_default();
            *total = count.max(*total).max(full.copied().unwrap_or(0));
        }
        installed
    }
}

fn accelerators(resources: &Amounts) -> Amounts {
    let mut found = resources.clone();
    found.retain(|resource, _| kind_of(resource).is_some());
    found
}
