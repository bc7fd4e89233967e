//! Configuration of the `kubernetes` backend.

use crate::client::{Authority, ClusterAccess};
use crate::credentials::CredentialSource;
use crate::overlay;
use adapter_contract::Fabric;
use adapter_contract::chips::ChipNames;
use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use cpi::resource::PoolSpec;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The keys are described in `config.schema.json`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Config {
    server: Option<String>,
    ca_file: Option<PathBuf>,
    ca_pem: Option<String>,
    pub insecure: bool,
    kubeconfig: Option<PathBuf>,
    context: Option<String>,
    in_cluster: bool,
    pub credential: Option<String>,
    token_file: Option<PathBuf>,
    token_command: Option<Vec<String>>,
    pub namespace: String,
    pub image: Option<String>,
    pub tolerations: Vec<Value>,
    pub start_patience_ms: u64,
    pub schedule_patience_ms: u64,
    pub open_wait_ms: u64,
    pub time_allowance_ms: u64,
    pub storage_allowance_bytes: u64,
    pub memory_allowance_bytes: u64,
    pub finished_ttl_ms: u64,
    pub rules_dir: Option<PathBuf>,
    pub runner: Option<String>,
    pub runner_image: Option<String>,
    pub work: Work,
    pub hold: HoldConfig,
    pub volumes: Option<VolumesConfig>,
    pub lasting_volumes: Option<crate::lasting::LastingConfig>,
    pub chip_names: ChipNames,
    pub device_classes: BTreeMap<String, String>,
    pod_template: Option<Value>,
    node_selector: BTreeMap<String, String>,
    queue: Option<String>,
    run_as: RunAs,
    fabric: Fabric,
    pools: BTreeMap<String, PoolConfig>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            server: None,
            ca_file: None,
            ca_pem: None,
            insecure: false,
            kubeconfig: None,
            context: None,
            in_cluster: false,
            credential: None,
            token_file: None,
            token_command: None,
            namespace: "default".to_owned(),
            image: None,
            tolerations: Vec::new(),
            start_patience_ms: 60_000,
            schedule_patience_ms: 0,
            open_wait_ms: 5_000,
            time_allowance_ms: 2 * 3_600_000,
            storage_allowance_bytes: 10 << 30,
            memory_allowance_bytes: 1 << 30,
            finished_ttl_ms: 7 * 86_400_000,
            rules_dir: None,
            runner: None,
            runner_image: None,
            work: Work::default(),
            hold: HoldConfig::default(),
            volumes: None,
            lasting_volumes: None,
            chip_names: ChipNames::new(),
            device_classes: BTreeMap::new(),
            pod_template: None,
            node_selector: BTreeMap::new(),
            queue: None,
            run_as: RunAs::default(),
            fabric: Fabric::default(),
            pools: BTreeMap::new(),
        }
    }
}

/// The user of a run's processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RunAs {
    #[default]
    Nobody,
    /// A user other than root that an admission controller assigns, as on OpenShift.
    Assigned,
    /// The image's user, which may be root. Needs the Pod Security level `baseline`.
    Image,
}

/// One pool's additions to the top-level settings.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PoolConfig {
    pod_template: Option<Value>,
    node_selector: BTreeMap<String, String>,
    queue: Option<String>,
    run_as: Option<RunAs>,
    autoscale: bool,
    chip_resource: Option<String>,
}

/// The effective settings of one pool.
#[derive(Debug, Clone)]
pub(super) struct PoolSettings {
    /// The overlay for its pods, including the node selector.
    pub template: Value,
    /// Whether the pool selects nodes beyond the top-level selector.
    pub has_own_selector: bool,
    pub tolerations: Vec<Value>,
    pub queue: Option<String>,
    pub run_as: RunAs,
    pub fabric: Fabric,
    pub autoscale: bool,
    pub chip_resource: Option<String>,
}

impl PoolSettings {
    /// Whether a node with these labels satisfies the pool's node selector.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        let mut selector = self.template["spec"]["nodeSelector"].as_object().into_iter().flatten();
        selector.all(|(key, value)| labels.get(key).map(String::as_str) == value.as_str())
    }
}

impl Config {
    /// Parses the configuration, and checks it against the declared pools.
    pub fn parse(config: Value, declared: &[PoolSpec]) -> Result<Self, AdapterError> {
        let config: Self = serde_json::from_value(config).map_err(config_error)?;
        if let Some(template) = &config.pod_template {
            overlay::check(template).map_err(|why| config_error(format!("pod_template: {why}")))?;
        }
        for (name, pool) in &config.pools {
            let spec = declared.iter().find(|spec| spec.name == *name);
            if spec.is_none() && !declared.is_empty() {
                return Err(config_error(format!("pools.{name}: this plugin has no such pool")));
            }
            if pool.autoscale && spec.is_some_and(|spec| spec.classes.is_empty()) {
                return Err(config_error(format!("pools.{name}.autoscale: the pool must declare its classes")));
            }
            if let Some(template) = &pool.pod_template {
                overlay::check(template).map_err(|why| config_error(format!("pools.{name}.pod_template: {why}")))?;
            }
        }
        config.fabric.check().map_err(config_error)?;
        if config.fabric != Fabric::default() && config.runner.is_none() {
            return Err(config_error("fabric: also set runner, which applies these settings"));
        }
        if config.runner_image.is_some() && config.runner.is_none() {
            return Err(config_error("runner_image: also set runner, to \"download\" or to its path in that image"));
        }
        Ok(config)
    }

    /// Resolves how to reach the cluster.
    pub fn access(&self) -> Result<ClusterAccess, AdapterError> {
        let authority = match (&self.ca_file, &self.ca_pem) {
            (Some(_), Some(_)) => return Err(config_error("expected only one of ca_file and ca_pem")),
            (Some(file), None) => Authority::File(file.clone()),
            (None, Some(pem)) => Authority::Pem(pem.clone()),
            (None, None) => Authority::System,
        };
        let insecure = self.insecure;
        match (&self.server, &self.kubeconfig, self.in_cluster) {
            (Some(url), None, false) => Ok(ClusterAccess::Server { url: url.clone(), authority, insecure }),
            (None, Some(file), false) => {
                Ok(ClusterAccess::Kubeconfig { file: file.clone(), context: self.context.clone(), insecure })
            }
            (None, None, true) => Ok(ClusterAccess::InCluster),
            _ => Err(config_error("expected exactly one of server, kubeconfig and in_cluster = true")),
        }
    }

    pub fn credential_source(&self) -> Result<CredentialSource, AdapterError> {
        match (&self.credential, &self.token_file, &self.token_command) {
            (Some(_), None, None) => Ok(CredentialSource::Vault),
            (None, Some(file), None) => Ok(CredentialSource::File(file.clone())),
            (None, None, Some(argv)) if argv.is_empty() => Err(config_error("token_command: expected a program")),
            (None, None, Some(argv)) => Ok(CredentialSource::Command(argv.clone())),
            (None, None, None) if self.in_cluster => Ok(CredentialSource::ServiceAccount),
            _ => Err(config_error("expected exactly one of credential, token_file and token_command")),
        }
    }

    pub fn pool(&self, name: &str) -> PoolSettings {
        let pool = self.pools.get(name).cloned().unwrap_or_default();
        let mut template = json!({});
        let mut add = |more: &Option<Value>, selector: &BTreeMap<String, String>| {
            if let Some(more) = more {
                overlay::merge(&mut template, more);
            }
            if !selector.is_empty() {
                overlay::merge(&mut template, &json!({ "spec": { "nodeSelector": selector } }));
            }
            template["spec"]["nodeSelector"].clone()
        };
        let has_own_selector =
            add(&self.pod_template, &self.node_selector) != add(&pool.pod_template, &pool.node_selector);
        let more_tolerations = template["spec"]["tolerations"].as_array().into_iter().flatten();
        PoolSettings {
            tolerations: self.tolerations.iter().chain(more_tolerations).cloned().collect(),
            template,
            has_own_selector,
            queue: pool.queue.or_else(|| self.queue.clone()).filter(|queue| !queue.is_empty()),
            run_as: pool.run_as.unwrap_or(self.run_as),
            fabric: self.fabric.of_pool(name),
            autoscale: pool.autoscale,
            chip_resource: pool.chip_resource,
        }
    }
}

/// Volumes, mounts and working directory for every pod, in Kubernetes syntax.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Work {
    pub volumes: Vec<Value>,
    pub mounts: Vec<Value>,
    /// Working directory.
    pub path: Option<String>,
}

/// The placeholder pod that holds a reservation.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct HoldConfig {
    /// Defaults to the top-level `image`.
    pub image: Option<String>,
    /// Defaults to `sleep SECONDS`. An empty list uses the image's entrypoint.
    pub command: Option<Vec<String>>,
}

/// Storage for scratch volumes.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct VolumesConfig {
    /// Defaults to the cluster's default storage class.
    pub storage_class: Option<String>,
}

pub(super) fn config_error(why: impl std::fmt::Display) -> AdapterError {
    AdapterError::fatal(ReasonCode::InvalidTask, format!("config: {why}"))
}
