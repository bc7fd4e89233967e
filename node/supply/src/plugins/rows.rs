//! Persists runtime changes to plugins: registrations and swapped versions. Each is one row in the node's records: a
//! version byte followed by JSON.

use adapter_host::{Launch, Versions};
use consensus_store::{RecordBatch, Records, StoreError, Table};
use cpi::resource::PoolSpec;
use node_config::PluginSection;
use node_storage::tables;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
const ROWS_MAX: usize = 1024;

/// A plugin with the pools that it drives.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Registration {
    /// The plugin's entry, in the configuration file's format.
    pub plugin: PluginSection,
    /// Its pools; each names it in `backend`.
    #[serde(default)]
    pub pools: Vec<PoolSpec>,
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
    /// A row could not be decoded.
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
        self.read(tables::PLUGINS)
    }

    /// All plugins that were swapped, by name.
    pub fn swapped(&self) -> Result<Vec<Swapped>, PluginRowsError> {
        self.read(tables::PLUGIN_VERSIONS)
    }

    pub(crate) fn read<T: DeserializeOwned>(&self, table: Table) -> Result<Vec<T>, PluginRowsError> {
        let rows = self.0.scan(table, b"", None, ROWS_MAX)?;
        let read = rows.into_iter().map(|(key, value)| {
            let wrong = |why: String| PluginRowsError::Row { name: String::from_utf8_lossy(&key).into_owned(), why };
            match value.split_first() {
                Some((&VERSION, json)) => serde_json::from_slice(json).map_err(|error| wrong(error.to_string())),
                other => Err(wrong(format!("expected version {VERSION}, got {:?}", other.map(|(version, _)| version)))),
            }
        });
        read.collect()
    }

    /// Stores a registration. Durable on return.
    pub async fn put(&self, registration: &Registration) -> Result<(), StoreError> {
        self.write(tables::PLUGINS, &registration.plugin.name, registration).await
    }

    /// Stores a plugin's swapped version. Durable on return.
    pub async fn put_swapped(&self, swapped: &Swapped) -> Result<(), StoreError> {
        self.write(tables::PLUGIN_VERSIONS, &swapped.name, swapped).await
    }

    pub(crate) async fn write(&self, table: Table, name: &str, row: &impl Serialize) -> Result<(), StoreError> {
        let mut value = vec![VERSION];
        serde_json::to_writer(&mut value, row).expect("a row has only plain fields");
        let mut batch = RecordBatch::default();
        batch.put(table, name.as_bytes(), &value);
        self.0.write(batch).await.unwrap_or(Err(StoreError::Stopped))
    }

    /// Deletes a registration and its swap record. Durable on return.
    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();
        batch.delete(tables::PLUGINS, name.as_bytes());
        batch.delete(tables::PLUGIN_VERSIONS, name.as_bytes());
        self.0.write(batch).await.unwrap_or(Err(StoreError::Stopped))
    }

    /// Deletes a plugin's swap record. Durable on return.
    pub async fn delete_swapped(&self, name: &str) -> Result<(), StoreError> {
        self.delete_row(tables::PLUGIN_VERSIONS, name).await
    }

    pub(crate) async fn delete_row(&self, table: Table, name: &str) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();
        batch.delete(table, name.as_bytes());
        self.0.write(batch).await.unwrap_or(Err(StoreError::Stopped))
    }
}
