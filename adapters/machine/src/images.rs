//! Settings of container images.

use crate::accelerators::tool;
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::job::USER_VARIABLE;
use cpi::reason::ReasonCode;
use cpi::task::job::JobFeatures;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Prefixes of the node's variables that the engine gets.
const VARIABLES: [&str; 9] =
    ["PATH", "HOME", "XDG_", "DOCKER_", "CONTAINER", "SSL_CERT_", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];

/// How the `local` backend gets container images. Start from `default()`, which runs none.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageOptions {
    /// `auto`, `off`, `podman`, `docker`, or the absolute path of such a program.
    pub engine: String,
    /// Registry logins for all tasks, as `podman login` or `docker login` writes them. Empty: none.
    pub auth_file: PathBuf,
    /// The registries that tasks may name, as `HOST` or `HOST:PORT`. Empty: any.
    pub registries: Vec<String>,
    /// The size of all unpacked images together, in bytes.
    pub cache_bytes: u64,
    /// The pools that run tasks with `user: root`.
    pub root_pools: BTreeSet<String>,
    /// The program that `engine` names; set when the backend opens.
    pub found: Option<Engine>,
}

impl Default for ImageOptions {
    fn default() -> Self {
        Self {
            engine: "off".to_owned(),
            auth_file: PathBuf::new(),
            registries: Vec::new(),
            cache_bytes: 100 << 30,
            root_pools: BTreeSet::new(),
            found: None,
        }
    }
}

impl ImageOptions {
    /// Refuses `user: root` unless the run's pool allows it and the backend's `features` include it.
    pub fn admit_user(&self, request: &RunRequest, features: JobFeatures) -> Result<(), AdapterError> {
        let is_allowed = self.root_pools.contains(&request.pool) && features.contains(JobFeatures::ROOT);
        if is_allowed || !request.env.contains_key(USER_VARIABLE) {
            return Ok(());
        }
        let why = format!("pool {} does not support user: root; that needs `allow_root` and Linux 5.19", request.pool);
        Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why))
    }

    /// Checks the value of `engine`.
    pub fn check_engine(engine: &str) -> Result<(), &'static str> {
        let is_valid = matches!(engine, "auto" | "off" | "podman" | "docker") || engine.starts_with('/');
        is_valid.then_some(()).ok_or("expected \"auto\", \"off\", \"podman\", \"docker\" or an absolute path")
    }
}

/// An installed engine.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Engine {
    /// The path of podman or Docker.
    pub program: PathBuf,
    /// Its whole environment.
    pub variables: BTreeMap<String, String>,
}

impl Engine {
    /// Finds the program that the setting names.
    pub fn find(setting: &str) -> Option<Self> {
        let find = |name| tool::find(name, Path::new(""));
        let program = match setting {
            "off" => return None,
            "auto" => find("podman").or_else(|| find("docker"))?,
            path if path.starts_with('/') => path.into(),
            name => find(name)?,
        };
        let all = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let mut variables: BTreeMap<_, _> =
            all.filter(|(name, _)| VARIABLES.iter().any(|prefix| name.to_uppercase().starts_with(prefix))).collect();
        variables.entry("PATH".to_owned()).or_insert_with(|| "/usr/sbin:/usr/bin:/sbin:/bin".to_owned());
        Some(Self { program, variables })
    }
}
