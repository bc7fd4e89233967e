//! The fake backend as a plugin, and its configuration.

use super::{FakeAdapter, FakeScript};
use adapter_contract::chips::{Accelerator, ChipCatalog, ChipNames};
use adapter_contract::contract::{Adapter, AdapterError};
use adapter_protocol::plugin::Backend;
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use cpi::resource::PoolSpec;
use cpi::task::job::JobFeatures;
use serde::Deserialize;
use std::path::PathBuf;
use std::sync::Arc;

/// Makes [`FakeAdapter`]s in a plugin's process.
#[derive(Debug, Clone)]
pub struct FakeBackend {
    /// The range of protocol versions to advertise.
    pub protocols: (u32, u32),
    /// The plugin version to report.
    pub version: String,
}

impl Default for FakeBackend {
    fn default() -> Self {
        Self {
            protocols: (adapter_protocol::wire::PROTOCOL_MIN, adapter_protocol::wire::PROTOCOL_MAX),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Config {
    /// The script for runs that have none.
    script: FakeScript,
    /// Folder for scripts' output files.
    files_dir: Option<PathBuf>,
    /// A JSON file with the server classes to report in place of the declared ones, by pool. It is read on every call.
    inventory_file: Option<PathBuf>,
    /// A JSON file with the platform's state. It is read on every call.
    platform_file: Option<PathBuf>,
    /// Replaces the chips of the declared classes, which count as the platform's names.
    chip_names: ChipNames,
    /// Whether it takes tasks with a `checkpoint`.
    checkpoints: bool,
    /// Makes every call fail.
    down: bool,
    /// Name of a credential that is required to open the backend.
    credential: Option<String>,
}

#[async_trait]
impl Backend for FakeBackend {
    fn kind(&self) -> String {
        "fake".to_owned()
    }

    fn version(&self) -> String {
        self.version.clone()
    }

    fn protocols(&self) -> (u32, u32) {
        self.protocols
    }

    fn config_schema(&self) -> serde_json::Value {
        serde_json::json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "type": "object",
            "additionalProperties": false,
            "properties": {
                "script": { "type": "object", "description": "The script for runs that have none of their own." },
                "files_dir": { "type": "string", "description": "Folder for scripts' output files." },
                "inventory_file": { "type": "string", "description": "JSON file with the server classes to report, by pool." },
                "platform_file": { "type": "string", "description": "JSON file with `down`, `limits`, `waiting` and `script`." },
                "chip_names": { "type": "object", "description": "By pool, the model that each declared chip means." },
                "checkpoints": { "type": "boolean", "default": false, "description": "Takes tasks with a checkpoint." },
                "down": { "type": "boolean", "default": false, "description": "Makes every call fail." },
                "credential": { "type": "string", "description": "Name of a credential required to open the backend." }
            }
        })
    }

    async fn open(
        &self,
        config: serde_json::Value,
        mut pools: Vec<PoolSpec>,
    ) -> Result<Arc<dyn Adapter>, AdapterError> {
        let config: Config = serde_json::from_value(config)
            .map_err(|error| AdapterError::fatal(ReasonCode::InvalidTask, format!("config: {error}")))?;
        if let Some(name) = &config.credential
            && adapter_protocol::plugin::credential(name).is_none()
        {
            let why = format!("config.credential: the call did not carry {name:?}");
            return Err(AdapterError::fatal(ReasonCode::NotPermitted, why));
        }
        let catalog = ChipCatalog::new(&config.chip_names, &[])
            .map_err(|why| AdapterError::fatal(ReasonCode::InvalidTask, format!("config: {why}")))?;
        for pool in pools.iter_mut().filter(|pool| config.chip_names.contains_key(&pool.name)) {
            for chip in pool.classes.iter_mut().filter_map(|class| class.chip.as_mut()) {
                let names = [chip.model.as_str()];
                let seen = Accelerator { names: &names, resource: "", kind: chip.kind, memory_bytes: None };
                *chip = catalog.recognise(&pool.name, &seen).chip;
            }
        }
        let adapter = FakeAdapter::with_files(pools, config.files_dir)
            .reporting(config.inventory_file)
            .on_platform(config.platform_file);
        adapter.script_all(config.script);
        adapter.set_down(config.down);
        if config.checkpoints {
            // A checkpoint is restored as a folder.
            adapter.set_job_features(JobFeatures::CHECKPOINTS.with(JobFeatures::FOLDERS));
        }
        Ok(Arc::new(adapter))
    }
}
