//! Reads specifications of the Container Device Interface (CDI), which vendors' tools write for container runtimes.
//!
//! Only device nodes, bind mounts and variables are used. Hooks are programs for an OCI runtime and are not run.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// By convention, the device that stands for all others of its kind.
const ALL: &str = "all";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    kind: String,
    devices: Vec<SpecDevice>,
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SpecDevice {
    name: String,
    #[serde(default)]
    container_edits: Edits,
}

/// What a container needs for a device.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Edits {
    /// Each `NAME=VALUE`.
    pub env: Vec<String>,
    pub device_nodes: Vec<DeviceNode>,
    pub mounts: Vec<Mount>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DeviceNode {
    pub path: PathBuf,
    /// Empty: `path`.
    #[serde(default)]
    pub host_path: PathBuf,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Mount {
    /// Not a path for a file system such as `tmpfs`.
    pub host_path: PathBuf,
    pub container_path: PathBuf,
}

/// The devices that some names select.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// Each device's name and own edits.
    pub devices: Vec<(String, Edits)>,
    /// The edits of their specifications, which apply with any device.
    pub shared: Vec<Edits>,
}

/// Finds the devices `names` in the folders `dirs`, of which a later one takes precedence. A name without `=` selects
/// its whole kind. A chip with several names, such as an index and a UUID, is selected once.
pub(super) fn select(names: &[String], dirs: &[PathBuf]) -> Result<Selection, String> {
    let (mut specs, mut unreadable) = (Vec::new(), String::new());
    for path in dirs.iter().flat_map(|dir| files(dir)) {
        match read(&path) {
            Ok(spec) => specs.push(spec),
            Err(why) => unreadable.push_str(&format!("; {} is unreadable: {why}", path.display())),
        }
    }
    let mut known = BTreeMap::new();
    for (index, spec) in specs.iter().enumerate() {
        for device in &spec.devices {
            known.insert((spec.kind.as_str(), device.name.as_str()), (index, &device.container_edits));
        }
    }
    let (mut selection, mut used) = (Selection::default(), Vec::new());
    for wanted in names {
        let (kind, name) = wanted.split_once('=').unwrap_or((wanted.as_str(), ALL));
        let mut is_found = false;
        for (&(own_kind, own_name), &(index, edits)) in &known {
            if own_kind != kind || own_name == ALL || (name != ALL && own_name != name) {
                continue;
            }
            is_found = true;
            let is_alias = |other: &Edits| !edits.device_nodes.is_empty() && other.device_nodes == edits.device_nodes;
            if selection.devices.iter().any(|(name, other)| name == own_name || is_alias(other)) {
                continue;
            }
            selection.devices.push((own_name.to_owned(), edits.clone()));
            if !used.contains(&index) {
                used.push(index);
                selection.shared.push(specs[index].container_edits.clone());
            }
        }
        if !is_found {
            return Err(format!("no CDI specification in {dirs:?} has {wanted}{unreadable}"));
        }
    }
    Ok(selection)
}

/// The names of the CDI devices that `names` select in the folders `dirs`.
pub fn cdi_device_names(names: &[String], dirs: &[PathBuf]) -> Result<Vec<String>, String> {
    Ok(select(names, dirs)?.devices.into_iter().map(|(name, _)| name).collect())
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "json" || extension == "yaml"));
    paths.sort();
    paths
}

fn read(path: &Path) -> Result<Spec, String> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    let spec: Result<Spec, String> = if path.extension().is_some_and(|extension| extension == "json") {
        serde_json::from_str(&text).map_err(|error| error.to_string())
    } else {
        serde_saphyr::from_str(&text).map_err(|error| error.to_string())
    };
    // The further lines quote the file.
    spec.map_err(|why| why.lines().next().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPEC: &str = r#"---
cdiVersion: 0.5.0
kind: vendor.example/gpu
containerEdits:
  env: [MODE=void]
  hooks: [{ hookName: createContainer, path: /bin/false }]
devices:
- { name: "0", containerEdits: { deviceNodes: [{ path: /dev/gpu0 }] } }
- { name: "1:0", containerEdits: { deviceNodes: [{ path: /dev/gpu1 }, { path: /dev/cap3 }] } }
- { name: GPU-a, containerEdits: { deviceNodes: [{ path: /dev/gpu0 }] } }
- { name: all, containerEdits: { deviceNodes: [{ path: /dev/gpu0 }, { path: /dev/gpu1 }] } }
"#;

    #[test]
    fn each_chip_is_selected_once_and_a_later_folder_wins() {
        let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let dirs = folders.each_ref().map(|folder| folder.path().to_owned());
        std::fs::write(dirs[0].join("vendor.yaml"), SPEC).unwrap();
        std::fs::write(dirs[0].join("broken.json"), "{").unwrap();
        let of = |name: &str| select(&[name.to_owned()], &dirs);
        let all = of("vendor.example/gpu").unwrap();
        assert_eq!(all.devices.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["0", "1:0"]);
        assert_eq!(all.shared.iter().map(|edits| edits.env.join(" ")).collect::<Vec<_>>(), ["MODE=void"]);
        assert!(of("vendor.example/gpu=7").unwrap_err().contains("broken.json is unreadable"));

        std::fs::write(dirs[1].join("vendor.yaml"), SPEC.replace("cap3", "cap9")).unwrap();
        let slice = of("vendor.example/gpu=1:0").unwrap();
        assert_eq!(slice.devices[0].1.device_nodes[1].path, Path::new("/dev/cap9"));
    }
}
