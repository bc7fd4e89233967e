//! The machine's accelerators: detects them, adds them to the pools, and assigns them to runs.
//!
//! An assignment is a [`Grant`] in the run's record, so a restarted node knows which devices are in use. Chips that a
//! pool declares and the machine lacks are only counted: their runs get no device.

pub(super) mod cgroup;
mod detect;
mod grant;
mod listing;
mod options;
pub(super) mod tool;
mod vendor;

pub(crate) use grant::Grant;
pub use options::AcceleratorOptions;

use super::Warning;
use super::known::lock;
use crate::command::devices::ROCR;
use adapter_contract::contract::{AdapterError, RunRequest, chips};
use cpi::dictionary::Dictionary;
use cpi::reason::ReasonCode;
use cpi::resource::{ChipModel, PoolSpec, ServerClass};
use detect::{Detected, Device};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use vendor::Vendor;

/// How long opening the backend waits for the tools. Slower ones finish in the background.
const START_WAIT: Duration = Duration::from_secs(5);
/// The pause before a failed tool is run again. It doubles, because a hung driver can leave unkillable processes.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The findings for each vendor whose tool is installed.
#[derive(Debug, Clone, Default)]
pub(super) struct Accelerators(Arc<Mutex<BTreeMap<Vendor, Result<Detected, Warning>>>>);

impl Accelerators {
    /// Detects the devices. Failed tools are retried until `stop` is cancelled.
    pub async fn detect(options: &AcceleratorOptions, stop: &CancellationToken) -> Self {
        let all = Self::default();
        // Nothing is sent: each task drops its sender after its first attempt.
        let (attempting, mut attempted) = tokio::sync::mpsc::channel::<()>(1);
        for vendor in Vendor::ALL.into_iter().filter(|_| options.detect) {
            let tools = vendor.tools(options);
            let Some(first) = tools.first() else { continue };
            lock(&all.0).insert(vendor, Err(detect::tool_warning(&first.path, "has not responded yet")));
            let (all, options, mut attempting) = (all.clone(), options.clone(), Some(attempting.clone()));
            tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
                for failures in 0_u32.. {
                    let found = detect::detect(vendor, &tools, &options).await;
                    let is_done = found.is_ok();
                    lock(&all.0).insert(vendor, found);
                    drop(attempting.take());
                    if is_done {
                        return;
                    }
                    tokio::time::sleep(RETRY_PAUSE * 2_u32.pow(failures.min(9))).await;
                }
            }));
        }
        drop(attempting);
        let _ = tokio::time::timeout(START_WAIT, attempted.recv()).await;
        all
    }

    /// Each model with its reported name and number of devices, the most numerous first.
    fn models(&self) -> Vec<(ChipModel, String, u64)> {
        let mut models = BTreeMap::new();
        for device in lock(&self.0).values().flatten().flat_map(|found| &found.devices) {
            models.entry(device.chip.clone()).or_insert_with(|| (device.name.clone(), 0)).1 += 1;
        }
        let mut models: Vec<_> = models.into_iter().map(|(chip, (name, count))| (chip, name, count)).collect();
        models.sort_by_key(|(.., count)| std::cmp::Reverse(*count));
        models
    }

    /// The pools as they are offered: unless a class declares chips, the first class of one server gets the most
    /// numerous model.
    pub fn offer(&self, mut pools: Vec<PoolSpec>) -> Vec<PoolSpec> {
        if classes(&pools).all(|class| class.chip.is_none())
            && let Some((chip, _, count)) = self.models().into_iter().next()
            && let Some(class) = pools.iter_mut().flat_map(|pool| &mut pool.classes).find(|class| class.servers == 1)
        {
            (class.chip, class.per_server.chip_milli) = (Some(chip), count * 1000);
        }
        pools
    }

    /// Health notes: the devices, and where the offered `pools` differ from them.
    pub fn notes(&self, pools: &[PoolSpec]) -> Vec<String> {
        let mut notes = Vec::new();
        for found in lock(&self.0).values() {
            let warnings = found.as_ref().map_or_else(std::slice::from_ref, |found| found.warnings.as_slice());
            notes.extend(warnings.iter().map(Warning::to_string));
        }
        let mut offered: BTreeMap<&str, u64> = BTreeMap::new();
        for (chip, class) in classes(pools).filter_map(|class| Some((class.chip.as_ref()?, class))) {
            let sum = offered.entry(&chip.model).or_default();
            *sum = sum.saturating_add(class.per_server.chip_milli.saturating_mul(u64::from(class.servers)));
        }
        let models = self.models();
        for (ChipModel { model, kind }, name, count) in &models {
            notes.push(format!("accelerators: {count} x {name} ({model})"));
            let fix = format!(
                "give a class of one server `chip = {{ model = \"{model}\", kind = \"{}\" }}` and `chip_milli = {count}000`",
                kind.code()
            );
            let problem = match offered.remove(model.as_str()) {
                None => format!("no pool offers the {count} x {name}"),
                Some(milli) if milli > count * 1000 => {
                    format!("the pools declare {} x {model} of {count}", chips(milli))
                }
                Some(_) => continue,
            };
            notes.push(Warning::new(problem, fix).to_string());
        }
        for model in offered.keys().filter(|_| !models.is_empty()) {
            let problem = format!("the declared chip {model} was not detected, so its runs get no device");
            notes.push(Warning::new(problem, "declare a detected model, or map its name in `chip_models`").to_string());
        }
        notes
    }

    /// Assigns devices to a run in the offered `pools`. `taken` holds the shares of the runs that have not ended.
    pub fn assign<'a>(
        &self,
        pools: &[PoolSpec],
        request: &RunRequest,
        taken: impl Iterator<Item = (&'a String, &'a u64)>,
        has_own_dev: bool,
    ) -> Result<Grant, AdapterError> {
        let vendors = lock(&self.0);
        let mut grant = Grant::default();
        if vendors.is_empty() {
            return Ok(grant);
        }
        let mut in_pool = pools.iter().filter(|pool| pool.name == request.pool).flat_map(|pool| &pool.classes);
        let chip = in_pool.find(|class| class.name == request.class).and_then(|class| class.chip.as_ref());
        // Unset the other vendors' variables instead of emptying them: HIP also obeys CUDA's.
        let names = Vendor::ALL.into_iter().flat_map(|vendor| vendor.variables(&[], true));
        grant.variables = names.map(|(name, _)| name).chain([ROCR]).map(|name| (name.to_owned(), None)).collect();
        let set = |(name, value): (&str, String)| (name.to_owned(), Some(value));
        let model = chip.filter(|_| request.need.chip_milli > 0).map(|chip| chip.model.as_str());
        for (vendor, found) in vendors.iter() {
            let Some(model) = model else { break };
            let found = match found {
                Ok(found) => found,
                Err(failure) if is_made_by(model, *vendor) => {
                    return Err(AdapterError::passing(ReasonCode::AdapterDown, failure.problem.clone()));
                }
                Err(_) => continue,
            };
            let devices: Vec<&Device> = found.devices.iter().filter(|device| device.chip.model == model).collect();
            if devices.is_empty() {
                continue;
            }
            let mut used = vec![0; devices.len()];
            for (id, milli) in taken {
                if let Some(index) = devices.iter().position(|device| device.id == *id) {
                    used[index] += milli;
                }
            }
            let shares = grant::choose(&used, request.need.chip_milli).ok_or_else(|| {
                let why = format!("{} x {model} are not free on this machine", chips(request.need.chip_milli));
                AdapterError::passing(ReasonCode::NoCapacityNow, why)
            })?;
            let ids: Vec<&str> = shares.keys().map(|index| devices[*index].id.as_str()).collect();
            grant.variables.extend(vendor.variables(&ids, has_own_dev).into_iter().map(set));
            grant.shares = shares.iter().map(|(index, milli)| (devices[*index].id.clone(), *milli)).collect();
            grant.nodes =
                shares.keys().map(|index| &devices[*index].node).chain(&found.control_nodes).cloned().collect();
            grant.readable = vendor.readable();
            grant.driver_files.clone_from(&found.driver_files);
            grant.search_paths =
                vendor.search_paths().iter().map(|(name, dir)| (name.to_string(), dir.to_string())).collect();
            return Ok(grant);
        }
        grant.variables.extend(vendors.keys().flat_map(|vendor| vendor.variables(&[], true)).map(set));
        Ok(grant)
    }
}

fn classes(pools: &[PoolSpec]) -> impl Iterator<Item = &ServerClass> {
    pools.iter().flat_map(|pool| &pool.classes)
}

/// A model that is generic or that the dictionary lacks may be any vendor's.
fn is_made_by(model: &str, vendor: Vendor) -> bool {
    Dictionary::latest()
        .chips
        .get(model)
        .is_none_or(|chip| chip.vendor == vendor.name() || model == cpi::dictionary::generic_model(chip.kind))
}
