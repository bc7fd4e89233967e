//! A worker's folder and process: the `local` plugin, with this machine's own settings, dialling its node.

use crate::exit::{CliError, Exit};
use adapter_builtin::local::{ChipsFile, Destination, LocalBackend};
use adapter_contract::contract::{Adapter, AdapterError};
use adapter_host::{WORKER_POOL, WorkerSettings};
use adapter_protocol::plugin::Backend;
use anyhow::Context as _;
use clap::Args;
use cpi::reason::ReasonCode;
use cpi::resource::{PoolSpec, Quantity, ServerClass};
use node_api::pool_definitions::PoolDefinition;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

pub(super) const CONFIG: &str = "worker.toml";
pub(super) const CA: &str = "ca.pem";
pub(super) const CERTIFICATE: &str = "cert.pem";
pub(super) const KEY: &str = "key.pem";
pub(super) const LINEAGE: &str = "lineage.json";

/// Selects a worker's folder.
#[derive(Debug, Args)]
pub struct Folder {
    /// The folder for the worker's settings, key and runs. Default: /var/lib/causeway-worker for root, and
    /// ~/.local/state/causeway-worker for other users.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

impl Folder {
    /// The absolute path.
    pub(super) fn path(&self, context: &crate::Context) -> Result<PathBuf, CliError> {
        match (&self.dir, std::env::home_dir()) {
            (Some(dir), _) => Ok(std::path::absolute(dir)?),
            _ if context.selected_data_dir().is_some() => {
                Err(CliError::usage("--data-dir selects a node; a worker's folder is chosen with --dir"))
            }
            _ if nix::unistd::geteuid().is_root() => Ok("/var/lib/causeway-worker".into()),
            (None, Some(home)) => Ok(home.join(".local/state/causeway-worker")),
            (None, None) => Err(CliError::usage("this user has no home folder: give --dir")),
        }
    }
}

/// The content of `worker.toml`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WorkerConfig {
    /// The node's plugin listener, as `HOST:PORT`.
    pub node: String,
    pub cpu_milli: u64,
    pub memory_bytes: u64,
    pub storage_bytes: u64,
    /// Keys of the `local` plugin's configuration.
    #[serde(default)]
    pub local: toml::Table,
}

impl WorkerConfig {
    pub(super) fn read(folder: &Path) -> Result<Self, CliError> {
        let path = folder.join(CONFIG);
        let text = crate::read_text(&path.to_string_lossy(), 1 << 20)?;
        toml::from_str(&text).map_err(|error| CliError::usage(format!("{}: {error}", path.display())))
    }
}

/// The runs folder of the worker in `folder`.
pub(crate) fn runs_dir(folder: &Path) -> Result<PathBuf, CliError> {
    let local = WorkerConfig::read(folder)?.local;
    Ok(local.get("runs_dir").and_then(toml::Value::as_str).map_or_else(|| folder.join("runs"), PathBuf::from))
}

/// Takes the lock that keeps a second process out of the folder.
pub(super) fn lock(folder: &Path) -> Result<File, CliError> {
    if !folder.is_dir() {
        let hint = Some("run `causeway worker invite` on the node, and the command that it prints here".to_owned());
        return Err(CliError::Usage { message: format!("there is no worker in {}", folder.display()), hint });
    }
    let file = File::create(folder.join("lock")).with_context(|| format!("cannot write in {}", folder.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(CliError::Failed {
            message: format!("a worker is running in {}", folder.display()),
            exit: Exit::Conflict,
        }),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

/// Serves the node until SIGTERM or SIGINT. Runs continue afterwards, and the next start finds them.
pub(super) fn run(folder: &Path, _lock: File) -> Result<Exit, CliError> {
    let config = WorkerConfig::read(folder)?;
    let mut arguments: Vec<OsString> = vec!["--dial".into(), config.node.clone().into()];
    for (option, file) in [("--ca", CA), ("--cert", CERTIFICATE), ("--key", KEY)] {
        arguments.extend([option.into(), folder.join(file).into()]);
    }
    let code = adapter_protocol::plugin::main_with(WorkerBackend { folder: folder.to_owned(), config }, arguments);
    Ok(if code == ExitCode::SUCCESS { Exit::Ok } else { Exit::Failed })
}

/// The configuration of the `local` plugin: the table `own` of the worker in `folder`, on top of the node's settings.
fn local_config(folder: &Path, own: &toml::Table, of_node: &WorkerSettings) -> Value {
    let mut local = json!({
        "runs_dir": folder.join("runs").to_string_lossy(),
        "filter_syscalls": of_node.filter_syscalls,
        "close_private_addresses": of_node.close_private_addresses,
        "private_exceptions": [],
    });
    for (key, value) in own {
        local[key] = json!(value);
    }

    // A later release may send a form that this one cannot read. That destination stays closed.
    let readable = of_node.private_exceptions.iter().filter(|text| text.parse::<Destination>().is_ok());
    if let Some(exceptions) = local["private_exceptions"].as_array_mut() {
        exceptions.extend(readable.map(|text| json!(text)));
    }
    local
}

/// The `local` plugin. It reports this machine as a pool of one server.
struct WorkerBackend {
    folder: PathBuf,
    config: WorkerConfig,
}

#[async_trait::async_trait]
impl Backend for WorkerBackend {
    fn kind(&self) -> String {
        LocalBackend.kind()
    }

    fn exclusive(&self) -> bool {
        true
    }

    fn config_schema(&self) -> Value {
        json!({ "type": "object" })
    }

    fn spool_dir(&self, _: &Value) -> Option<PathBuf> {
        Some(self.folder.join("inputs"))
    }

    fn lineage_file(&self) -> Option<PathBuf> {
        Some(self.folder.join(LINEAGE))
    }

    async fn open(&self, of_node: Value, _: Vec<PoolSpec>) -> Result<Arc<dyn Adapter>, AdapterError> {
        let WorkerConfig { cpu_milli, memory_bytes, storage_bytes, .. } = self.config;
        let of_node = serde_json::from_value(of_node).map_err(|error| {
            AdapterError::fatal(ReasonCode::AdapterDown, format!("cannot read the node's settings: {error}"))
        })?;
        let local = local_config(&self.folder, &self.config.local, &of_node);

        let class = ServerClass {
            name: WORKER_POOL.to_owned(),
            cpu_model: String::new(),
            chip: None,
            per_server: Quantity { cpu_milli, memory_bytes, storage_bytes, chip_milli: 0 },
            servers: 1,
        };
        let pool = PoolDefinition::new(self.kind(), vec![class]).to_spec(WORKER_POOL);

        let chips_file = ChipsFile { path: self.folder.join(CONFIG), table: "local.devices" };
        let opened = LocalBackend::open_with_file(local, vec![pool], Some(chips_file)).await;
        opened.inspect_err(|error| eprintln!("cannot start runs: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_follows_its_nodes_sandbox_settings_unless_it_has_its_own() {
        let merged = |own: &str, of_node: Value| {
            let of_node = serde_json::from_value(of_node).unwrap();
            let local = local_config(Path::new("/w"), &own.parse().unwrap(), &of_node);
            json!([local["filter_syscalls"], local["close_private_addresses"], local["private_exceptions"]])
        };
        let of_node = json!({
            "filter_syscalls": true,
            "close_private_addresses": true,
            "private_exceptions": ["pypi.site:443", "[fd00::1]:443"],
        });

        assert_eq!(merged("", json!({})), json!([false, false, []]));
        assert_eq!(merged("", of_node.clone()), json!([true, true, ["pypi.site:443"]]));

        let own = "filter_syscalls = false\nprivate_exceptions = ['git:22']";
        assert_eq!(merged(own, of_node), json!([false, true, ["git:22", "pypi.site:443"]]));
    }
}
