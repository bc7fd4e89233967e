//! Applies the pools that are defined at run time to the backends and the negotiator. `node-intake` stores them.

use super::inventory_state::{job_features, own_pools};
use super::manager::{Plugins, lock};
use super::registering::RegisterError;
use adapter_builtin::local::OpenLocalError;
use adapter_host::SwapError;
use consensus_core::negotiation::Restrictions;
use cpi::resource::{PoolSpec, PriceList, StatedPrice};
use cpi::task::job::JobFeatures;
use node_api::collection::ClassField;
use node_api::hosts::NODE_HOST;
use node_config::{Config, Pool, validate};
use node_tasks::negotiation::NegotiationHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

/// The pools that are defined at run time and not retired.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredPools {
    /// The pools by name.
    pub pools: BTreeMap<String, PoolSpec>,
    /// Their prices as the operator has stated them.
    pub prices: BTreeMap<String, StatedPrice>,
    /// The pools and classes that accept no new work.
    pub restrictions: Restrictions,
    /// The partner of each pool that has one.
    pub partners: BTreeMap<String, String>,
    /// That partner's enterprise code, by pool.
    pub enterprises: BTreeMap<String, String>,
    /// The pools whose partner is ended, so that they never open again.
    pub ended: BTreeSet<String>,
    /// For each pool, the values by server class that take precedence over what a plugin reports.
    pub prevailing: BTreeMap<String, BTreeSet<(String, ClassField)>>,
    /// The partner of each staff member.
    pub staff: BTreeMap<String, String>,
    /// Whether a pool was ever defined, so that identifiers may need attention.
    pub in_use: bool,
}

impl StoredPools {
    /// Whether `user` works for the partner that owns `pool`.
    pub fn is_staff_of_pool(&self, user: &str, pool: &str) -> bool {
        self.staff.get(user).is_some_and(|partner| self.partners.get(pool) == Some(partner))
    }
}

/// Why a pool is not valid on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolProblem {
    /// The pool's name.
    pub pool: String,
    /// The field, dotted.
    pub field: String,
    /// What is wrong.
    pub message: String,
}

/// Why the backends did not accept the pools. Nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum StoredPoolsError {
    /// The `local` backend cannot be opened.
    #[error("failed to open the local backend: {0}")]
    Local(#[from] OpenLocalError),
    /// A plugin did not restart with the new pools.
    #[error("plugin {plugin} did not restart with the changed pools: {error}")]
    Plugin {
        /// The plugin's name.
        plugin: String,
        /// The failure.
        error: SwapError,
    },
}

impl Plugins {
    /// The pools that are defined at run time.
    pub fn stored(&self) -> Arc<StoredPools> {
        Arc::clone(&lock(&self.stored))
    }

    /// The pools of the configuration file and of registered plugins.
    pub fn configured_pools(&self) -> Vec<PoolSpec> {
        self.config_with([]).pool_specs()
    }

    /// Replaces the run-time pools that keep their servers with chips for tasks with chips. Follow it with
    /// [`Self::announce_stored`] once the negotiator runs.
    pub fn require_chips_by_setting(&self, pools: BTreeSet<String>) {
        lock(&self.require_chips).1 = pools;
    }

    /// Whether a pool keeps its servers with chips for tasks with chips.
    pub fn requires_chips(&self, pool: &str) -> bool {
        let (by_config, by_setting) = &*lock(&self.require_chips);
        by_config.contains(pool) || by_setting.contains(pool)
    }

    /// The configuration with `pools` in place of the current run-time pools.
    fn config_with<'a>(&self, pools: impl IntoIterator<Item = &'a PoolSpec>) -> Config {
        let (mut config, stored) = {
            let config = lock(&self.config);
            (config.clone(), self.stored())
        };
        config.pools.retain(|pool| !stored.pools.contains_key(&pool.name));
        config.pools.extend(pools.into_iter().cloned().map(Pool::new));
        config
    }

    /// Checks run-time pools by the rules of the configuration file.
    pub fn pool_problems(&self, pools: &[PoolSpec]) -> Vec<PoolProblem> {
        let config = self.config_with(pools);
        let first = config.pools.len() - pools.len();
        let problems = validate(&config).into_iter().filter_map(|problem| {
            let (index, field) = problem.key.strip_prefix("pools.")?.split_once('.')?;
            let pool = pools.get(index.parse::<usize>().ok()?.checked_sub(first)?)?;
            Some(PoolProblem { pool: pool.name.clone(), field: field.to_owned(), message: problem.message })
        });
        problems.collect()
    }

    /// Names the program that supervises `local` runs. Call it before the first [`Self::set_stored`].
    pub async fn set_supervisor(&self, program: PathBuf) {
        self.builtin.lock().await.supervisor_exe = program;
    }

    /// Replaces the run-time pools, which must be valid, and starts the built-in backends that are needed. Call it once
    /// before the negotiator starts, and follow later calls with [`Self::announce_stored`].
    pub async fn set_stored(&self, stored: StoredPools) -> Result<(), StoredPoolsError> {
        let _one = self.registering.lock().await;
        // A capacity digest drops the last pools if it is too large, so closed pools go last.
        let mut pools: Vec<&PoolSpec> = stored.pools.values().collect();
        pools.sort_by_key(|pool| stored.restrictions.closed_pools.contains(&pool.name));
        let before = lock(&self.config).clone();
        let mut after = self.config_with(pools);
        let networks = self.stated_networks(&stored);
        for pool in &mut after.pools {
            pool.network = networks.get(&pool.name).copied().or(pool.network);
            if let Some(price) = stored.prices.get(&pool.name) {
                pool.price.clone_from(price);
            }
        }
        let mut restarted = Vec::new();
        let mut applied = self.restart_plugins(&before, &after, &mut restarted).await;
        if applied.is_ok() {
            applied = self.builtin.lock().await.configure(&after, &self.backends).await.map_err(Into::into);
        }
        if let Err(error) = applied {
            for name in restarted {
                let _ = self.host.set_pools(&name, before.pools_of(&name)).await;
            }
            return Err(error);
        }
        self.list_manual(&after);
        self.list_workers(&after);
        self.backends.set_pools(after.pool_specs());
        {
            let backends: BTreeSet<_> = after.pools.iter().map(|pool| (&pool.name, &pool.backend)).collect();
            let kept = before.pools.iter().filter(|pool| backends.contains(&(&pool.name, &pool.backend)));
            let kept: BTreeSet<&String> = kept.map(|pool| &pool.name).collect();
            let mut seen = lock(&self.seen);
            seen.reported_pools.retain(|pool, _| kept.contains(pool));
            seen.offers.retain(|pool, _| kept.contains(pool));
            // The negotiator forgets that a removed pool was down.
            let names: BTreeSet<&String> = after.pools.iter().map(|pool| &pool.name).collect();
            seen.down.retain(|pool, _| names.contains(pool));
            seen.prevailing.clone_from(&stored.prevailing);
            for name in &restarted {
                // A poll in flight may describe the old pools.
                seen.inventories.remove(name);
                seen.confirmed.remove(name);
            }
        }
        let mut config = lock(&self.config);
        (*config, *lock(&self.stored)) = (after, Arc::new(stored));
        Ok(())
    }

    /// Restarts the plugins whose pools differ, and lists them in `restarted`.
    async fn restart_plugins(
        &self,
        before: &Config,
        after: &Config,
        restarted: &mut Vec<String>,
    ) -> Result<(), StoredPoolsError> {
        // Plugins do not use prices, so a new price needs no restart.
        let hardware = |config: &Config, plugin: &str| -> BTreeMap<String, PoolSpec> {
            let unpriced = |pool| PoolSpec { price: PriceList::default(), carbon_g_per_kwh: None, ..pool };
            config.pools_of(plugin).into_iter().map(|pool| (pool.name.clone(), unpriced(pool))).collect()
        };
        for plugin in &after.adapters.plugin {
            let (old, new) = (hardware(before, &plugin.name), hardware(after, &plugin.name));
            if old == new {
                continue;
            }
            restarted.push(plugin.name.clone());
            let result = self.host.set_pools(&plugin.name, after.pools_of(&plugin.name)).await;
            // A broken plugin must not keep its pools from being retired.
            let only_removes = new.iter().all(|(name, pool)| old.get(name) == Some(pool));
            if let (Ok(Err(error)), false) = (result, only_removes) {
                return Err(StoredPoolsError::Plugin { plugin: plugin.name.clone(), error });
            }
        }
        Ok(())
    }

    /// Prepares [`Self::own_pools`] for a negotiator that is about to start, and returns the restrictions for it.
    pub async fn initial_restrictions(&self) -> Restrictions {
        if let Some(local) = self.backends.get("local") {
            // No run may start before the backend knows its excluded chips.
            let _ = self.workers.hosts.check(NODE_HOST, local.as_ref(), Default::default()).await;
        }
        let (declared, restrictions) = self.pools_and_restrictions().await;
        let mut seen = lock(&self.seen);
        self.sent_pools.store(Arc::new(own_pools(&declared, &self.backends, &seen)));
        seen.restrictions.clone_from(&restrictions);
        restrictions
    }

    /// The declared pools, and their restrictions of the same moment.
    pub(super) async fn pools_and_restrictions(&self) -> (Vec<PoolSpec>, Restrictions) {
        let builtin = self.builtin.lock().await;
        let local_limits = builtin.local_limits().await;
        let (config, own_only_pools) = (lock(&self.config), builtin.own_only_pools.clone());
        let pools = config.pool_specs();
        for pool in builtin.local_pools() {
            let reported_pools = &mut lock(&self.seen).reported_pools;
            if pools.contains(&pool) {
                reported_pools.remove(&pool.name)
            } else {
                reported_pools.insert(pool.name.clone(), pool)
            };
        }
        lock(&self.seen).limits.insert("local".to_owned(), local_limits);
        let ready_in_ms = self.lead_times(&config);
        let mut job_features = job_features(&pools, &self.backends);
        for pool in config.pools.iter().filter(|pool| pool.backend == "local" && !pool.allow_root) {
            job_features.entry(pool.name.clone()).and_modify(|all| *all = all.without(JobFeatures::ROOT));
        }
        for pool in config.pools.iter().filter(|pool| pool.backend == node_api::workers::WORKERS_BACKEND) {
            // Other features need all workers of the node, but each pool may have a file system of its own.
            let shared = JobFeatures::SHARED_FOLDER;
            let offered = if self.workers.has_shared_folder(&pool.name) { shared } else { JobFeatures::NONE };
            job_features.entry(pool.name.clone()).and_modify(|all| *all = all.without(shared).with(offered));
        }
        let mut stored = self.stored().restrictions.clone();
        stored.missing_prices = self.price_terms.missing(&config.pools);
        if self.workers.hosts.is_closed(NODE_HOST) {
            stored.closed_pools.extend(self.backends.pools_of("local"));
        }
        let closed_servers = self.refresh_worker_pools(&config);
        let seen = lock(&self.seen);
        stored.closed_pools.extend(seen.closed_pools(&pools));
        let limits = seen.platform_limits(&pools, &config);
        let awaited_pools = seen.awaited_pools(&config);
        let restrictions =
            Restrictions { own_only_pools, ready_in_ms, closed_servers, job_features, limits, awaited_pools, ..stored };
        (pools, restrictions)
    }

    /// Sends the current pools and restrictions to the negotiator. After an error, the monitoring loop retries.
    pub async fn announce_stored(&self, negotiation: &NegotiationHandle) -> Result<(), RegisterError> {
        // The negotiator forgets other users' usage of removed pools, so resend it.
        lock(&self.others).force_resend();
        self.registered.notify_one();
        self.send_pools(negotiation).await
    }
}
