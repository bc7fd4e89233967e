//! What the operator states about a pool because no backend can observe it, and the service types that backends show.

use super::manager::{Plugins, lock};
use super::{MANUAL, StoredPools};
use cpi::identifier::PathFields;
use node_config::Network;
use node_registry::identifiers::derived::PRIMARY_SERVICE;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What the operator has stated about a pool. Values are written as in an identifier.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolAttributes {
    /// Service types in place of the observed ones. Empty if those apply.
    pub services: BTreeSet<String>,
    /// The external bandwidth.
    pub bandwidth: Option<String>,
    /// The address in the path.
    pub address: Option<String>,
    /// What the runs of a `local` pool can reach.
    pub network: Option<Network>,
}

impl PoolAttributes {
    /// The path of the pool's identifiers. It selects no chip, so it is not part of their keys.
    pub fn path(&self) -> Option<PathFields> {
        let any = || "ANY".to_owned();
        Some(PathFields { address: self.address.clone()?, chip_type: any(), chip_model: any(), chip_uid: any() })
    }
}

impl Plugins {
    /// Replaces the attributes of all pools. A network applies from the next [`Self::set_stored`].
    pub fn set_attributes(&self, pools: BTreeMap<String, PoolAttributes>) {
        lock(&self.seen).attributes = pools;
    }

    pub(crate) fn attributes(&self, pool: &str) -> PoolAttributes {
        lock(&self.seen).attributes.get(pool).cloned().unwrap_or_default()
    }

    /// The networks that the operator has chosen for the `local` pools among `stored`.
    pub fn stated_networks(&self, stored: &StoredPools) -> BTreeMap<String, Network> {
        let seen = lock(&self.seen);
        let local = stored.pools.values().filter(|pool| pool.backend == "local");
        local.filter_map(|pool| Some((pool.name.clone(), seen.attributes.get(&pool.name)?.network?))).collect()
    }

    /// The network of a pool, if the configuration or the operator has chosen one.
    pub fn network_of(&self, pool: &str) -> Option<Network> {
        lock(&self.config).pools.iter().find(|entry| entry.name == pool)?.network
    }

    /// Whether the configuration has the node maintain the identifiers of pools that are not defined at run time.
    pub fn has_automatic_identifiers(&self) -> bool {
        lock(&self.config).identifiers.automatic
    }

    /// A pool's service types besides `JB`: the stated ones, or else those of its backend. `None` if they are unknown
    /// because its plugin has not started.
    pub fn further_services(&self, backend: &str, attributes: &PoolAttributes) -> Option<Vec<String>> {
        if !attributes.services.is_empty() {
            return Some(attributes.services.iter().filter(|code| *code != PRIMARY_SERVICE).cloned().collect());
        }

        let Some(adapter) = self.backends.get(backend) else { return Some(Vec::new()) };
        let about = adapter.describe();
        if about.version == adapter_host::NOT_STARTED {
            return None;
        }

        let mut services = Vec::new();
        if about.backend == "kubernetes" {
            services.push("CT".to_owned());
        }
        if adapter.capabilities().provisions {
            // Work orders hand over whole servers.
            services.push(if backend == MANUAL { "BM" } else { "VM" }.to_owned());
        }
        Some(services)
    }
}
