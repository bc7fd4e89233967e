//! Maps Kubernetes nodes to servers, pools and classes, and computes each server's free capacity.

use crate::cache::ClusterCache;
use crate::facts::{Amounts, NodeFacts};
use adapter_contract::resources::{InventoryEvent, Partition, Server, Volume};
use adapter_rules::{Direction, Rules};
use cpi::resource::{ChipModel, Firmness, PoolSpec, Quantity, ServerClass};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A server class found on the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Class {
    pub chip: Option<ChipModel>,
    /// Chip partitions: size in thousandths of a chip, by profile. Empty for whole chips.
    pub parts: BTreeMap<String, u32>,
    /// Whether every node of the class has the class label.
    pub labelled: bool,
    /// The maximum of each resource over the class's nodes.
    pub largest: Quantity,
    pub spec: ServerClass,
}

/// Maximum number of nodes that a pod can avoid by name. More would make the pod spec too large.
const AVOIDED_MAX: usize = 500;

/// The inventory at one moment.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    pub servers: BTreeMap<String, Server>,
    pub volumes: BTreeMap<String, Volume>,
    /// By pool and class.
    pub classes: BTreeMap<(String, String), Class>,
    /// Notes for the operator on what could not be mapped.
    pub notes: Vec<String>,
}

/// The devices of one node that the rules recognize.
#[derive(Default)]
struct Devices {
    chip: Option<ChipModel>,
    total_milli: u64,
    free_milli: u64,
    parts: Vec<Partition>,
    notes: Vec<String>,
}

fn devices(rules: &Rules, node: &NodeFacts, taken: &Amounts) -> Devices {
    let mut found = Devices::default();
    for (resource, total) in node.allocatable.iter().filter(|(name, total)| name.contains('/') && **total > 0) {
        let source = json!({ "resource": resource, "labels": node.labels });
        let converted = match rules.convert(Direction::North, "device", &source) {
            Ok(converted) => converted,
            Err(error) => {
                found.notes.push(format!("{resource}: {error}"));
                continue;
            }
        };
        let chip: Option<ChipModel> = serde_json::from_value(converted["chip"].clone()).ok();
        if chip.is_none() || found.chip.as_ref().is_some_and(|there| Some(there) != chip.as_ref()) {
            found.notes.push(format!("{resource}: ignored; only one chip model per node is supported"));
            continue;
        }
        found.chip = chip;
        let each = converted["chip_milli"].as_u64().unwrap_or(1000);
        let free = total.saturating_sub(taken.get(resource).copied().unwrap_or(0));
        found.total_milli = found.total_milli.saturating_add(total.saturating_mul(each));
        found.free_milli = found.free_milli.saturating_add(free.saturating_mul(each));
        if let Some(profile) = converted["profile"].as_str() {
            let count = |of: u64| u32::try_from(of).unwrap_or(u32::MAX);
            found.parts.push(Partition {
                profile: profile.to_owned(),
                chip_milli: count(each),
                total: count(*total),
                free: count(free),
            });
        }
    }
    found
}

/// Whether `toleration` matches `taint`, given as `KEY=VALUE:EFFECT`.
///
/// Source: Kubernetes, "Taints and Tolerations".
fn tolerates(toleration: &Value, taint: &str) -> bool {
    let Some((key, (value, effect))) =
        taint.split_once('=').and_then(|(key, rest)| Some((key, rest.rsplit_once(':')?)))
    else {
        return false;
    };
    let text_of = |field: &str| toleration[field].as_str().filter(|text_of| !text_of.is_empty());
    let exists = text_of("operator") == Some("Exists");
    text_of("effect").is_none_or(|wanted| wanted == effect)
        && text_of("key").map_or(exists, |wanted| wanted == key)
        && (exists || text_of("value").unwrap_or_default() == value)
}

/// Maps a node to its server, whether its class comes from a label, and its CPU model. Fails with a note for the
/// operator if the rules fail or no pool or class matches.
fn server(
    rules: &Rules,
    pools: &[PoolSpec],
    name: &str,
    node: &NodeFacts,
    taken: &Amounts,
    tolerations: &[Value],
) -> Result<(Server, bool, String), String> {
    let keeps_off = |taint: &&String| !tolerations.iter().any(|toleration| tolerates(toleration, taint));
    let taints: Vec<&String> = node.taints.iter().filter(keeps_off).collect();
    // Extended resources are handled by `devices`.
    let plain: BTreeMap<&String, &u64> = node.allocatable.iter().filter(|(name, _)| !name.contains('/')).collect();
    let source = json!({
        "ready": node.ready, "cordoned": node.cordoned, "taints": taints, "allocatable": plain, "labels": node.labels,
    });
    let converted =
        rules.convert(Direction::North, "node", &source).map_err(|error| format!("node {name}: {error}"))?;
    let devices = devices(rules, node, taken);
    let amount = |of: &Value| of.as_u64().unwrap_or(0);
    let total = Quantity {
        cpu_milli: amount(&converted["cpu_milli"]),
        memory_bytes: amount(&converted["memory_bytes"]),
        storage_bytes: amount(&converted["storage_bytes"]),
        chip_milli: devices.total_milli,
    };
    let left = |total: u64, resource: &str| total.saturating_sub(taken.get(resource).copied().unwrap_or(0));
    let free = Quantity {
        cpu_milli: left(total.cpu_milli, "cpu"),
        memory_bytes: left(total.memory_bytes, "memory"),
        storage_bytes: left(total.storage_bytes, "ephemeral-storage"),
        chip_milli: devices.free_milli,
    };
    let fits = |class: &ServerClass| class.chip == devices.chip && total.fits(&class.per_server);
    let wanted = converted["pool"].as_str();
    let pool = match wanted {
        Some(wanted) => pools.iter().find(|pool| pool.name == wanted),
        None if pools.len() == 1 => pools.first(),
        None => pools.iter().find(|pool| pool.classes.iter().any(fits)),
    };
    let pool = pool.ok_or_else(|| format!("node {name}: no pool matches (label causeway.network/pool)"))?;
    let labelled = converted["class"].as_str();
    let class = match labelled {
        Some(class) => class.to_owned(),
        None if pool.classes.is_empty() => derived(&devices, &total),
        None => match pool.classes.iter().find(|class| fits(class)) {
            Some(class) => class.name.clone(),
            None => return Err(format!("node {name}: no class of pool {} matches", pool.name)),
        },
    };
    let note = converted["note"].as_str().unwrap_or_default();
    let mut topology: Vec<String> = serde_json::from_value(converted["topology"].clone()).unwrap_or_default();
    topology.push(name.to_owned());
    let cpu_model = converted["cpu_model"].as_str().unwrap_or_default().to_owned();
    let server = Server {
        id: name.to_owned(),
        pool: pool.name.clone(),
        class,
        total,
        free,
        chip: devices.chip,
        partitions: devices.parts,
        topology,
        schedulable: note.is_empty(),
        note: std::iter::once(note.to_owned())
            .filter(|note| !note.is_empty())
            .chain(devices.notes)
            .collect::<Vec<_>>()
            .join("; "),
    };
    Ok((server, labelled.is_some(), cpu_model))
}

/// Derives a class name from the hardware, for nodes with no declared or labelled class.
fn derived(devices: &Devices, total: &Quantity) -> String {
    let shape = format!("{}c-{}g", total.cpu_milli / 1000, total.memory_bytes >> 30);
    match &devices.chip {
        Some(chip) => format!("{}-{}-{shape}", chip.model.to_lowercase(), devices.total_milli / 1000),
        None => format!("cpu-{shape}"),
    }
}

/// Computes the inventory from the cache, for pods with these tolerations.
pub(super) fn take(seen: &ClusterCache, pools: &[PoolSpec], tolerations: &[Value]) -> Inventory {
    let mut taken: BTreeMap<&str, Amounts> = BTreeMap::new();
    let mut mounted: BTreeSet<&str> = BTreeSet::new();
    for pod in seen.pods.all.values().filter(|pod| !pod.over()) {
        if let Some(node) = &pod.node {
            let sum = taken.entry(node).or_default();
            for (name, amount) in &pod.requests {
                let all = sum.entry(name.clone()).or_default();
                *all = all.saturating_add(*amount);
            }
        }
        mounted.extend(pod.claims.iter().map(String::as_str));
    }
    let nothing = Amounts::new();
    let mut found = Inventory::default();
    for (name, node) in &seen.nodes.all {
        let (server, labelled, cpu_model) =
            match server(&seen.rules, pools, name, node, taken.get(name.as_str()).unwrap_or(&nothing), tolerations) {
                Ok(found) => found,
                Err(why) => {
                    found.notes.push(why);
                    continue;
                }
            };
        if !server.note.is_empty() {
            found.notes.push(format!("node {name}: {}", server.note));
        }
        let parts: BTreeMap<String, u32> =
            server.partitions.iter().map(|part| (part.profile.clone(), part.chip_milli)).collect();
        let class = found.classes.entry((server.pool.clone(), server.class.clone())).or_insert_with(|| Class {
            chip: server.chip.clone(),
            parts: parts.clone(),
            labelled: true,
            largest: Quantity::default(),
            spec: ServerClass {
                name: server.class.clone(),
                cpu_model,
                chip: server.chip.clone(),
                per_server: server.total,
                servers: 0,
            },
        });
        class.labelled &= labelled;
        class.spec.servers += 1;
        let (most, has) = (&mut class.largest, &server.total);
        most.cpu_milli = most.cpu_milli.max(has.cpu_milli);
        most.memory_bytes = most.memory_bytes.max(has.memory_bytes);
        most.storage_bytes = most.storage_bytes.max(has.storage_bytes);
        most.chip_milli = most.chip_milli.max(has.chip_milli);
        // Advertise the minimum over the class's nodes.
        let (least, has) = (&mut class.spec.per_server, &server.total);
        least.cpu_milli = least.cpu_milli.min(has.cpu_milli);
        least.memory_bytes = least.memory_bytes.min(has.memory_bytes);
        least.storage_bytes = least.storage_bytes.min(has.storage_bytes);
        least.chip_milli = least.chip_milli.min(has.chip_milli);
        found.servers.insert(name.clone(), server);
    }
    let pool = pools.first().map(|pool| pool.name.clone()).unwrap_or_default();
    for (key, claim) in &seen.claims.all {
        // All claims are in one namespace, so omit it.
        let name = key.rsplit_once('/').map_or(key.as_str(), |(_, name)| name);
        let source = json!({
            "name": name, "class": claim.class, "size_bytes": claim.size_bytes, "mounted": mounted.contains(key.as_str()),
        });
        match seen.rules.convert(Direction::North, "volume", &source) {
            Ok(converted) => {
                let text = |of: &Value| of.as_str().unwrap_or_default().to_owned();
                let bytes = |of: &Value| of.as_u64().unwrap_or(0);
                let volume = Volume {
                    id: text(&converted["id"]),
                    pool: pool.clone(),
                    class: text(&converted["class"]),
                    size_bytes: bytes(&converted["size_bytes"]),
                    free_bytes: bytes(&converted["free_bytes"]),
                };
                found.volumes.insert(name.to_owned(), volume);
            }
            Err(error) => found.notes.push(format!("claim {name}: {error}")),
        }
    }
    found
}

impl Inventory {
    /// Names of the nodes with chips, which runs without chips avoid if labels do not separate the classes. Empty if
    /// there are too many to list.
    pub fn with_chips(&self) -> Vec<String> {
        let found: Vec<String> =
            self.servers.values().filter(|server| server.chip.is_some()).map(|server| server.id.clone()).collect();
        if found.len() > AVOIDED_MAX { Vec::new() } else { found }
    }

    /// The declared pools, with the classes found on the cluster.
    pub fn pools(&self, declared: &[PoolSpec]) -> Vec<PoolSpec> {
        let with_classes = |pool: &PoolSpec| {
            let declared = |name: &str| pool.classes.iter().find(|class| class.name == name);
            let classes = self.classes.iter().filter(|((of, _), _)| *of == pool.name).map(|((_, name), class)| {
                let mut spec = class.spec.clone();
                if let Some(declared) = declared(name) {
                    spec.cpu_model.clone_from(&declared.cpu_model);
                }
                spec
            });
            PoolSpec {
                backend: "kubernetes".to_owned(),
                classes: classes.collect(),
                // Other workloads may share the cluster, and Kubernetes has no reservations.
                firmness: Firmness::Estimate,
                ..pool.clone()
            }
        };
        declared.iter().map(with_classes).collect()
    }

    /// The events that turn `before` into this inventory.
    pub fn changes(&self, before: &Self) -> Vec<InventoryEvent> {
        let mut changes = Vec::new();
        for (id, server) in &self.servers {
            if before.servers.get(id) != Some(server) {
                changes.push(InventoryEvent::Server(server.clone()));
            }
        }
        for (id, volume) in &self.volumes {
            if before.volumes.get(id) != Some(volume) {
                changes.push(InventoryEvent::Volume(volume.clone()));
            }
        }
        let gone_servers = before.servers.keys().filter(|id| !self.servers.contains_key(*id));
        let gone_volumes = before.volumes.keys().filter(|id| !self.volumes.contains_key(*id));
        changes.extend(gone_servers.chain(gone_volumes).cloned().map(InventoryEvent::Gone));
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerations_match_taints() {
        let taint = "nvidia.com/gpu=present:NoSchedule";
        for toleration in [
            json!({ "key": "nvidia.com/gpu", "operator": "Exists" }),
            json!({ "key": "nvidia.com/gpu", "value": "present", "effect": "NoSchedule" }),
            json!({ "operator": "Exists" }),
        ] {
            assert!(tolerates(&toleration, taint), "{toleration}");
        }
        for toleration in [
            json!({ "key": "nvidia.com/gpu" }),
            json!({ "key": "amd.com/gpu", "operator": "Exists" }),
            json!({ "key": "nvidia.com/gpu", "operator": "Exists", "effect": "NoExecute" }),
            json!({}),
        ] {
            assert!(!tolerates(&toleration, taint), "{toleration}");
        }
    }
}
