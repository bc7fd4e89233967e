//! Finds a node's accelerators among its extended resources and DRA devices, and how a pod requests them.

use crate::dra;
use crate::facts::{Amounts, NodeFacts};
use adapter_contract::chips::{
    Accelerator, ChipCatalog, ChipNames, added_with_platform_name, devices_per_chip, name_from_driver,
};
use adapter_contract::dictionary;
use adapter_rules::{Direction, Rules};
use cpi::resource::{ChipKind, ChipModel};
use serde_json::json;
use std::collections::BTreeMap;

/// The node label with which an operator names the chip.
const CHIP_LABEL: &str = "causeway.network/chip";
const NVIDIA_PRODUCT: &str = "nvidia.com/gpu.product";
const GKE_PARTITION: &str = "cloud.google.com/gke-gpu-partition-size";
const GKE_SHARES: &str = "cloud.google.com/gke-max-shared-clients-per-gpu";
/// Labels that name the model, by the resource's domain, most specific first.
const MODEL_LABELS: &[(&str, &str)] = &[
    ("nvidia.com", NVIDIA_PRODUCT),
    ("nvidia.com", "cloud.google.com/gke-accelerator"),
    ("nvidia.com", "k8s.amazonaws.com/accelerator"),
    ("nvidia.com", "karpenter.k8s.aws/instance-gpu-name"),
    ("amd.com", "amd.com/gpu.product-name"),
    ("huawei.com", "node.kubernetes.io/npu.chip.name"),
    ("google.com", "cloud.google.com/gke-tpu-accelerator"),
];
/// Words in the names of accelerator resources.
#[rustfmt::skip]
const KINDS: &[(&str, ChipKind)] = &[
    ("gpu", ChipKind::Gpu), ("npu", ChipKind::Npu), ("ascend", ChipKind::Npu), ("mlu", ChipKind::Npu),
    ("gcu", ChipKind::Npu), ("xpu", ChipKind::Npu), ("gaudi", ChipKind::Npu), ("neuron", ChipKind::Npu),
    ("tpu", ChipKind::Tpu), ("dcu", ChipKind::Dcu), ("fpga", ChipKind::Fpg), ("xilinx", ChipKind::Fpg),
];
/// Words in the names of resources that count something else, such as an accelerator's memory.
const NOT_CHIPS: &[&str] = &["mem", "core", "ratio", "percent", "neurondevice"];

/// The labels that show that a node has accelerators, and distinguish their models.
pub(super) fn model_labels() -> impl Iterator<Item = &'static str> {
    MODEL_LABELS.iter().map(|(_, label)| *label).chain([CHIP_LABEL, GKE_PARTITION, GKE_SHARES])
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// An extended resource of a device plugin.
    Resource(String),
    Claim(dra::Selection),
}

/// A unit in which pods can request a node's chips.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Unit {
    pub source: Source,
    /// Thousandths of a chip.
    pub chip_milli: u32,
    /// Set for a part of a chip.
    pub profile: Option<String>,
    /// Whether this is a time-sliced share. Two shares may be of the same chip, so a pod gets only one.
    pub shared: bool,
    /// Whether the rule file's own `[tables.chips]` describes the unit.
    pub in_table: bool,
}

impl Unit {
    /// One device of an extended resource.
    pub fn device(resource: &str, chip: &ChipModel) -> Self {
        // The vendors' own plugins offer each die as a device.
        let is_vendors = resource.starts_with("huawei.com/") || resource.starts_with("amd.com/");
        let dies = if is_vendors { devices_per_chip(&chip.model) } else { 1 };
        let source = Source::Resource(resource.to_owned());
        Self { source, chip_milli: 1000 / dies, profile: None, shared: false, in_table: false }
    }
}

/// The accelerators of one node.
#[derive(Debug, Default)]
pub(super) struct Devices {
    pub chip: Option<ChipModel>,
    /// Each unit with its total and free count.
    pub units: Vec<(Unit, u64, u64)>,
    /// Resources that could not be offered, and why.
    pub problems: Vec<String>,
    /// How to name a chip that was not recognised.
    pub chip_note: Option<String>,
    /// Extended resources that are not taken for accelerators.
    pub ignored: Vec<String>,
}

impl Devices {
    pub fn total_milli(&self) -> u64 {
        self.units
            .iter()
            .map(|(unit, total, _)| total.saturating_mul(unit.chip_milli.into()))
            .fold(0, u64::saturating_add)
    }

    pub fn free_milli(&self) -> u64 {
        self.units
            .iter()
            .map(|(unit, _, free)| free.saturating_mul(unit.chip_milli.into()))
            .fold(0, u64::saturating_add)
    }

    fn add(&mut self, name: &str, chip: ChipModel, note: Option<String>, unit: (Unit, u64, u64)) {
        if self.chip.as_ref().is_some_and(|first| *first != chip) {
            self.problems.push(format!("{name}: ignored; only one chip model per node is supported"));
            return;
        }
        (self.chip, self.chip_note) = (Some(chip), note);
        self.units.push(unit);
    }
}

/// The extended resource of a model's usual device plugin, for a class that has no nodes to look at.
pub(super) fn usual_resource(chip: &ChipModel) -> Option<&'static str> {
    let dictionary = dictionary::active();
    let vendor = dictionary.chips.get(chip.model.as_str())?.vendor.clone();
    match (vendor.as_str(), chip.kind) {
        ("NVIDIA", ChipKind::Gpu) => Some("nvidia.com/gpu"),
        ("AMD", ChipKind::Gpu) => Some("amd.com/gpu"),
        (_, ChipKind::Tpu) => Some("google.com/tpu"),
        _ if chip.model.starts_with("HWA910") => Some("huawei.com/Ascend910"),
        _ => None,
    }
}

/// The kind of accelerator that an extended resource counts, judging by its name.
pub(super) fn kind_of(resource: &str) -> Option<ChipKind> {
    let (domain, name) = resource.split_once('/')?;
    if domain == "nvidia.com" {
        // The network operator publishes network cards in this domain too.
        return (matches!(name, "gpu" | "gpu.shared") || name.starts_with("mig-")).then_some(ChipKind::Gpu);
    }
    let name = name.to_lowercase();
    let words: Vec<&str> = name.split(|c: char| !c.is_ascii_alphanumeric()).collect();
    // A virtual Ascend NPU, such as `Ascend910-4c`.
    let is_slice = words.iter().any(|word| word.strip_suffix('c').is_some_and(|cores| cores.parse::<u8>().is_ok()));
    if is_slice || NOT_CHIPS.iter().any(|word| name.contains(word)) {
        return None;
    }
    let has = |start: &str| words.iter().any(|word| word.trim_start_matches('v').starts_with(start));
    let by_name = KINDS.iter().find(|(start, _)| has(start)).map(|(_, kind)| *kind);
    by_name.or_else(|| added_with_platform_name(&dictionary::active(), resource).first().map(|chip| chip.kind))
}

/// Whether a node has accelerators, even if none is allocatable.
pub(super) fn has_accelerators(node: &NodeFacts) -> bool {
    node.capacity.keys().any(|resource| kind_of(resource).is_some())
        || model_labels().any(|label| node.labels.contains_key(label))
}

/// The texts that may name the model of a resource, most specific first.
fn model_names<'a>(resource: &'a str, labels: &'a BTreeMap<String, String>) -> Vec<&'a str> {
    let (domain, name) = resource.split_once('/').unwrap_or_default();
    let by_vendor = MODEL_LABELS.iter().filter(|(of, _)| *of == domain).find_map(|(_, label)| labels.get(*label));
    let by_vendor = by_vendor
        .map(|value| name_from_driver(value))
        .map(|value| value.trim_end_matches("-SHARED").split("-MIG-").next().unwrap_or(value));
    let by_resource = match name.split_once("xilinx_") {
        Some((_, shell)) => shell.split(['_', '-']).next(),
        // Huawei's plugin registers every generation as `Ascend910`.
        None if domain == "nvidia.com" || name == "Ascend910" => None,
        None => Some(name).filter(|name| name.contains(|c: char| c.is_ascii_digit())),
    };
    [labels.get(CHIP_LABEL).map(String::as_str), by_vendor, by_resource].into_iter().flatten().collect()
}

/// The unit of an NVIDIA resource: a chip, a MIG instance, or a share of either.
///
/// Source: NVIDIA's k8s-device-plugin, the labels of GPU feature discovery.
fn nvidia_unit(resource: &str, node: &NodeFacts, chip: &ChipModel) -> Result<Unit, String> {
    let label = |key: &str| node.labels.get(key).map(String::as_str);
    let base = resource.trim_end_matches(".shared");
    let product = label(NVIDIA_PRODUCT).unwrap_or_default();
    // With the strategy `single`, instances are `nvidia.com/gpu` and the product label ends in the profile.
    let single = product.trim_end_matches("-SHARED").split_once("-MIG-").map(|(_, profile)| profile);
    let mut unit = Unit::device(resource, chip);
    if let Some(profile) = base.strip_prefix("nvidia.com/mig-").or(single).or(label(GKE_PARTITION)) {
        let slices = profile.split('g').next().and_then(|slices| slices.parse::<u8>().ok());
        let slices = slices.ok_or_else(|| format!("unknown MIG profile {profile:?}"))?;
        let per_chip = if chip.model == "NVA30" { 4 } else { 7 };
        unit.chip_milli = (u32::from(slices) * 1000).div_ceil(per_chip);
        unit.profile = Some(profile.to_owned());
    }
    let replicas = label(&format!("{base}.replicas")).or(label(GKE_SHARES)).and_then(|text| text.parse::<u32>().ok());
    // If the shares have their own resource, the plain one counts the chips that are not shared.
    let is_exclusive = node.allocatable.get(&format!("{resource}.shared")).is_some_and(|count| *count > 0);
    match replicas.filter(|replicas| *replicas > 1 && !is_exclusive) {
        Some(replicas) => {
            let of = unit.profile.map(|profile| format!("{profile}-")).unwrap_or_default();
            unit.profile = Some(format!("{of}shared-{replicas}"));
            (unit.chip_milli, unit.shared) = ((unit.chip_milli / replicas).max(1), true);
        }
        None if base != resource => return Err(format!("the label {base}.replicas is missing")),
        None => {}
    }
    Ok(unit)
}

/// A model, the note on it if it is generic, and the unit in which it is requested.
type Recognition = (ChipModel, Option<String>, Unit);

/// Recognises accelerators for one pool.
pub(super) struct Recogniser<'a> {
    pub rules: &'a Rules,
    pub catalog: &'a ChipCatalog,
    pub overrides: &'a ChipNames,
    pub pool: &'a str,
}

impl Recogniser<'_> {
    /// A node's accelerators. DRA devices count only if no device plugin offers any, since both may list the same chips.
    pub fn devices(
        &self,
        node: &NodeFacts,
        installed: &Amounts,
        used: &Amounts,
        claimable: Option<&BTreeMap<dra::Selection, dra::Count>>,
    ) -> Devices {
        let mut found = Devices::default();
        let mut resources: Vec<_> = installed.iter().collect();
        let domain = |resource: &str| resource.split('/').next().unwrap_or_default().to_owned();
        // Schedulers for shared GPUs count the same chips again in a domain of their own.
        resources.sort_by_key(|(resource, _)| !MODEL_LABELS.iter().any(|(vendor, _)| *vendor == domain(resource)));
        let mut vendor = None;
        for (resource, total) in resources {
            match self.resource(resource, node) {
                None => found.ignored.push(resource.clone()),
                Some(_) if *vendor.get_or_insert_with(|| domain(resource)) != domain(resource) => {
                    found.problems.push(format!("{resource}: ignored; only one chip model per node is supported"));
                }
                Some(Err(why)) => found.problems.push(format!("{resource}: {why}")),
                Some(Ok((chip, note, unit))) => {
                    let healthy = node.allocatable.get(resource).copied().unwrap_or(0);
                    if healthy < *total {
                        found.problems.push(format!("{resource}: its device plugin offers only {healthy} of {total}"));
                    }
                    let free = healthy.saturating_sub(used.get(resource).copied().unwrap_or(0));
                    found.add(resource, chip, note, (unit, *total, free));
                }
            }
        }
        for (selection, count) in claimable.filter(|_| vendor.is_none()).into_iter().flatten() {
            let names: Vec<&str> =
                node.labels.get(CHIP_LABEL).map(String::as_str).into_iter().chain(selection.model_name()).collect();
            let kind = kind_of(&format!("dra/{}", selection.driver)).unwrap_or(ChipKind::Gpu);
            let accelerator =
                Accelerator { names: &names, resource: &selection.driver, kind, memory_bytes: count.memory_bytes };
            let known = self.catalog.recognise(self.pool, &accelerator);
            let (source, chip_milli) = (Source::Claim(selection.clone()), 1000 / devices_per_chip(&known.chip.model));
            let unit = Unit { source, chip_milli, ..Unit::device("", &known.chip) };
            found.add(&selection.driver, known.chip, known.note, (unit, count.total, count.free));
        }
        found
    }

    /// Returns `None` if the resource is not an accelerator.
    fn resource(&self, resource: &str, node: &NodeFacts) -> Option<Result<Recognition, String>> {
        let is_nvidia = resource.starts_with("nvidia.com/");
        let kind = kind_of(resource);
        let listed = self.table_entry(resource, node).filter(|_| kind.is_some() || !is_nvidia);
        let (chip, note) = match &listed {
            Some((chip, _)) => (chip.clone(), None),
            None => {
                let mut overrides = [self.pool, "*"].into_iter().filter_map(|pool| self.overrides.get(pool));
                let is_named = overrides.any(|names| names.keys().any(|name| name.eq_ignore_ascii_case(resource)));
                let kind = kind.or(is_named.then_some(ChipKind::Gpu))?;
                let is_mig = node.labels.get(NVIDIA_PRODUCT).is_some_and(|product| product.contains("-MIG-"));
                let mebibytes = node.labels.get("nvidia.com/gpu.memory").filter(|_| is_nvidia && !is_mig);
                let memory_bytes =
                    mebibytes.and_then(|text| text.parse::<u32>().ok()).map(|size| u64::from(size) << 20);
                let names = model_names(resource, &node.labels);
                let known =
                    self.catalog.recognise(self.pool, &Accelerator { names: &names, resource, kind, memory_bytes });
                (known.chip, known.note)
            }
        };
        let unit = if is_nvidia { nvidia_unit(resource, node, &chip) } else { Ok(Unit::device(resource, &chip)) };
        Some(unit.map(|unit| {
            // Such a rule file knows neither shares nor the MIG strategy `single`.
            let is_plain = !unit.shared && (unit.profile.is_none() || resource.starts_with("nvidia.com/mig-"));
            (chip, note, listed.filter(|_| is_plain).map_or(unit, |(_, listed)| listed))
        }))
    }

    /// The result of the `device` rule, which an operator's rule file with a `[tables.chips]` has.
    fn table_entry(&self, resource: &str, node: &NodeFacts) -> Option<(ChipModel, Unit)> {
        if !self.rules.has(Direction::North, "device") {
            return None;
        }
        let source = json!({ "resource": resource, "labels": node.labels });
        let converted = self.rules.convert(Direction::North, "device", &source).ok()?;
        let unit = Unit {
            source: Source::Resource(resource.to_owned()),
            chip_milli: converted["chip_milli"].as_u64().and_then(|milli| milli.try_into().ok()).unwrap_or(1000),
            profile: converted["profile"].as_str().map(str::to_owned),
            shared: false,
            in_table: true,
        };
        Some((serde_json::from_value(converted["chip"].clone()).ok()?, unit))
    }
}
