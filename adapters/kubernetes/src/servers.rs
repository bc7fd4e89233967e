//! Maps one Kubernetes node to a server: its pool, class, chips and free capacity.

use crate::cache::ClusterCache;
use crate::config::{Config, PoolSettings};
use crate::devices::{self, Devices, Recogniser, Source, Unit};
use crate::dra;
use crate::facts::{Amounts, NodeFacts};
use crate::installed::Installed;
use crate::placement::{ARCH_LABEL, POOL_LABEL};
use adapter_contract::chips::ChipCatalog;
use adapter_contract::resources::{Partition, Server};
use adapter_rules::Direction;
use cpi::resource::{PoolSpec, Quantity};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A node as a server.
pub(super) struct MappedNode {
    pub server: Server,
    pub devices: Devices,
    pub labelled: bool,
    pub cpu_model: String,
}

/// The inputs for mapping nodes.
pub(super) struct Mapper<'a> {
    pub cache: &'a ClusterCache,
    pub config: &'a Config,
    pub catalog: &'a ChipCatalog,
    /// Whether the pools were discovered, not declared.
    pub discovered: bool,
    pub pools: Vec<(PoolSpec, PoolSettings)>,
    pub installed: Installed,
    pub claimable: BTreeMap<String, BTreeMap<dra::Selection, dra::Count>>,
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

impl Mapper<'_> {
    /// Applies the `node` rule, for pods with these tolerations.
    fn convert(&self, node: &NodeFacts, tolerations: &[Value]) -> Result<Value, String> {
        let repels = |taint: &&String| !tolerations.iter().any(|toleration| tolerates(toleration, taint));
        let taints: Vec<&String> = node.taints.iter().filter(repels).collect();
        // Tasks cannot request other basic resources, such as huge pages.
        let is_basic = |name: &str| matches!(name, "cpu" | "memory" | "ephemeral-storage");
        let basic: BTreeMap<&String, &u64> = node.allocatable.iter().filter(|(name, _)| is_basic(name)).collect();
        let source = json!({
            "ready": node.ready, "cordoned": node.cordoned, "taints": taints, "allocatable": basic, "labels": node.labels,
        });
        self.cache.rules.convert(Direction::North, "node", &source).map_err(|error| error.to_string())
    }

    /// Maps a node to a server of the first pool that takes it. Returns `None` if the node selectors exclude it, and a
    /// note for the operator if it cannot be mapped.
    pub fn node(&self, name: &str, node: &NodeFacts, used: &Amounts) -> Result<Option<MappedNode>, String> {
        let mut problem = None;
        for (pool, settings) in self.pools.iter().filter(|(_, settings)| settings.selects(&node.labels)) {
            problem.get_or_insert_with(|| format!("no pool matches (label {POOL_LABEL})"));
            let converted = self.convert(node, &settings.tolerations)?;
            let is_assigned = match converted["pool"].as_str() {
                Some(label) if label == pool.name => true,
                Some(_) => continue,
                None if self.discovered => pool.name == self.config.namespace,
                None => self.pools.len() == 1 || settings.has_own_selector,
            };
            let recogniser = Recogniser {
                rules: &self.cache.rules,
                catalog: self.catalog,
                overrides: &self.config.chip_names,
                pool: &pool.name,
            };
            let devices = recogniser.devices(node, &self.installed.on(node), used, self.claimable.get(name));
            if devices.chip.is_none() && (devices::has_accelerators(node) || self.claimable.contains_key(name)) {
                let causes: String = devices.problems.iter().map(|why| format!("; {why}")).collect();
                return Err(format!("has accelerators, but none is allocatable: check its device plugin{causes}"));
            }
            let amount = |field: &str| converted[field].as_u64().unwrap_or(0);
            let total = Quantity {
                cpu_milli: amount("cpu_milli"),
                memory_bytes: amount("memory_bytes"),
                storage_bytes: amount("storage_bytes"),
                chip_milli: devices.total_milli(),
            };
            let fitting = pool.classes.iter().find(|class| class.chip == devices.chip && total.fits(&class.per_server));
            let class = match (converted["class"].as_str(), fitting) {
                (Some(label), _) if is_assigned || fitting.is_some() => label.to_owned(),
                (Some(label), _) if pool.classes.iter().any(|class| class.name == label) => label.to_owned(),
                (_, Some(class)) => class.name.clone(),
                _ if !is_assigned => continue,
                _ if pool.classes.is_empty() => derived_class(node, &devices, &total),
                _ => {
                    let chip = devices.chip_note.map(|note| format!("; {note}")).unwrap_or_default();
                    problem = Some(format!("no class of pool {} matches{chip}", pool.name));
                    continue;
                }
            };
            let left = |total: u64, resource: &str| total.saturating_sub(used.get(resource).copied().unwrap_or(0));
            let free = Quantity {
                cpu_milli: left(total.cpu_milli, "cpu"),
                memory_bytes: left(total.memory_bytes, "memory"),
                storage_bytes: left(total.storage_bytes, "ephemeral-storage"),
                chip_milli: devices.free_milli(),
            };
            let note = converted["note"].as_str().filter(|note| !note.is_empty());
            let mut topology: Vec<String> = serde_json::from_value(converted["topology"].clone()).unwrap_or_default();
            topology.push(name.to_owned());
            let server = Server {
                id: name.to_owned(),
                pool: pool.name.clone(),
                class,
                total,
                free,
                chip: devices.chip.clone(),
                partitions: partitions(&devices),
                topology,
                schedulable: note.is_none(),
                note: note
                    .into_iter()
                    .chain(devices.problems.iter().map(String::as_str))
                    .collect::<Vec<_>>()
                    .join("; "),
            };
            let cpu_model = converted["cpu_model"].as_str().unwrap_or_default().to_owned();
            return Ok(Some(MappedNode { server, devices, labelled: converted["class"].is_string(), cpu_model }));
        }
        problem.map_or(Ok(None), Err)
    }
}

fn partitions(devices: &Devices) -> Vec<Partition> {
    let count = |of: &u64| u32::try_from(*of).unwrap_or(u32::MAX);
    let partition = |(unit, total, free): &(Unit, u64, u64)| {
        let profile = unit.profile.clone()?;
        Some(Partition { profile, chip_milli: unit.chip_milli, total: count(total), free: count(free) })
    };
    devices.units.iter().filter_map(partition).collect()
}

/// Derives a class name from the hardware, for nodes with no declared or labelled class.
fn derived_class(node: &NodeFacts, devices: &Devices, total: &Quantity) -> String {
    let mut name = match &devices.chip {
        Some(chip) => format!("{}-{}", chip.model.to_lowercase(), total.chip_milli.saturating_add(500) / 1000),
        None => "cpu".to_owned(),
    };
    name.push_str(&format!("-{}c-{}g", total.cpu_milli / 1000, total.memory_bytes >> 30));
    // Nodes on which a run would need a different request get different classes.
    let any = |test: fn(&Unit) -> bool| devices.units.iter().any(|(unit, _, _)| test(unit));
    if any(|unit| unit.shared) {
        name.push_str("-shared");
    } else if any(|unit| unit.profile.is_some()) {
        name.push_str("-mig");
    } else if any(|unit| matches!(unit.source, Source::Claim(_))) {
        name.push_str("-dra");
    }
    if let Some(arch) = node.labels.get(ARCH_LABEL).filter(|arch| *arch != "amd64") {
        name.push_str(&format!("-{arch}"));
    }
    name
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
