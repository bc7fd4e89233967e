//! Chooses a flavour for a resource request. The cloud's operator defines the flavours; this adapter creates none.

use super::cloud::{Cloud, CloudError};
use super::keystone::Service;
use super::nova::ServerFlavour;
use super::parts::{Accelerators, Parts, PartsError};
use adapter_contract::contract::AdapterError;
use adapter_rules::Rules;
use cpi::reason::ReasonCode;
use cpi::resource::{ChipModel, Quantity};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long the flavour list is cached.
const FLAVOURS_TTL: Duration = Duration::from_secs(60);
/// Page size for listing flavours.
const PAGE: usize = 500;

/// A flavour in the standard model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Flavour {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) has: Quantity,
    pub(super) chips: Option<Accelerators>,
}

#[derive(Deserialize)]
struct Flavours {
    flavors: Vec<NovaFlavour>,
}

#[derive(Deserialize)]
struct NovaFlavour {
    id: String,
    name: String,
    vcpus: u64,
    ram: u64,
    disk: u64,
    #[serde(rename = "OS-FLV-EXT-DATA:ephemeral", default)]
    ephemeral: u64,
    #[serde(rename = "OS-FLV-DISABLED:disabled", default)]
    disabled: bool,
    #[serde(default)]
    extra_specs: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Profiles {
    device_profiles: Vec<Profile>,
}

#[derive(Deserialize)]
struct Profile {
    name: String,
    groups: Vec<BTreeMap<String, String>>,
}

/// The flavours that map to the standard model, with notes on those that do not.
#[derive(Default)]
pub(super) struct FlavourList {
    flavours: Vec<Flavour>,
    profiles: BTreeMap<String, Parts>,
    notes: Vec<String>,
}

/// Caches the flavour list.
#[derive(Default)]
pub(super) struct FlavourCache {
    list: Mutex<Option<(Instant, Arc<FlavourList>)>>,
}

/// Parses `resources:CLASS` and `trait:NAME = required` from extra specs or a device profile group.
fn asked(specs: &BTreeMap<String, String>) -> (BTreeMap<String, u64>, Vec<String>) {
    let resources = specs.iter().filter_map(|(name, value)| {
        // Flavours number their groups, as in `resources1:VGPU`.
        let (kind, class) = name.split_once(':')?;
        kind.strip_prefix("resources")?.chars().all(|c| c.is_ascii_digit()).then_some(())?;
        Some((class.to_owned(), value.parse::<u64>().ok()?))
    });
    let mut sums: BTreeMap<String, u64> = BTreeMap::new();
    for (class, count) in resources {
        *sums.entry(class).or_default() += count;
    }
    let traits = specs.iter().filter_map(|(name, value)| {
        let (kind, wanted) = name.split_once(':')?;
        (kind.starts_with("trait") && value == "required").then(|| wanted.to_owned())
    });
    (sums, traits.collect())
}

impl FlavourCache {
    /// Notes on what was skipped at the last refresh.
    pub(super) fn notes(&self) -> Vec<String> {
        let list = self.list.lock().unwrap_or_else(PoisonError::into_inner);
        list.as_ref().map(|(_, list)| list.notes.clone()).unwrap_or_default()
    }

    /// The flavour list, at most a minute old.
    pub(super) async fn list(&self, cloud: &Cloud) -> Result<Arc<FlavourList>, CloudError> {
        if let Some((at, list)) = &*self.list.lock().unwrap_or_else(PoisonError::into_inner)
            && at.elapsed() < FLAVOURS_TTL
        {
            return Ok(Arc::clone(list));
        }
        let list = Arc::new(FlavourList::read(cloud).await?);
        *self.list.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), Arc::clone(&list)));
        Ok(list)
    }
}

impl FlavourList {
    async fn read(cloud: &Cloud) -> Result<Self, CloudError> {
        let mut list = Self::default();
        let rules = cloud.rules("");
        if cloud.has(Service::Accelerator).await? {
            let response: Profiles = cloud.get(Service::Accelerator, "/device_profiles").await?;
            for profile in response.device_profiles {
                let mut all = Parts::default();
                let mut wrong = None;
                for group in &profile.groups {
                    let (resources, traits) = asked(group);
                    match Parts::of_resources(&rules, &resources, &traits) {
                        Ok(parts) => all.add(&parts),
                        Err(error) => wrong = Some(error),
                    }
                }
                match wrong {
                    None => drop(list.profiles.insert(profile.name, all)),
                    Some(error) => list.notes.push(format!("device profile {}: {error}", profile.name)),
                }
            }
        }
        let mut marker = String::new();
        loop {
            let path = format!("/flavors/detail?limit={PAGE}{marker}");
            let page: Flavours = cloud.get(Service::Compute, &path).await?;
            marker = page.flavors.last().map(|last| format!("&marker={}", last.id)).unwrap_or_default();
            let whole = page.flavors.len() == PAGE;
            for flavor in page.flavors.into_iter().filter(|flavor| !flavor.disabled) {
                let numbers = json!({
                    "vcpus": flavor.vcpus, "ram": flavor.ram, "disk": flavor.disk, "ephemeral": flavor.ephemeral,
                });
                let parts = list.parts(&rules, &numbers, &flavor.extra_specs);
                match parts.and_then(|parts| Ok((parts.quantity(), parts.accelerators()?))) {
                    Ok((has, chips)) => {
                        list.flavours.push(Flavour { id: flavor.id, name: flavor.name, has, chips });
                    }
                    Err(error) => list.notes.push(format!("flavour {}: {error}", flavor.name)),
                }
            }
            if !whole {
                return Ok(list);
            }
        }
    }

    fn parts(&self, rules: &Rules, numbers: &Value, specs: &BTreeMap<String, String>) -> Result<Parts, PartsError> {
        let mut parts = Parts::of_flavour(rules, numbers)?;
        let (mut resources, traits) = asked(specs);
        // These override the flavour's own fields; the rules would count them twice.
        for class in ["VCPU", "MEMORY_MB", "DISK_GB"] {
            resources.remove(class);
        }
        if !resources.is_empty() {
            parts.add(&Parts::of_resources(rules, &resources, &traits)?);
        }
        if let Some(name) = specs.get("accel:device_profile") {
            let unknown = || PartsError::Result { section: "resources", what: format!("no device profile {name}") };
            parts.add(self.profiles.get(name).ok_or_else(unknown)?);
        }
        Ok(parts)
    }

    pub(super) fn of_name(&self, name: &str) -> Option<&Flavour> {
        self.flavours.iter().find(|flavour| flavour.name == name)
    }

    /// A server's resources, according to its embedded flavour.
    pub(super) fn has(&self, cloud: &Cloud, flavour: &ServerFlavour) -> Result<Quantity, PartsError> {
        let numbers = json!({
            "vcpus": flavour.vcpus, "ram": flavour.ram, "disk": flavour.disk, "ephemeral": flavour.ephemeral,
        });
        Ok(self.parts(&cloud.rules(""), &numbers, &flavour.extra_specs)?.quantity())
    }

    /// The smallest flavour that fits `need`, with accelerators of model `chip` if any are needed. A fractional chip
    /// request must match exactly; it is never rounded up.
    pub(super) fn choose(&self, need: &Quantity, chip: Option<&ChipModel>) -> Result<&Flavour, AdapterError> {
        let of_chip = |flavour: &&Flavour| match (&flavour.chips, chip) {
            (None, _) => need.chip_milli == 0,
            (Some(_), None) => false,
            (Some(chips), Some(chip)) => {
                need.chip_milli > 0
                    && chips.kind == chip.kind
                    && chips.model.as_ref().is_none_or(|model| *model == chip.model)
            }
        };
        let kind = self.flavours.iter().filter(of_chip);
        let whole = need.chip_milli.is_multiple_of(1000);
        let exact = |flavour: &&Flavour| whole || flavour.has.chip_milli == need.chip_milli;
        let fitting = kind.clone().filter(exact).filter(|flavour| flavour.has.fits(need));
        let size = |flavour: &&Flavour| {
            let has = &flavour.has;
            (has.chip_milli, has.memory_bytes, has.cpu_milli, has.storage_bytes, flavour.name.clone())
        };
        if let Some(found) = fitting.min_by_key(size) {
            return Ok(found);
        }
        if kind.clone().next().is_none() {
            let what = chip.map_or("accelerators".to_owned(), |chip| chip.model.clone());
            let (code, why) = if need.chip_milli > 0 {
                (ReasonCode::ChipUnavailable, format!("no flavour has {what}"))
            } else {
                (ReasonCode::ShapeTooLarge, "the project has no flavour without accelerators".to_owned())
            };
            return Err(AdapterError::fatal(code, why));
        }
        if !whole {
            let why = format!("no flavour has {} thousandths of a chip: request whole chips", need.chip_milli);
            return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why));
        }
        Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, format!("no flavour is large enough for {need:?}")))
    }
}
