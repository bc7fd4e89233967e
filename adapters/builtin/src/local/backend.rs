//! The `local` backend as a plugin, and its configuration. The plugin's executable is also the run supervisor.

use super::{ChipsFile, ImageOptions, LocalAdapter, LocalConfig, Network, UidRange};
use adapter_contract::contract::{Adapter, AdapterError};
use adapter_machine::{Destination, PluginMounts, SandboxOptions};
use adapter_protocol::plugin::Backend;
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use cpi::resource::PoolSpec;
use serde::Deserialize;
use std::path::PathBuf;
use std::sync::Arc;

/// Opens a [`LocalAdapter`] in a plugin's process. Runs outlive the process, and the next one finds them.
#[derive(Debug, Clone, Copy, Default)]
pub struct LocalBackend;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    runs_dir: PathBuf,
    #[serde(default)]
    uid_first: u32,
    #[serde(default)]
    uid_count: u32,
    cgroup: Option<String>,
    #[serde(default)]
    readable: Vec<PathBuf>,
    #[serde(default)]
    mountable: Vec<PathBuf>,
    shared_dir: Option<PathBuf>,
    cache_bytes: Option<u64>,
    #[serde(default)]
    isolation_required: bool,
    log_bytes_max: Option<u64>,
    processes_max: Option<u32>,
    network: Option<Network>,
    #[serde(default)]
    filter_syscalls: bool,
    #[serde(default)]
    close_private_addresses: bool,
    #[serde(default)]
    private_exceptions: Vec<Destination>,
    #[serde(default)]
    allow_root: bool,
    detect_chips: Option<bool>,
    #[serde(default)]
    chip_models: Vec<String>,
    #[serde(default)]
    chip_tools_dir: PathBuf,
    #[serde(default)]
    chip_devices_dir: PathBuf,
    #[serde(default)]
    devices: super::DeviceOptions,
    image_engine: Option<String>,
    #[serde(default)]
    image_auth_file: PathBuf,
    #[serde(default)]
    image_registries: Vec<String>,
    image_cache_bytes: Option<u64>,
}

#[async_trait]
impl Backend for LocalBackend {
    fn kind(&self) -> String {
        "local".to_owned()
    }

    /// Two instances would compete for the supervisors' notices.
    fn exclusive(&self) -> bool {
        true
    }

    /// The runs' supervisors.
    fn starts_processes(&self) -> bool {
        true
    }

    fn config_schema(&self) -> serde_json::Value {
        serde_json::json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "type": "object",
            "additionalProperties": false,
            "required": ["runs_dir"],
            "properties": {
                "runs_dir": { "type": "string", "description": "Parent of the run folders; created with mode 0700." },
                "uid_first": { "type": "integer", "minimum": 0, "default": 0,
                    "description": "First user id for runs; 0 selects a range automatically." },
                "uid_count": { "type": "integer", "minimum": 0, "default": 0, "description": "Number of user ids." },
                "cgroup": { "type": "string", "default": "causeway", "description": "Parent of the runs' cgroups." },
                "readable": { "type": "array", "items": { "type": "string" },
                    "description": "Paths that runs may read beyond the usual ones." },
                "mountable": { "type": "array", "items": { "type": "string" },
                    "description": "Folders whose contents the node may mount into a run, such as a shared file system." },
                "shared_dir": { "type": "string",
                    "description": "An existing folder on a file system that all workers of the pool share. It holds tasks' shared folders." },
                "cache_bytes": { "type": "integer", "minimum": 0,
                    "description": "The size of the cache of datasets. Default: half of the disk." },
                "isolation_required": { "type": "boolean", "default": false },
                "log_bytes_max": { "type": "integer", "minimum": 0 },
                "network": { "enum": ["host", "none", "outbound"], "default": "host",
                    "description": "What the runs of all pools can reach." },
                "filter_syscalls": { "type": "boolean", "default": false,
                    "description": "Whether the system calls of runs are filtered, as in a container." },
                "close_private_addresses": { "type": "boolean", "default": false,
                    "description": "Whether the outbound network also rejects private addresses." },
                "private_exceptions": { "type": "array", "items": { "type": "string" },
                    "description": "What stays reachable then, each as HOST, HOST:PORT or an IPv4 range." },
                "detect_chips": { "type": "boolean", "default": true,
                    "description": "Whether to detect accelerators and assign them to runs." },
                "chip_models": { "type": "array", "items": { "type": "string", "pattern": "=" },
                    "description": "Dictionary codes for detected chips, each as NAME=CODE." },
                "chip_tools_dir": { "type": "string", "description": "Folder of nvidia-smi and the like." },
                "chip_devices_dir": { "type": "string", "default": "/dev" },
                "devices": { "type": "object", "description": "Further chips, the fabric and a check; see docs/operate/accelerators.md." },
                "image_engine": { "type": "string", "default": "auto",
                    "description": "auto, off, podman, docker, or the absolute path of such a program." },
                "image_auth_file": { "type": "string", "description": "Registry logins for all tasks." },
                "image_registries": { "type": "array", "items": { "type": "string" },
                    "description": "The registries that tasks may name. Empty: any." },
                "allow_root": { "type": "boolean", "default": false,
                    "description": "Whether tasks with an image may have `user: root`." },
                "image_cache_bytes": { "type": "integer", "minimum": 0 },
                "processes_max": { "type": "integer", "minimum": 1 }
            }
        })
    }

    async fn open(&self, config: serde_json::Value, pools: Vec<PoolSpec>) -> Result<Arc<dyn Adapter>, AdapterError> {
        Self::open_with_file(config, pools, None).await
    }
}

impl LocalBackend {
    /// Like [`Backend::open`]. The described chips then follow `chips_file`.
    pub async fn open_with_file(
        config: serde_json::Value,
        pools: Vec<PoolSpec>,
        chips_file: Option<ChipsFile>,
    ) -> Result<Arc<dyn Adapter>, AdapterError> {
        let wrong = |why: String| AdapterError::fatal(ReasonCode::InvalidTask, format!("config: {why}"));
        let config: Config = serde_json::from_value(config).map_err(|error| wrong(error.to_string()))?;
        let own = std::env::current_exe().map_err(|error| wrong(format!("this program's path: {error}")))?;
        let mut local = LocalConfig::new(config.runs_dir, own, pools);
        local.uids = (config.uid_first != 0).then_some(UidRange { first: config.uid_first, count: config.uid_count });
        local.cgroup_parent = config.cgroup.unwrap_or(local.cgroup_parent);
        local.read_paths = config.readable;
        local.isolation_required = config.isolation_required;
        local.log_bytes_max = config.log_bytes_max.unwrap_or(local.log_bytes_max);
        local.processes_max = config.processes_max.unwrap_or(local.processes_max);
        local.networks = local.pools.iter().filter_map(|pool| Some((pool.name.clone(), config.network?))).collect();
        if config.close_private_addresses && config.network.is_none() {
            let why = "close_private_addresses needs network = \"outbound\"; network = \"host\" exempts this machine";
            return Err(wrong(why.to_owned()));
        }
        local.sandbox = SandboxOptions {
            filter_syscalls: config.filter_syscalls,
            close_private_addresses: config.close_private_addresses,
            private_exceptions: config.private_exceptions.into_iter().chain(Destination::own_proxies()).collect(),
        };
        local.plugin_mounts = Some(PluginMounts { mountable: config.mountable, cache_bytes: config.cache_bytes });
        if let Some(path) = config.shared_dir.as_ref().filter(|path| !path.is_absolute()) {
            return Err(wrong(format!("shared_dir: {} is not an absolute path", path.display())));
        }
        local.shared_dir = config.shared_dir;
        local.accelerators.detect = config.detect_chips.unwrap_or(true);
        local.accelerators.models = config.chip_models;
        local.accelerators.tools_dir = config.chip_tools_dir;
        local.accelerators.devices_dir = config.chip_devices_dir;
        config.devices.check().map_err(|why| wrong(format!("devices: {why}")))?;
        if let Some(name) =
            config.devices.fabric.pools.keys().find(|name| local.pools.iter().all(|it| it.name != **name))
        {
            return Err(wrong(format!(
                "devices: fabric.pools.{name}: no such pool; on a worker, put its keys in `fabric` itself"
            )));
        }
        local.accelerators.devices = config.devices;
        local.accelerators.chips_file = chips_file;
        local.images.engine = config.image_engine.unwrap_or_else(|| "auto".to_owned());
        ImageOptions::check_engine(&local.images.engine).map_err(|why| wrong(format!("image_engine: {why}")))?;
        local.images.root_pools =
            local.pools.iter().filter(|_| config.allow_root).map(|pool| pool.name.clone()).collect();
        local.images.auth_file = config.image_auth_file;
        local.images.registries = config.image_registries;
        local.images.cache_bytes = config.image_cache_bytes.unwrap_or(local.images.cache_bytes);
        adapter_files::space::manage(None);
        let adapter = LocalAdapter::new(local).await.map_err(|error| {
            let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
            AdapterError::passing(ReasonCode::AdapterDown, format!("{error}{cause}"))
        })?;
        // The node reads the description only once.
        adapter.engine_checked().await;
        Ok(Arc::new(adapter))
    }
}
