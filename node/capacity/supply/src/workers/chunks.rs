//! Passes each transfer of chunks to the worker of its rank.

use super::Workers;
use adapter_contract::chunks::{ChunkBackend, StoreLink, Transfer};
use adapter_contract::contract::{AdapterError, RunKey};
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use std::sync::Arc;

#[async_trait]
impl ChunkBackend for Workers {
    /// If one worker cannot move chunks, all ranks use archives.
    async fn moves_chunks(&self, key: RunKey) -> bool {
        let names = self.names_of(key).await.unwrap_or_default();
        for name in &names {
            let Some(worker) = self.get(name) else { return false };
            if !worker.adapter.moves_chunks(key).await {
                return false;
            }
        }
        !names.is_empty()
    }

    async fn transfer(&self, key: RunKey, transfer: Transfer, store: Arc<dyn StoreLink>) -> Result<(), AdapterError> {
        let rank = match transfer {
            Transfer::Restore(rank, _) => rank,
            Transfer::Deliver(part) => part.rank,
        };
        let worker = self.names_of(key).await?.get(rank as usize).and_then(|name| self.get(name));
        let worker =
            worker.ok_or_else(|| AdapterError::fatal(ReasonCode::RunLost, format!("rank {rank} has no worker")))?;

        let done = match self.reachable(&worker, key) {
            Ok(()) => worker.adapter.transfer(key, transfer, store).await,
            Err(error) => Err(error),
        };
        match transfer {
            Transfer::Restore(..) => done.map_err(|error| self.refused(key, &worker, error)),
            Transfer::Deliver(_) => done,
        }
    }
}
