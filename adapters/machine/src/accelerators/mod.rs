//! The machine's accelerators: detects and checks them, adds them to the pools, and assigns them to runs.
//!
//! An assignment is a [`Grant`] in the run's record, so a restarted node knows which devices are in use. Chips that a
//! pool declares and the machine lacks are not offered if [`DeviceOptions::required`] is set. Otherwise they are only
//! counted, and their runs get no device.

mod ascend_ports;
mod cdi;
pub mod cgroup;
mod checks;
mod cuda;
mod described;
mod detect;
mod fabric;
mod grant;
mod health;
mod options;
mod readings;
mod reload;
pub mod tool;
mod vendor;
pub mod visibility;

pub use cdi::cdi_device_names;
pub use grant::Grant;
pub use options::{AcceleratorOptions, DeviceOptions};
pub use readings::{ChipReader, ChipReading};
pub use reload::ChipsFile;

use crate::network::Network;
use crate::warning::Warning;
use adapter_contract::contract::{AdapterError, RunRequest, chips};
use adapter_contract::gang::RANKS_VARIABLE;
use adapter_contract::host::{ChipReport, HostReport};
use adapter_contract::limits::PoolLimits;
use adapter_contract::sync::lock;
use adapter_contract::usage::ChipSample;
use adapter_contract::{CONFINED_CHIPS_VARIABLE, dictionary};
use checks::Checks;
use cpi::dictionary::generic_model;
use cpi::reason::ReasonCode;
use cpi::resource::{ChipModel, PoolSpec, ServerClass};
use detect::{Detected, Device};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use vendor::{Tool, Vendor};
use visibility::ROCR;

/// How long opening the backend waits for the tools. Slower ones finish in the background.
const START_WAIT: Duration = Duration::from_secs(5);

/// The parts of `/sys` that drivers' libraries read. Before 2.23, NCCL finds GPUDirect RDMA only by the last.
const SYSFS: [&str; 6] =
    ["/sys/bus", "/sys/class", "/sys/dev", "/sys/devices", "/sys/module", "/sys/kernel/mm/memory_peers"];
/// Lists a run's device nodes, separated by commas.
const NODES_VARIABLE: &str = "CAUSEWAY_DEVICES";

/// Where devices are found.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    /// The operator's description of the model with this code.
    Described(String),
    Vendor(Vendor),
}

impl Source {
    async fn detect(&self, tools: &[Tool], options: &AcceleratorOptions) -> Result<Detected, Warning> {
        match self {
            Self::Vendor(vendor) => detect::detect(*vendor, tools, options).await,
            Self::Described(model) => {
                let (model, options) = (model.clone(), options.devices.clone());
                let found = tokio::task::spawn_blocking(move || described::detect(&model, &options)).await;
                found.map_err(|error| Warning::new(format!("checking the chips failed: {error}"), "see the log"))?
            }
        }
    }

    /// A model that is generic or that the dictionary lacks may be any vendor's.
    fn may_have(&self, model: &str) -> bool {
        match self {
            Self::Described(own) => own == model,
            Self::Vendor(vendor) => dictionary::active()
                .chips
                .get(model)
                .is_none_or(|chip| chip.vendor == vendor.description().name || model == generic_model(chip.kind)),
        }
    }
}

/// The detected devices, with the results of their latest checks.
#[derive(Debug, Default)]
pub struct Accelerators {
    /// The settings at the start. `checks` has the current described chips.
    options: AcceleratorOptions,
    checks: Arc<Checks>,
    /// The devices that the node has taken out of service.
    excluded: Mutex<BTreeSet<String>>,
    reader: ChipReader,
}

impl AcceleratorOptions {
    /// The name and number of the devices that a pool without declared chips would offer. Waits for the vendors' tools.
    pub async fn offered(&self) -> Option<(String, u64)> {
        let stop = CancellationToken::new();
        let _stop_checks = stop.clone().drop_guard();
        let all = Accelerators::detect(self, &stop).await;
        let _ = tokio::time::timeout(tool::TIMEOUT, all.checks.first_results()).await;
        all.models().into_iter().next().map(|(_, name, count)| (name, count))
    }
}

impl Accelerators {
    /// Detects the devices, and checks them until `stop` is cancelled.
    pub async fn detect(options: &AcceleratorOptions, stop: &CancellationToken) -> Self {
        let reader = ChipReader::with_tools_in(&options.tools_dir);
        let checks = Checks::start(options, stop).await;
        let _ = tokio::time::timeout(START_WAIT, checks.first_results()).await;

        Self { options: options.clone(), checks, excluded: Mutex::default(), reader }
    }

    /// Checks all devices now.
    pub async fn recheck(&self) {
        self.checks.refresh().await;
    }

    /// The usage of the devices of which a run has these `shares`. A part of a device gets that part of its power.
    pub async fn usage(&self, shares: &BTreeMap<String, u64>) -> Vec<ChipSample> {
        let mut dies = Vec::new();
        for device in lock(&self.checks.sources).values().flatten().flat_map(|found| &found.devices) {
            if let Some(milli) = shares.get(&device.id) {
                dies.extend(device.runtime_ids.iter().map(|id| (id.clone(), *milli)));
            }
        }
        let readings = if dies.is_empty() { Vec::new() } else { self.reader.read().await };
        let samples = dies.into_iter().filter_map(|(id, milli)| {
            let mut sample = readings.iter().find(|reading| reading.id == id)?.sample;
            sample.power_mw = sample.power_mw.map(|power| power.saturating_mul(milli) / 1000);
            Some(sample)
        });
        samples.collect()
    }

    /// The major version of CUDA that NVIDIA's driver supports, if the machine has one.
    pub fn cuda_major(&self) -> Option<u8> {
        lock(&self.checks.sources).values().flatten().find_map(|found| found.cuda.as_ref()?.cuda_major())
    }

    /// Keeps new runs off these devices.
    pub fn exclude(&self, ids: BTreeSet<String>) {
        *lock(&self.excluded) = ids;
    }

    /// The results of the latest checks, without the devices' runs.
    pub fn report(&self) -> HostReport {
        let mut report = HostReport::default();
        for found in lock(&self.checks.sources).values() {
            match found {
                Ok(found) => report.chips.extend(found.devices.iter().map(|device| {
                    let mut chip = ChipReport::default();
                    (chip.id, chip.model, chip.problem) =
                        (device.id.clone(), device.chip.model.clone(), device.problem.clone());
                    chip
                })),
                Err(failure) => report.listing_failure = Some(failure.problem.clone()),
            }
        }
        report
    }

    /// Each model with its reported name and number of devices, the most numerous first. Unknown cards of different
    /// names are listed separately.
    fn models(&self) -> Vec<(ChipModel, String, u64)> {
        let mut models = BTreeMap::new();
        for device in lock(&self.checks.sources).values().flatten().flat_map(|found| &found.devices) {
            let key = (device.chip.clone(), product_of(device).to_owned());
            models.entry(key).or_insert_with(|| (device.name.clone(), 0)).1 += 1;
        }
        let mut models: Vec<_> = models.into_iter().map(|((chip, _), (name, count))| (chip, name, count)).collect();
        models.sort_by_key(|(.., count)| std::cmp::Reverse(*count));
        models
    }

    /// Whether the machine certainly has no device of this model. While a source fails, that is not known.
    fn lacks(&self, model: &str) -> bool {
        lock(&self.checks.sources).iter().all(|(source, found)| match found {
            Ok(found) => found.devices.iter().all(|device| device.chip.model != model),
            Err(_) => !source.may_have(model),
        })
    }

    /// The declared `pools` as they are offered.
    pub fn offer(&self, pools: Vec<PoolSpec>) -> Vec<PoolSpec> {
        let mut pools = self.with_detected(pools);
        for class in pools.iter_mut().flat_map(|pool| &mut pool.classes) {
            if self.options.devices.required && class.chip.as_ref().is_some_and(|chip| self.lacks(&chip.model)) {
                (class.chip, class.per_server.chip_milli) = (None, 0);
            }
        }
        pools
    }

    /// For each of the offered `pools`: its chips that have no devices, and those that cannot be shared.
    pub fn limits(&self, pools: &[PoolSpec]) -> BTreeMap<String, PoolLimits> {
        let limits = pools.iter().map(|pool| {
            let mut limits = PoolLimits::default();
            for class in &pool.classes {
                if class.chip.as_ref().is_some_and(|chip| self.lacks(&chip.model)) {
                    limits.declared_chips.insert(class.name.clone());
                } else {
                    limits.refuse_unshareable(class);
                }
            }
            (pool.name.clone(), limits)
        });
        limits.filter(|(_, limits)| *limits != PoolLimits::default()).collect()
    }

    /// Unless a class declares chips, gives the most numerous model to the first class of one server.
    fn with_detected(&self, mut pools: Vec<PoolSpec>) -> Vec<PoolSpec> {
        if classes(&pools).all(|class| class.chip.is_none())
            && let Some((chip, _, count)) = self.models().into_iter().next()
            && let Some(class) = pools.iter_mut().flat_map(|pool| &mut pool.classes).find(|class| class.servers == 1)
        {
            (class.chip, class.per_server.chip_milli) = (Some(chip), count * 1000);
        }
        pools
    }

    /// Health notes: the devices, and where the declared `pools` differ from them.
    pub fn notes(&self, pools: Vec<PoolSpec>) -> Vec<String> {
        let pools = self.with_detected(pools);
        let unapplied = self.checks.warnings();
        let mut notes: Vec<String> = unapplied.iter().map(|warning| note(&warning.problem, &warning.fix)).collect();
        for found in lock(&self.checks.sources).values() {
            let warnings = found.as_ref().map_or_else(std::slice::from_ref, |found| found.warnings.as_slice());
            notes.extend(warnings.iter().map(|warning| note(&warning.problem, &warning.fix)));
        }
        let mut offered: BTreeMap<&str, u64> = BTreeMap::new();
        for (chip, class) in classes(&pools).filter_map(|class| Some((class.chip.as_ref()?, class))) {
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
            notes.push(note(&problem, &fix));
        }
        for model in offered.keys().filter(|model| self.lacks(model)) {
            let effect = if self.options.devices.required { "it is not offered" } else { "its runs get no device" };
            let problem = format!("the declared chip {model} was not detected, so {effect}");
            let fix = "declare a detected model, map its name in `chip_models`, or list its devices in `devices.chips`";
            notes.push(note(&problem, fix));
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
        network: Network,
    ) -> Result<Grant, AdapterError> {
        let mut grant = if request.need.chip_milli > 0 || request.env.contains_key(RANKS_VARIABLE) {
            fabric::grant(&self.options.devices.fabric.of_pool(&request.pool), network)
        } else {
            Grant::default()
        };
        let sources = lock(&self.checks.sources);
        let mut in_pool = pools.iter().filter(|pool| pool.name == request.pool).flat_map(|pool| &pool.classes);
        let chip = in_pool.find(|class| class.name == request.class).and_then(|class| class.chip.as_ref());
        // Unset the other vendors' variables instead of emptying them: HIP also obeys CUDA's.
        if !sources.is_empty() {
            let names = Vendor::ALL.into_iter().flat_map(Vendor::hiding_variables);
            grant.variables = names.map(|(name, _)| name).chain([ROCR]).map(|name| (name.to_owned(), None)).collect();
        }
        let set = |(name, value): (&str, String)| (name.to_owned(), Some(value));
        let model = chip.filter(|_| request.need.chip_milli > 0).map(|chip| chip.model.as_str());
        let confined = request.env.get(CONFINED_CHIPS_VARIABLE).filter(|_| request.need.chip_milli > 0);
        let is_allowed = |device: &Device| confined.is_none_or(|ids| ids.split(',').any(|id| id == device.id));
        // A run's devices are of one product. The most numerous is tried first.
        let (mut groups, mut unchecked) = (Vec::new(), None);
        for (source, found) in sources.iter() {
            let Some(model) = model else { break };
            let found = match found {
                Ok(found) => found,
                Err(failure) if source.may_have(model) => {
                    unchecked = Some(AdapterError::passing(ReasonCode::AdapterDown, failure.problem.clone()));
                    continue;
                }
                Err(_) => continue,
            };
            let mut products = BTreeMap::<&str, Vec<&Device>>::new();
            for device in found.devices.iter().filter(|device| device.chip.model == model && is_allowed(device)) {
                products.entry(product_of(device)).or_default().push(device);
            }
            groups.extend(products.into_values().map(|devices| (source, found, model, devices)));
        }
        groups.sort_by_key(|(.., devices)| std::cmp::Reverse(devices.len()));
        let (taken, mut refusal) = (taken.collect::<Vec<_>>(), unchecked.filter(|_| groups.is_empty()));
        for (source, found, model, devices) in groups {
            let mut used = vec![0; devices.len()];
            for &(id, milli) in &taken {
                if let Some(index) = devices.iter().position(|device| device.id == *id) {
                    used[index] += milli;
                }
            }
            let would_fit = grant::choose(&used, request.need.chip_milli).is_some();
            for (device, used) in devices.iter().zip(&mut used) {
                if device.problem.is_some() || lock(&self.excluded).contains(&device.id) {
                    *used = 1000;
                }
            }
            let Some(shares) = grant::choose(&used, request.need.chip_milli) else {
                refusal.get_or_insert_with(|| {
                    if would_fit {
                        return AdapterError::fatal(
                            ReasonCode::AdapterDown,
                            "chips that the run needs are out of service",
                        );
                    }
                    let why = format!("{} x {model} are not free on this machine", chips(request.need.chip_milli));
                    AdapterError::passing(ReasonCode::NoCapacityNow, why)
                });
                continue;
            };
            let ids: Vec<&str> =
                shares.keys().flat_map(|index| &devices[*index].runtime_ids).map(String::as_str).collect();
            grant.shares = shares.iter().map(|(index, milli)| (devices[*index].id.clone(), *milli)).collect();
            grant.readable.extend(SYSFS.map(PathBuf::from));
            grant.add(&found.shared, &ids);
            for index in shares.keys() {
                grant.add(&devices[*index].own, &ids);
            }
            grant.add_channel(&found.channels, request.key.task, request.env.contains_key(RANKS_VARIABLE));
            // RDMA bypasses a run's own network.
            if self.options.devices.rdma && network == Network::Host {
                grant.add(&detect::rdma(self.options.dev()), &ids);
            }
            let search_paths: &[(&str, &str)] = match source {
                Source::Vendor(vendor) => {
                    let selection = (vendor.description().select)(&ids, has_own_dev);
                    grant.variables.extend(selection.set.into_iter().map(set));
                    grant.unset_lists =
                        selection.unset.into_iter().map(|(name, list)| (name.to_owned(), list)).collect();
                    vendor.description().search_paths
                }
                Source::Described(_) => &[("LD_LIBRARY_PATH", described::LIBRARIES)],
            };
            let adds_system_libraries =
                grant.driver_files.keys().any(|file| file.starts_with(vendor::SYSTEM_LIBRARIES));
            let searched =
                search_paths.iter().filter(|(_, dir)| adds_system_libraries || *dir != vendor::SYSTEM_LIBRARIES);
            grant.search_paths = searched.map(|(name, dir)| (name.to_string(), dir.to_string())).collect();
            let nodes = grant.nodes.iter().map(|node| if has_own_dev { &node.target } else { &node.source });
            let nodes = nodes.map(|path| path.display().to_string()).collect::<Vec<_>>().join(",");
            grant.variables.insert(NODES_VARIABLE.to_owned(), Some(nodes));
            // Described devices, such as MIG slices, can be NVIDIA's too.
            if grant.nodes.iter().any(|node| node.target.ends_with("nvidiactl")) {
                grant.cuda = sources.values().flatten().find_map(|found| found.cuda.clone());
            }
            return Ok(grant);
        }
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        if let Some(ids) = confined {
            let why = format!("the run is confined to {ids}, but class {} offers no such chip", request.class);
            return Err(AdapterError::fatal(ReasonCode::ChipUnavailable, why));
        }
        if self.options.devices.required && request.need.chip_milli > 0 {
            let why = format!("this machine has no device for the chips of class {}", request.class);
            return Err(AdapterError::fatal(ReasonCode::AdapterDown, why));
        }
        for source in sources.keys() {
            if let Source::Vendor(vendor) = source {
                grant.variables.extend(vendor.hiding_variables().into_iter().map(set));
            }
        }
        Ok(grant)
    }
}

/// Tells unknown cards of one generic model apart. Empty for other models.
fn product_of(device: &Device) -> &str {
    if device.chip.model == generic_model(device.chip.kind) { &device.name } else { "" }
}

/// A warning as a health note, which `causeway doctor` lists under the chips.
fn note(problem: &str, fix: &str) -> String {
    Warning::new(format!("chips: {problem}"), fix).to_string()
}

fn classes(pools: &[PoolSpec]) -> impl Iterator<Item = &ServerClass> {
    pools.iter().flat_map(|pool| &pool.classes)
}
