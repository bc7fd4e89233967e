//! Decides which chip model an accelerator is, the same way for every backend.
//!
//! The pool's `chip_names` take precedence over the dictionary. An accelerator that is still unknown or ambiguous
//! becomes the generic model of its kind, so that its server stays in the inventory and is never taken for a CPU server.

mod devices;
mod models;

pub use devices::{OPEN_SCRIPT, OpenReport, devices_per_chip, is_shareable, name_from_driver};
pub use models::model_code;
pub use models::{added_with_platform_name, check_model, suspect_model};

use crate::dictionary::{self, NameCache};
use cpi::dictionary::{Chip, ChipName, generic_model};
use cpi::resource::{ChipKind, ChipModel, PoolSpec};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The key of [`ChipNames`] that applies to every pool.
pub const ALL_POOLS: &str = "*";

/// Overrides: by pool, the platform's name for an accelerator, and the model that it means.
pub type ChipNames = BTreeMap<String, BTreeMap<String, String>>;

/// What a platform reports about one kind of accelerator in a server.
#[derive(Debug, Clone, Copy)]
pub struct Accelerator<'a> {
    /// Texts that may name the model, most specific first: a product label, a GRES type, a PCI id.
    pub names: &'a [&'a str],
    /// The resource that jobs request, such as `gpu`, `nvidia.com/gpu` or `VGPU`. A few name a model, such as
    /// `huawei.com/Ascend910B3`; the others get one only from an override.
    pub resource: &'a str,
    /// The kind to assume if the model is unknown.
    pub kind: ChipKind,
    /// The memory of one chip, if the platform reports it.
    pub memory_bytes: Option<u64>,
}

/// The model of an accelerator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recognised {
    /// The model, or the generic model of its kind.
    pub chip: ChipModel,
    /// Why the model is generic, and the line to add to the configuration. For the adapter's health.
    pub note: Option<String>,
}

/// Recognises accelerators with the federation's dictionary and a plugin's overrides.
#[derive(Debug, Default)]
pub struct ChipCatalog {
    overrides: BTreeMap<String, Vec<(ChipName, String)>>,
    /// The models that the pools' declared classes name.
    declared: BTreeMap<String, Vec<ChipModel>>,
    matches: NameCache<Vec<Chip>>,
}

impl ChipCatalog {
    /// Fails, with a message for the operator, if an override does not name exactly one model.
    pub fn new(names: &ChipNames, pools: &[PoolSpec]) -> Result<Self, String> {
        let mut catalog = Self::default();
        for pool in pools {
            let mut chips: Vec<ChipModel> = pool.classes.iter().filter_map(|class| class.chip.clone()).collect();
            chips.sort();
            chips.dedup();
            catalog.declared.insert(pool.name.clone(), chips);
        }
        for (pool, names) in names {
            for (name, model) in names {
                let code = model_code(model).map_err(|why| format!("chip_names: {name:?} of pool {pool}: {why}"))?;
                if ChipName::new(name) == ChipName::new("") {
                    return Err(format!("chip_names: {name:?} of pool {pool} is not a name"));
                }
                catalog.overrides.entry(pool.clone()).or_default().push((ChipName::new(name), code));
            }
        }
        Ok(catalog)
    }

    /// The model of an accelerator in `pool`.
    ///
    /// A family name such as `A100` is narrowed by the other names, the memory size and the pool's declared classes. An
    /// accelerator without any name is the pool's declared model, if it declares only one of that kind.
    pub fn recognise(&self, pool: &str, accelerator: &Accelerator<'_>) -> Recognised {
        let known = |chip| Recognised { chip, note: None };
        let Accelerator { resource, kind, memory_bytes, .. } = *accelerator;
        let names = || accelerator.names.iter().map(|name| name.trim()).filter(|name| !name.is_empty());
        if let Some(chip) = names().find_map(|name| self.overridden(pool, name, kind)) {
            return known(chip);
        }
        let declared = self.declared.get(pool).map_or(&[][..], Vec::as_slice);
        // A declared model counts by its code even if the dictionary lacks it.
        if let Some(chip) = declared.iter().find(|chip| names().any(|name| name.eq_ignore_ascii_case(&chip.model))) {
            return known(chip.clone());
        }
        let mut candidates = self.candidates(names());
        let of_resource = self.overridden(pool, resource, kind);
        if of_resource.is_none() {
            candidates = self.candidates(names().chain([resource]));
        }
        narrow(&mut candidates, |chip| has_memory(chip, memory_bytes));
        let is_possible = |chip: &ChipModel| candidates.is_empty() || candidates.iter().any(|c| model_of(c) == *chip);
        if let Some(chip) = of_resource.filter(is_possible) {
            return known(chip);
        }
        narrow(&mut candidates, |chip| declared.contains(&model_of(chip)));
        if let [chip] = &candidates[..] {
            let generic = ChipModel { model: generic_model(chip.kind), kind: chip.kind };
            let stays_generic =
                declared.contains(&generic) && !declared.contains(&model_of(chip)) && chip.was_generic();
            return known(if stays_generic { generic } else { model_of(chip) });
        }
        let possible: Vec<&ChipModel> = declared.iter().filter(|chip| can_be(accelerator, chip)).collect();
        if let ([chip], None, []) = (&possible[..], names().next(), &candidates[..]) {
            return known((*chip).clone());
        }
        let kind = candidates.first().map_or(kind, |chip| chip.kind);
        let chip = ChipModel { model: generic_model(kind), kind };
        let note = unknown_note(pool, names().next().unwrap_or(resource), &chip, &candidates);
        Recognised { chip, note: Some(note) }
    }

    /// The models that the first known name can mean, narrowed by the later names.
    fn candidates<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<Chip> {
        let mut candidates: Vec<Chip> = Vec::new();
        for matches in names.map(|name| self.matches(name)) {
            if candidates.is_empty() {
                candidates = matches;
            } else {
                narrow(&mut candidates, |chip| matches.contains(chip));
            }
        }
        candidates
    }

    fn overridden(&self, pool: &str, name: &str, kind: ChipKind) -> Option<ChipModel> {
        let name = ChipName::new(name);
        let mut lines = [pool, ALL_POOLS].into_iter().filter_map(|pool| self.overrides.get(pool)).flatten();
        let (_, code) = lines.find(|(known, _)| *known == name)?;
        let kind = dictionary::active().chips.get(code).map_or(kind, |chip| chip.kind);
        Some(ChipModel { model: code.clone(), kind })
    }

    /// The accelerators in the dictionary that `name` can mean.
    fn matches(&self, name: &str) -> Vec<Chip> {
        self.matches.get(name, |dictionary| {
            let mut chips = dictionary.recognise_reported(name);
            if chips.is_empty() {
                chips = added_with_platform_name(dictionary, name);
            }
            chips.into_iter().cloned().collect()
        })
    }
}

fn unknown_note(pool: &str, name: &str, generic: &ChipModel, candidates: &[Chip]) -> String {
    let (problem, choices) = if candidates.is_empty() {
        ("names no known model".to_owned(), "`causeway dict get chips` lists the models")
    } else {
        (format!("can be {}", codes(candidates)), "MODEL is one of those")
    };
    format!(
        "pool {pool}: accelerator {name:?} {problem}, and is offered as {}. Add to the pool: \
         chip_names = {{ {name:?} = \"MODEL\" }} ({choices})",
        generic.model
    )
}

/// Whether the chip has the reported memory, if that is known. Drivers report a few percent less than the data sheet.
fn has_memory(chip: &Chip, reported: Option<u64>) -> bool {
    chip.memory_bytes.zip(reported).is_none_or(|(bytes, reported)| bytes.abs_diff(reported) < bytes / 8)
}

/// Whether an accelerator without a name can be a declared model, by its kind, its memory and the vendor's domain in a
/// Kubernetes resource.
fn can_be(accelerator: &Accelerator<'_>, declared: &ChipModel) -> bool {
    let domain = |resource: &str| resource.split_once('/').map(|(domain, _)| domain.to_owned());
    let dictionary = dictionary::active();
    let serves = |chip: &Chip| chip.platforms.kubernetes.iter().any(|own| domain(own) == domain(accelerator.resource));
    let agrees = |chip: &Chip| {
        let is_of_another_vendor =
            !chip.platforms.kubernetes.is_empty() && !serves(chip) && dictionary.chips.iter().any(serves);
        !is_of_another_vendor && has_memory(chip, accelerator.memory_bytes)
    };
    declared.kind == accelerator.kind && dictionary.chips.get(&declared.model).is_none_or(agrees)
}

/// Keeps the candidates that satisfy `keep`, unless none does.
fn narrow(candidates: &mut Vec<Chip>, keep: impl Fn(&Chip) -> bool) {
    if candidates.iter().any(&keep) {
        candidates.retain(keep);
    }
}

fn model_of(chip: &Chip) -> ChipModel {
    ChipModel { model: chip.code.code.clone(), kind: chip.kind }
}

fn codes<'a>(chips: impl IntoIterator<Item = &'a Chip>) -> String {
    chips.into_iter().map(|chip| chip.code.code.as_str()).collect::<Vec<_>>().join(" or ")
}

#[cfg(test)]
mod tests;
