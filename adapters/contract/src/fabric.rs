//! A pool's interconnect, as its operator states it in the `fabric` table of any backend.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// The files in which a site configures NCCL and HCCL. A run with an image gets those that its machine has.
pub const FABRIC_FILES: [&str; 4] =
    ["/etc/nccl.conf", "/var/run/nvidia-topologyd/virtualTopology.xml", "/etc/hccn.conf", "/etc/hccl_rootinfo.json"];

/// Precedes the name of each of the pool's variables on its way to the command. Without it, Apptainer and Enroot would
/// let the image's value win.
pub const FABRIC_PREFIX: &str = "CAUSEWAY_FABRIC_";
/// Holds the pool's `interfaces`, separated by commas.
pub const INTERFACES_VARIABLE: &str = "CAUSEWAY_INTERFACES";
/// Present if the operator chose the rank's address, instead of leaving the one from which its worker connects.
pub const CHOSEN_ADDRESS_VARIABLE: &str = "CAUSEWAY_ADDRESS_CHOSEN";

/// The `fabric` table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Fabric {
    /// The network interfaces for the libraries' sockets. A name may end with `*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub interfaces: Vec<String>,
    /// The InfiniBand or RoCE adapters, each as `NAME` or `NAME:PORT`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rdma_devices: Vec<String>,
    /// Files and folders that runs can read under the same paths.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<PathBuf>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    env: BTreeMap<String, Setting>,
    /// What differs in single pools.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<String, Fabric>,
}

/// The value of a variable. Most of NCCL's are numbers, which people write without quotes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a text or a whole number as the value of a variable")]
enum Setting {
    Text(String),
    Number(i64),
}

impl Setting {
    fn text(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Number(number) => number.to_string(),
        }
    }
}

impl Fabric {
    /// Fails, with a message for the operator, if a value is invalid. Reads no file.
    pub fn check(&self) -> Result<(), String> {
        if let Some(name) = self.interfaces.iter().find(|name| !is_word(name.strip_suffix('*').unwrap_or(name), "._-"))
        {
            return Err(format!("interfaces: {name:?} is not one name, such as \"bond0\" or \"ib*\""));
        }
        if let Some(name) = self.rdma_devices.iter().find(|name| !is_rdma_device(name)) {
            return Err(format!("rdma_devices: {name:?} is not one adapter, such as \"mlx5_0\" or \"mlx5_0:1\""));
        }
        if let Some(path) = self.files.iter().find(|path| !is_mountable(path)) {
            return Err(format!("files: {path:?} is not an absolute path of letters, digits and `._-+`, without `..`"));
        }

        for (name, value) in &self.env {
            if !is_word(name, "_") {
                return Err(format!("env: {name:?} is not the name of a variable"));
            }
            if name.starts_with("CAUSEWAY_") || name.ends_with("_VISIBLE_DEVICES") {
                return Err(format!("env: {name} is set for each run; remove it"));
            }
            if value.text().contains(char::is_control) {
                return Err(format!("env: the value of {name} has a control character"));
            }
        }

        for (name, pool) in &self.pools {
            if !pool.pools.is_empty() {
                return Err(format!("pools.{name}: a pool has no `pools` of its own"));
            }
            pool.check().map_err(|why| format!("pools.{name}.{why}"))?;
        }
        Ok(())
    }

    /// The settings of one pool. Its interfaces and adapters replace the common ones; its files and variables are added.
    pub fn of_pool(&self, pool: &str) -> Self {
        let mut fabric = self.clone();
        let own = std::mem::take(&mut fabric.pools).remove(pool).unwrap_or_default();

        if !own.interfaces.is_empty() {
            fabric.interfaces = own.interfaces;
        }
        if !own.rdma_devices.is_empty() {
            fabric.rdma_devices = own.rdma_devices;
        }
        fabric.env.extend(own.env);

        // Each path is mounted once, and a folder brings its contents.
        fabric.files.extend(own.files);
        fabric.files.sort();
        fabric.files.dedup_by(|path, earlier| path.starts_with(earlier));
        fabric
    }

    /// The variables that carry these settings to the runner or the supervisor.
    pub fn job_variables(&self) -> Vec<(String, String)> {
        let mut variables = BTreeMap::new();
        if !self.interfaces.is_empty() {
            variables.insert(INTERFACES_VARIABLE.to_owned(), self.interfaces.join(","));
        }
        if !self.rdma_devices.is_empty() {
            // Without `=`, NCCL takes `mlx5_1` to include `mlx5_10`.
            variables.insert(format!("{FABRIC_PREFIX}NCCL_IB_HCA"), format!("={}", self.rdma_devices.join(",")));
        }

        variables.extend(self.env.iter().map(|(name, value)| (format!("{FABRIC_PREFIX}{name}"), value.text())));
        variables.into_iter().collect()
    }
}

fn is_word(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

fn is_rdma_device(text: &str) -> bool {
    let (name, port) = text.split_once(':').unwrap_or((text, "1"));
    is_word(name, "_-") && port.parse::<u8>().is_ok()
}

/// Container runtimes separate their mounts with commas and colons.
fn is_mountable(path: &Path) -> bool {
    path.is_absolute()
        && path.parent().is_some()
        && path.components().all(|part| part != Component::ParentDir)
        && is_word(&path.to_string_lossy(), "/._-+")
}
