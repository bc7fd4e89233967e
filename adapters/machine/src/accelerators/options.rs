//! Settings of accelerator detection.

use super::reload::ChipsFile;
use adapter_contract::chips::{check_model, model_code};
use adapter_contract::{Fabric, dictionary};
use cpi::resource::{ChipKind, ChipModel, PoolSpec};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// How the `local` backend finds accelerators. Start from `default()`, which detects none.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AcceleratorOptions {
    /// Whether to detect accelerators and assign them to runs.
    pub detect: bool,
    /// The folder of the vendors' tools. Empty: `PATH` and the vendors' usual folders.
    pub tools_dir: PathBuf,
    /// The folder of the device nodes. Empty: `/dev`.
    pub devices_dir: PathBuf,
    /// Dictionary codes for the names that the tools report, each as `NAME=CODE`.
    pub models: Vec<String>,
    /// Further chips, and what else runs get.
    pub devices: DeviceOptions,
    /// The pools at the start. Their classes narrow a family of models.
    #[serde(skip)]
    pub pools: Vec<PoolSpec>,
    /// The file from which `devices.chips` is read again when it changes.
    #[serde(skip)]
    pub chips_file: Option<ChipsFile>,
}

impl AcceleratorOptions {
    pub(super) fn dev(&self) -> &Path {
        if self.devices_dir.as_os_str().is_empty() { Path::new("/dev") } else { &self.devices_dir }
    }
}

/// The `devices` table of the `local` backend's settings. Start from `default()`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeviceOptions {
    /// Whether declared chips are offered only if the machine has devices of their model. Default true.
    pub required: bool,
    /// Whether runs with chips in the machine's network get its RDMA devices. Default true.
    pub rdma: bool,
    /// The folders of CDI specifications. A later one takes precedence.
    cdi_dirs: Vec<PathBuf>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) chips: Vec<ChipSet>,
    /// The operator's own check of the machine: a program and its arguments. Default none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub check_command: Vec<String>,
    /// The time after which that check has failed, in ms. Default 15 minutes.
    pub check_timeout_ms: u64,
    /// The time after which an idle machine repeats that check, in ms. Default 0: never.
    pub check_interval_ms: u64,
    pub fabric: Fabric,
}

impl Default for DeviceOptions {
    fn default() -> Self {
        Self {
            required: true,
            rdma: true,
            cdi_dirs: vec!["/etc/cdi".into(), "/var/run/cdi".into()],
            chips: Vec::new(),
            check_command: Vec::new(),
            check_timeout_ms: 900_000,
            check_interval_ms: 0,
            fabric: Fabric::default(),
        }
    }
}

/// The chips of one model, as the operator describes them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ChipSet {
    pub model: String,
    /// Needed for a model that the dictionary lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ChipKind>,
    /// CDI devices as `VENDOR/CLASS=NAME`, or all of a kind as `VENDOR/CLASS`.
    #[serde(default)]
    pub cdi: Vec<String>,
    /// The nodes that every user of a chip needs.
    #[serde(default)]
    pub control_nodes: Vec<PathBuf>,
    /// Each `PATH`, or `PATH:PATH_IN_IMAGE`.
    #[serde(default)]
    pub mounts: Vec<String>,
    /// Each chip's own nodes, by its id.
    #[serde(default)]
    pub nodes: BTreeMap<String, Vec<PathBuf>>,
    /// `{ids}` and `{indices}` in a value stand for the run's chips.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
}

impl DeviceOptions {
    /// Fails, with a message for the operator, if a value is invalid. Reads no file.
    pub fn check(&self) -> Result<(), String> {
        self.fabric.check().map_err(|why| format!("fabric.{why}"))?;
        if self.check_command.first().is_some_and(|name| name.is_empty() || name.contains(char::is_whitespace)) {
            return Err(r#"check_command: expected separate words, as in ["dcgmi", "diag", "-r", "1"]"#.to_owned());
        }
        if !(1000..=3_600_000).contains(&self.check_timeout_ms) {
            return Err("check_timeout_ms: expected 1000 to 3600000".to_owned());
        }
        if self.check_interval_ms != 0 && !(1000..=31_536_000_000).contains(&self.check_interval_ms) {
            return Err("check_interval_ms: expected 1000 to 31536000000 (a year), or 0 for never".to_owned());
        }
        if self.check_interval_ms != 0 && self.check_command.is_empty() {
            return Err("check_interval_ms: there is no check to repeat; set check_command".to_owned());
        }

        let mut models = BTreeSet::new();
        for set in &self.chips {
            set.check().map_err(|why| format!("chips {:?}: {why}", set.model))?;

            let model = model_code(&set.model).unwrap_or_else(|_| set.model.clone());
            if !models.insert(model) {
                return Err(format!("chips {:?}: the model is listed twice; join the entries", set.model));
            }
        }
        Ok(())
    }

    /// The model of each entry of `chips`, as it is written.
    pub fn models(&self) -> impl Iterator<Item = &str> {
        self.chips.iter().map(|set| set.model.as_str())
    }

    /// The models in `chips` whose entries are not used, each with the reason. The dictionary may gain them later.
    pub fn unresolved(&self) -> impl Iterator<Item = (&str, String)> {
        self.chips.iter().filter_map(|set| Some((set.model.as_str(), set.resolve().err()?)))
    }

    pub(super) fn cdi_dirs(&self) -> &[PathBuf] {
        &self.cdi_dirs
    }

    /// The valid entries of `chips`, with their models.
    pub(super) fn sets(&self) -> impl Iterator<Item = (ChipModel, &ChipSet)> {
        self.chips.iter().filter(|set| set.check().is_ok()).filter_map(|set| Some((set.resolve().ok()?, set)))
    }
}

impl ChipSet {
    /// The mounts, as the path on the machine and the path in an image.
    pub fn mount_paths(&self) -> impl Iterator<Item = (&Path, &Path)> {
        let pairs = self.mounts.iter().map(|mount| mount.split_once(':').unwrap_or((mount.as_str(), mount.as_str())));
        pairs.map(|(source, target)| (Path::new(source), Path::new(target)))
    }

    /// Looks up the model in the active dictionary.
    fn resolve(&self) -> Result<ChipModel, String> {
        let model = model_code(&self.model)?;
        let kind = dictionary::active().chips.get(&model).map(|chip| chip.kind).or(self.kind);
        let kind = kind.ok_or("the dictionary lacks this model; add it, or set `kind`, as in kind = \"NPU\"")?;
        Ok(ChipModel { model, kind })
    }

    /// Checks what does not depend on the federation's dictionary.
    fn check(&self) -> Result<(), String> {
        check_model(&self.model)?;
        if self.cdi.is_empty() == self.nodes.is_empty() {
            return Err("expected exactly one of `nodes` and `cdi`".to_owned());
        }
        if let Some(name) = self.cdi.iter().find(|name| !name.contains('/')) {
            return Err(format!("cdi: {name:?} is not VENDOR/CLASS or VENDOR/CLASS=NAME"));
        }
        let mut lists = BTreeSet::new();
        if let Some((id, _)) = self.nodes.iter().find(|(_, nodes)| nodes.is_empty() || !lists.insert(*nodes)) {
            return Err(format!("nodes: chip {id:?} has no node of its own"));
        }
        let nodes = self.nodes.values().flatten().chain(&self.control_nodes).map(PathBuf::as_path);
        let mut paths = nodes.chain(self.mount_paths().flat_map(|(source, target)| [source, target]));
        if let Some(path) = paths.find(|path| !path.is_absolute()) {
            return Err(format!("{path:?} is not an absolute path"));
        }
        if let Some(name) = self.env.keys().find(|name| name.is_empty() || name.contains(['=', '\0'])) {
            return Err(format!("env: {name:?} is not the name of a variable"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::DeviceOptions;
    use serde_json::{Value, json};

    #[test]
    fn an_invalid_fabric_or_check_is_refused_with_its_key() {
        for (text, cause) in [
            ("fabric.interfaces = ['ib0,ib1']", "fabric.interfaces"),
            ("fabric.rdma_devices = ['=mlx5_0']", "fabric.rdma_devices"),
            ("fabric.pools.a.files = ['/a:/b']", "fabric.pools.a.files"),
            ("fabric.files = ['/']", "fabric.files"),
            ("fabric.env.CUDA_VISIBLE_DEVICES = 0", "set for each run"),
            ("check_command = ['dcgmi diag']", "separate words"),
            ("check_timeout_ms = 60", "check_timeout_ms"),
            ("check_interval_ms = 24", "check_interval_ms: expected"),
            ("check_interval_ms = 86400000", "set check_command"),
        ] {
            let error = toml::from_str::<DeviceOptions>(text).unwrap().check().unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_model_that_the_dictionary_lacks_is_valid_and_unused_without_its_kind() {
        let chips = json!([{ "model": "MTS5000", "cdi": ["a/b"] }, { "model": "Acme Q7000", "cdi": ["a/c"] }]);
        let options: DeviceOptions = serde_json::from_value(json!({ "chips": chips })).unwrap();

        assert_eq!(options.check(), Ok(()));
        assert_eq!(options.sets().count(), 0);

        let reasons: Vec<String> = options.unresolved().map(|(_, why)| why).collect();
        assert!(reasons[0].contains("set `kind`") && reasons[1].contains("not in the dictionary"), "{reasons:?}");
    }

    #[test]
    fn invalid_chips_are_refused_with_the_cause() {
        let check = |chips: Value| serde_json::from_value::<DeviceOptions>(json!({ "chips": chips })).unwrap().check();
        let valid = json!({ "model": "MLU370", "cdi": ["cambricon.com/mlu"] });
        assert_eq!(check(json!([valid, { "model": "ACMECHIP1", "kind": "FPG", "cdi": ["a/b"] }])), Ok(()));
        for (chips, cause) in [
            (json!([valid, valid]), "listed twice"),
            (json!([{ "model": "A100", "cdi": ["a/b"] }]), "name one"),
            (json!([{ "model": "T4" }]), "exactly one of"),
            (json!([{ "model": "T4", "cdi": ["gpu0"] }]), "VENDOR/CLASS"),
            (json!([{ "model": "T4", "nodes": { "0": ["/dev/a"], "1": ["/dev/a"] } }]), "no node of its own"),
            (json!([{ "model": "T4", "nodes": { "0": ["/dev/a"] }, "mounts": ["/opt:ro"] }]), "absolute"),
        ] {
            let error = check(chips).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
