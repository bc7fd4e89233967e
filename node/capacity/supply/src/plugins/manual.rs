//! Connects the `manual` backend, which `node-orders` implements, to the pools that name it.

use super::manager::{Plugins, lock};
use super::runner_program::RunnerProgram;
use adapter_contract::contract::Adapter;
use adapter_runner::RunnerGateway;
use consensus_core::negotiation::duration_in_words;
use cpi::resource::PoolSpec;
use node_config::{Config, Pool};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The backend's name.
pub const MANUAL: &str = "manual";

/// Why manual pools take no tasks on a node without a runner gateway.
pub const NO_GATEWAY: &str = "manual pools run tasks through the runner gateway, which is off: in `[adapters.desk]`, set \
    `listen` (\"0.0.0.0:7490\"), `advertise` (the URL at which the pool's machines reach it), and either `tls_cert`, \
    `tls_key` and `tls_ca` or `insecure = true`; then restart the node";

/// A backend whose runs start only after a person has acted.
pub trait ManualBackend: Adapter {
    /// For each of `pools`, the expected time from now until a new run starts, in ms.
    fn ready_in_ms(&self, pools: &[&str]) -> BTreeMap<String, u64>;
}

/// Whether `backend` means the built-in manual backend. A plugin of that name takes precedence.
pub(super) fn is_manual(config: &Config, backend: &str) -> bool {
    backend == MANUAL && config.adapters.plugin.iter().all(|plugin| plugin.name != MANUAL)
}

fn manual_pools(config: &Config) -> impl Iterator<Item = &Pool> {
    config.pools.iter().filter(|pool| is_manual(config, &pool.backend))
}

impl Plugins {
    /// Installs the manual backend, before the first [`Self::set_stored`]. It is listed from its first pool on, or at
    /// once if it `has_work` from pools that are gone.
    pub fn set_manual(&self, backend: Arc<dyn ManualBackend>, has_work: bool) {
        if has_work && is_manual(&lock(&self.config), MANUAL) {
            self.backends.insert(MANUAL, backend.clone());
        }
        let _ = self.manual.set(backend);
    }

    /// Lists the manual backend if `config` has a pool for it.
    pub(super) fn list_manual(&self, config: &Config) {
        let is_needed = manual_pools(config).next().is_some() && self.backends.get(MANUAL).is_none();
        if let Some(backend) = self.manual.get().filter(|_| is_needed) {
            self.backends.insert(MANUAL, backend.clone());
        }
    }

    /// The lead time of each manual pool in `config`.
    pub(super) fn lead_times(&self, config: &Config) -> BTreeMap<String, u64> {
        let pools: Vec<&str> = manual_pools(config).map(|pool| pool.name.as_str()).collect();
        let backend = self.manual.get().filter(|_| !pools.is_empty());
        backend.map(|backend| backend.ready_in_ms(&pools)).unwrap_or_default()
    }

    /// Reports the lead times to the negotiator now, instead of within five seconds.
    pub fn refresh_lead_times(&self) {
        self.registered.notify_one();
    }

    /// The runner gateway and the program that it serves, if it is on.
    pub fn gateway(&self) -> Option<(Arc<RunnerGateway>, Arc<RunnerProgram>)> {
        Option::clone(&self.gateway)
    }

    /// A note on the lead time of `pool`, if it is a manual one.
    pub fn lead_time_note(&self, pool: &str) -> Option<String> {
        let ready_in_ms = *lock(&self.seen).restrictions.ready_in_ms.get(pool)?;
        Some(match *self.gateway {
            Some(_) => format!("ready in {}, after a work order", duration_in_words(ready_in_ms)),
            None => NO_GATEWAY.to_owned(),
        })
    }

    /// A note for whoever defines `pools`, if some of them cannot run tasks.
    pub fn gateway_note(&self, pools: &[PoolSpec]) -> Option<String> {
        let config = lock(&self.config);
        let is_needed = pools.iter().any(|pool| is_manual(&config, &pool.backend));
        (is_needed && self.gateway.is_none()).then(|| NO_GATEWAY.to_owned())
    }
}
