//! What plugins have discovered, and how each pool is connected.

use super::inventory_state::InventoryState;
use super::manager::{Plugins, lock};
use consensus_core::catalogue::PoolDetails;
use cpi::resource::{PoolSpec, ServerClass};
use node_api::pools::AccessMode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The latest report of a pool's plugin.
#[derive(Debug, Clone)]
pub struct Discovered {
    /// The server classes, as its servers make them up or else as reported.
    pub classes: Vec<ServerClass>,
    /// When the plugin last reported.
    pub at: jiff::Timestamp,
    /// Whether the plugin is up, its latest poll succeeded, and its pools have not changed since.
    pub is_current: bool,
}

/// A pool of a plugin.
#[derive(Debug, Clone)]
pub struct ObservedPool {
    /// The pool as it is declared.
    pub declared: PoolSpec,
    /// Its server classes as reported. `None` unless the report is current and the plugin can observe chips.
    pub observed: Option<Vec<ServerClass>>,
    /// The derived identifiers of the reported classes, in their order. It may lag, or lack some.
    pub derived: Vec<String>,
}

fn discovered(seen: &InventoryState, pool: &str, backend: &str) -> Option<Discovered> {
    Some(Discovered {
        classes: seen.reported_pools.get(pool)?.classes.clone(),
        at: *seen.reported_at.get(backend)?,
        is_current: seen.confirmed.contains(backend) && !seen.down.contains_key(pool),
    })
}

impl Plugins {
    /// What the plugin `backend` last reported for `pool`, if it has since the node started.
    pub fn discovered(&self, pool: &str, backend: &str) -> Option<Discovered> {
        discovered(&lock(&self.seen), pool, backend)
    }

    /// The names of all plugins.
    pub fn plugin_names(&self) -> BTreeSet<String> {
        lock(&self.config).adapters.plugin.iter().map(|plugin| plugin.name.clone()).collect()
    }

    /// Waits up to `timeout` until each plugin among `backends` has reported on its current pools. Returns the others.
    pub async fn await_reports(&self, backends: &BTreeSet<String>, timeout: Duration) -> BTreeSet<String> {
        let (began, awaited) = (Instant::now(), &self.plugin_names() & backends);
        while began.elapsed() < timeout && !awaited.is_subset(&lock(&self.seen).confirmed) {
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
        &awaited - &lock(&self.seen).confirmed
    }

    /// The pools of all plugins. A plugin can observe chips if it lists its servers, or reports a chip in any pool.
    pub fn observed_pools(&self) -> Vec<ObservedPool> {
        let mut pools = Vec::new();
        for name in self.plugin_names() {
            let declared = lock(&self.config).pools_of(&name);
            let lists_servers = self.backends.get(&name).is_some_and(|plugin| plugin.capabilities().streams_inventory);
            let seen = lock(&self.seen);
            let reported = declared.iter().filter_map(|pool| seen.reported_pools.get(&pool.name));
            let sees_chips = lists_servers || reported.flat_map(|pool| &pool.classes).any(|class| class.chip.is_some());
            pools.extend(declared.into_iter().map(|declared| {
                let report = discovered(&seen, &declared.name, &name).filter(|report| report.is_current && sees_chips);
                let derived = seen.derived.get(&declared.name).cloned().unwrap_or_default();
                ObservedPool { declared, observed: report.map(|report| report.classes), derived }
            }));
        }
        pools
    }

    /// Why a plugin's pool offers nothing, or less than the plugin lists, by pool. Omits pools without a current report.
    pub fn inventory_problems(&self) -> BTreeMap<String, Vec<String>> {
        let plugins = self.plugin_names();
        let seen = lock(&self.seen);
        let mut by_pool = BTreeMap::new();

        for (pool, offer) in &seen.offers {
            // A pool of workers is empty until one joins.
            let backend = seen.reported_pools.get(pool).map(|spec| &spec.backend);
            let is_current = backend.is_some_and(|name| plugins.contains(name) && seen.confirmed.contains(name));
            let mut problems = offer.problems.clone();
            if offer.classes.is_empty() {
                problems.insert(0, "it offers nothing, because its plugin reports no server in it".to_owned());
            }
            if is_current && !problems.is_empty() {
                by_pool.insert(pool.clone(), problems);
            }
        }
        by_pool
    }

    /// What the catalogue states about each pool's definition.
    pub fn pool_details(&self) -> BTreeMap<String, PoolDetails> {
        let is_automatic = lock(&self.config).identifiers.automatic;
        let (modes, stored) = (self.access_modes(usize::MAX), self.stored());
        let mut domains: BTreeMap<String, _> =
            modes.iter().map(|(pool, _)| (pool.clone(), self.workers.domains(pool))).collect();
        let mut software = self.pool_software();
        let seen = lock(&self.seen);
        let details = modes.into_iter().map(|(pool, mode)| {
            let mut details = PoolDetails {
                access_mode: mode.name().into(),
                closed_classes: stored.restrictions.closed_classes.get(&pool).cloned().unwrap_or_default(),
                requires_chips: self.requires_chips(&pool),
                is_changeable: stored.pools.contains_key(&pool),
                ..Default::default()
            };
            let limits = seen.limits.get("local").and_then(|pools| pools.get(&pool));
            details.declared_chips = limits.map(|limits| limits.declared_chips.clone()).unwrap_or_default();
            details.spot = self.market.spot_terms(&pool);
            details.booking_terms = self.market.booking_terms(&pool);
            details.domains = domains.remove(&pool).unwrap_or_default();
            details.software = software.remove(&pool).unwrap_or_default();
            details.is_ended = stored.ended.contains(&pool);
            details.derives_identifiers = (is_automatic || stored.pools.contains_key(&pool))
                && seen.derived.get(&pool).is_none_or(|derived| !derived.is_empty());
            (pool, details)
        });
        details.collect()
    }

    /// The access modes of the first `pools_max` pools, by name.
    pub(crate) fn access_modes(&self, pools_max: usize) -> Vec<(String, AccessMode)> {
        let config = lock(&self.config);
        let mode = |backend: &str| match config.adapters.plugin.iter().find(|plugin| plugin.name == backend) {
            Some(plugin) if plugin.remote => AccessMode::CloudNative,
            None if backend == super::MANUAL => AccessMode::StaticFlow,
            None if backend == node_api::workers::WORKERS_BACKEND => AccessMode::CloudNative,
            _ => AccessMode::DeepIntegration,
        };
        config.pools.iter().take(pools_max).map(|pool| (pool.name.clone(), mode(&pool.backend))).collect()
    }
}
