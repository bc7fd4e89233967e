//! The paths and addresses that follow from a configuration.

use crate::Config;
use std::path::PathBuf;

pub(crate) const KEPT_DEFAULTS_FILE: &str = "kept-defaults.toml";

impl Config {
    /// The folder of keys; only its owner may enter it.
    pub fn keys_dir(&self) -> PathBuf {
        self.data.dir.join("keys")
    }

    /// The file with the API key.
    pub fn api_key_file(&self) -> PathBuf {
        self.data.dir.join("api.key")
    }

    /// The file that names the addresses of the running node.
    pub fn node_file(&self) -> PathBuf {
        self.data.dir.join("node.json")
    }

    /// The file in which an upgrade has left the defaults of the region's earlier release, if it had others.
    pub fn kept_defaults_file(&self) -> PathBuf {
        self.data.dir.join(KEPT_DEFAULTS_FILE)
    }

    /// The registry's directory, with `log` and `state/<generation>`.
    pub fn registry_dir(&self) -> PathBuf {
        self.data.dir.join("registry")
    }

    /// The folder of the node's durable records.
    pub fn records_dir(&self) -> PathBuf {
        self.data.dir.join("records")
    }

    /// The folder of artifacts.
    pub fn artifacts_dir(&self) -> PathBuf {
        self.data.dir.join("artifacts")
    }

    /// The file with the artifact encryption keys.
    pub fn artifacts_key_file(&self) -> PathBuf {
        self.keys_dir().join("artifacts.key")
    }

    /// The plugins' folder: copies of their programs, and their logs.
    pub fn plugins_dir(&self) -> PathBuf {
        self.data.dir.join("plugins")
    }

    /// The directory of the certificate authority for remote plugins.
    pub fn passes_dir(&self) -> PathBuf {
        self.plugins_dir().join("remote")
    }

    /// The address that remote plugins connect to, or `None` if the listener is disabled.
    pub fn plugin_address(&self) -> Option<String> {
        let remote = &self.adapters.remote;
        let address = if remote.advertise.is_empty() { &remote.listen } else { &remote.advertise };
        (!remote.listen.is_empty()).then(|| address.clone())
    }

    /// The paths of the vault and of its key file.
    pub fn vault_files(&self) -> (PathBuf, PathBuf) {
        let host = &self.adapters.host;
        let or = |set: &PathBuf, other: PathBuf| if set.as_os_str().is_empty() { other } else { set.clone() };
        (or(&host.vault, self.data.dir.join("vault")), or(&host.vault_key, self.keys_dir().join("vault.key")))
    }

    /// The folder of runs.
    pub fn runs_dir(&self) -> PathBuf {
        self.data.dir.join("runs")
    }
}
