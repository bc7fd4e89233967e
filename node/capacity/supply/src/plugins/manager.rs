//! Sets up this node's plugins for the pools that name them. Monitoring is in `watching`, and runtime changes are in
//! `registering`.

use super::builtin::Builtin;
use super::inventory_state::{InventorySource, InventoryState, own_pools};
use super::manual::{MANUAL, ManualBackend, is_manual};
use super::others::Others;
use super::rows::{PluginRows, PluginRowsError};
use super::runner_program::RunnerProgram;
use super::settings::{gateway_config, plugins_dir, spec_of, timing};
use super::stored::StoredPools;
use crate::workers::Workers;
use adapter_contract::vault::{OpenVaultError, Vault};
use adapter_host::{
    AddPluginError, Authority, AuthorityError, ContainersConfig, HostConfig, ImageSpec, Launch, OpenListenerError,
    PluginHost, Versions,
};
use adapter_runner::{GatewayError, RunnerGateway};
use arc_swap::ArcSwap;
use consensus_base::shared::Shared;
use consensus_core::negotiation::OwnPool;
use consensus_store::{Records, StoreError};
use cpi::dictionary::Dictionary;
use cpi::resource::{ComputeClass, PoolSpec, ServerClass};
use node_config::{Config, validate};
use node_runs::backends::Backends;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// Why the plugins could not be set up. A plugin being down is not an error.
#[derive(Debug, thiserror::Error)]
pub enum PluginsError {
    /// The credential vault could not be opened.
    #[error("failed to open the credential vault")]
    Vault(#[from] OpenVaultError),
    /// The plugin host rejected a plugin entry.
    #[error("the plugins cannot be set up")]
    Add(#[from] AddPluginError),
    /// The runner gateway could not be started.
    #[error("failed to start the runner gateway (`[adapters.desk]`)")]
    Desk(#[from] GatewayError),
    /// The certificate authority for remote plugins could not be opened.
    #[error("failed to open the certificate authority for remote plugins")]
    Passes(#[from] AuthorityError),
    /// The listener for remote plugins could not be opened.
    #[error("failed to open the plugin listener (`adapters.remote.listen`)")]
    Door(#[from] OpenListenerError),
    /// The stored plugin records could not be read.
    #[error("the registered plugins cannot be read")]
    Rows(#[from] PluginRowsError),
    /// The plugin records could not be written.
    #[error("failed to write plugin records")]
    Store(#[from] StoreError),
}

/// This node's plugin host, with the state of its plugins and their pools.
pub struct Plugins {
    pub(super) host: Shared<Arc<PluginHost>>,
    pub(super) workers: Shared<Arc<Workers>>,
    pub(super) vault: Arc<Vault>,
    pub(super) backends: Backends,
    pub(super) rows: PluginRows,
    /// The configuration, extended with the plugins registered at runtime.
    pub(super) config: Shared<Mutex<Config>>,
    /// Names of the plugins in the configuration file.
    pub(super) configured: BTreeSet<String>,
    /// The pools defined at run time. `config` includes them.
    pub(super) stored: Shared<Mutex<Arc<StoredPools>>>,
    /// The pools whose servers with chips take only tasks with chips: by the configuration, and by `pool change`.
    pub(super) require_chips: Mutex<(BTreeSet<String>, BTreeSet<String>)>,
    pub(super) software: Mutex<super::software::Settings>,
    pub(super) market: Shared<super::market::Market>,
    pub(super) price_terms: super::price_terms::PriceTerms,
    pub(super) builtin: Shared<tokio::sync::Mutex<Builtin>>,
    pub(super) manual: OnceLock<Arc<dyn ManualBackend>>,
    pub(super) gateway: Shared<Option<(Arc<RunnerGateway>, Arc<RunnerProgram>)>>,
    pub(super) added_gateway: Shared<Mutex<Option<super::OpenGateway>>>,
    pub(super) dictionary: Arc<dyn Fn() -> Arc<Dictionary> + Send + Sync>,
    pub(super) seen: Shared<Mutex<InventoryState>>,
    /// See [`Self::own_pools`]. Not in `seen`, whose lock is held while every worker is visited.
    pub(super) sent_pools: Shared<ArcSwap<Vec<OwnPool>>>,
    pub(super) others: Shared<Mutex<Others>>,
    /// In-memory copy of the persisted swap records.
    pub(super) swapped: Shared<tokio::sync::Mutex<BTreeMap<String, Versions>>>,
    /// Serializes updates of the negotiator's pools, so that an older one cannot arrive last.
    pub(super) sending: tokio::sync::Mutex<()>,
    /// Serializes registrations and removals.
    pub(super) registering: tokio::sync::Mutex<()>,
    /// Notified on each registration, so the plugin starts immediately.
    pub(super) registered: Notify,
}

impl Plugins {
    /// Sets up the configured and registered plugins, without starting them, and adds their adapters to `backends`.
    /// Resources that they create on platforms are labelled with `owner`.
    pub async fn open(
        config: &Config,
        records: Records,
        dictionary: Arc<dyn Fn() -> Arc<Dictionary> + Send + Sync>,
        backends: Backends,
        owner: String,
    ) -> Result<Arc<Self>, PluginsError> {
        let (vault, key) = config.vault_files();
        let vault = Arc::new(Vault::open(&vault, &key)?);
        let current = Arc::clone(&dictionary);
        let host = PluginHost::new(HostConfig {
            plugins_dir: plugins_dir(config),
            data_dir: config.plugins_dir(),
            timing: timing(config),
            node_version: env!("CARGO_PKG_VERSION").to_owned(),
            vault: Some(Arc::clone(&vault)),
            knows_chip: Arc::new(move |chip| current().chips.get(&chip.model).is_some()),
        })?;
        let host = host.owned_by(owner).with_worker_settings(config.local_sandbox().into());
        let host = host.requiring_devices(config.adapters.host.require_devices);
        let mut gateway = None;
        let host = match gateway_config(config) {
            Some(settings) => {
                let insecure = settings.insecure;
                let program = Arc::new(RunnerProgram::open());
                let download = crate::routes::runner::router(Arc::clone(&program));
                let opened = Arc::new(RunnerGateway::open_with(settings, download.into()).await?);
                if !config.adapters.desk.runners_dir.as_os_str().is_empty() {
                    opened.serve_runners_from(&config.adapters.desk.runners_dir);
                }
                tracing::info!(address = %opened.address(), "runner gateway listening");
                if insecure {
                    tracing::warn!("the runner gateway uses plain HTTP: traffic to and from runners is not encrypted");
                }
                gateway = Some((Arc::clone(&opened), program));
                host.with_desk(opened)
            }
            None => host,
        };
        let engine = &config.adapters.containers;
        let host = if engine.socket.as_os_str().is_empty() {
            host
        } else {
            host.with_containers(ContainersConfig { socket: engine.socket.clone(), network: engine.network.clone() })
        };
        let host = host.with_groups(&config.adapters.local.cgroup);
        let host = match config.adapters.remote.listen.parse() {
            Ok(listen) => {
                let authority = Arc::new(Authority::open(&config.passes_dir())?);
                let host = host.with_door(listen, authority).await?;
                tracing::info!(address = %listen, "listening for remote plugins");
                host
            }
            Err(_) => host,
        };
        let hosts = crate::hosts::HostTable::open(records.clone()).map_err(PluginRowsError::Store)?;
        let market = super::market::Market::open(records.clone()).map_err(PluginRowsError::Store)?;
        let price_terms = super::price_terms::PriceTerms::new(records.clone());
        let rows = PluginRows::new(records);
        let added_gateway = super::added_gateway::reopen(config, &rows).await?;
        if let Some(added) = &added_gateway {
            host.set_gateway(Some(Arc::clone(&added.gateway)));
        }
        let mut config = config.clone();
        let configured = config.adapters.plugin.iter().map(|plugin| plugin.name.clone()).collect();
        for registration in super::added::registrations(&config, &rows)? {
            let name = registration.plugin.name.clone();
            let mut with = config.clone();
            with.pools.extend(registration.config_pools());
            with.adapters.plugin.push(registration.plugin);
            match validate(&with).first() {
                None => config = with,
                // The configuration has changed since the plugin was registered.
                Some(problem) => {
                    tracing::error!(adapter = %name, %problem, "skipping registered plugin that conflicts with the configuration")
                }
            }
        }
        backends.set_pools(config.pool_specs());
        for section in &config.adapters.plugin {
            let adapter = host.add(spec_of(&config, section), config.pools_of(&section.name))?;
            backends.insert(&section.name, Arc::new(adapter));
        }
        let mut swapped = BTreeMap::new();
        for row in rows.swapped()? {
            let entry = config.adapters.plugin.iter().find(|section| section.name == row.name);
            if entry.is_some_and(|section| spec_of(&config, section).launch == row.configured) {
                tracing::info!(adapter = %row.name, version = %row.versions.current, "restoring swapped plugin version");
                let _ = host.restore(&row.name, row.versions.clone());
                swapped.insert(row.name, row.versions);
            } else {
                tracing::info!(adapter = %row.name, "discarding plugin swap because its configuration entry has changed");
                rows.delete_swapped(&row.name).await?;
            }
        }
        host.forget_programs();
        let host = Arc::new(host);
        let workers = Workers::open(Arc::clone(&host), rows.clone(), config.plugin_address(), hosts)?;
        let seen = InventoryState::default();
        let pools = own_pools(&config.pool_specs(), &backends, &seen);
        let require_chips = config.pool_names(|pool| pool.require_chips);
        let software = config.pool_software();
        let plugins = Arc::new(Self {
            host: Shared::new(host),
            workers: Shared::new(workers),
            vault,
            backends,
            rows,
            config: Shared::new(Mutex::new(config)),
            configured,
            stored: Shared::default(),
            builtin: Shared::default(),
            manual: OnceLock::new(),
            gateway: Shared::new(gateway),
            added_gateway: Shared::new(Mutex::new(added_gateway)),
            dictionary,
            seen: Shared::new(Mutex::new(seen)),
            sent_pools: Shared::new(ArcSwap::from_pointee(pools)),
            others: Shared::default(),
            swapped: Shared::new(tokio::sync::Mutex::new(swapped)),
            require_chips: Mutex::new((require_chips, BTreeSet::new())),
            software: Mutex::default(),
            market: Shared::new(market),
            price_terms,
            sending: tokio::sync::Mutex::default(),
            registering: tokio::sync::Mutex::default(),
            registered: Notify::new(),
        });
        plugins.set_software_by_config(software);
        Ok(plugins)
    }

    /// The host that supervises plugin processes.
    pub fn host(&self) -> &PluginHost {
        &self.host
    }

    /// The credential vault.
    pub fn vault(&self) -> &Arc<Vault> {
        &self.vault
    }

    /// The plugin folder, if one is configured.
    pub fn plugins_dir(&self) -> Option<PathBuf> {
        plugins_dir(&lock(&self.config))
    }

    /// How long a run may stay pending in `pool`. `None` if there is no limit, or if the backend is built in.
    pub fn pending_limit(&self, pool: &str) -> Option<Duration> {
        let config = lock(&self.config);
        let backend = &config.pools.iter().find(|spec| spec.name == pool)?.backend;
        let host = &config.adapters.host;
        let ms = host.pending_ms_by_plugin.get(backend).copied().unwrap_or(host.pending_ms);
        let is_plugin = config.adapters.plugin.iter().any(|plugin| plugin.name == *backend);
        (is_plugin && ms > 0).then(|| Duration::from_millis(ms))
    }

    /// All backends.
    pub fn backends(&self) -> &Backends {
        &self.backends
    }

    /// This region's pools as last sent to the negotiator, or as it should start with.
    pub fn own_pools(&self) -> Vec<OwnPool> {
        self.shared_own_pools().to_vec()
    }

    /// Like [`Self::own_pools`], without a lock or a copy. The pointer stays the same until the pools change.
    pub fn shared_own_pools(&self) -> Arc<Vec<OwnPool>> {
        self.sent_pools.load_full()
    }

    /// A server class of this region as it is now, with the compute class of its pool.
    pub fn server_class(&self, pool: &str, class: &str) -> Option<(ComputeClass, ServerClass)> {
        let pools = self.shared_own_pools();
        let spec = &pools.iter().find(|own| own.spec.name == pool)?.spec;
        Some((spec.class, spec.classes.iter().find(|servers| servers.name == class)?.clone()))
    }

    /// The declared pools with their current server classes, and the run-time definitions of the same moment.
    pub(crate) fn inventory(&self) -> (Vec<(PoolSpec, InventorySource)>, Arc<StoredPools>) {
        let (declared, stored, has_manual) = {
            let config = lock(&self.config);
            (config.pool_specs(), self.stored(), is_manual(&config, MANUAL))
        };
        let seen = lock(&self.seen);
        let current = |pool: PoolSpec| match seen.reported_classes(&pool) {
            Some(classes) => (PoolSpec { classes, ..pool }, InventorySource::Reported),
            None if matches!(pool.backend.as_str(), "local" | "fake") => (pool, InventorySource::Declared),
            None if has_manual && pool.backend == MANUAL => (pool, InventorySource::Declared),
            None => (pool, InventorySource::Awaited),
        };
        (declared.into_iter().map(current).collect(), stored)
    }

    /// Sets the identifiers of the pools that declare none, so that capacity digests list them.
    pub(crate) fn set_derived_identifiers(
        &self,
        derived: BTreeMap<String, Vec<String>>,
        further: BTreeMap<String, Vec<String>>,
    ) {
        let mut seen = lock(&self.seen);
        if seen.derived != derived || seen.further_derived != further {
            seen.derived = derived;
            seen.further_derived = further;
            self.registered.notify_one();
        }
    }

    /// Returns the image and mounts of a plugin that runs as a container.
    pub fn image_of(&self, name: &str) -> Option<ImageSpec> {
        match self.host.versions(name).ok()?.current {
            Launch::Container(image) => Some(image),
            Launch::Program(_) | Launch::Dialled => None,
        }
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
