//! Adapters from `causeway adapter add`: ordinary registrations whose program is installed with the node and is upgraded
//! with it, and whose secret is deleted with them.

use super::added_gateway::OpenGateway;
use super::manager::{Plugins, lock};
use super::registering::RegisterError;
use super::rows::{PluginRows, PluginRowsError, Registration};
use super::settings::{spec_of, timing};
use super::ssh_masters::{self, Master};
use adapter_contract::vault::{Secret, Vault, WriteVaultError};
use adapter_host::{AddPluginError, HostConfig, PluginHost, PluginSpec, Timing};
use cpi::ids::ContentDigest;
use node_api::additions::{PlatformKind, credential_name};
use node_config::{Config, PluginSection};
use node_storage::{Table, tables};
use node_tasks::negotiation::NegotiationHandle;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const ADDED: Table<String, AddedRow> = Table::versioned::<1>(tables::ADDED_ADAPTERS);

/// Marks a registration as added.
#[derive(Serialize, Deserialize)]
struct AddedRow {
    name: String,
    kind: PlatformKind,
}

/// Why a tested adapter could not be registered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InstallError {
    #[error(transparent)]
    Register(#[from] RegisterError),
    #[error("failed to store the credential")]
    Vault(#[from] WriteVaultError),
}

/// Finds and hashes a platform's plugin, next to the node's program or in `plugins_dir`. Blocks on the disk.
pub(crate) fn installed_program(config: &Config, kind: PlatformKind) -> Result<(PathBuf, ContentDigest), String> {
    let own = std::env::current_exe().map_err(|error| format!("cannot find the node's program: {error}"))?;
    let next_to_node = own.with_file_name(kind.program());
    let in_folder = super::settings::plugins_dir(config).map(|folder| folder.join(kind.program()));
    let path = in_folder.filter(|path| !next_to_node.is_file() && path.is_file()).unwrap_or(next_to_node);
    let (digest, _) = std::fs::File::open(&path)
        .and_then(adapter_files::folder::digest_of)
        .map_err(|error| format!("the plugin {} is not installed: {error}", path.display()))?;
    Ok((path, digest))
}

/// All registrations, the added ones with the program that is installed now.
pub(super) fn registrations(config: &Config, rows: &PluginRows) -> Result<Vec<Registration>, PluginRowsError> {
    let mut all = rows.all()?;
    for row in ADDED.rows(rows.records()).values() {
        let row = row?;
        let Some(Registration { plugin, .. }) = all.iter_mut().find(|it| it.plugin.name == row.name) else { continue };
        match installed_program(config, row.kind) {
            Ok((path, sha256)) => (plugin.path, plugin.sha256) = (Some(path), Some(sha256)),
            Err(error) => tracing::warn!(adapter = row.name, error, "using the plugin program that was registered"),
        }
    }
    Ok(all)
}

impl Plugins {
    /// The configuration, with the registered plugins and all pools.
    pub(crate) fn current_config(&self) -> Config {
        lock(&self.config).clone()
    }

    /// The registration of a plugin that was registered at run time.
    pub(crate) fn registration(&self, name: &str) -> Option<Registration> {
        let plugin = lock(&self.config).adapters.plugin.iter().find(|plugin| plugin.name == name).cloned()?;
        let pools = self.configured_pools().into_iter().filter(|pool| pool.backend == name).collect();
        let prices = self.stated_prices_of(name);
        self.is_registered(name).then_some(Registration { plugin, pools, prices })
    }

    /// A host for trying out a plugin. The negotiator does not know it.
    pub(crate) fn trial_host(&self, folder: &Path, vault: Arc<Vault>) -> Result<PluginHost, AddPluginError> {
        let dictionary = Arc::clone(&self.dictionary);
        PluginHost::new(HostConfig {
            plugins_dir: None,
            data_dir: folder.to_owned(),
            // A second attempt with a refused password could lock the account.
            timing: Timing { flaps_max: 0, ..timing(&lock(&self.config)) },
            node_version: env!("CARGO_PKG_VERSION").to_owned(),
            vault: Some(vault),
            knows_chip: Arc::new(move |chip| dictionary().chips.get(&chip.model).is_some()),
        })
    }

    /// The host's form of a plugin's entry.
    pub(crate) fn spec_of(&self, section: &PluginSection) -> PluginSpec {
        spec_of(&lock(&self.config), section)
    }

    /// Registers an adapter with its secret and gateway, in place of one of the same name. If only the secret differs,
    /// the plugin keeps running. A failure restores the previous state.
    pub(crate) async fn install(
        &self,
        (kind, registration): (PlatformKind, Registration),
        secret: Option<Secret>,
        gateway: &OpenGateway,
        negotiation: &NegotiationHandle,
    ) -> Result<(), InstallError> {
        let name = registration.plugin.name.clone();
        let (before, secret_before) = (self.registration(&name), self.vault.get(&credential_name(&name)));
        // A plugin that was registered without a gateway has to be registered again.
        let is_unchanged = before.as_ref() == Some(&registration) && self.plugin_gateway().is_some();
        let installed = async {
            if !is_unchanged && before.is_some() {
                self.deregister(&name, negotiation).await?;
            }
            self.set_secret(&name, secret)?;
            if !is_unchanged {
                self.keep_gateway(gateway).await.map_err(RegisterError::from)?;
                self.register(registration, negotiation).await?;
            }
            let row = AddedRow { name: name.clone(), kind };
            Ok::<_, InstallError>(ADDED.store(self.rows.records(), &name, &row).await.map_err(RegisterError::from)?)
        };
        let Err(error) = installed.await else { return Ok(()) };
        let restored = async {
            if self.registration(&name) != before {
                if self.is_registered(&name) {
                    self.deregister(&name, negotiation).await?;
                }
                if let Some(before) = before {
                    self.register(before, negotiation).await?;
                }
            }
            self.set_secret(&name, secret_before)?;
            Ok::<_, InstallError>(self.close_unused_gateway().await.map_err(RegisterError::from)?)
        };
        if let Err(error) = restored.await {
            tracing::error!(adapter = name, %error, "failed to undo an incomplete registration");
        }
        Err(error)
    }

    fn set_secret(&self, adapter: &str, secret: Option<Secret>) -> Result<(), WriteVaultError> {
        match secret {
            Some(secret) => self.vault.put(&credential_name(adapter), secret),
            None => self.vault.remove(&credential_name(adapter)).map(drop),
        }
    }

    /// Removes a registered plugin with what `causeway adapter add` created for it.
    pub(crate) async fn uninstall(&self, name: &str, negotiation: &NegotiationHandle) -> Result<(), RegisterError> {
        let registration = self.registration(name);
        self.deregister(name, negotiation).await?;

        if ADDED.contains(self.rows.records(), name)? {
            ADDED.remove(self.rows.records(), name).await?;
            if let Err(error) = self.set_secret(name, None) {
                tracing::warn!(adapter = name, %error, "failed to delete the credential of a removed adapter");
            }
            if let Some(registration) = registration {
                self.close_masters(&registration.plugin).await;
            }
        }
        Ok(self.close_unused_gateway().await?)
    }

    /// Call this once the plugin has stopped, or it would log in again.
    async fn close_masters(&self, removed: &PluginSection) {
        let remaining = lock(&self.config).adapters.plugin.clone();
        let unused = ssh_masters::unused(&removed.config, remaining.iter().map(|plugin| &plugin.config));

        futures::future::join_all(unused.into_iter().map(Master::close)).await;
    }
}

node_storage::stored_tables!(json: ADDED);
