//! State shared by all adapter calls: configuration, client, cluster cache and conversion rules.

use crate::cache::ClusterCache;
use crate::config::{Config, VolumesConfig, Work};
use crate::facts::name_in;
use crate::watching::{Problems, lock};
use crate::{client, inventory, tag};
use adapter_contract::contract::{AdapterError, RunKey};
use adapter_contract::ticket::RunnerTicket;
use adapter_rules::{RuleLibrary, Rules};
use cpi::reason::ReasonCode;
use cpi::resource::PoolSpec;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client};
use serde_json::Value;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Timeout for the initial list. Shorter than the plugin host's start timeout.
const SYNC_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct Inner {
    pub config: Config,
    pub pools: Vec<PoolSpec>,
    pub client: Client,
    pub token: client::Token,
    pub seen: Arc<Mutex<ClusterCache>>,
    pub problems: Problems,
    pub library: Option<RuleLibrary>,
    /// Minor version of the API server, such as `20` for 1.20.
    pub minor: u32,
    pub version: String,
    pub everywhere: bool,
    pub classes: Mutex<Option<KnownClasses>>,
}

/// Cached classes, with the node revision and the rules they were computed from.
type KnownClasses = (u64, Arc<Rules>, Arc<Classes>);

/// Node information needed to build a Job.
pub(super) struct Classes {
    /// Classes by pool and class name.
    pub of: std::collections::BTreeMap<(String, String), inventory::Class>,
    pub with_chips: Vec<String>,
}

/// Everything besides the request that is needed to build a Job.
pub(super) struct JobContext<'a> {
    pub rules: &'a Rules,
    pub namespace: &'a str,
    pub class: Option<&'a inventory::Class>,
    /// Nodes with chips. Runs that need no chips avoid them by name if labels do not separate the classes.
    pub with_chips: &'a [String],
    /// Default image for requests without one.
    pub image: Option<&'a str>,
    /// Minor version of the API server, such as `20` for 1.20.
    pub minor: u32,
    pub tolerations: &'a [Value],
    /// Volumes and mounts that every pod gets.
    pub work: &'a Work,
    /// The runner's ticket and its path in the pod.
    pub runner: Option<(&'a RunnerTicket, &'a str)>,
    /// Storage for scratch volumes, if configured.
    pub volumes: Option<&'a VolumesConfig>,
}

/// The server's version, as rule files name it.
pub(super) fn platform(minor: u32) -> String {
    format!("1.{minor}")
}

impl Inner {
    /// The rules for reading cluster objects. They cannot be per pool, because they determine an object's pool.
    pub fn rules(&self) -> Arc<Rules> {
        Arc::clone(&lock(&self.seen).rules)
    }

    /// The rules for creating objects in `pool`.
    pub fn rules_for(&self, pool: &str) -> Arc<Rules> {
        let chosen =
            self.library.as_ref().and_then(|library| library.choose("kubernetes", &platform(self.minor), pool));
        chosen.unwrap_or_else(|| self.rules())
    }

    pub fn jobs(&self) -> Api<Job> {
        Api::namespaced(self.client.clone(), &self.config.namespace)
    }

    pub fn pods(&self) -> Api<Pod> {
        Api::namespaced(self.client.clone(), &self.config.namespace)
    }

    pub fn meaning(&self, error: &kube::Error) -> AdapterError {
        client::meaning(&self.rules(), error)
    }

    /// The cache key of a run's Job.
    pub fn name(&self, key: &RunKey) -> String {
        name_in(&self.config.namespace, &tag::tag(key))
    }

    pub async fn synced(&self) -> Result<(), AdapterError> {
        let deadline = tokio::time::Instant::now() + SYNC_TIMEOUT;
        loop {
            let missing: Vec<&str> = {
                let seen = lock(&self.seen);
                // Claims and quotas are optional: access to them may be forbidden.
                [("jobs", seen.jobs.synced), ("pods", seen.pods.synced), ("nodes", seen.nodes.synced)]
                    .into_iter()
                    .filter_map(|(kind, synced)| (!synced).then_some(kind))
                    .collect()
            };
            if missing.is_empty() {
                return Ok(());
            }
            if tokio::time::Instant::now() >= deadline {
                let why = lock(&self.problems).words();
                let why = format!("{} could not be listed within 8 s: {why}", missing.join(", "));
                return Err(AdapterError::passing(ReasonCode::AdapterDown, why));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Returns an error if the Job or pod watch keeps failing, so the cache may be stale.
    pub fn blind(&self) -> Option<AdapterError> {
        let lasting = lock(&self.problems).lasting(Instant::now());
        let (kind, why) = lasting.into_iter().find(|(kind, _)| matches!(*kind, "jobs" | "pods"))?;
        let why = format!("{kind} cannot be watched: {why}");
        Some(AdapterError::passing(ReasonCode::AdapterDown, why))
    }

    /// Collects the settings for building objects of a class.
    pub fn making<'a>(
        &'a self,
        rules: &'a Rules,
        class: Option<&'a inventory::Class>,
        with_chips: &'a [String],
    ) -> JobContext<'a> {
        JobContext {
            rules,
            namespace: &self.config.namespace,
            class,
            with_chips,
            image: self.config.image.as_deref(),
            minor: self.minor,
            tolerations: &self.config.tolerations,
            work: &self.config.work,
            runner: None,
            volumes: self.config.volumes.as_ref(),
        }
    }

    /// The current classes. Recomputed only when nodes or rules change, so pod churn costs nothing here.
    pub fn classes(&self) -> Arc<Classes> {
        let seen = lock(&self.seen);
        let mut known = lock(&self.classes);
        if let Some((revision, rules, classes)) = &*known
            && *revision == seen.nodes_revision
            && Arc::ptr_eq(rules, &seen.rules)
        {
            return Arc::clone(classes);
        }
        let inventory = inventory::take(&seen, &self.pools, &self.config.tolerations);
        let classes = Arc::new(Classes { with_chips: inventory.with_chips(), of: inventory.classes });
        *known = Some((seen.nodes_revision, Arc::clone(&seen.rules), Arc::clone(&classes)));
        classes
    }

    pub(super) fn inventory(&self) -> inventory::Inventory {
        inventory::take(&lock(&self.seen), &self.pools, &self.config.tolerations)
    }

    /// Reloads changed rule files. An invalid file is logged and its last valid version stays in use.
    pub(super) fn reload_rules(&self) {
        let Some(library) = &self.library else { return };
        for problem in library.reload() {
            tracing::warn!(path = %problem.path.display(), why = problem.why, "failed to load conversion rules");
        }
        if let Some(rules) = library.choose("kubernetes", &platform(self.minor), "") {
            lock(&self.seen).rules = rules;
        }
    }
}
