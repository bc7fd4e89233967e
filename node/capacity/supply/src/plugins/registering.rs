//! Registers and removes plugins at runtime, and persists swapped versions.

use super::manager::{Plugins, lock};
use super::rows::{Registration, Swapped};
use super::settings::spec_of;
use adapter_host::AddPluginError;
use consensus_store::StoreError;
use node_config::{ConfigProblem, validate};
use node_tasks::negotiation::NegotiationHandle;
use std::sync::Arc;

/// Why a plugin could not be registered or removed.
#[derive(Debug, thiserror::Error)]
pub enum RegisterError {
    /// The resulting configuration would be invalid.
    #[error("the plugin or one of its pools is not valid")]
    Invalid(Vec<ConfigProblem>),
    /// The plugin host rejected it.
    #[error(transparent)]
    Add(#[from] AddPluginError),
    /// No plugin has this name.
    #[error("no plugin is called {0:?}")]
    Unknown(String),
    /// The plugin is defined in the configuration file.
    #[error("plugin {0} is defined in the configuration: remove it there and restart the node")]
    Configured(String),
    /// Its pools still have runs.
    #[error("pools of plugin {plugin} still have {runs} runs: drain them first ({pools})")]
    InUse {
        /// The plugin's name.
        plugin: String,
        /// Number of remaining runs.
        runs: usize,
        /// Comma-separated names of its pools.
        pools: String,
    },
    /// Pools that were defined at run time use it.
    #[error("pool {pool} uses plugin {plugin}: run `causeway pool retire {pool}` first")]
    HasPools {
        /// The plugin's name.
        plugin: String,
        /// One of the pools.
        pool: String,
    },
    /// The change could not be persisted.
    #[error("failed to persist the plugin registration")]
    Store(#[from] StoreError),
    /// The negotiation driver is busy or has stopped.
    #[error(transparent)]
    Negotiation(#[from] node_tasks::negotiation::HandleError),
}

impl Plugins {
    /// Whether the plugin was registered at runtime instead of in the configuration file.
    pub fn is_registered(&self, name: &str) -> bool {
        !self.configured.contains(name) && lock(&self.config).adapters.plugin.iter().any(|one| one.name == name)
    }

    /// Registers a plugin and its pools. The registration survives restarts.
    ///
    /// # Errors
    /// A validation or storage failure leaves everything unchanged.
    pub async fn register(
        &self,
        registration: Registration,
        negotiation: &NegotiationHandle,
    ) -> Result<(), RegisterError> {
        let _one = self.registering.lock().await;
        let mut with = lock(&self.config).clone();
        let name = registration.plugin.name.clone();
        with.adapters.plugin.push(registration.plugin.clone());
        with.pools.extend(registration.config_pools());
        let mut problems = validate(&with);
        for (at, pool) in registration.pools.iter().enumerate() {
            if pool.backend != name {
                problems.push(ConfigProblem {
                    place: String::new(),
                    key: format!("pools.{at}.backend"),
                    message: format!("{:?} is another backend: expected {name:?}", pool.backend),
                    hint: None,
                });
            }
        }
        let is_built_in = name == super::MANUAL || name == node_api::workers::WORKERS_BACKEND;
        if is_built_in && problems.is_empty() && self.backends.get(&name).is_some() {
            let message = "the built-in backend of this name is in use: choose another name".to_owned();
            problems.push(ConfigProblem { place: String::new(), key: "name".to_owned(), message, hint: None });
        }
        if !problems.is_empty() {
            return Err(RegisterError::Invalid(problems));
        }
        let adapter = self.host.add(spec_of(&with, &registration.plugin), registration.pools.clone())?;
        if let Err(error) = self.rows.put(&registration).await {
            let _ = self.host.remove(&name).await;
            return Err(error.into());
        }
        self.backends.set_pools(with.pool_specs());
        self.backends.insert(&name, Arc::new(adapter));
        *lock(&self.config) = with;
        // The negotiator forgets other users' usage of removed pools, so resend it.
        lock(&self.others).force_resend();
        self.registered.notify_one();
        self.send_pools(negotiation).await
    }

    /// Removes a plugin that was registered at runtime, and its pools.
    ///
    /// # Errors
    /// Fails if the plugin is unknown, is defined in the configuration file, or has pools with runs.
    pub async fn deregister(&self, name: &str, negotiation: &NegotiationHandle) -> Result<(), RegisterError> {
        let _one = self.registering.lock().await;
        self.check_removable(name)?;
        let pools = self.backends.pools_of(name);
        let runs = negotiation.runs().await?.iter().filter(|run| pools.contains(&run.pool)).count();
        if runs > 0 {
            return Err(RegisterError::InUse { plugin: name.to_owned(), runs, pools: pools.join(", ") });
        }
        self.rows.delete(name).await?;
        self.swapped.lock().await.remove(name);
        let declared = {
            let mut config = lock(&self.config);
            config.adapters.plugin.retain(|plugin| plugin.name != name);
            config.pools.retain(|pool| pool.backend != name);
            config.pool_specs()
        };
        self.backends.remove(name);
        self.backends.set_pools(declared);
        {
            let mut seen = lock(&self.seen);
            seen.reported_pools.retain(|pool, _| !pools.contains(pool));
            seen.down.retain(|pool, _| !pools.contains(pool));
            seen.inventories.remove(name);
            seen.limits.remove(name);
            seen.dead_servers.remove(name);
            seen.reported_at.remove(name);
        }
        // Its last poll may have been aborted partway through sending updates.
        lock(&self.others).force_resend();
        self.send_pools(negotiation).await?;
        // The host may have removed it already.
        let _ = self.host.remove(name).await;
        Ok(())
    }

    /// Persists a plugin's current version after a swap or an automatic rollback, for the node's next start. Durable on
    /// return.
    ///
    /// # Errors
    /// After [`RegisterError::Store`], the monitoring loop retries.
    pub async fn keep_versions(&self, name: &str) -> Result<(), RegisterError> {
        let section = lock(&self.config).adapters.plugin.iter().find(|section| section.name == name).cloned();
        let (Some(section), Ok(versions)) = (section, self.host.versions(name)) else { return Ok(()) };
        let mut kept = self.swapped.lock().await;
        let as_configured = versions.previous.is_none() && !kept.contains_key(name);
        if as_configured || kept.get(name) == Some(&versions) {
            return Ok(());
        }
        let configured = spec_of(&lock(&self.config).clone(), &section).launch;
        if versions.previous.is_none() && versions.current == configured {
            self.rows.delete_swapped(name).await?;
            kept.remove(name);
        } else {
            let row = Swapped { name: name.to_owned(), configured, versions: versions.clone() };
            self.rows.put_swapped(&row).await?;
            kept.insert(name.to_owned(), versions);
        }
        Ok(())
    }
}
