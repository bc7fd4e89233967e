//! Persists runtime changes to plugins: registrations and swapped versions.

use adapter_host::{Launch, Versions};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::resource::{PoolSpec, StatedPrice};
use node_config::{PluginSection, Pool};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const PLUGINS: Table<String, Registration> = Table::versioned::<1>(tables::PLUGINS);
const SWAPPED: Table<String, Swapped> = Table::versioned::<1>(tables::PLUGIN_VERSIONS);

/// A plugin with the pools that it drives.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Registration {
    /// The plugin's entry, in the configuration file's format.
    pub plugin: PluginSection,
    /// Its pools; each names it in `backend`.
    #[serde(default)]
    pub pools: Vec<PoolSpec>,
    /// The prices of its pools as the operator has stated them. A pool that is not listed states all of its own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub prices: BTreeMap<String, StatedPrice>,
}

impl Registration {
    /// Its pools as entries of the configuration.
    pub(crate) fn config_pools(&self) -> Vec<Pool> {
        let entry = |spec: &PoolSpec| {
            let price = self.prices.get(&spec.name).cloned().unwrap_or_else(|| spec.price.clone().into());
            Pool { price, ..Pool::new(spec.clone()) }
        };
        self.pools.iter().map(entry).collect()
    }
}

/// A plugin that runs a different version than its configuration entry specifies.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Swapped {
    /// The plugin's name.
    pub name: String,
    /// The configured launch settings at the time of the swap. If the entry changes, it overrides the swap.
    pub configured: Launch,
    /// The current and previous versions.
    pub versions: Versions,
}

/// Why plugin records could not be read.
#[derive(Debug, thiserror::Error)]
pub enum PluginRowsError {
    /// The record store failed.
    #[error("failed to access the node's records")]
    Store(#[from] StoreError),
    /// Not returned: a damaged row is a [`StoreError::Damaged`].
    #[error("the row of plugin {name:?} is damaged: {why}")]
    Row {
        /// The plugin's name.
        name: String,
        /// What is wrong.
        why: String,
    },
}

/// Typed access to the plugin tables.
#[derive(Clone)]
pub struct PluginRows(Records);

impl PluginRows {
    /// Wraps the node's record store.
    pub fn new(records: Records) -> Self {
        Self(records)
    }

    /// All registrations by name.
    pub fn all(&self) -> Result<Vec<Registration>, PluginRowsError> {
        PLUGINS.rows(&self.0).map(|row| Ok(row?.1)).collect()
    }

    /// All plugins that were swapped, by name.
    pub fn swapped(&self) -> Result<Vec<Swapped>, PluginRowsError> {
        SWAPPED.rows(&self.0).map(|row| Ok(row?.1)).collect()
    }

    pub(crate) fn records(&self) -> &Records {
        &self.0
    }

    /// Stores a registration. Durable on return.
    pub async fn put(&self, registration: &Registration) -> Result<(), StoreError> {
        PLUGINS.store(&self.0, &registration.plugin.name, registration).await
    }

    /// Stores a plugin's swapped version. Durable on return.
    pub async fn put_swapped(&self, swapped: &Swapped) -> Result<(), StoreError> {
        SWAPPED.store(&self.0, &swapped.name, swapped).await
    }

    /// Deletes a registration and its swap record. Durable on return.
    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();
        PLUGINS.delete(&mut batch, name);
        SWAPPED.delete(&mut batch, name);
        self.0.commit(batch).await
    }

    /// Deletes a plugin's swap record. Durable on return.
    pub async fn delete_swapped(&self, name: &str) -> Result<(), StoreError> {
        SWAPPED.remove(&self.0, name).await
    }
}

node_storage::stored_tables!(json: PLUGINS, SWAPPED);
