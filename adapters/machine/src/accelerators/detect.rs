//! Asks a vendor's tool for its devices, names their models, and checks that runs could open them.

use super::cuda::CudaDriver;
use super::grant::{Node, Passthrough};
use super::vendor::{Listed, Tool, Vendor, amd, ascend, nodes_in, nvidia};
use super::{AcceleratorOptions, ascend_ports, described, tool};
use crate::warning::Warning;
use adapter_contract::chips::{Accelerator, ChipCatalog, ChipNames, devices_per_chip, name_from_driver};
use adapter_contract::dictionary;
use adapter_contract::host::{Problem, Severity};
use cpi::resource::{ChipKind, ChipModel, PoolSpec};
use nix::unistd::{AccessFlags, access, geteuid};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Operators' log filters name the `local` backend.
const LOG_TARGET: &str = "adapter_builtin::local::accelerators::detect";

/// A device that can be assigned to runs.
#[derive(Debug, Clone)]
pub(super) struct Device {
    /// Unique on the machine.
    pub id: String,
    /// The ids by which the vendor's runtime selects it, one for each die that it shows as a device.
    pub runtime_ids: Vec<String>,
    /// The name that the tool reports.
    pub name: String,
    pub chip: ChipModel,
    pub own: Passthrough,
    /// See [`Listed::bus`].
    pub bus: String,
    /// Why new runs do not get it.
    pub problem: Option<Problem>,
    /// A check missed it, and none has listed it since.
    pub is_missing: bool,
}

/// The devices and driver files of one vendor, or of one described model.
#[derive(Debug, Clone, Default)]
pub(super) struct Detected {
    pub devices: Vec<Device>,
    /// Why runs cannot use the other listed devices, by id.
    pub unusable: BTreeMap<String, String>,
    /// What a run gets with any of the devices.
    pub shared: Passthrough,
    /// NVIDIA's IMEX channels, in the order of their names. A run gets one of them.
    pub channels: Vec<Node>,
    /// NVIDIA's driver.
    pub cuda: Option<CudaDriver>,
    /// Why devices were left out or count as a generic model.
    pub warnings: Vec<Warning>,
}

pub(super) fn tool_warning(tool: &Path, what: &str) -> Warning {
    let fix = "check the driver by running that tool; without such chips, set `detect_chips = false`";
    Warning::new(format!("{} {what}, so its chips are not used", tool.display()), fix)
}

/// Uses the first of `tools` that lists a device.
pub(super) async fn detect(vendor: Vendor, tools: &[Tool], options: &AcceleratorOptions) -> Result<Detected, Warning> {
    let mut failure = None;
    for Tool { path, query } in tools {
        let output = match tool::output(path, query.arguments).await {
            Ok(text) if vendor == Vendor::Nvidia => nvidia::genuine_listing(path, text).await,
            output => output,
        };

        match output.map(|text| ((query.parse)(&text), text)) {
            Ok((mut listed, text)) if !listed.is_empty() => {
                if vendor == Vendor::Ascend {
                    ascend::renumber(&mut listed, &ascend_nodes(options.dev()));
                }
                futures::future::join_all(listed.iter_mut().map(|chip| check_card(path, chip))).await;
                match vendor {
                    Vendor::Nvidia => load_uvm(options).await,
                    Vendor::Ascend => ascend_ports::check(&mut listed, &options.tools_dir).await,
                    Vendor::Amd => amd::mark_partitions(&mut listed, options.dev()),
                }
                let mut found = examine(vendor, &listed, options)?;
                found.shared.driver_files = vendor.driver_files(path, options);
                found.shared.readable = vendor.description().readable.iter().map(PathBuf::from).collect();
                found.cuda = (vendor == Vendor::Nvidia).then(|| CudaDriver::parse(&text));
                described::remove_from(&mut found.devices, &options.devices);
                return Ok(found);
            }
            Ok(_) => failure = failure.or(Some(tool_warning(path, "lists no device"))),
            Err(what) => failure = failure.or(Some(tool_warning(path, &what))),
        }
    }
    failure.map_or_else(|| Ok(Detected::default()), Err)
}

/// The numbers of the `davinciN` nodes, in order.
fn ascend_nodes(dev: &Path) -> Vec<u32> {
    let entries = dev.read_dir().into_iter().flatten().flatten();
    let number = |entry: std::fs::DirEntry| entry.file_name().to_str()?.strip_prefix("davinci")?.parse::<u32>().ok();
    let mut numbers: Vec<u32> = entries.filter_map(number).collect();
    numbers.sort_unstable();
    numbers
}

/// Asks for the health of an Ascend chip, which its listing lacks. A tool that refuses the query reports no fault.
async fn check_card(npu_smi: &Path, listed: &mut Listed) {
    let Some(query) = ascend::health_query(listed) else { return };
    let began = std::time::Instant::now();
    let output = tool::output(npu_smi, &query).await;

    listed.problem = match output {
        Ok(text) => ascend::health(&text),
        Err(what) => (began.elapsed() >= tool::TIMEOUT).then(|| Severity::Transient.because(format!("npu-smi {what}"))),
    };
}

/// CUDA creates `/dev/nvidia-uvm` on first use through a setuid program, which a run cannot execute.
async fn load_uvm(options: &AcceleratorOptions) {
    if options.devices_dir.as_os_str().is_empty()
        && !Path::new("/dev/nvidia-uvm").exists()
        && let Some(modprobe) = tool::find("nvidia-modprobe", &options.tools_dir)
        && let Err(error) = tool::output(&modprobe, &["-u", "-c=0"]).await
    {
        tracing::warn!(target: LOG_TARGET, error, "nvidia-modprobe did not create /dev/nvidia-uvm");
    }
}

fn examine(vendor: Vendor, listed: &[Listed], options: &AcceleratorOptions) -> Result<Detected, Warning> {
    let dev = options.dev();
    let description = vendor.description();
    let mut found = Detected::default();
    for (index, name) in description.control_nodes.iter().enumerate() {
        if index == 0 || dev.join(name).exists() {
            found.shared.nodes.push(node(dev, name)?);
        }
    }
    found.shared.nodes.extend((description.optional_nodes)(dev).iter().filter_map(|name| node(dev, name).ok()));
    let channels = description.channels_folder.into_iter().flat_map(|folder| nodes_in(dev, folder));
    found.channels = channels.filter_map(|name| node(dev, &name).ok()).collect();

    let catalog = catalog_for(&options.pools);
    let is_same_card =
        |one: &Listed, other: &Listed| one.card.as_ref().map(|it| &it.0) == other.card.as_ref().map(|it| &it.0);
    let has_pairs = listed.windows(2).any(|two| is_same_card(&two[0], &two[1]));
    let model_of = |one: &Listed| {
        // Without cards of two dies, the bare name is that of the first generation.
        let name = if has_pairs || one.name != "Ascend910" { name_from_driver(&one.name) } else { one.name.as_str() };
        recognise(vendor, one, name, options, &catalog)
    };
    let dies_of = |one: &Listed| devices_per_chip(&model_of(one).0.model) as usize;
    let mut chips = Vec::new();
    for group in listed.chunk_by(|one, other| one.name == other.name && is_same_card(one, other)) {
        // AMD's tools name no card, so after a missing die the others would be paired wrongly.
        if group[0].card.is_none() && !group.len().is_multiple_of(dies_of(&group[0])) {
            let (count, name) = (group.len(), &group[0].name);
            let fix =
                format!("reset the card that lacks a die, or offer single dies: `chip_models = [\"{name}=GENGPU\"]`");
            return Err(Warning::new(format!("{count} dies of {name} do not make whole chips, so none is used"), fix));
        }
        chips.extend(group.chunks(dies_of(&group[0])));
    }
    for dies in chips {
        let listed = &dies[0];
        let (chip, unknown) = model_of(listed);
        let whole = if dies.len() < dies_of(listed) {
            let problem = format!("{} {} lacks a die and is not used", listed.name, listed.id);
            Err(Warning::new(problem, "reset or replace the card"))
        } else {
            device(vendor, dies, dev, chip)
        };
        let warning = match whole {
            Ok(device) => {
                found.devices.push(device);
                unknown
            }
            Err(warning) => {
                found.unusable.insert(listed.id.clone(), warning.problem.clone());
                Some(warning)
            }
        };
        if let Some(warning) = warning.filter(|warning| !found.warnings.contains(warning)) {
            found.warnings.push(warning);
        }
    }
    Ok(found)
}

/// A catalogue whose pool `""` has the classes of all `pools`.
fn catalog_for(pools: &[PoolSpec]) -> ChipCatalog {
    let classes = pools.iter().flat_map(|pool| pool.classes.clone()).collect();
    let all = pools.first().map(|first| PoolSpec { name: String::new(), classes, ..first.clone() });
    ChipCatalog::new(&ChipNames::new(), all.as_slice()).unwrap_or_default()
}

/// The chip that consists of `dies`, of which there is at least one.
fn device(vendor: Vendor, dies: &[Listed], dev: &Path, chip: ChipModel) -> Result<Device, Warning> {
    let listed = &dies[0];
    let Listed { name, id, .. } = listed;
    if let Some(warning) = &listed.partitioned {
        return Err(warning.clone());
    }

    let mut own = Passthrough::default();
    for die in dies {
        let path = (vendor.description().node)(die, dev).filter(|_| !id.is_empty()).ok_or_else(|| {
            Warning::new(format!("{name} {id} has no device node and is not used"), "check the driver's installation")
        })?;
        own.nodes.push(node(dev, &path)?);
    }
    let bus = listed.bus.clone();
    let problem = dies.iter().rev().filter_map(|die| die.problem.clone()).max_by_key(|problem| problem.severity);
    Ok(Device {
        id: id.clone(),
        runtime_ids: dies.iter().map(|die| die.id.clone()).collect(),
        name: name.clone(),
        chip,
        own,
        bus,
        problem,
        is_missing: false,
    })
}

/// A device's model, with a warning if it is unknown and therefore generic. `product` is looked up in the dictionary.
fn recognise(
    vendor: Vendor,
    listed: &Listed,
    product: &str,
    options: &AcceleratorOptions,
    catalog: &ChipCatalog,
) -> (ChipModel, Option<Warning>) {
    let Listed { name, memory_bytes, .. } = listed;
    let kind = if vendor == Vendor::Ascend { ChipKind::Npu } else { ChipKind::Gpu };
    let mut overrides = options.models.iter().filter_map(|entry| entry.rsplit_once('='));
    if let Some((_, code)) = overrides.find(|(reported, _)| reported.trim().eq_ignore_ascii_case(name)) {
        return (ChipModel { model: code.trim().to_owned(), kind }, None);
    }
    let found =
        catalog.recognise("", &Accelerator { names: &[product], resource: "", kind, memory_bytes: *memory_bytes });
    let warning = found.note.map(|_| {
        let dictionary = dictionary::active();
        let similar = dictionary.similar_chips(name).into_iter().map(|chip| format!("; similar: {}", chip.code.code));
        let similar: String = similar.collect();
        let fix = format!(
            "run `causeway dict add chip`, or add `chip_models = [\"{name}=CODE\"]` to [adapters.local]{similar}"
        );
        let generic = &found.chip.model;
        Warning::new(
            format!("the chip \"{name}\" matches no single model of the dictionary and counts as {generic}"),
            fix,
        )
    });
    (found.chip, warning)
}

/// The RDMA nodes that runs can open. Those for managing the fabric (`umad`, `issm`) are left out.
pub(super) fn rdma(dev: &Path) -> Passthrough {
    let names = nodes_in(dev, "infiniband").into_iter();
    let names = names.filter(|name| name.starts_with("infiniband/uverbs") || name == "infiniband/rdma_cm");
    // The Ascend 950 has a fabric of its own.
    let nodes = names.chain(nodes_in(dev, "uburma")).filter_map(|name| node(dev, &name).ok());
    Passthrough { nodes: nodes.collect(), ..Passthrough::default() }
}

fn node(dev: &Path, name: &str) -> Result<Node, Warning> {
    node_at(&dev.join(name), &Path::new("/dev").join(name))
}

/// Checks that a run can open the node at `path`, and finds the group that it needs for that.
pub(super) fn node_at(path: &Path, target: &Path) -> Result<Node, Warning> {
    let unusable = |why: String, fix| Warning::new(format!("{} {why}, so its chips are not used", path.display()), fix);
    let (source, meta) = path
        .canonicalize()
        .and_then(|source| source.metadata().map(|meta| (source, meta)))
        .map_err(|error| unusable(format!("is missing ({error})"), "load the driver's kernel module"))?;
    let closed = |fix| Err(unusable("cannot be opened by runs".to_owned(), fix));
    if meta.is_dir() {
        return Err(unusable("is a folder".to_owned(), "list the device nodes in it"));
    }
    // Nobody may write to some nodes, such as those that grant a MIG slice.
    let (bits, flags) = match meta.mode() & 0o222 {
        0 => (0o4, AccessFlags::R_OK),
        _ => (0o6, AccessFlags::R_OK | AccessFlags::W_OK),
    };
    let group = if !geteuid().is_root() {
        if access(&source, flags).is_err() {
            return closed("add the node's user to the group of that file");
        }
        None
    } else if meta.mode() & bits == bits {
        None
    } else if (meta.mode() >> 3) & bits == bits && meta.gid() != 0 {
        Some(meta.gid())
    } else {
        return closed("give that file mode 0660 and a group other than root");
    };
    Ok(Node { source, target: target.to_owned(), group })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_two_dies_of_a_910c_are_one_chip() {
        let dev = tempfile::tempdir().unwrap();
        for name in ["davinci_manager", "davinci0", "davinci1", "davinci2"] {
            std::os::unix::fs::symlink("/dev/null", dev.path().join(name)).unwrap();
        }
        let table = "NPU ID Chip ID Chip Logic ID Chip Phy-ID Chip Name\n\
            0 0 0 0 Ascend910\n0 1 1 1 Ascend910\n0 2 - - Mcu\n1 0 2 2 Ascend910\n";
        let chips = |models: Vec<String>| -> Vec<String> {
            let options = AcceleratorOptions { devices_dir: dev.path().into(), models, ..Default::default() };
            let found = examine(Vendor::Ascend, &ascend::parse(table), &options).unwrap();
            found.devices.iter().map(|one| format!("{} {}", one.chip.model, one.runtime_ids.join(","))).collect()
        };
        assert_eq!(chips(Vec::new()), ["HWA910C 0,1"]);
        assert_eq!(chips(vec!["Ascend910=HWA910A".to_owned()]), ["HWA910A 0", "HWA910A 1", "HWA910A 2"]);
    }

    #[test]
    fn neighbouring_dies_of_an_mi250x_are_one_chip_unless_one_is_missing() {
        let dev = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dev.path().join("dri/by-path")).unwrap();
        let link = |to: &str, name: &str| std::os::unix::fs::symlink(to, dev.path().join(name)).unwrap();
        link("/dev/null", "kfd");
        let die = |bus: &str| {
            link("/dev/null", &format!("dri/renderD{bus}"));
            link(&format!("../renderD{bus}"), &format!("dri/by-path/pci-{bus}-render"));
            Listed { name: "AMD Instinct MI250X".to_owned(), id: bus.to_owned(), ..Listed::default() }
        };
        let dies = ["11", "14", "31", "34"].map(die);
        let options = AcceleratorOptions { devices_dir: dev.path().into(), ..Default::default() };
        let found = examine(Vendor::Amd, &dies, &options).unwrap();
        let chips = found.devices.iter().map(|one| format!("{} {}", one.chip.model, one.runtime_ids.join(",")));
        assert_eq!(chips.collect::<Vec<_>>(), ["AMMI250X 11,14", "AMMI250X 31,34"]);
        assert!(examine(Vendor::Amd, &dies[1..], &options).is_err());
    }
}
