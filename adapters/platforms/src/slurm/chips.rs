//! Recognises the chip behind a GRES, from its type, the node's features and the configured `chip_names`.

use super::gres::Gres;
use adapter_contract::chips::{Accelerator, ChipCatalog, ChipNames, Recognised, added_with_platform_name};
use adapter_contract::contract::AdapterError;
use adapter_contract::dictionary::{self, NameCache};
use cpi::dictionary::ChipName;
use cpi::reason::ReasonCode;
use cpi::resource::{ChipKind, PoolSpec};

/// GRES that share out GPUs which the node also lists as `gpu`.
const SHARES: [&str; 2] = ["shard", "mps"];

#[derive(Default)]
pub(super) struct Chips {
    catalog: ChipCatalog,
    overridden: Vec<ChipName>,
    names_a_chip: NameCache<bool>,
}

impl Chips {
    pub fn new(names: &ChipNames, pools: &[PoolSpec]) -> Result<Self, AdapterError> {
        let catalog = ChipCatalog::new(names, pools)
            .map_err(|why| AdapterError::fatal(ReasonCode::InvalidTask, format!("config: {why}")))?;
        let overridden = names.values().flat_map(|names| names.keys()).map(|name| ChipName::new(name)).collect();
        Ok(Self { catalog, overridden, names_a_chip: NameCache::default() })
    }

    /// Whether `text` is in `chip_names` or can mean an accelerator in the dictionary.
    fn names_a_chip(&self, text: &str) -> bool {
        self.names_a_chip.get(text, |dictionary| {
            self.overridden.contains(&ChipName::new(text))
                || dictionary.recognise_chip(text).iter().any(|chip| chip.kind != ChipKind::Cpu)
                || !added_with_platform_name(dictionary, text).is_empty()
        })
    }

    /// Whether a GRES whose name the rules do not list is an accelerator all the same, such as `mlu:mlu590:8`.
    pub fn is_accelerator(&self, gres: &Gres) -> bool {
        !SHARES.contains(&gres.name.as_str())
            && [gres.name.as_str(), gres.chip_and_profile().0].into_iter().any(|text| self.names_a_chip(text))
    }

    /// The model of an accelerator. Features that name a chip stand in for a missing type, and features such as `80gb`
    /// narrow a family.
    pub fn recognise(&self, pool: &str, gres: &Gres, kind: ChipKind, features: &[&str]) -> Recognised {
        // A class's name, such as `nva100s80-8`, starts with its model.
        let of_class = |feature: &&str| {
            let code = feature.split_once('-')?.0.to_uppercase();
            dictionary::active().chips.get(&code).is_some().then_some(code)
        };
        let features = || features.iter().filter(|feature| !feature.is_empty() && **feature != gres.name);
        let hints = features().map(|feature| (*feature).to_owned()).chain(features().filter_map(of_class));
        let gres_type = Some(gres.chip_and_profile().0.to_owned()).filter(|text| !text.is_empty());
        let mut names: Vec<String> =
            gres_type.into_iter().chain(hints.filter(|hint| self.names_a_chip(hint))).collect();
        if let Some(family) = names.first().cloned() {
            let narrower = features().map(|feature| format!("{family} {feature}"));
            names.extend(narrower.filter(|name| self.names_a_chip(name)));
        }
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        self.catalog.recognise(pool, &Accelerator { names: &names, resource: &gres.name, kind, memory_bytes: None })
    }
}
