//! The Kubernetes plugin backend: configuration schema and startup.

use crate::adapter::KubernetesAdapter;
use crate::config::{Config, wrong};
use adapter_contract::contract::{Adapter, AdapterError};
use adapter_protocol::plugin::Backend;
use adapter_rules::{RuleLibrary, Rules};
use async_trait::async_trait;
use cpi::resource::{ComputeClass, Firmness, PoolSpec, PriceList};
use std::sync::Arc;

/// The built-in conversion rules.
const RULES: &str = include_str!("../../../configs/rules/kubernetes.toml");

/// Creates a Kubernetes adapter for one namespace, inside a plugin process.
#[derive(Debug, Clone, Copy, Default)]
pub struct KubernetesBackend;

#[async_trait]
impl Backend for KubernetesBackend {
    fn kind(&self) -> String {
        "kubernetes".to_owned()
    }

    fn config_schema(&self) -> serde_json::Value {
        serde_json::json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "type": "object",
            "additionalProperties": false,
            "oneOf": [{ "required": ["server"] }, { "required": ["kubeconfig"] }, { "required": ["in_cluster"] }],
            "properties": {
                "server": { "type": "string", "description": "The API server, https://HOST:PORT." },
                "ca_file": { "type": "string", "description": "PEM file with the CA of the server's certificate." },
                "insecure": { "type": "boolean", "default": false, "description": "Allow plain http, or a kubeconfig that skips certificate verification. Tokens can then be intercepted." },
                "kubeconfig": { "type": "string", "description": "Kubeconfig file that identifies the cluster. Its users are ignored." },
                "context": { "type": "string", "description": "Kubeconfig context. Defaults to the current context." },
                "in_cluster": { "type": "boolean", "default": false,
                    "description": "The plugin runs in a pod and uses that pod's service account." },
                "credential": { "type": "string", "description": "Name of the vault secret that holds a bearer token." },
                "namespace": { "type": "string", "default": "default", "description": "Namespace in which Jobs are created." },
                "image": { "type": "string", "description": "Default image. If unset, tasks without an image are rejected." },
                "tolerations": { "type": "array", "items": { "type": "object" }, "description": "Added to every pod." },
                "start_patience_ms": { "type": "integer", "minimum": 0, "default": 60000,
                    "description": "Fail a run whose container cannot start for this long; 0 waits forever." },
                "schedule_patience_ms": { "type": "integer", "minimum": 0, "default": 0,
                    "description": "Fail a run that stays unschedulable for this long; 0 waits forever." },
                "runner": { "type": "string",
                    "description": "Path of causeway-runner in the pod, in the image or on a `work` volume. Required for inputs, outputs and exact usage." },
                "work": { "type": "object", "additionalProperties": false, "description": "Added to every pod, in Kubernetes syntax.",
                    "properties": {
                        "volumes": { "type": "array", "items": { "type": "object" } },
                        "mounts": { "type": "array", "items": { "type": "object" } },
                        "path": { "type": "string", "description": "Working directory." } } },
                "hold": { "type": "object", "additionalProperties": false,
                    "description": "The sleeping placeholder pod that holds a reservation. Reservations need an image here or in `image`.",
                    "properties": {
                        "image": { "type": "string", "description": "`image` by default; for example registry.k8s.io/pause:3.9." },
                        "command": { "type": "array", "items": { "type": "string" },
                            "description": "`sleep SECONDS` by default; [] uses the image's entrypoint." } } },
                "volumes": { "type": "object", "additionalProperties": false,
                    "description": "Provides scratch volumes as persistent volume claims. If unset, the cluster provides no volumes. Needs `runner` or `work.path`.",
                    "properties": {
                        "storage_class": { "type": "string", "description": "The cluster's default class by default." } } },
                "rules_dir": { "type": "string", "description": "Directory of rule files that replace the built-in rules. Reloaded on change." }
            }
        })
    }

    async fn open(&self, config: serde_json::Value, pools: Vec<PoolSpec>) -> Result<Arc<dyn Adapter>, AdapterError> {
        let config: Config = serde_json::from_value(config).map_err(wrong)?;
        let pools = if pools.is_empty() { vec![discovered(&config.namespace)] } else { pools };
        let built_in = Arc::new(Rules::parse(RULES).map_err(wrong)?);
        let library = config.rules_dir.as_ref().map(|folder| {
            let (library, problems) = RuleLibrary::open(folder);
            for problem in problems {
                tracing::warn!(path = %problem.path.display(), why = problem.why, "failed to load conversion rules");
            }
            library
        });
        Ok(Arc::new(KubernetesAdapter::open(config, pools, built_in, library).await?))
    }
}

/// The default pool, used if the operator declared none.
fn discovered(namespace: &str) -> PoolSpec {
    PoolSpec {
        name: namespace.to_owned(),
        backend: "kubernetes".to_owned(),
        class: ComputeClass::General,
        identifiers: Vec::new(),
        classes: Vec::new(),
        firmness: Firmness::Estimate,
        price: PriceList::default(),
        carbon_g_per_kwh: None,
        cordoned: false,
    }
}
