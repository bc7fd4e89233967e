//! Configuration of the `vmware` backend.

use crate::southbound::EndpointConfig;
use adapter_contract::chips::ChipNames;
use cpi::resource::Quantity;
use serde::Deserialize;
use std::path::PathBuf;

/// The value of `runner` with which machines download it from the runner gateway.
pub(super) const DOWNLOAD: &str = "download";

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Config {
    /// For example `https://vcenter.example.net/sdk`.
    url: String,
    #[serde(default)]
    ca_file: Option<PathBuf>,
    #[serde(default)]
    insecure: bool,
    /// The user name to log in with.
    pub(super) user: String,
    /// Name of the vault secret that holds the password.
    pub(super) credential: String,
    /// Path of `causeway-runner` in the templates, or [`DOWNLOAD`], the default.
    #[serde(default = "runner")]
    pub(super) runner: String,
    /// Parent of a run's folder in the guest. Default `/var/tmp`, because `/tmp` is often in memory.
    #[serde(default = "run_dir")]
    pub(super) run_dir: String,
    /// Overrides the models of discovered chips.
    #[serde(default)]
    pub(super) chip_names: ChipNames,
    /// The cluster and template of each class. May be empty only to discover pools.
    #[serde(default)]
    pub(super) classes: Vec<Class>,
    /// Whether the templates' networks keep machines from reaching each other. A vCenter has no firewall of its own.
    #[serde(default)]
    pub(super) isolates_machines: bool,
    /// Timeout for one request, in ms. Default 5,000.
    #[serde(default = "request_ms")]
    pub(super) request_ms: u64,
    /// Timeout for one whole adapter call, in ms. Default 9,000.
    #[serde(default = "verb_ms")]
    pub(super) verb_ms: u64,
    /// Interval for polling runs and servers, in ms. Default 2,000.
    #[serde(default = "poll_ms")]
    pub(super) poll_ms: u64,
    /// Maximum response size, in bytes. Default 32 MiB.
    #[serde(default = "answer_bytes_max")]
    pub(super) answer_bytes_max: usize,
    /// Directory of rule files that take precedence over the built-in rules. Reloaded on change.
    #[serde(default)]
    pub(super) rules_dir: Option<PathBuf>,
}

/// A server class of a pool.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Class {
    pub(super) pool: String,
    pub(super) class: String,
    /// Name of the cluster whose hosts are the class's servers.
    pub(super) cluster: String,
    /// Name of the template or machine that is cloned.
    pub(super) template: String,
    /// Name of a vCenter customisation specification to apply to each clone.
    #[serde(default)]
    pub(super) customization: Option<String>,
    /// vGPU profile of one chip, for classes with chips.
    #[serde(default)]
    pub(super) vgpu: Option<String>,
    /// PCI vendor and device ID of one chip, instead of `vgpu`. If neither is set, the hosts and the dictionary supply it.
    #[serde(default)]
    pub(super) pci: Option<Pci>,
    /// Memory that a run's machine gets for its guest system, on top of the task's, in MiB. Default 512.
    #[serde(default = "memory_overhead_mb")]
    memory_overhead_mb: u32,
    /// The least memory of a run's machine, in MiB. Default 1,024.
    #[serde(default = "memory_min_mb")]
    memory_min_mb: u32,
}

impl Class {
    /// The class of a cluster that is only being discovered. It has no template.
    pub(super) fn of_cluster(cluster: &str) -> Self {
        let name = cluster.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "-");
        Self {
            pool: name.clone(),
            class: name,
            cluster: cluster.to_owned(),
            template: String::new(),
            customization: None,
            vgpu: None,
            pci: None,
            memory_overhead_mb: memory_overhead_mb(),
            memory_min_mb: memory_min_mb(),
        }
    }

    pub(super) fn overhead_bytes(&self) -> u64 {
        u64::from(self.memory_overhead_mb) << 20
    }

    /// What a machine needs for a task and the guest system together.
    pub(super) fn with_guest(&self, need: Quantity) -> Quantity {
        let memory_bytes = need.memory_bytes.saturating_add(self.overhead_bytes());
        Quantity { memory_bytes: memory_bytes.max(u64::from(self.memory_min_mb) << 20), ..need }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Pci {
    pub(super) vendor_id: u16,
    pub(super) device_id: u16,
}

impl Pci {
    /// Parses `VENDOR:DEVICE` in hexadecimal.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (vendor, device) = text.split_once(':')?;
        let number = |text| u16::from_str_radix(text, 16).ok();
        Some(Self { vendor_id: number(vendor)?, device_id: number(device)? })
    }
}

impl std::fmt::Display for Pci {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:04x}:{:04x}", self.vendor_id, self.device_id)
    }
}

fn runner() -> String {
    DOWNLOAD.to_owned()
}

fn run_dir() -> String {
    "/var/tmp".to_owned()
}

fn memory_overhead_mb() -> u32 {
    512
}

fn memory_min_mb() -> u32 {
    1024
}

fn request_ms() -> u64 {
    5_000
}

fn verb_ms() -> u64 {
    9_000
}

fn poll_ms() -> u64 {
    2_000
}

fn answer_bytes_max() -> usize {
    32 << 20
}

impl Config {
    pub(super) fn endpoint(&self) -> EndpointConfig {
        EndpointConfig { url: self.url.clone(), ca_file: self.ca_file.clone(), insecure: self.insecure }
    }
}

/// JSON Schema of [`Config`].
pub(super) fn schema() -> serde_json::Value {
    let ms = |default: u64| serde_json::json!({ "type": "integer", "minimum": 10, "default": default });
    let chip_names = serde_json::json!({ "type": "object",
        "additionalProperties": { "type": "object", "additionalProperties": { "type": "string" } },
        "description": "By pool or \"*\": a PCI id, device name or vGPU profile, and the chip model that it means." });
    let pci = serde_json::json!({ "type": "object", "additionalProperties": false, "required": ["vendor_id", "device_id"],
        "properties": { "vendor_id": { "type": "integer" }, "device_id": { "type": "integer" } } });
    let class = serde_json::json!({ "type": "object", "additionalProperties": false,
        "required": ["pool", "class", "cluster", "template"],
        "properties": {
            "pool": { "type": "string" }, "class": { "type": "string" },
            "cluster": { "type": "string", "description": "Cluster whose hosts are the class's servers." },
            "template": { "type": "string", "description": "Template or machine that is cloned." },
            "customization": { "type": "string", "minLength": 1, "description": "vCenter customisation specification to apply to each clone." },
            "vgpu": { "type": "string", "description": "vGPU profile of one chip." },
            "pci": pci,
            "memory_overhead_mb": { "type": "integer", "minimum": 0, "default": memory_overhead_mb(), "description": "Memory for a run's guest system, on top of the task's." },
            "memory_min_mb": { "type": "integer", "minimum": 0, "default": memory_min_mb(), "description": "The least memory of a run's machine." }
        } });
    serde_json::json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "type": "object",
        "additionalProperties": false,
        "required": ["url", "user", "credential"],
        "properties": {
            "url": { "type": "string", "description": "For example https://vcenter.example.net/sdk." },
            "ca_file": { "type": "string", "description": "PEM certificates to trust instead of the system's." },
            "insecure": { "type": "boolean", "default": false, "description": "Allows plain HTTP, with a warning." },
            "user": { "type": "string", "description": "The user name to log in with." },
            "credential": { "type": "string", "description": "Name of the vault secret that holds the password." },
            "runner": { "type": "string", "default": DOWNLOAD, "description": "Path of causeway-runner in the templates, or `download` to fetch it from the runner gateway." },
            "run_dir": { "type": "string", "default": run_dir(), "description": "Parent of a run's folder in the guest. Should be on a disk." },
            "chip_names": chip_names,
            "classes": { "type": "array", "items": class },
            "isolates_machines": { "type": "boolean", "default": false, "description": "The templates' networks keep machines from reaching each other, by an isolated private VLAN or a distributed firewall. Otherwise other regions get no machines, and their tasks run only if they accept that." },
            "request_ms": ms(5_000), "verb_ms": ms(9_000), "poll_ms": ms(2_000),
            "answer_bytes_max": { "type": "integer", "minimum": 1024, "default": 33_554_432 },
            "rules_dir": { "type": "string", "description": "Directory of rule files that replace the built-in rules. Reloaded on change." }
        }
    })
}
