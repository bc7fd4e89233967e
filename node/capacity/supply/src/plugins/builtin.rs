//! The built-in backends. `local` starts with its first pool, because it claims user ids and starts a launcher.

use adapter_builtin::fake::{FakeAdapter, FakeScript};
use adapter_builtin::local::{ChipsFile, LocalAdapter, Network, OpenLocalError};
use adapter_contract::contract::Adapter as _;
use adapter_contract::limits::PoolLimits;
use cpi::resource::PoolSpec;
use node_config::Config;
use node_runs::backends::Backends;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Builtin {
    /// This program, which is also the runs' supervisor.
    pub(super) supervisor_exe: PathBuf,
    /// Pools that must decline other regions' tasks, each with the reason.
    pub(super) own_only_pools: BTreeMap<String, String>,
    local: Option<Arc<LocalAdapter>>,
    fake: Option<Arc<FakeAdapter>>,
}

impl Builtin {
    /// The `local` pools, with the accelerators that were detected.
    pub(super) fn local_pools(&self) -> Vec<PoolSpec> {
        self.local.as_ref().map(|local| local.offered_pools()).unwrap_or_default()
    }

    /// What the chips of the `local` pools cannot do.
    pub(super) async fn local_limits(&self) -> BTreeMap<String, PoolLimits> {
        match &self.local {
            Some(local) => local.limits().await.unwrap_or_default(),
            None => BTreeMap::new(),
        }
    }

    /// Starts the backends that `config` needs, and gives them their pools. A failure changes nothing.
    pub(super) async fn configure(&mut self, config: &Config, backends: &Backends) -> Result<(), OpenLocalError> {
        let pools = config.pools_of("local");
        if self.local.is_none() && config.adapters.local.enabled && !pools.is_empty() {
            let mut settings = config.local_backend(&self.supervisor_exe);
            settings.accelerators.chips_file =
                config.source_file.clone().map(|path| ChipsFile { path, table: "adapters.local.devices" });
            let local = Arc::new(LocalAdapter::new(settings).await?);
            backends.insert("local", local.clone());
            self.local = Some(local);
        }
        if let Some(local) = &self.local {
            let networks = config.pool_networks();
            local.set_networks(networks.clone());
            let before = std::mem::take(&mut self.own_only_pools);
            for pool in pools.iter().filter(|_| config.adapters.local.require_isolation) {
                let mut gaps = local.unenforced(&pool.name);
                if config.prefers_outbound() && !networks.contains_key(&pool.name) {
                    gaps.push(Network::unchosen(&pool.name).problem);
                }

                let gaps = gaps.join("; ");
                if gaps.is_empty() {
                    continue;
                }
                if !before.contains_key(&pool.name) {
                    tracing::warn!(pool = pool.name, gaps, "the pool declines other regions' tasks");
                }
                let why = format!("`adapters.local.require_isolation` is set, and {gaps}");
                self.own_only_pools.insert(pool.name.clone(), why);
            }
            local.set_pools(pools);
        }
        if let Some(fake) = &self.fake {
            fake.set_pools(config.pools_of("fake"));
        } else if config.adapters.fake.enabled {
            let fake = Arc::new(FakeAdapter::new(config.pools_of("fake")));
            fake.script_all(FakeScript { run_ms: config.adapters.fake.run_ms, ..FakeScript::default() });
            backends.insert("fake", fake.clone());
            self.fake = Some(fake);
        }
        Ok(())
    }
}
