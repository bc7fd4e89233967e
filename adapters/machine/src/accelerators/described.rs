//! Finds the chips that the operator describes, by their device nodes or by CDI names.

use super::cdi::{self, DeviceNode, Edits, Mount, Selection};
use super::detect::{Detected, Device, node_at};
use super::grant::Passthrough;
use super::options::{ChipSet, DeviceOptions};
use crate::warning::Warning;
use cpi::resource::ChipModel;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Component, Path, PathBuf};

/// Holds the mounted libraries in an image under all their names, in place of the hook that runs `ldconfig`.
pub(super) const LIBRARIES: &str = "/usr/local/lib/causeway";
/// A run has its own, which would cover a mount in the image.
const OWN_FOLDERS: [&str; 6] = ["/dev", "/proc", "/sys", "/tmp", "/var/tmp", "/run/causeway"];

/// Checks the devices of the described model `model`. Fails if none is usable. Blocks on the file system.
pub(super) fn detect(model: &str, options: &DeviceOptions) -> Result<Detected, Warning> {
    let Some((chip, set)) = options.sets().find(|(chip, _)| chip.model == model) else {
        return Ok(Detected::default());
    };
    let selection = select(set, options)?;
    let mut found = Detected { shared: resolve(&selection.shared)?, ..Detected::default() };
    for (runtime_id, edits) in selection.devices {
        let id = format!("{model}-{runtime_id}");
        match resolve(&[edits]) {
            Ok(own) => found.devices.push(Device {
                id,
                runtime_ids: vec![runtime_id],
                name: set.model.clone(),
                chip: chip.clone(),
                own,
                bus: String::new(),
                problem: None,
                is_missing: false,
            }),
            Err(warning) => {
                found.unusable.insert(id, warning.problem.clone());
                found.warnings.push(warning);
            }
        }
    }
    // Runtimes number devices in this order, in which 2 precedes 10.
    found.devices.sort_by_key(|device| (device.id.len(), device.id.clone()));
    if found.devices.is_empty() && !found.warnings.is_empty() { Err(found.warnings.swap_remove(0)) } else { Ok(found) }
}

/// Removes the detected devices that are described as well, by their model or a node, so that none is assigned twice.
pub(super) fn remove_from(devices: &mut Vec<Device>, options: &DeviceOptions) {
    for (ChipModel { model, .. }, set) in options.sets() {
        let described = select(set, options).unwrap_or_default().devices;
        let nodes = described.iter().flat_map(|(_, edits)| &edits.device_nodes);
        let nodes: BTreeSet<PathBuf> = nodes.filter_map(|node| host_path(node).canonicalize().ok()).collect();
        devices.retain(|device| {
            device.chip.model != model && !device.own.nodes.iter().any(|node| nodes.contains(&node.source))
        });
    }
}

/// Expresses the set's own keys as CDI edits, after those of its specifications.
fn select(set: &ChipSet, options: &DeviceOptions) -> Result<Selection, Warning> {
    let nodes = |paths: &[PathBuf]| -> Vec<DeviceNode> {
        paths.iter().map(|path| DeviceNode { path: path.clone(), host_path: PathBuf::new() }).collect()
    };
    let mut selection = Selection::default();
    if !set.cdi.is_empty() {
        selection = cdi::select(&set.cdi, options.cdi_dirs())
            .map_err(|why| Warning::new(why, "generate the specification with the vendor's tool, or correct `cdi`"))?;
    }
    for (id, paths) in &set.nodes {
        selection.devices.push((id.clone(), Edits { device_nodes: nodes(paths), ..Edits::default() }));
    }
    let mounts =
        set.mount_paths().map(|(source, target)| Mount { host_path: source.into(), container_path: target.into() });
    selection.shared.push(Edits {
        env: set.env.iter().map(|(name, value)| format!("{name}={value}")).collect(),
        device_nodes: nodes(&set.control_nodes),
        mounts: mounts.collect(),
    });
    Ok(selection)
}

fn host_path(node: &DeviceNode) -> &Path {
    if node.host_path.as_os_str().is_empty() { &node.path } else { &node.host_path }
}

/// Checks that the nodes and mounts exist, and that a run can open the nodes.
fn resolve(all: &[Edits]) -> Result<Passthrough, Warning> {
    let mut resolved = Passthrough::default();
    let mut libraries = BTreeSet::new();
    for edits in all {
        let pairs = edits.env.iter().filter_map(|pair| pair.split_once('='));
        resolved.env.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        for node in &edits.device_nodes {
            resolved.nodes.push(node_at(host_path(node), checked(&node.path)?)?);
        }
        for Mount { host_path, container_path } in edits.mounts.iter().filter(|mount| mount.host_path.is_absolute()) {
            let target = checked(container_path)?;
            let source = host_path.canonicalize().map_err(|error| {
                let problem = format!("{} is missing ({error}), so its chips are not used", host_path.display());
                Warning::new(problem, "correct `mounts`, or generate the CDI specification again after a driver update")
            })?;
            if source.metadata().is_ok_and(|meta| meta.file_type().is_char_device()) {
                resolved.nodes.push(node_at(&source, target)?);
                continue;
            }
            resolved.readable.push(host_path.clone());
            if source.is_file() && source.file_name().is_some_and(|name| name.to_string_lossy().contains(".so")) {
                libraries.insert(source.clone());
            }
            if !OWN_FOLDERS.iter().any(|folder| target.starts_with(folder)) {
                resolved.driver_files.insert(target.to_owned(), source);
            }
        }
    }
    resolved.driver_files.extend(library_names(&libraries));
    Ok(resolved)
}

fn checked(target: &Path) -> Result<&Path, Warning> {
    if target.is_absolute()
        && target.parent().is_some()
        && !target.components().any(|part| part == Component::ParentDir)
    {
        return Ok(target);
    }
    let problem = format!("{target:?} cannot be mounted in a run, so its chips are not used");
    Err(Warning::new(problem, "use an absolute path below the root, without `..`"))
}

/// Each library by its paths in [`LIBRARIES`]: its own name, and those of the links in its folder, such as its soname.
fn library_names(libraries: &BTreeSet<PathBuf>) -> BTreeMap<PathBuf, PathBuf> {
    let folders: BTreeSet<&Path> = libraries.iter().filter_map(|library| library.parent()).collect();
    let entries = folders.into_iter().flat_map(Path::read_dir).flatten().flatten();
    let named = entries.filter_map(|entry| {
        let source = entry.path().canonicalize().ok().filter(|source| libraries.contains(source))?;
        Some((Path::new(LIBRARIES).join(entry.file_name()), source))
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_missing_node_costs_one_chip_and_libraries_keep_their_sonames() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().canonicalize().unwrap();
        let library = dir.join("libchip.so.5.1");
        std::fs::write(&library, "").unwrap();
        std::os::unix::fs::symlink("libchip.so.5.1", dir.join("libchip.so.1")).unwrap();
        let chips = json!([{
            "model": "MLU370", "nodes": { "10": ["/dev/null"], "2": ["/dev/zero"], "3": [dir.join("gone")] },
            "mounts": [format!("{}:/usr/lib/libchip.so.5.1", library.display())],
        }]);
        let options: DeviceOptions = serde_json::from_value(json!({ "chips": chips })).unwrap();
        let found = detect("CNMLU370X8", &options).unwrap();
        assert_eq!(found.devices.iter().map(|device| device.runtime_ids[0].as_str()).collect::<Vec<_>>(), ["2", "10"]);
        assert!(found.unusable["CNMLU370X8-3"].contains("gone is missing"));
        for target in ["/usr/lib/libchip.so.5.1", "/usr/local/lib/causeway/libchip.so.1"] {
            assert_eq!(found.shared.driver_files[Path::new(target)], library);
        }

        let mut detected = found.devices;
        detected.iter_mut().for_each(|device| device.chip.model = "GENGPU".to_owned());
        detected[1].own.nodes[0].source = "/dev/full".into();
        remove_from(&mut detected, &options);
        assert_eq!(detected.iter().map(|device| device.runtime_ids[0].as_str()).collect::<Vec<_>>(), ["10"]);

        std::fs::remove_file(&library).unwrap();
        assert!(detect("CNMLU370X8", &options).unwrap_err().problem.contains("libchip.so.5.1 is missing"));
    }
}
