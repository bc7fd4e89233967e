//! Dynamic resource allocation (`resource.k8s.io/v1`): devices that drivers publish in ResourceSlices, the claims that
//! use them, and the claim templates with which runs request them.

use crate::cache::ClusterCache;
use crate::{client, quantity, tag};
use kube::api::ApiResource;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn resource(kind: &str) -> ApiResource {
    client::resource("resource.k8s.io", "v1", kind)
}

/// A ResourceSlice with the devices of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SliceFacts {
    node: String,
    driver: String,
    pool: String,
    generation: i64,
    devices: Vec<DeviceFacts>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct DeviceFacts {
    name: String,
    /// The string attributes that identify the model, by name.
    attributes: BTreeMap<String, String>,
    uuid: Option<String>,
    /// For a partition, the UUID of its chip.
    parent: Option<String>,
    /// It draws on counters that it shares with its chip, so it exists only while it is allocated.
    is_created_on_demand: bool,
    memory_bytes: Option<u64>,
    tainted: bool,
}

/// Attributes in which drivers name the model.
const MODEL_ATTRIBUTES: [&str; 2] = ["productName", "model"];
/// Values of the attribute `type` that denote a whole chip.
const WHOLE_TYPES: [&str; 4] = ["gpu", "amdgpu", "npu", "tpu"];

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

impl SliceFacts {
    /// Returns `None` for devices that are not local to one node.
    pub fn of(slice: &Value) -> Option<Self> {
        let spec = &slice["spec"];
        let device = |device: &Value| {
            let attribute = |name: &str| text(&device["attributes"][name]["string"]);
            let names = MODEL_ATTRIBUTES.into_iter().chain(["type"]);
            Some(DeviceFacts {
                name: text(&device["name"])?,
                attributes: names.filter_map(|name| Some((name.to_owned(), attribute(name)?))).collect(),
                uuid: attribute("uuid"),
                parent: attribute("parentUUID"),
                is_created_on_demand: device["consumesCounters"].as_array().is_some_and(|sets| !sets.is_empty()),
                memory_bytes: device["capacity"]["memory"]["value"].as_str().and_then(quantity::units),
                tainted: device["taints"].as_array().into_iter().flatten().any(|taint| taint["effect"] != "None"),
            })
        };
        Some(Self {
            node: text(&spec["nodeName"])?,
            driver: text(&spec["driver"])?,
            pool: text(&spec["pool"]["name"])?,
            generation: spec["pool"]["generation"].as_i64().unwrap_or(0),
            devices: spec["devices"].as_array().into_iter().flatten().filter_map(device).collect(),
        })
    }
}

/// The devices that a ResourceClaim holds, as driver, pool and device name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AllocationFacts(Vec<[String; 3]>);

impl AllocationFacts {
    /// Returns `None` for a claim that is not allocated.
    pub fn of(claim: &Value) -> Option<Self> {
        let results = claim["status"]["allocation"]["devices"]["results"].as_array()?;
        // Administrative access, as for monitoring, does not use the device up.
        let exclusive = results.iter().filter(|result| result["adminAccess"] != true);
        let ids = exclusive.filter_map(|one| Some([text(&one["driver"])?, text(&one["pool"])?, text(&one["device"])?]));
        Some(Self(ids.collect()))
    }
}

/// Identifies equal devices in a claim.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Selection {
    pub driver: String,
    device_class: String,
    attributes: BTreeMap<String, String>,
}

/// Equal whole devices of one node.
#[derive(Debug, Clone, Default)]
pub(super) struct Count {
    pub total: u64,
    pub free: u64,
    pub memory_bytes: Option<u64>,
}

/// The accelerators of each node that has some. A node whose chips are all partitioned has an empty entry.
///
/// A driver counts if its name begins with `gpu.`, `npu.` or `tpu.`, or is a key of `device_classes`.
pub(super) fn by_node(
    cache: &ClusterCache,
    device_classes: &BTreeMap<String, String>,
) -> BTreeMap<String, BTreeMap<Selection, Count>> {
    let is_accelerator = |driver: &String| {
        device_classes.contains_key(driver) || ["gpu.", "npu.", "tpu."].iter().any(|kind| driver.starts_with(kind))
    };
    let mut slices: Vec<&SliceFacts> = cache.slices.all.values().filter(|one| is_accelerator(&one.driver)).collect();
    let mut newest: BTreeMap<(&String, &String), i64> = BTreeMap::new();
    for &slice in &slices {
        let generation = newest.entry((&slice.driver, &slice.pool)).or_insert(slice.generation);
        *generation = slice.generation.max(*generation);
    }
    slices.retain(|slice| newest.get(&(&slice.driver, &slice.pool)) == Some(&slice.generation));
    let allocated: BTreeSet<[&String; 3]> =
        cache.allocations.all.values().flat_map(|claim| &claim.0).map(<[String; 3]>::each_ref).collect();
    // NVIDIA's driver may list a chip as well as its MIG instances. With `DynamicMIG` it lists all possible ones, and
    // the chip is whole unless one of them is allocated.
    let mut partitioned: BTreeSet<&String> = BTreeSet::new();
    let mut partly_allocated: BTreeSet<&String> = BTreeSet::new();
    for slice in &slices {
        for device in &slice.devices {
            if !device.is_created_on_demand {
                partitioned.extend(&device.parent);
            } else if allocated.contains(&[&slice.driver, &slice.pool, &device.name]) {
                partly_allocated.extend(&device.parent);
            }
        }
    }
    let mut nodes: BTreeMap<String, BTreeMap<Selection, Count>> = BTreeMap::new();
    for slice in slices.iter().filter(|slice| !slice.devices.is_empty()) {
        let counts = nodes.entry(slice.node.clone()).or_default();
        for device in &slice.devices {
            let is_whole = device.attributes.get("type").is_none_or(|kind| WHOLE_TYPES.contains(&kind.as_str()));
            if !is_whole || device.uuid.as_ref().is_some_and(|uuid| partitioned.contains(uuid)) {
                continue;
            }
            let selection = Selection {
                driver: slice.driver.clone(),
                device_class: device_classes.get(&slice.driver).unwrap_or(&slice.driver).clone(),
                attributes: device.attributes.clone(),
            };
            let count = counts.entry(selection).or_default();
            count.total += 1;
            let is_used = allocated.contains(&[&slice.driver, &slice.pool, &device.name])
                || device.uuid.as_ref().is_some_and(|uuid| partly_allocated.contains(uuid));
            count.free += u64::from(!device.tainted && !is_used);
            count.memory_bytes = device.memory_bytes;
        }
    }
    nodes
}

impl Selection {
    pub fn model_name(&self) -> Option<&str> {
        MODEL_ATTRIBUTES.iter().find_map(|name| self.attributes.get(*name)).map(String::as_str)
    }

    /// A ResourceClaimTemplate for `count` of these devices. It is named after its content, so equal runs share it.
    pub fn claim_template(&self, count: u64) -> Value {
        let selector = |(name, value): (&String, &String)| {
            // JSON strings are valid CEL strings.
            let attributes = format!("device.attributes[{}]", json!(self.driver));
            let expression = format!("{} in {attributes} && {attributes}.{name} == {}", json!(name), json!(value));
            json!({ "cel": { "expression": expression } })
        };
        let request = json!({
            "deviceClassName": self.device_class, "allocationMode": "ExactCount", "count": count,
            "selectors": self.attributes.iter().map(selector).collect::<Vec<_>>(),
        });
        let digest = cpi::ids::ContentDigest::of(request.to_string().as_bytes()).hex();
        json!({
            "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaimTemplate",
            "metadata": { "name": format!("causeway-{}", &digest[..20]), "labels": { tag::MANAGED_BY: tag::CAUSEWAY } },
            "spec": { "spec": { "devices": { "requests": [{ "name": "chips", "exactly": request }] } } },
        })
    }
}
