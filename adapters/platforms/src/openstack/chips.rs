//! Decides which devices are accelerators, and which model a flavour gets on the cloud's hosts.
//!
//! Placement and PCI aliases also describe disks and network cards, so a device counts as an accelerator only if its
//! resource class or alias shows that it is one.

use super::parts::Device;
use adapter_contract::chips::{Accelerator, ChipCatalog, ChipNames};
use adapter_contract::dictionary::NameCache;
use cpi::dictionary::{ChipName, generic_model};
use cpi::resource::{ChipKind, ChipModel, PoolSpec};
use std::collections::BTreeSet;

/// The resource class of virtual GPUs.
const VGPU: &str = "VGPU";

/// Words and PCI vendor ids that mark a resource class or an alias as an accelerator.
#[rustfmt::skip]
const MARKS: &[(&str, ChipKind)] = &[
    ("GPU", ChipKind::Gpu), ("PGPU", ChipKind::Gpu), (VGPU, ChipKind::Gpu), ("NVIDIA", ChipKind::Gpu),
    ("10DE", ChipKind::Gpu), ("1002", ChipKind::Gpu), ("NPU", ChipKind::Npu), ("ASCEND", ChipKind::Npu),
    ("1DA3", ChipKind::Npu), ("CABC", ChipKind::Npu), ("TPU", ChipKind::Tpu), ("DCU", ChipKind::Dcu),
    ("FPGA", ChipKind::Fpg), ("10EE", ChipKind::Fpg),
];

/// Devices that are accelerators of one model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Identified {
    pub(super) device: Device,
    /// The model, or the generic model of its kind.
    pub(super) chip: ChipModel,
    /// Why the model is generic.
    pub(super) note: Option<String>,
    /// Whether the device's own names determine the model.
    is_named: bool,
    /// The models that its names can mean.
    candidates: BTreeSet<ChipModel>,
}

/// Accelerators that some host has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Installed {
    resource: String,
    is_alias: bool,
    chip: ChipModel,
    candidates: BTreeSet<ChipModel>,
    /// The custom traits of the host's whole provider tree.
    traits: BTreeSet<String>,
}

impl Identified {
    pub(super) fn installed(&self, traits: &BTreeSet<String>) -> Installed {
        Installed {
            resource: self.device.resource.clone(),
            is_alias: self.device.is_alias,
            chip: self.chip.clone(),
            candidates: self.candidates.clone(),
            traits: traits.clone(),
        }
    }

    /// The model that a flavour with this request gets. `None` if Nova could choose among several, or finds none.
    pub(super) fn model_on<'a>(&'a self, installed: &'a BTreeSet<Installed>) -> Option<&'a ChipModel> {
        let eligible = || installed.iter().filter(|host| host.traits.is_superset(&self.device.traits));
        let same = eligible().filter(|host| host.resource == self.device.resource);
        let mut models: BTreeSet<&ChipModel> = same.map(|host| &host.chip).collect();
        if models.len() != 1 && self.is_named {
            return Some(&self.chip);
        }
        if models.is_empty() && self.device.is_alias {
            // Only Nova's configuration links an alias to a resource class, so infer the possible links from the names.
            let can_be = |host: &&Installed| {
                let is_generic = host.chip.model == generic_model(host.chip.kind);
                let is_candidate = self.candidates.is_empty()
                    || self.candidates.contains(&host.chip)
                    || (is_generic && !self.candidates.is_disjoint(&host.candidates));
                is_candidate && host.chip.kind == self.chip.kind && !host.is_alias && host.resource != VGPU
            };
            models = eligible().filter(can_be).map(|host| &host.chip).collect();
        }
        models.first().copied().filter(|_| models.len() == 1)
    }
}

/// Recognises the accelerators among devices.
pub(super) struct Chips {
    catalog: ChipCatalog,
    /// The names that `chip_names` has for any pool.
    overridden: Vec<ChipName>,
    meanings: NameCache<Vec<ChipModel>>,
}

impl Chips {
    pub(super) fn new(names: &ChipNames, pools: &[PoolSpec]) -> Result<Self, String> {
        let overridden = names.values().flat_map(|names| names.keys()).map(|name| ChipName::new(name)).collect();
        Ok(Self { catalog: ChipCatalog::new(names, pools)?, overridden, meanings: NameCache::default() })
    }

    /// The accelerators among `devices`, summed by resource and model. The first is the one to offer: a known model
    /// comes before an unknown one, such as an NVSwitch or a card's audio function, and then the most numerous.
    pub(super) fn accelerators(&self, pool: &str, devices: &[Device]) -> Vec<Identified> {
        let mut all: Vec<Identified> = Vec::new();
        for found in devices.iter().filter_map(|device| self.identify(pool, device)) {
            let same =
                |known: &&mut Identified| known.chip == found.chip && known.device.resource == found.device.resource;
            match all.iter_mut().find(same) {
                Some(known) => {
                    known.device.milli = known.device.milli.saturating_add(found.device.milli);
                    known.device.used_milli = known.device.used_milli.saturating_add(found.device.used_milli);
                }
                None => all.push(found),
            }
        }
        all.sort_by_key(|found| {
            let is_unknown = found.note.is_some() && found.candidates.is_empty();
            (found.chip.kind == ChipKind::Dpu, is_unknown, std::cmp::Reverse(found.device.milli))
        });
        all
    }

    fn identify(&self, pool: &str, device: &Device) -> Option<Identified> {
        let resource = device.resource.as_str();
        let is_virtual = resource == VGPU;
        let own_name = self.model_name(resource).filter(|_| device.kind.is_none() && !is_virtual);
        let kind = device.kind.or_else(|| marked_kind(resource)).or_else(|| {
            // The catalogue replaces this kind with that of an override.
            own_name.map(|name| self.meanings(name).first().map_or(ChipKind::Gpu, |chip| chip.kind))
        })?;
        // A virtual GPU is a slice of a card, so a trait that names the card does not make it that model.
        let counts = |name: &&String| !is_virtual || name.starts_with("CUSTOM_GPU_") || self.is_overridden(name);
        let mut names: Vec<&str> = own_name.into_iter().collect();
        names.extend(device.traits.iter().filter(counts).filter_map(|name| self.model_name(name)));
        names.extend(device.models.iter().map(String::as_str));
        if own_name.is_none() && resource.starts_with("CUSTOM_PCI_") {
            names.push(resource);
        }
        let found = self.catalog.recognise(pool, &Accelerator { names: &names, resource, kind, memory_bytes: None });
        Some(Identified {
            device: device.clone(),
            is_named: !names.is_empty() && found.note.is_none(),
            candidates: names.iter().flat_map(|name| self.meanings(name)).collect(),
            chip: found.chip,
            note: found.note,
        })
    }

    /// The part of a trait, resource class or alias that `chip_names` or the dictionary knows.
    fn model_name<'a>(&self, text: &'a str) -> Option<&'a str> {
        let bare = text.strip_prefix("CUSTOM_").unwrap_or(text);
        let model = ["PCI_", "PGPU_", "FPGA_"].iter().find_map(|prefix| bare.strip_prefix(prefix)).unwrap_or(bare);
        [text, bare, model].into_iter().find(|name| self.is_overridden(name) || !self.meanings(name).is_empty())
    }

    fn is_overridden(&self, name: &str) -> bool {
        !self.overridden.is_empty() && self.overridden.contains(&ChipName::new(name))
    }

    fn meanings(&self, name: &str) -> Vec<ChipModel> {
        self.meanings.get(name, |dictionary| {
            let chips = dictionary.recognise_reported(name);
            chips.into_iter().map(|chip| ChipModel { model: chip.code.code.clone(), kind: chip.kind }).collect()
        })
    }
}

fn marked_kind(resource: &str) -> Option<ChipKind> {
    let name = resource.to_ascii_uppercase();
    // Of a PCI id, only the vendor counts.
    let (name, words) = name.strip_prefix("CUSTOM_PCI_").map_or((name.as_str(), usize::MAX), |id| (id, 1));
    let mut words = name.split(|c: char| !c.is_ascii_alphanumeric()).take(words);
    words.find_map(|word| MARKS.iter().find(|(mark, _)| *mark == word)).map(|(_, kind)| *kind)
}

/// The note for a device that is not known to be an accelerator. `effect` says what follows from that.
pub(super) fn unknown_device(resource: &str, effect: &str) -> String {
    format!(
        "{resource:?} is not a known accelerator, so {effect}. If it is one, add to the pool: \
         chip_names = {{ {resource:?} = \"MODEL\" }}"
    )
}
