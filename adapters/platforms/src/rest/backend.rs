//! The REST plugin backend: configuration and startup.

use super::adapter::{RestAdapter, RuleSource};
use super::api::Api;
use super::by_runner::Runner;
use super::chips::Chips;
use super::classes::Classes;
use super::client::Client;
use super::files;
use super::files::Files;
use super::runs::Runs;
use crate::southbound::{Endpoint, EndpointConfig, Probe};
use adapter_contract::chips::{ChipCatalog, ChipNames};
use adapter_contract::contract::{Adapter, AdapterError};
use adapter_protocol::plugin::Backend;
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use cpi::resource::PoolSpec;
use serde::Deserialize;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Creates an adapter for any HTTP API that a rule file describes.
#[derive(Debug, Clone, Copy, Default)]
pub struct RestBackend;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The rule file.
    rules: PathBuf,
    /// Where outputs of runs are kept until they are removed.
    files_dir: PathBuf,
    /// The API's base URL. Overrides the rule file's `base_url`.
    url: Option<String>,
    /// PEM file with the only certificates that are trusted.
    ca_file: Option<PathBuf>,
    /// Allows plain HTTP.
    #[serde(default)]
    insecure: bool,
    /// Path of `causeway-runner` on the platform's machines or in its images. If set, runs report to the node's runner
    /// gateway.
    runner: Option<String>,
    /// Parent of the run directories on the platform's machines.
    run_dir: Option<String>,
    /// Overrides the models of the chips that the rules report by name.
    #[serde(default)]
    chip_names: ChipNames,
    /// Whether the platform creates servers on demand, up to the number that each class declares.
    #[serde(default)]
    autoscale: bool,
}

impl Config {
    /// Validates and returns the runner settings, if any.
    fn runner(&self) -> Result<Option<Runner>, String> {
        for (field, path) in [("runner", &self.runner), ("run_dir", &self.run_dir)] {
            if let Some(path) = path
                && (!path.starts_with('/') || path.contains('\0'))
            {
                return Err(format!("{field} {path:?}: expected an absolute path"));
            }
        }
        match (&self.runner, &self.run_dir) {
            (Some(path), run_dir) => Ok(Some(Runner { path: path.clone(), run_dir: run_dir.clone() })),
            (None, Some(_)) => Err("run_dir: requires runner".to_owned()),
            (None, None) => Ok(None),
        }
    }
}

#[async_trait]
impl Backend for RestBackend {
    fn kind(&self) -> String {
        "rest".to_owned()
    }

    fn config_schema(&self) -> serde_json::Value {
        serde_json::json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "type": "object",
            "additionalProperties": false,
            "required": ["rules", "files_dir"],
            "properties": {
                "rules": { "type": "string", "description": "The rule file that describes the API. Reloaded on change." },
                "files_dir": { "type": "string", "description": "Directory that holds a run's outputs until the run is removed. Created with mode 0700." },
                "url": { "type": "string", "description": "The API's base URL. Overrides the rule file's base_url." },
                "ca_file": { "type": "string", "description": "PEM certificates to trust instead of the system's." },
                "insecure": { "type": "boolean", "default": false, "description": "Allows plain HTTP, with a warning." },
                "runner": { "type": "string", "description": "Path of causeway-runner on the platform's machines or in its images. If set, runs report to the node's runner gateway; otherwise results come from the API." },
                "chip_names": { "type": "object", "additionalProperties": { "type": "object", "additionalProperties": { "type": "string" } }, "description": "By pool or \"*\": the platform's name for an accelerator, and the chip model that it means." },
                "autoscale": { "type": "boolean", "default": false, "description": "The platform creates servers on demand: offers the declared classes up to their servers, even if fewer are listed." },
                "run_dir": { "type": "string", "description": "Parent of the run directories on the platform's machines. Needs runner. Defaults to the temporary directory." }
            }
        })
    }

    async fn open(&self, config: serde_json::Value, pools: Vec<PoolSpec>) -> Result<Arc<dyn Adapter>, AdapterError> {
        let wrong = |why: String| AdapterError::fatal(ReasonCode::InvalidTask, format!("config: {why}"));
        let config: Config = serde_json::from_value(config).map_err(|error| wrong(error.to_string()))?;
        let runner = config.runner().map_err(wrong)?;
        let chips = Arc::new(Chips::new(ChipCatalog::new(&config.chip_names, &pools).map_err(wrong)?));
        let source = RuleSource { path: config.rules, seen: Mutex::default(), last_error: Mutex::default() };
        *source.seen.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = source.stamp();
        let api = Arc::new(Api::read(&source.path).map_err(|error| wrong(format!("rules: {error}")))?);
        let url = config.url.or_else(|| api.base_url.clone());
        let url = url.ok_or_else(|| wrong("url: required because the rules have no base_url".to_owned()))?;
        let endpoint = EndpointConfig { url, ca_file: config.ca_file, insecure: config.insecure };
        let endpoint = Endpoint::new(&endpoint, Duration::from_millis(api.limits.request_ms))?;
        files::prepare(&config.files_dir)
            .map_err(|error| wrong(format!("files_dir {}: {error}", config.files_dir.display())))?;
        let client = Arc::new(Client::new(endpoint, api.limits.requests_max));
        // The poller runs outside any call, so it uses the credentials from this one.
        client.remember(&api);
        let runs = Arc::new(Runs::new(client, api, Arc::new(Files::new(config.files_dir)), runner.is_some()));
        let poller = tokio::spawn(Arc::clone(&runs).poll());
        let probe = Probe::default();
        probe.start(Arc::clone(&runs).check()).await;
        let classes = Arc::new(Classes::new(pools, config.autoscale));
        Ok(Arc::new(RestAdapter { runs, classes, chips, probe, source, runner, submitting: Mutex::default(), poller }))
    }
}
