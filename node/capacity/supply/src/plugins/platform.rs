//! A snapshot of all servers and volumes on a backend's platform.
//!
//! The inventory is listed in full each time instead of watched. A silent watch cannot distinguish "no changes" from an
//! outage, and it stays bound to the process and credentials that opened it.

use adapter_contract::contract::{Adapter, AdapterError};
use adapter_contract::resources::{InventoryEvent, Server, Volume};
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;
use std::time::Duration;

/// Timeout for reading the whole inventory.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(25);

/// A platform's inventory, keyed by the platform's own ids.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Platform {
    /// Its servers.
    pub servers: BTreeMap<String, Server>,
    /// Its storage.
    pub volumes: BTreeMap<String, Volume>,
}

impl Platform {
    /// Reads the current inventory.
    ///
    /// # Errors
    /// Fails if the backend fails or cannot list servers, or if the listing is incomplete or times out.
    pub async fn of(adapter: &dyn Adapter) -> Result<Self, AdapterError> {
        let late = |_| AdapterError::passing(ReasonCode::AdapterDown, "timed out reading the backend's inventory");
        tokio::time::timeout(INVENTORY_TIMEOUT, Self::read(adapter)).await.map_err(late)?
    }

    async fn read(adapter: &dyn Adapter) -> Result<Self, AdapterError> {
        let mut events = adapter.servers(false).await?;
        let mut platform = Self::default();
        while let Some(event) = events.recv().await {
            match event {
                InventoryEvent::Server(server) => drop(platform.servers.insert(server.id.clone(), server)),
                InventoryEvent::Volume(volume) => drop(platform.volumes.insert(volume.id.clone(), volume)),
                InventoryEvent::Gone(id) => {
                    platform.servers.remove(&id);
                    platform.volumes.remove(&id);
                }
                InventoryEvent::Synced => return Ok(platform),
            }
        }
        Err(AdapterError::passing(
            ReasonCode::AdapterDown,
            "the backend's inventory stream ended before it was complete",
        ))
    }
}
